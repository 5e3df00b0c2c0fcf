//! Limits the number of concurrent zone transfers, each of which is held in memory until it is
//! sent. There is a total limit and one per secondary DNS server, so that one slow secondary cannot
//! block the others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use lictor_base::model::limits::{DNS_TCP_WRITE_TIMEOUT, TRANSFERS_MAX, TRANSFERS_PER_CLIENT_MAX};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

pub(super) struct TransferLimiter {
    total: Arc<Semaphore>,
    /// One semaphore for each address that has a transfer in progress or waiting.
    by_client: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
}

/// The permit for one zone transfer, released on drop.
pub(super) struct TransferPermit {
    _permits: [OwnedSemaphorePermit; 2],
}

impl TransferLimiter {
    pub(super) fn new() -> Self {
        Self { total: Arc::new(Semaphore::new(TRANSFERS_MAX)), by_client: Mutex::default() }
    }

    /// Waits for a permit to transfer a zone to `client`. Gives up after the TCP write timeout,
    /// which is the longest that a stalled secondary can hold a permit.
    pub(super) async fn acquire(&self, client: IpAddr) -> Option<TransferPermit> {
        let both = async {
            let per_client = self.client_semaphore(client).acquire_owned().await.ok()?;
            Some(TransferPermit {
                _permits: [per_client, Arc::clone(&self.total).acquire_owned().await.ok()?],
            })
        };
        timeout(DNS_TCP_WRITE_TIMEOUT, both).await.ok()?
    }

    fn client_semaphore(&self, client: IpAddr) -> Arc<Semaphore> {
        let mut by_client = self.by_client.lock();
        by_client.retain(|_, per_client| 0 < per_client.strong_count());
        by_client.get(&client).and_then(Weak::upgrade).unwrap_or_else(|| {
            let per_client = Arc::new(Semaphore::new(TRANSFERS_PER_CLIENT_MAX));
            by_client.insert(client, Arc::downgrade(&per_client));
            per_client
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transfers_are_limited_per_client_and_in_total() {
        let limiter = TransferLimiter::new();
        let mut permits = Vec::new();
        for (client, expected) in [(1, 2), (2, 4), (3, 6), (4, 8), (5, 8)] {
            while let Some(permit) = limiter.acquire([192, 0, 2, client].into()).await {
                permits.push(permit);
            }
            assert_eq!(permits.len(), expected);
        }
        permits.clear();
        assert!(limiter.acquire([192, 0, 2, 1].into()).await.is_some());
        assert_eq!(limiter.by_client.lock().len(), 1);
    }
}
