//! Measures the time from a write until the last blocking query on its key returns.

use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use crate::io_error;
use crate::servers::BenchServer;
use crate::wire::{ConnectionPool, HttpConnection, encode_request};

pub(crate) struct WatchResult {
    /// Median time from the write until the last watcher receives its response.
    pub(crate) wake_ms: f64,
    /// Peak memory used by the waiting watchers.
    pub(crate) memory_mib: f64,
}

/// Opens `count` blocking queries on one key and writes that key `writes` times.
pub(crate) fn run(server: &BenchServer, count: usize, writes: usize) -> io::Result<WatchResult> {
    let mut writer = HttpConnection::open(server.http, Ipv4Addr::LOCALHOST)?;
    let mut value = 0;
    let mut put = |writer: &mut HttpConnection, key| -> io::Result<()> {
        value += 1;
        match writer.exchange("PUT", key, &value.to_string())?.status {
            200 => Ok(()),
            status => Err(io_error(format!("a write failed with status {status}"))),
        }
    };
    put(&mut writer, KEY)?;
    let before_kib = server.process.resident_kib();
    let sources: Vec<Ipv4Addr> =
        (1..=SOURCE_ADDRESSES).map(|last| Ipv4Addr::new(127, 0, 0, last)).collect();
    let mut pool = ConnectionPool::open(server.http, count, &sources)?;
    let mut index = writer.exchange("GET", KEY, "")?.index;
    let mut times_ms = Vec::with_capacity(writes);
    let mut memory_mib: f64 = 0.0;
    for _ in 0..writes {
        let waiting = encode_request("GET", &format!("{KEY}?wait=5m&index={index}"), "");
        for connection in &mut pool.connections {
            connection.send(&waiting)?;
        }
        wait_until_idle(server)?;
        let kib = server.process.resident_kib().saturating_sub(before_kib);
        memory_mib = memory_mib.max(kib as f64 / 1024.0);
        // Any server is slow after being idle, so warm it up with writes that wake no watchers.
        for _ in 0..WARM_UP_WRITES {
            put(&mut writer, UNWATCHED_KEY)?;
        }
        let started = Instant::now();
        put(&mut writer, KEY)?;
        let mut woken = 0;
        while woken < count {
            if HANG_TIMEOUT < started.elapsed() {
                return Err(io_error(format!("only {woken} of {count} watchers were woken")));
            }
            pool.poll(1_000, |_, _, status, newer| {
                woken += 1;
                index = newer;
                if status == 200 {
                    Ok(())
                } else {
                    Err(io_error(format!("a watcher received status {status}")))
                }
            })?;
        }
        times_ms.push(started.elapsed().as_secs_f64() * 1_000.0);
    }
    times_ms.sort_by(f64::total_cmp);
    let wake_ms = times_ms.get(times_ms.len() / 2).copied().unwrap_or_default();
    Ok(WatchResult { wake_ms, memory_mib })
}

/// Waits until the server's CPU usage drops to idle, which means that all watchers are blocked.
fn wait_until_idle(server: &BenchServer) -> io::Result<()> {
    let started = Instant::now();
    let mut before = server.process.usage().cpu;
    while started.elapsed() < HANG_TIMEOUT {
        std::thread::sleep(IDLE_PERIOD);
        let after = server.process.usage().cpu;
        if after.saturating_sub(before) < IDLE_PERIOD / 10 {
            return Ok(());
        }
        before = after;
    }
    Err(io_error("the server did not become idle"))
}

const KEY: &str = "/v1/kv/watched";

const UNWATCHED_KEY: &str = "/v1/kv/elsewhere";

/// Number of writes to `UNWATCHED_KEY` before each measured write.
const WARM_UP_WRITES: usize = 20;

/// Number of loopback addresses that the watchers connect from.
const SOURCE_ADDRESSES: u8 = 16;

/// The server is considered idle once it uses almost no CPU for this long.
const IDLE_PERIOD: Duration = Duration::from_millis(200);

/// Timeout for every step of the benchmark.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);
