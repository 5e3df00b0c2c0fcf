//! Wakes the blocking queries that watch a changed topic. The cost depends on the number of
//! watchers of that topic, not on the size of the catalog.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use lictor_base::model::name::{KvKey, KvPrefix};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::catalog::reply::Topic;

/// The registry of all [`TopicWaiter`]s. Clones share the same registry.
#[derive(Clone, Default)]
pub(in crate::publish) struct TopicWaiters {
    /// Locked only to add, remove or wake waiters, never while waiting.
    registry: Arc<Mutex<WaiterRegistry>>,
}

#[derive(Default)]
struct WaiterRegistry {
    next_id: u64,
    /// Waiters by topic and ID. The map is ordered so that keys under the same prefix are adjacent.
    topics: BTreeMap<Topic, BTreeMap<u64, Arc<Notify>>>,
    /// For each prefix length, the number of waiters that watch a key prefix of that length. When a
    /// key changes, only these lengths of its prefixes need to be looked up in `topics`.
    prefix_lengths: BTreeMap<usize, usize>,
    count: usize,
}

/// Waits for a change to any of its topics. Dropping it unregisters it.
#[must_use = "a waiter that is not awaited only costs memory"]
pub struct TopicWaiter {
    waiters: TopicWaiters,
    id: u64,
    topics: Vec<Topic>,
    notify: Arc<Notify>,
}

impl TopicWaiter {
    /// Waits until one of the topics has changed since registration or the previous call.
    pub async fn changed(&mut self) {
        self.notify.notified().await;
    }
}

impl Drop for TopicWaiter {
    fn drop(&mut self) {
        self.waiters.lock().remove(self.id, &self.topics);
    }
}

impl TopicWaiters {
    pub(in crate::publish) fn register(&self, topics: Vec<Topic>) -> TopicWaiter {
        let notify = Arc::new(Notify::new());
        let id = self.lock().add(&topics, &notify);
        TopicWaiter { waiters: self.clone(), id, topics, notify }
    }

    pub(in crate::publish) fn wake<'a>(&self, topics: impl IntoIterator<Item = &'a Topic>) {
        for topic in topics {
            match topic {
                Topic::Key(key) => {
                    let registry = self.lock();
                    registry.wake(topic);
                    registry.wake_prefix_watchers_for_key(key.as_bytes());
                }
                Topic::KeyTree(prefix) => self.wake_for_deleted_prefix(prefix),
                // Only keys affect other topics than their own.
                _ => self.lock().wake(topic),
            }
        }
    }

    /// Wakes the waiters affected by deleting all keys under `prefix`. For `a/b/`, those watch a
    /// key or prefix below it, such as `a/b/c`, or a shorter prefix, such as `a/`.
    fn wake_for_deleted_prefix(&self, prefix: &KvPrefix) {
        self.lock().wake_prefix_watchers_for_key(prefix.as_bytes());
        // Find where the `Topic::Key` entries under `prefix` start in the sorted map. An empty
        // prefix cannot be converted to a key, so start after `Topic::Checks`, the variant that
        // sorts just before `Topic::Key`.
        let keys = KvKey::new(prefix)
            .map_or(Bound::Excluded(Topic::Checks), |key| Bound::Included(Topic::Key(key)));
        let prefixes = Bound::Included(Topic::KeyPrefix(prefix.clone()));
        for start in [keys, prefixes] {
            let mut next = Some(start);
            while let Some(start) = next {
                // Unlock the registry between batches, so that new waiters can register. Missing
                // one of them is harmless, because it already reads the view in which the keys are
                // deleted.
                next = self.lock().wake_batch_under_prefix(prefix.as_bytes(), start);
            }
        }
    }

    pub(in crate::publish) fn wake_all(&self) {
        for notify in self.lock().topics.values().flat_map(BTreeMap::values) {
            // A task that is not awaiting right now is woken too: `notify_one` stores a permit for
            // its next wait.
            notify.notify_one();
        }
    }

    pub(in crate::publish) fn count(&self) -> usize {
        self.lock().count
    }

    fn lock(&self) -> MutexGuard<'_, WaiterRegistry> {
        self.registry.lock()
    }
}

impl WaiterRegistry {
    fn add(&mut self, topics: &[Topic], notify: &Arc<Notify>) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.count += 1;
        for topic in topics {
            self.topics.entry(topic.clone()).or_default().insert(id, Arc::clone(notify));
            if let Topic::KeyPrefix(prefix) = topic {
                *self.prefix_lengths.entry(prefix.as_bytes().len()).or_default() += 1;
            }
        }
        id
    }

    fn remove(&mut self, id: u64, topics: &[Topic]) {
        self.count -= 1;
        for topic in topics {
            if let Some(waiting) = self.topics.get_mut(topic) {
                waiting.remove(&id);
                if waiting.is_empty() {
                    self.topics.remove(topic);
                }
            }
            let Topic::KeyPrefix(prefix) = topic else { continue };
            if let Some(count) = self.prefix_lengths.get_mut(&prefix.as_bytes().len()) {
                *count -= 1;
                if *count == 0 {
                    self.prefix_lengths.remove(&prefix.as_bytes().len());
                }
            }
        }
    }

    fn wake(&self, topic: &Topic) {
        for notify in self.topics.get(topic).into_iter().flat_map(BTreeMap::values) {
            notify.notify_one();
        }
    }

    /// Wakes about `WAKE_BATCH_MAX` waiters for keys and prefixes under `prefix`, beginning at the
    /// topic `start`. Returns where to continue, or `None` if all have been woken.
    fn wake_batch_under_prefix(&self, prefix: &[u8], start: Bound<Topic>) -> Option<Bound<Topic>> {
        let below =
            self.topics.range((start, Bound::Unbounded)).take_while(|(topic, _)| match topic {
                Topic::Key(key) => key.starts_with(prefix),
                Topic::KeyPrefix(longer) => longer.as_bytes().starts_with(prefix),
                _ => false,
            });
        let mut count = 0;
        for (topic, waiting) in below {
            for notify in waiting.values() {
                notify.notify_one();
            }
            count += waiting.len();
            if WAKE_BATCH_MAX <= count {
                return Some(Bound::Excluded(topic.clone()));
            }
        }
        None
    }

    fn wake_prefix_watchers_for_key(&self, key: &[u8]) {
        for length in self.prefix_lengths.keys() {
            if let Some(prefix) = key.get(..*length) {
                self.wake(&Topic::KeyPrefix(KvPrefix::new(prefix)));
            }
        }
    }
}

/// Number of waiters after which a recursive key deletion briefly unlocks the waiter registry. All
/// waiters of one topic are woken together, so a batch may be larger.
const WAKE_BATCH_MAX: usize = 256;

#[cfg(test)]
mod tests;
