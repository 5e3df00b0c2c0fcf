//! Stores cached responses, within a limit on their number and their size.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::{RESPONSE_CACHE_BYTES_MAX, RESPONSE_CACHE_ENTRIES_MAX};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::TokenSecret;
use lictor_state::acl::Authorizer;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::relay::cache::stored::{StoredResponse, age_of, index_of};

#[derive(Default)]
pub(super) struct CacheTable {
    slots: HashMap<CacheKey, Slot>,
    bytes: usize,
}

/// Everything that distinguishes two responses, apart from time.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct CacheKey {
    /// The path and the sorted parameters, without `index`, `wait` and `token`.
    pub(super) target: String,
    pub(super) secret: Option<TokenSecret>,
    pub(super) accepts_gzip: bool,
    /// Set for a prepared query, whose definition may sort by the client's address.
    pub(super) client: Option<IpAddr>,
    /// The decoded key or, with `is_prefix`, prefix of a read from the key/value store.
    pub(super) kv_path: Vec<u8>,
    pub(super) is_prefix: bool,
}

struct Slot {
    entry: Arc<Entry>,
    bytes: usize,
    used_at: Instant,
    is_reused: bool,
}

pub(super) struct Entry {
    /// The token's permissions when the entry was created.
    pub(super) acl: Authorizer,
    state: watch::Sender<EntryState>,
    /// Held while a response is buffered for this entry.
    pub(super) buffering: Mutex<()>,
}

#[derive(Clone)]
pub(super) struct EntryState {
    /// `None` before the first response, and after the entry's removal.
    pub(super) response: Option<Arc<StoredResponse>>,
    /// Counts the stored responses.
    pub(super) version: u64,
    pub(super) refresh: Refresh,
    /// The response had the age `known_age` at `known_at`.
    known_at: Instant,
    known_age: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Refresh {
    Stopped,
    Failing,
    /// A blocking query waits for the next change.
    Current,
}

impl CacheTable {
    /// Replaces an entry that was created with other permissions.
    pub(super) fn find_or_insert(&mut self, key: &CacheKey, acl: &Authorizer) -> Arc<Entry> {
        let now = Instant::now();
        if let Some(slot) = self.slots.get_mut(key).filter(|it| it.entry.acl.has_same_rules(acl)) {
            slot.used_at = now;
            slot.is_reused = true;
            return Arc::clone(&slot.entry);
        }
        self.remove_key(key);
        let state = EntryState {
            response: None,
            version: 0,
            refresh: Refresh::Stopped,
            known_at: now,
            known_age: Duration::ZERO,
        };
        let entry = Arc::new(Entry {
            acl: acl.clone(),
            state: watch::Sender::new(state),
            buffering: Mutex::default(),
        });
        let bytes = key.overhead_bytes();
        self.make_room(bytes);
        self.bytes += bytes;
        self.slots.insert(
            key.clone(),
            Slot { entry: Arc::clone(&entry), bytes, used_at: now, is_reused: false },
        );
        entry
    }

    /// Does nothing if the entry has been removed.
    pub(super) fn store(&mut self, key: &CacheKey, entry: &Arc<Entry>, response: StoredResponse) {
        let Some(slot) = self.slots.get_mut(key).filter(|it| Arc::ptr_eq(&it.entry, entry)) else {
            return;
        };
        let bytes = key.overhead_bytes() + response.body.len();
        self.bytes = self.bytes + bytes - std::mem::replace(&mut slot.bytes, bytes);
        entry.state.send_modify(|state| {
            state.known_at = Instant::now();
            state.known_age = age_of(&response.headers);
            state.version += 1;
            state.response = Some(Arc::new(response));
        });
        self.make_room(0);
    }

    pub(super) fn is_reused(&self, key: &CacheKey) -> bool {
        self.slots.get(key).is_some_and(|slot| slot.is_reused)
    }

    pub(super) fn was_used_within(&self, key: &CacheKey, time: Duration) -> bool {
        self.slots.get(key).is_some_and(|slot| slot.used_at.elapsed() < time)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn remove(&mut self, key: &CacheKey, entry: &Arc<Entry>) {
        if self.slots.get(key).is_some_and(|it| Arc::ptr_eq(&it.entry, entry)) {
            self.remove_key(key);
        }
    }

    pub(super) fn remove_matching(&mut self, is_removed: impl Fn(&CacheKey) -> bool) {
        for (_, slot) in self.slots.extract_if(|key, _| is_removed(key)) {
            self.bytes -= slot.release();
        }
    }

    fn remove_key(&mut self, key: &CacheKey) {
        self.bytes -= self.slots.remove(key).map_or(0, Slot::release);
    }

    /// Evicts an eighth of a full table, so that sorting it is rare. Entries without a response go
    /// first, then those that were used only once: a scan of many URLs displaces no regular read.
    fn make_room(&mut self, bytes: usize) {
        let exceeds = |table: &Self, eighths| {
            RESPONSE_CACHE_ENTRIES_MAX / 8 * eighths <= table.slots.len()
                || RESPONSE_CACHE_BYTES_MAX / 8 * eighths < table.bytes + bytes
        };
        if !exceeds(self, 8) {
            return;
        }
        let mut keys: Vec<_> =
            self.slots.iter().map(|(key, slot)| (slot.worth(), key.clone())).collect();
        keys.sort_unstable_by_key(|(worth, _)| *worth);
        for (_, key) in keys {
            if exceeds(self, 7) {
                self.remove_key(&key);
            }
        }
    }
}

impl CacheKey {
    fn overhead_bytes(&self) -> usize {
        let secret = self.secret.as_ref().map_or(0, |it| it.as_str().len());
        ENTRY_BYTES + self.target.len() + self.kv_path.len() + secret
    }
}

impl Slot {
    fn worth(&self) -> (bool, bool, Refresh, Instant) {
        let state = self.entry.state.borrow();
        let is_awaited = 1 < Arc::strong_count(&self.entry);
        (state.response.is_some() || is_awaited, self.is_reused, state.refresh, self.used_at)
    }

    /// Wakes the entry's watchers, and returns the bytes that become free.
    fn release(self) -> usize {
        self.entry.state.send_modify(|state| state.response = None);
        self.bytes
    }
}

impl Entry {
    pub(super) fn state(&self) -> EntryState {
        self.state.borrow().clone()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<EntryState> {
        self.state.subscribe()
    }

    /// Returns whether anyone but the refreshing task has subscribed.
    pub(super) fn is_watched(&self) -> bool {
        1 < self.state.receiver_count()
    }

    pub(super) fn set_refresh(&self, refresh: Refresh, outage: Option<Duration>) {
        self.state.send_if_modified(|state| {
            state.known_age = state.age(outage);
            state.known_at = Instant::now();
            std::mem::replace(&mut state.refresh, refresh) != refresh
        });
    }
}

impl EntryState {
    pub(super) fn index(&self) -> Revision {
        self.response.as_ref().map_or(Revision(0), |it| index_of(&it.headers))
    }

    /// Returns the time since the response was last known to be current. `outage` is the time for
    /// which this agent has had no leader.
    pub(super) fn age(&self, outage: Option<Duration>) -> Duration {
        let age = self.known_age.saturating_add(self.known_at.elapsed());
        match self.refresh {
            Refresh::Current => age.min(outage.unwrap_or_default()),
            Refresh::Failing => age.max(outage.unwrap_or_default()),
            Refresh::Stopped => age,
        }
    }
}

/// The estimated size of an entry with its headers.
const ENTRY_BYTES: usize = 3_000;

#[tokio::test(start_paused = true)]
async fn scan_stays_within_the_limits_and_displaces_no_regular_read() {
    for body in [0, 100_000].map(|bytes| axum::body::Bytes::from(vec![0; bytes])) {
        let mut table = CacheTable::default();
        let mut entries = Vec::new();
        for number in [0].into_iter().chain(0..10_000) {
            let key = CacheKey { target: number.to_string(), ..CacheKey::default() };
            let entry = table.find_or_insert(&key, &Authorizer::allow_all());
            let mut response = StoredResponse::default();
            response.body = body.clone();
            table.store(&key, &entry, response);
            entries.push(entry);
            assert!(table.slots.len() <= RESPONSE_CACHE_ENTRIES_MAX);
            assert!(table.bytes <= RESPONSE_CACHE_BYTES_MAX);
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert_eq!(
            [0, 2, 10_000].map(|at| entries[at].state().response.is_some()),
            [true, false, true]
        );
        table.remove_matching(|_| true);
        assert_eq!(table.bytes, 0);
    }
}
