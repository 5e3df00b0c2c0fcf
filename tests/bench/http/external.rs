//! Benchmarks servers that are already running, and prints their rates by request kind and
//! connection count.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::ValueEnum;
use serde_json::json;

use crate::table::print_line;
use crate::wire::{HttpConnection, encode_request};
use crate::{BenchOptions, io_error, load};

/// The request that is sent repeatedly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum RequestKind {
    /// Write a new value to one of 1,000 keys.
    Put,
    /// Read a key.
    Get,
    /// Read a key with `?stale`.
    Stale,
    /// Register a service instance and its check in the catalog.
    Register,
    /// Read the health of the service `web`.
    Health,
}

/// Measures the servers one at a time and prints a table of rates. `cluster.py` parses this output.
pub(crate) fn measure(options: &BenchOptions) -> io::Result<()> {
    let names: Vec<String> = options.servers.iter().map(SocketAddr::to_string).collect();
    print_line(&format!("| requests | connections | {} |", names.join(" | ")));
    print_line(&format!("|---|---|{}", "---|".repeat(names.len())));
    let kinds =
        if options.requests.is_empty() { RequestKind::value_variants() } else { &options.requests };
    for kind in kinds {
        for connections in &options.connections {
            let rates = options.servers.iter().map(|server| {
                let rate = measure_rate(*kind, *server, *connections, options.seconds)?;
                Ok(format!("{rate:.0}"))
            });
            let rates = rates.collect::<io::Result<Vec<String>>>()?.join(" | ");
            let title = kind.to_possible_value().map(|value| value.get_name().to_owned());
            print_line(&format!("| {} | {connections} | {rates} |", title.unwrap_or_default()));
        }
    }
    Ok(())
}

fn measure_rate(
    kind: RequestKind,
    server: SocketAddr,
    connections: usize,
    seconds: f64,
) -> io::Result<f64> {
    // Make the values unique to this run, because a write that changes nothing may be cheaper.
    let since = SystemTime::now().duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
    let run = since.as_micros();
    let make = |number: u64| match kind {
        RequestKind::Put => {
            encode_request("PUT", &format!("{KEY}{}", number % 1_000), &format!("{run}-{number}"))
        }
        RequestKind::Get => encode_request("GET", KEY, ""),
        RequestKind::Stale => encode_request("GET", &format!("{KEY}?stale"), ""),
        RequestKind::Health => encode_request("GET", "/v1/health/service/web", ""),
        RequestKind::Register => {
            encode_request("PUT", "/v1/catalog/register", &instance_json(number, run))
        }
    };
    let status = HttpConnection::open(server, Ipv4Addr::LOCALHOST)?
        .exchange("PUT", KEY, "a value of some thirty-two bytes..")?
        .status;
    if status != 200 {
        return Err(io_error(format!("{server} rejected a write: {status}")));
    }
    let stats = load::run(server, connections, Duration::from_secs_f64(seconds), make)?;
    Ok(stats.answers as f64 / stats.elapsed.as_secs_f64())
}

/// Returns the registration of one of 1,000 instances, with a tag that is unique to the request.
fn instance_json(number: u64, run: u128) -> String {
    let tag = format!("{run}-{number}");
    let number = number % 1_000;
    let id = format!("bench-{number}");
    json!({
        "Node": format!("bench-{}", number % 100),
        "Address": "10.0.0.1",
        "Service": {"ID": id, "Service": format!("bench-{}", number % 10), "Port": 80, "Tags": [tag]},
        "Check": {"CheckID": id, "Name": "Service check", "Status": "passing", "ServiceID": id},
    })
    .to_string()
}

/// The key that is read. It is also the prefix of the keys that are written.
const KEY: &str = "/v1/kv/bench/";
