//! Measures request throughput over a fixed number of connections, each with one request in flight.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use crate::io_error;
use crate::wire::ConnectionPool;

pub(crate) struct LoadStats {
    pub(crate) answers: u64,
    pub(crate) elapsed: Duration,
}

/// Sends requests for `duration`. `request` encodes the request with the given sequence number.
pub(crate) fn run(
    target: SocketAddr,
    connections: usize,
    duration: Duration,
    mut request: impl FnMut(u64) -> Vec<u8>,
) -> io::Result<LoadStats> {
    let mut pool = ConnectionPool::open(target, connections, &[Ipv4Addr::LOCALHOST])?;
    let mut number = 0;
    for connection in &mut pool.connections {
        connection.send(&request(number))?;
        number += 1;
    }
    let started = Instant::now();
    let mut answers = 0;
    while started.elapsed() < duration {
        pool.poll(100, |connection, _, status, _| {
            if status != 200 {
                return Err(io_error(format!("a request failed with status {status}")));
            }
            answers += 1;
            number += 1;
            connection.send(&request(number))
        })?;
    }
    Ok(LoadStats { answers, elapsed: started.elapsed() })
}
