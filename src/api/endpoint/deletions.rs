//! Logs recursive deletes of keys, so that an operator can tell who deleted them and when.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lictor_base::model::name::KvPrefix;
use lictor_base::supervise::Throttle;
use lictor_base::supervise::block_in_place;
use lictor_base::util::rate::TokenBucket;

use crate::Api;
use crate::request::call::ApiCall;

pub(crate) struct DeletionLog {
    throttle: Throttle,
    /// The deletes that were not logged since the last line.
    omitted: AtomicU64,
}

impl Default for DeletionLog {
    fn default() -> Self {
        Self {
            throttle: Throttle::new(TokenBucket::new(LINE_INTERVAL, BURST_LINES)),
            omitted: 0.into(),
        }
    }
}

/// A recursive delete that is about to be proposed.
pub(super) struct TreeDeletion {
    prefix: String,
    keys: usize,
}

impl TreeDeletion {
    /// Counts the keys in this server's catalog. Returns `None` if nothing would be deleted.
    pub(super) fn prepare(api: &Api, call: &ApiCall, prefix: &KvPrefix) -> Option<Self> {
        let view = api.services.reader.load_full();
        let prefix = prefix.as_bytes();
        let is_allowed = call.acl.clone().without_missing_rule_log().can_write_key_prefix(prefix);
        if !is_allowed || view.kv_pairs_with_prefix(prefix).next().is_none() {
            return None;
        }
        let keys = block_in_place(|| view.kv_pairs_with_prefix(prefix).count());
        Some(Self { prefix: String::from_utf8_lossy(prefix).into_owned(), keys })
    }

    pub(super) fn log(&self, api: &Api, call: &ApiCall) {
        let DeletionLog { throttle, omitted } = &api.deletions;
        if !throttle.try_take() {
            omitted.fetch_add(1, Ordering::Relaxed);
            return;
        }
        tracing::info!(
            prefix = self.prefix,
            keys = self.keys,
            accessor = api.services.tokens.token_accessor(&call.principal).map(tracing::field::display),
            agent = %call.origin_agent_node(&api.options),
            omitted_before = Some(omitted.swap(0, Ordering::Relaxed)).filter(|count| 0 < *count),
            "deleted all keys with a prefix"
        );
    }
}

const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// After this many lines, the server logs at most one line per `LINE_INTERVAL`.
const BURST_LINES: u32 = 100;
