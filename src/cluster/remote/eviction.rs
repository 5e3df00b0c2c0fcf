//! Decides which entries leave a client agent's catalog cache. The agent's own data never does.

use lictor_base::model::limits::{EXCERPT_CACHE_BYTES_MAX, EXCERPT_IDLE_MAX};
use lictor_base::model::time::Now;
use lictor_state::acl::stored::{ANONYMOUS_SECRET, SecretHash};
use lictor_state::catalog::ExcerptKey;

use crate::remote::cache::CatalogCacheInner;
use crate::remote::state::CatalogCacheState;

impl CatalogCacheState {
    /// Evicts the least recently used entries other than `new`, if the cache exceeds a limit.
    pub(super) fn evict_excess_entries(
        &mut self,
        new: Option<&ExcerptKey>,
        shared: &CatalogCacheInner,
    ) {
        if self.is_within_percent_of_limits(100) {
            return;
        }
        for key in self.list_evictable_keys(Now(u64::MAX), shared) {
            // The margin lets one scan of the cache serve many insertions.
            if self.is_within_percent_of_limits(98) {
                break;
            }
            if Some(&key) != new {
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
        self.publish_view_without_waking();
    }

    /// Shrinks the cache after a server has refused its number of keys. Returns whether that helps.
    pub(super) fn shrink_for_older_server(&mut self, shared: &CatalogCacheInner) -> bool {
        let before = self.excerpts.len();
        self.keys_max = OLDER_SERVER_KEYS_MAX;
        self.evict_excess_entries(None, shared);
        self.excerpts.len() < before
    }

    fn is_within_percent_of_limits(&self, percent: usize) -> bool {
        self.excerpts.len() * 100 <= self.keys_max * percent
            && self.excerpts.estimated_bytes() <= EXCERPT_CACHE_BYTES_MAX / 100 * percent
    }

    fn list_evictable_keys(
        &self,
        unused_since: Now,
        shared: &CatalogCacheInner,
    ) -> Vec<ExcerptKey> {
        let mut tokens = shared.own_tokens.get().map(|it| (it.list)()).unwrap_or_default();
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

/// Servers before 0.16.0 accept 2,048 keys, including the pinned ones that are not cached yet.
const OLDER_SERVER_KEYS_MAX: usize = 1_500;
