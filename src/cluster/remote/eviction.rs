//! Decides which entries enter and leave a client agent's catalog cache. The agent's own data stays.

use std::time::Duration;

use lictor_base::model::limits::{EXCERPT_IDLE_MAX, EXCERPTS_MAX};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::acl::stored::{ANONYMOUS_SECRET, SecretHash};
use lictor_state::catalog::{Excerpt, ExcerptKey};

use crate::remote::cache::CatalogCacheInner;
use crate::remote::excerpts::{PROVISIONAL, estimate_bytes};
use crate::remote::forwarding::Forwarding;
use crate::remote::state::CatalogCacheState;

impl CatalogCacheState {
    /// Returns whether a downloaded entry may be cached. A large service displaces only unused
    /// entries, because services that are queried in turn would otherwise keep evicting each other.
    pub(super) fn admit(
        &mut self,
        key: &ExcerptKey,
        excerpt: &Excerpt,
        now: Now,
        shared: &CatalogCacheInner,
    ) -> bool {
        if !matches!(key, ExcerptKey::Service(_)) {
            return !excerpt.is_too_large;
        }
        let prefetched = self.prefetched_revision(key);
        let mut forwarding = None;
        if excerpt.is_too_large {
            forwarding = Some(Forwarding::Refused { at: now, prefetched });
        } else if self.excerpts.revision(key) == Revision(0) {
            let bytes = excerpt.nodes.iter().map(|it| estimate_bytes(key, it)).sum();
            if bytes > self.bytes_max / 100 && bytes > self.available_bytes(now, shared) {
                forwarding = Some(Forwarding::NoRoom { at: now, prefetched, bytes });
            }
        }
        self.forwarded.set(key, forwarding);
        forwarding.is_none()
    }

    /// Evicts the least recently used entries other than `new`, if the cache exceeds a limit.
    pub(super) fn evict_excess_entries(&mut self, new: &ExcerptKey, shared: &CatalogCacheInner) {
        if self.is_within_percent_of_limits(100) {
            return;
        }
        let mut keys = self.list_evictable_keys(Now(u64::MAX), shared);
        if !self.contact.is_connected() {
            // During an outage, first evict the entries that were unpacked from the prefetch, because
            // they can be unpacked again. Evict last those that the prefetch lacks.
            keys.sort_by_cached_key(|key| {
                let is_needed = self.excerpts.is_needed_in_outage(key, &self.prefetcher.store);
                (is_needed, self.excerpts.revision(key) != PROVISIONAL)
            });
        }
        for key in keys {
            // The margin lets one scan of the cache serve many insertions.
            if self.is_within_percent_of_limits(PERCENT_AFTER_EVICTION) {
                break;
            }
            if key != *new {
                self.evict(&key, shared);
            }
        }
    }

    /// Ends the subscriptions that are unused, and that no outage would need. During an outage, an
    /// entry may be newer than both the prefetch and the servers.
    pub(super) fn evict_idle_entries(&mut self, now: Now, shared: &CatalogCacheInner) {
        self.excerpts.update_last_access_times(now);
        if self.contact.is_connected() && EXCERPT_IDLE_MAX <= now.since(Now(0)) {
            for key in self.list_evictable_keys(now.before(EXCERPT_IDLE_MAX), shared) {
                if !self.excerpts.is_needed_in_outage(&key, &self.prefetcher.store) {
                    self.evict(&key, shared);
                }
            }
        }
        if !self.forwarded.is_empty() {
            let mut forwarded = std::mem::take(&mut self.forwarded);
            let available = self.available_bytes(now, shared);
            forwarded.review(now, available, |key| self.prefetched_revision(key));
            self.forwarded = forwarded;
        }
        self.publish_view_without_waking();
    }

    /// Returns the memory that is free, or that holds entries which have not been used recently.
    fn available_bytes(&self, now: Now, shared: &CatalogCacheInner) -> usize {
        let keys = self.list_evictable_keys(now, shared);
        let unused = keys.iter().map(|it| self.excerpts.bytes_if_unused_for(it, UNUSED_AFTER, now));
        let usable = self.bytes_max / 100 * PERCENT_AFTER_EVICTION + unused.sum::<usize>();
        usable.saturating_sub(self.excerpts.estimated_bytes())
    }

    fn is_within_percent_of_limits(&self, percent: usize) -> bool {
        self.excerpts.len() * 100 <= EXCERPTS_MAX * percent
            && self.excerpts.estimated_bytes() <= self.bytes_max / 100 * percent
    }

    fn list_evictable_keys(
        &self,
        unused_since: Now,
        shared: &CatalogCacheInner,
    ) -> Vec<ExcerptKey> {
        let mut tokens = shared.own_tokens.get().map_or_default(|it| (it.list)());
        // DNS uses the anonymous token if no other is configured.
        tokens.push(SecretHash::from_secret(ANONYMOUS_SECRET));
        let mut keys = self.excerpts.least_recently_used(unused_since);
        keys.retain(|key| {
            !self.pinned.contains(key)
                && !matches!(key, ExcerptKey::Token(it) if tokens.contains(it))
        });
        keys
    }
}

const PERCENT_AFTER_EVICTION: usize = 98;

/// This exceeds the usual intervals of monitoring.
const UNUSED_AFTER: Duration = Duration::from_secs(600);
