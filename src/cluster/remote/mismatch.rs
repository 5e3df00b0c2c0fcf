//! Repairs a cache whose data differs from the servers' although its revisions are plausible, as after
//! a rollback of the servers that the agent has missed.
//!
//! | digest | compared by | a mismatch downloads |
//! |---|---|---|
//! | of a service or node, in each update | the agent | that entry |
//! | of all entries, in each subscription call | the server, before it blocks | all entries |
//! | of the prefetched services, at the end of each pass | the agent | those services |
//!
//! The old data is served until then, and the download requires the cache's revision like any other
//! call. A mismatch that survives its download starts no further one.

use lictor_state::catalog::digest::Digest;

use crate::remote::message::SubscribeRequest;
use crate::remote::state::CatalogCacheState;

impl CatalogCacheState {
    pub(super) fn digest_for_request(&self) -> Option<Digest> {
        self.excerpts.digest().filter(|it| Some(*it) != self.rejected_digest)
    }

    pub(super) fn handle_rejected_digest(&mut self, request: &SubscribeRequest) {
        self.rejected_digest = request.digest;
        self.excerpts.download_again(|_| true);
        self.record_mismatch("the catalog cache");
    }

    pub(super) fn record_mismatch(&mut self, subject: &str) {
        self.mismatch_count += 1;
        metrics::counter!(MISMATCH_METRIC).increment(1);
        // One rollback can affect thousands of entries.
        if self.mismatch_count.is_power_of_two() {
            let count = self.mismatch_count;
            tracing::warn!(
                count,
                "{subject} differs from the servers' data, which may have been rolled back"
            );
        }
    }
}

pub(super) const MISMATCH_METRIC: &str = "lictor.catalog_cache.mismatches";
