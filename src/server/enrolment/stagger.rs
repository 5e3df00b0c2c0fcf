//! Sends one request to many servers, of which some may have moved or failed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{sleep, timeout};

/// Asks each server once. The requests overlap, because each unreachable server would otherwise
/// cost a timeout.
pub(super) struct StaggeredRequests<'a, T> {
    asked: BTreeSet<SocketAddr>,
    pending: FuturesUnordered<BoxFuture<'a, (SocketAddr, T)>>,
}

impl<'a, T> StaggeredRequests<'a, T> {
    pub(super) fn new() -> Self {
        Self { asked: BTreeSet::new(), pending: FuturesUnordered::new() }
    }

    /// Returns the next result, or `None` after the last one.
    ///
    /// `list_servers` is called again during the wait. After a restart, the stored addresses may be
    /// outdated, and gossip or a server with another gossip key may reveal the new ones at any time.
    pub(super) async fn next<F: Future<Output = T> + Send + 'a>(
        &mut self,
        list_servers: impl Fn() -> Vec<SocketAddr>,
        ask: impl Fn(SocketAddr) -> F,
    ) -> Option<(SocketAddr, T)> {
        loop {
            let new = list_servers().into_iter().filter(|server| self.asked.insert(*server));
            for (turn, server) in (0..).zip(new) {
                let request = ask(server);
                self.pending.push(Box::pin(async move {
                    sleep(REQUEST_STAGGER * turn).await;
                    (server, request.await)
                }));
            }
            if let Ok(next) = timeout(REQUEST_STAGGER, self.pending.next()).await {
                return next;
            }
        }
    }

    pub(super) fn server_count(&self) -> usize {
        self.asked.len()
    }
}

/// The delay after which an agent also sends its request to the next server.
const REQUEST_STAGGER: Duration = Duration::from_millis(200);
