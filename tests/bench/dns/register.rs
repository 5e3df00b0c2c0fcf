//! Registers the benchmark's instances in an agent's catalog through the HTTP API.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::io_error;

/// Waits until the agent has a leader and can therefore accept writes.
pub(crate) fn wait_for_leader(
    http: SocketAddr,
    mut has_exited: impl FnMut() -> bool,
) -> io::Result<()> {
    let started = Instant::now();
    let url = format!("http://{http}/v1/status/leader");
    block_on(async move {
        let client = http_client()?;
        while started.elapsed() < START_TIMEOUT && !has_exited() {
            let leader = async { client.get(&url).send().await?.error_for_status()?.text().await };
            if leader.await.is_ok_and(|leader| leader.trim().len() > 2) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Err(io_error("an agent did not find a leader"))
    })
}

pub(crate) fn register_all(http: SocketAddr, registrations: Vec<Value>) -> io::Result<()> {
    let url = format!("http://{http}/v1/catalog/register");
    block_on(async move {
        let client = http_client()?;
        let mut tasks = tokio::task::JoinSet::new();
        let share = registrations.len().div_ceil(CONNECTIONS).max(1);
        for share in registrations.chunks(share) {
            let client = client.clone();
            let url = url.clone();
            let share = share.to_vec();
            tasks.spawn(async move {
                for registration in share {
                    let request = client.put(&url).body(registration.to_string());
                    request.send().await?.error_for_status()?.bytes().await?;
                }
                Ok::<_, reqwest::Error>(())
            });
        }
        while let Some(done) = tasks.join_next().await {
            done?.map_err(|error| io_error(format!("a registration failed: {error}")))?;
        }
        Ok(())
    })
}

fn block_on<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

fn http_client() -> io::Result<reqwest::Client> {
    // reqwest needs a crypto provider even for plain HTTP. The error only means that one is already
    // installed.
    #[expect(deprecated, reason = "reqwest needs a provider, although these requests use no TLS")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder()
        .no_proxy()
        .build()
        .map_err(|error| io_error(format!("the HTTP client: {error}")))
}

/// Number of concurrent connections used for registration.
const CONNECTIONS: usize = 64;

const START_TIMEOUT: Duration = Duration::from_secs(30);
