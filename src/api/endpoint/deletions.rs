//! Logs recursive deletes of keys, so that an operator can see who deleted them and when.

use std::time::Duration;

use lictor_base::model::name::KvPrefix;
use lictor_base::supervise::{LogThrottle, block_in_place};

use crate::Api;
use crate::request::call::ApiCall;

pub(crate) struct DeletionLog(LogThrottle);

impl Default for DeletionLog {
    fn default() -> Self {
        Self(LogThrottle::new(LINE_INTERVAL, BURST_LINES))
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
        let Some(omitted) = api.deletions.0.admit() else { return };
        tracing::info!(
            prefix = self.prefix,
            keys = self.keys,
            accessor = api.services.tokens.token_accessor(&call.principal).map(tracing::field::display),
            agent = %call.origin_agent_node(&api.options),
            omitted_before = Some(omitted).filter(|count| 0 < *count),
            "deleted all keys with a prefix"
        );
    }
}

const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// After this many lines, the server logs at most one line per `LINE_INTERVAL`.
const BURST_LINES: u32 = 100;
