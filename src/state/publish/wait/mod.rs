//! Wakes the blocking queries that watch a changed topic. The cost depends on the number of
//! watchers of that topic, not on the size of the catalog.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard};

use lictor_base::model::lock::lock;
use lictor_base::model::name::{KvKey, KvPrefix};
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
    /// Number of waiters on key prefixes, by prefix length. When a key changes, only its prefixes
    /// of these lengths need to be looked up.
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
                Topic::Nodes
                | Topic::Node(_)
                | Topic::Coordinates
                | Topic::NodeCoordinates(_)
                | Topic::Services
                | Topic::Service(_)
                | Topic::Checks
                | Topic::KeyPrefix(_)
                | Topic::Sessions
                | Topic::NodeSessions(_)
                | Topic::Session(_)
                | Topic::Restore
                | Topic::PreparedQueries
                | Topic::PreparedQuery(_)
                | Topic::Acl
                | Topic::Zones => self.lock().wake(topic),
            }
        }
    }

    /// Wakes the waiters for all keys and prefixes under `prefix`, and for its parent prefixes.
    fn wake_for_deleted_prefix(&self, prefix: &KvPrefix) {
        self.lock().wake_prefix_watchers_for_key(prefix.as_bytes());
        // An empty prefix is not a valid key but covers all keys, so start at the first key topic,
        // which sorts right after `Topic::Checks`.
        let keys = KvKey::new(prefix)
            .map_or(Bound::Excluded(Topic::Checks), |key| Bound::Included(Topic::Key(key)));
        let prefixes = Bound::Included(Topic::KeyPrefix(prefix.clone()));
        for start in [keys, prefixes] {
            let mut next = Some(start);
            while let Some(start) = next {
                // Release the lock between batches so that new waiters can register. They need no
                // wakeup, because the new view is already published.
                next = self.lock().wake_batch_under_prefix(prefix.as_bytes(), start);
            }
        }
    }

    pub(in crate::publish) fn wake_all(&self) {
        for notify in self.lock().topics.values().flat_map(BTreeMap::values) {
            // `notify_one` stores a permit if the waiter is not currently awaiting.
            notify.notify_one();
        }
    }

    pub(in crate::publish) fn count(&self) -> usize {
        self.lock().count
    }

    fn lock(&self) -> MutexGuard<'_, WaiterRegistry> {
        lock(&self.registry)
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

    /// Wakes up to [`WAKE_BATCH_MAX`] waiters for keys and prefixes that start with `prefix`, and
    /// returns the start of the next batch.
    fn wake_batch_under_prefix(&self, prefix: &[u8], start: Bound<Topic>) -> Option<Bound<Topic>> {
        let below =
            self.topics.range((start, Bound::Unbounded)).take_while(|(topic, _)| match topic {
                Topic::Key(key) => key.starts_with(prefix),
                Topic::KeyPrefix(longer) => longer.as_bytes().starts_with(prefix),
                Topic::Nodes
                | Topic::Node(_)
                | Topic::Coordinates
                | Topic::NodeCoordinates(_)
                | Topic::Services
                | Topic::Service(_)
                | Topic::Checks
                | Topic::KeyTree(_)
                | Topic::Sessions
                | Topic::NodeSessions(_)
                | Topic::Session(_)
                | Topic::Restore
                | Topic::PreparedQueries
                | Topic::PreparedQuery(_)
                | Topic::Acl
                | Topic::Zones => false,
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

/// Number of waiters to wake before releasing the lock. A batch may be larger, since one topic's
/// waiters are never split.
const WAKE_BATCH_MAX: usize = 256;

#[cfg(test)]
mod tests;
