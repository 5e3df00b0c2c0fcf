//! Limits the events of many keys, such as the requests of each address.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Counts events in fixed windows of time. Unlike a token bucket for each key, it needs no eviction.
pub struct RateWindow<K>(Mutex<(Instant, BTreeMap<K, u32>)>);

impl<K> Default for RateWindow<K> {
    fn default() -> Self {
        Self(Mutex::new((Instant::now(), BTreeMap::new())))
    }
}

impl<K: Ord> RateWindow<K> {
    /// Records an event, and returns the key's count in the current window of `length`.
    pub fn count(&self, key: K, length: Duration) -> u32 {
        let (end, counts) = &mut *self.0.lock();
        // A full table starts a new window: refusing new keys would let a caller with many keys
        // block all others.
        if *end <= Instant::now() || KEYS_MAX <= counts.len() {
            *end = Instant::now() + length;
            counts.clear();
        }
        let count = counts.entry(key).or_default();
        *count = count.saturating_add(1);
        *count
    }
}

const KEYS_MAX: usize = 65_536;
