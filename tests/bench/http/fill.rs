//! Many instances → the time and memory that they take.

use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::io_error;
use crate::servers::BenchServer;
use crate::wire::{ConnectionPool, HttpConnection, encode_request};

pub(crate) struct FillResult {
    /// Seconds until all were there.
    pub(crate) time_secs: f64,
    /// Bytes of memory an instance.
    pub(crate) bytes_per_instance: f64,
}

/// How they are registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FillMethod {
    /// One request an instance.
    OneByOne,
    /// In transactions of as many operations as Consul takes.
    Transactions,
}

/// The best way that a server knows.
pub(crate) fn detect_method(server: &BenchServer) -> io::Result<FillMethod> {
    let mut connection = HttpConnection::open(server.http, Ipv4Addr::LOCALHOST)?;
    let status = connection.exchange("PUT", "/v1/txn", "[]")?.status;
    Ok(if status == 404 { FillMethod::OneByOne } else { FillMethod::Transactions })
}

/// Registers so many instances, each with a check, on [`NODES`] machines, a hundred to a service.
pub(crate) fn run(
    server: &BenchServer,
    count: usize,
    method: FillMethod,
) -> io::Result<FillResult> {
    send_all(
        server,
        (0..NODES).map(|node| {
            encode_request("PUT", "/v1/catalog/register", &node_json(node).to_string())
        }),
    )?;
    std::thread::sleep(SETTLE_TIME);
    let before_kib = server.process.resident_kib();
    let started = Instant::now();
    match method {
        FillMethod::OneByOne => send_all(
            server,
            (0..count).map(|number| {
                encode_request(
                    "PUT",
                    "/v1/catalog/register",
                    &registration_json(number).to_string(),
                )
            }),
        )?,
        FillMethod::Transactions => {
            let numbers: Vec<usize> = (0..count).collect();
            send_all(
                server,
                numbers.chunks(OPERATIONS_MAX / 2).map(|numbers| {
                    let operations: Vec<Value> =
                        numbers.iter().flat_map(|number| txn_operations(*number)).collect();
                    encode_request("PUT", "/v1/txn", &Value::from(operations).to_string())
                }),
            )?;
        }
    }
    let time_secs = started.elapsed().as_secs_f64();
    std::thread::sleep(SETTLE_TIME);
    let after_kib = server.process.resident_kib();
    let bytes = after_kib.saturating_sub(before_kib) as f64 * 1024.0;
    Ok(FillResult { time_secs, bytes_per_instance: bytes / count.max(1) as f64 })
}

/// Sends requests over some connections, and waits for all answers.
fn send_all(server: &BenchServer, mut requests: impl Iterator<Item = Vec<u8>>) -> io::Result<()> {
    let mut pool = ConnectionPool::open(server.http, CONNECTIONS, &[Ipv4Addr::LOCALHOST])?;
    let mut in_flight = 0_usize;
    for connection in &mut pool.connections {
        let Some(request) = requests.next() else { break };
        connection.send(&request)?;
        in_flight += 1;
    }
    let mut last = Instant::now();
    while 0 < in_flight {
        if HANG_TIMEOUT < last.elapsed() {
            return Err(io_error("registrations are not answered"));
        }
        pool.poll(1_000, |connection, _, status, _| {
            if status != 200 {
                return Err(io_error(format!("a registration has the status {status}")));
            }
            last = Instant::now();
            match requests.next() {
                Some(request) => connection.send(&request),
                None => {
                    in_flight -= 1;
                    Ok(())
                }
            }
        })?;
    }
    Ok(())
}

fn node_json(node: usize) -> Value {
    json!({"Node": format!("node-{node}"), "Address": format!("10.0.{}.{}", node / 250, 1 + node % 250)})
}

fn service_json(number: usize) -> Value {
    json!({
        "ID": format!("service-{}-{number}", number % SERVICES),
        "Service": format!("service-{}", number % SERVICES),
        "Tags": ["v1", "primary"],
        "Meta": {"version": "1.2.3"},
        "Port": 8000 + number % 1000,
    })
}

fn check_json(number: usize) -> Value {
    json!({
        "Node": format!("node-{}", number % NODES),
        "CheckID": format!("service:service-{}-{number}", number % SERVICES),
        "Name": "Service check",
        "Status": "passing",
        "Output": "HTTP GET http://10.0.0.1:8000/health: 200 OK",
        "ServiceID": format!("service-{}-{number}", number % SERVICES),
    })
}

/// An instance with its check, in one request.
fn registration_json(number: usize) -> Value {
    json!({
        "Node": format!("node-{}", number % NODES),
        "SkipNodeUpdate": true,
        "Service": service_json(number),
        "Check": check_json(number),
    })
}

/// The same as operations of a transaction.
fn txn_operations(number: usize) -> [Value; 2] {
    let node = format!("node-{}", number % NODES);
    [
        json!({"Service": {"Verb": "set", "Node": node, "Service": service_json(number)}}),
        json!({"Check": {"Verb": "set", "Check": check_json(number)}}),
    ]
}

const NODES: usize = 1_000;

const SERVICES: usize = 1_000;

/// Operations of one transaction that Consul 1.8 takes.
const OPERATIONS_MAX: usize = 64;

/// Connections that register side by side.
const CONNECTIONS: usize = 64;

/// How long a server may tidy up before its memory is looked at.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// How long it may answer nothing.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);
