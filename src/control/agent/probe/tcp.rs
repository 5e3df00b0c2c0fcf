//! TCP: passing if somebody accepts the connection.

use std::io;
use std::time::Duration;

use lictor_base::model::health::Status;
use lictor_base::model::time::GoDuration;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::agent::probe::ProbeResult;
use crate::agent::probe::names::AddressLookup;

/// Connects to `host:port` and hangs up.
pub(super) async fn run(address: &str, limit: Duration, names: &AddressLookup) -> ProbeResult {
    match timeout(limit, connect(address, names)).await {
        Ok(Ok(_)) => ProbeResult {
            status: Status::Passing,
            output: format!("TCP connect {address}: Success"),
        },
        Ok(Err(fault)) => ProbeResult::critical(format!("dial tcp {address}: {fault}")),
        Err(_) => {
            let limit = GoDuration(limit);
            ProbeResult::critical(format!("dial tcp {address}: i/o timeout after {limit}"))
        }
    }
}

/// A connection to the first address of `host:port` that takes one.
pub(super) async fn connect(address: &str, names: &AddressLookup) -> io::Result<TcpStream> {
    let addresses = names.addresses(address).await?;
    TcpStream::connect(addresses.as_slice()).await
}
