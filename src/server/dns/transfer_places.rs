//! Bounds the transfers whose messages a server holds, in all and for each secondary: a slow one must not keep the others
//! from their zones.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};

use lictor_base::model::limits::{DNS_TCP_WRITE_TIMEOUT, TRANSFERS_MAX, TRANSFERS_PER_CLIENT_MAX};
use lictor_base::model::lock::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

pub(super) struct TransferPlaces {
    all: Arc<Semaphore>,
    /// Of the addresses that have a transfer, or wait for one.
    by_client: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
}

/// The place of one transfer, until it is dropped.
pub(super) struct TransferPlace {
    _permits: [OwnedSemaphorePermit; 2],
}

impl TransferPlaces {
    pub(super) fn new() -> Self {
        Self { all: Arc::new(Semaphore::new(TRANSFERS_MAX)), by_client: Mutex::default() }
    }

    /// Waits for a place, as long as a reader that has stalled can keep one.
    pub(super) async fn take(&self, client: IpAddr) -> Option<TransferPlace> {
        let both = async {
            let own = self.of(client).acquire_owned().await.ok()?;
            Some(TransferPlace {
                _permits: [own, Arc::clone(&self.all).acquire_owned().await.ok()?],
            })
        };
        timeout(DNS_TCP_WRITE_TIMEOUT, both).await.ok()?
    }

    fn of(&self, client: IpAddr) -> Arc<Semaphore> {
        let mut by_client = lock(&self.by_client);
        by_client.retain(|_, own| 0 < own.strong_count());
        by_client.get(&client).and_then(Weak::upgrade).unwrap_or_else(|| {
            let own = Arc::new(Semaphore::new(TRANSFERS_PER_CLIENT_MAX));
            by_client.insert(client, Arc::downgrade(&own));
            own
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_secondary_takes_all_places_and_each_comes_back() {
        let (places, mut taken) = (TransferPlaces::new(), Vec::new());
        for (client, expected) in [(1, 2), (2, 4), (3, 6), (4, 8), (5, 8)] {
            while let Some(place) = places.take([192, 0, 2, client].into()).await {
                taken.push(place);
            }
            assert_eq!(taken.len(), expected);
        }
        taken.clear();
        assert!(places.take([192, 0, 2, 1].into()).await.is_some());
        assert_eq!(lock(&places.by_client).len(), 1);
    }
}
