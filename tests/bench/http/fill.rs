//! Measures the time and memory needed to register many instances.

use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::io_error;
use crate::servers::BenchServer;
use crate::wire::{ConnectionPool, HttpConnection, encode_request};

pub(crate) struct FillResult {
    /// Time to register all instances.
    pub(crate) time_secs: f64,
    /// Increase in resident memory per instance.
    pub(crate) bytes_per_instance: f64,
}

/// How the instances are registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FillMethod {
    /// One request per instance.
    OneByOne,
    /// Transactions of the maximum size that Consul accepts.
    Transactions,
}

/// Returns `Transactions` if the server supports `/v1/txn`, and `OneByOne` otherwise.
pub(crate) fn detect_method(server: &BenchServer) -> io::Result<FillMethod> {
    let mut connection = HttpConnection::open(server.http, Ipv4Addr::LOCALHOST)?;
    let status = connection.exchange("PUT", "/v1/txn", "[]")?.status;
    Ok(if status == 404 { FillMethod::OneByOne } else { FillMethod::Transactions })
}

/// Registers `count` instances, each with a check, spread over [`NODES`] nodes and `SERVICES`
/// services.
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

/// Sends `requests` over concurrent connections and waits for all responses.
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
            return Err(io_error("timed out waiting for registrations"));
        }
        pool.poll(1_000, |connection, _, status, _| {
            if status != 200 {
                return Err(io_error(format!("a registration failed with status {status}")));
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

/// Returns the catalog registration of an instance and its check.
fn registration_json(number: usize) -> Value {
    json!({
        "Node": format!("node-{}", number % NODES),
        "SkipNodeUpdate": true,
        "Service": service_json(number),
        "Check": check_json(number),
    })
}

/// Returns the transaction operations that register an instance and its check.
fn txn_operations(number: usize) -> [Value; 2] {
    let node = format!("node-{}", number % NODES);
    [
        json!({"Service": {"Verb": "set", "Node": node, "Service": service_json(number)}}),
        json!({"Check": {"Verb": "set", "Check": check_json(number)}}),
    ]
}

const NODES: usize = 1_000;

const SERVICES: usize = 1_000;

/// Maximum number of operations per transaction in Consul 1.8.
const OPERATIONS_MAX: usize = 64;

/// Number of concurrent connections used for registration.
const CONNECTIONS: usize = 64;

/// Time for the server to finish background work before its memory is measured.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The benchmark fails if no response arrives for this long.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);
