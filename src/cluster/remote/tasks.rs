//! Runs the catalog cache's background tasks: subscription, eviction and persistence.

use std::time::Duration;

use lictor_base::model::limits::SUBSCRIPTION_WAIT_MAX;
use lictor_base::model::number::Revision;
use lictor_base::supervise::spawn_blocking;
use lictor_base::util::backoff::Backoff;
use lictor_state::cluster::RpcError;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::remote::baseline::Baseline;
use crate::remote::cache::CatalogCache;
use crate::remote::cluster_switch::RollbackEvidence;
use crate::remote::message::{SubscribeRequest, SubscribeResponse};
use crate::remote::mismatch::MISMATCH_METRIC;
use crate::remote::state::CallKind;

impl CatalogCache {
    /// Keeps the cache up to date and persisted until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        // Export the counter before the first mismatch, so that `rate` sees that mismatch.
        metrics::counter!(MISMATCH_METRIC).increment(0);
        let work = async {
            tokio::join!(self.run_subscription(), self.run_eviction(), self.run_cache_file_writer())
        };
        stop.run_until_cancelled(work).await;
        if let Err(reason) = self.write_cache_file().await {
            tracing::warn!(reason, "cannot save the catalog cache on shutdown");
        }
    }

    /// Applies changes from the servers in a loop of blocking calls.
    async fn run_subscription(&self) {
        let mut rollback = RollbackEvidence::default();
        let mut stuck_count = 0;
        let mut delay = POLL_DELAY_MIN;
        let mut backoff = Backoff::new(2 * POLL_DELAY_MIN, POLL_DELAY_MAX);
        let mut is_resubscribing = false;
        let mut baseline = Baseline::default();
        loop {
            if self.is_switching_cluster() {
                self.finish_switch_after_grace_period().await;
            }
            let mut request = self.build_subscription_request();
            if request.known.is_empty() {
                self.shared.resubscribe.notified().await;
                continue;
            }
            let result = if std::mem::take(&mut is_resubscribing) {
                // The previous call was cancelled to add new keys. Make this one non-blocking and
                // let it finish, so that updates still arrive if new keys are added constantly.
                request.wait = Duration::ZERO;
                self.fetch_with_baseline(&request, &mut baseline).await
            } else {
                tokio::select! {
                    biased;
                    // Cancel the call and restart it with the current set of keys.
                    () = self.shared.resubscribe.notified() => {
                        is_resubscribing = true;
                        continue;
                    }
                    result = self.fetch_with_baseline(&request, &mut baseline) => result,
                }
            };
            match result {
                // The servers formed a new cluster during this call. Discard the response, because
                // the request contained revisions of the old cluster.
                _ if self.is_switching_cluster() => {}
                Ok(response) if response.is_behind => {
                    self.record_disconnect();
                    self.switch_if_rolled_back(&mut rollback, &response);
                }
                Ok(response) => {
                    // A server that has lost its leader responds immediately instead of
                    // long-polling, so wait the maximum delay before the next call.
                    let is_current = response.age.is_none();
                    let allows_burst = response.allows_burst;
                    let has_changes = !response.changed.is_empty();
                    // A response has a size limit, so only an empty one proves that nothing is left.
                    let is_complete = !has_changes && !response.has_other_digest;
                    self.apply_response(CallKind::Subscription, &request, response);
                    if is_current && is_complete {
                        let _ = self.shared.first_refresh.set(());
                    }
                    rollback = RollbackEvidence::default();
                    // The server would immediately repeat changes that the cache has not accepted.
                    let is_stuck =
                        has_changes && self.build_subscription_request().known == request.known;
                    stuck_count = if is_stuck { stuck_count + 1 } else { 0 };
                    if stuck_count == STUCK_RESPONSES_MAX {
                        tracing::warn!("the catalog cache keeps rejecting the servers' updates");
                    }
                    backoff.reset();
                    let is_useful = is_current && stuck_count < STUCK_RESPONSES_MAX;
                    delay = if is_useful { POLL_DELAY_MIN } else { POLL_DELAY_MAX };
                    if is_current && allows_burst && !is_stuck {
                        continue;
                    }
                }
                Err(error) => {
                    tracing::debug!(error = %error, "a catalog subscription call failed");
                    self.record_disconnect();
                    delay = delay.max(backoff.next_delay());
                }
            }
            // The delay batches frequent changes into fewer responses.
            let keys = u32::try_from(request.known.len()).unwrap_or(u32::MAX);
            sleep(delay.max(POLL_DELAY_PER_KEY * keys)).await;
        }
    }

    /// Sends the shortest form of the request that the server can expand.
    async fn fetch_with_baseline(
        &self,
        request: &SubscribeRequest,
        baseline: &mut Baseline,
    ) -> Result<SubscribeResponse, RpcError> {
        for shorter in baseline.shorten(request) {
            let response = self.fetch_changes(&shorter).await?;
            if response.has_baseline {
                return Ok(response);
            }
        }
        self.fetch_changes(request).await
    }

    /// Builds a subscription request for all cached keys, and for the `pinned` keys that are
    /// subscribed to even if never queried.
    fn build_subscription_request(&self) -> SubscribeRequest {
        let state = self.shared.state.lock();
        let mut known = state.excerpts.base_revisions();
        let missing = state.pinned.iter();
        let missing = missing.filter(|key| state.excerpts.revision(key) == Revision(0));
        known.extend(missing.map(|key| (key.clone(), Revision(0))));
        known.sort();
        // While disconnected, request an immediate response instead of long-polling. A server that
        // has recovered is then detected even if no data has changed.
        let may_block = state.contact.is_connected() && !self.is_awaiting_first_refresh();
        let wait = if may_block { SUBSCRIPTION_WAIT_MAX } else { Duration::ZERO };
        let (prefetch, wait_max) = state.prefetcher.next_request();
        SubscribeRequest {
            known,
            at_least: state.revision_min,
            wait: wait.min(wait_max),
            prefetch,
            delta: None,
            is_compact: true,
            digest: state.digest_for_request(),
        }
    }

    /// Periodically evicts cached services, nodes and tokens that have not been read for
    /// `EXCERPT_IDLE_MAX`.
    async fn run_eviction(&self) {
        let mut ticker = interval(EVICTION_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticker.tick().await;
            self.shared.state.lock().evict_idle_entries(self.now(), &self.shared);
        }
    }

    /// Writes the cache file shortly after each change. It is also written without a change, so that
    /// it does not seem days old after a crash in an idle cluster.
    async fn run_cache_file_writer(&self) {
        let mut has_failed = false;
        loop {
            let _ = timeout(IDLE_SAVE_INTERVAL, self.shared.needs_save.notified()).await;
            // Batch changes that occur in quick succession into one write.
            sleep(SAVE_DEBOUNCE).await;
            let saved = self.write_cache_file().await;
            if let Err(reason) = &saved {
                if !has_failed {
                    let message = "cannot save the catalog cache; retrying";
                    tracing::warn!(reason, "{message}");
                }
                sleep(SAVE_RETRY_DELAY).await;
                self.shared.needs_save.notify_one();
            }
            has_failed = saved.is_err();
        }
    }

    /// Writes the pending changes to the cache file.
    async fn write_cache_file(&self) -> Result<(), String> {
        let Some(file) = self.shared.file.clone() else { return Ok(()) };
        let needs_snapshot = file.lock().needs_snapshot();
        let now = self.now();
        let servers = self.shared.route.servers();
        let unwritten =
            self.shared.state.lock().take_pending_file_write(needs_snapshot, now, servers);
        let written =
            spawn_blocking(move || file.lock().write_snapshot_or_log_entry(&unwritten)).await;
        written.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

/// Delay between subscription calls if the server asks for one, and the initial backoff after a failure.
const POLL_DELAY_MIN: Duration = Duration::from_millis(20);

/// The server compares all keys in each call, so a large cache calls a busy server less often.
const POLL_DELAY_PER_KEY: Duration = Duration::from_micros(20);

/// Maximum backoff between failed subscription calls.
const POLL_DELAY_MAX: Duration = Duration::from_secs(1);

/// Number of consecutive responses without progress, after which the subscription backs off.
const STUCK_RESPONSES_MAX: u64 = 50;

const EVICTION_INTERVAL: Duration = Duration::from_secs(10);

/// Delay between a change and the write of the cache file.
const SAVE_DEBOUNCE: Duration = Duration::from_millis(500);

const SAVE_RETRY_DELAY: Duration = Duration::from_secs(5);

const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(600);
