//! Keeps a cached response current with one blocking query, for as long as it is in use.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use lictor_base::model::limits::{CACHE_REFRESH_IDLE_TIME, CACHE_REFRESHES_MAX};
use lictor_base::supervise::process::{in_current_sim_process, new_rng};
use lictor_base::util::backoff::Backoff;
use tokio::time::{Instant, sleep};

use crate::read::revocation::unless_permissions_change;
use crate::relay::cache::OUTAGE_POLL_INTERVAL;
use crate::relay::cache::read::{CachedRead, ReadKind};
use crate::relay::cache::stored::StoredResponse;
use crate::relay::cache::table::{Entry, Refresh};
use crate::relay::{RelayBody, RelayError};
use crate::request::call::BlockingOptions;

impl CachedRead {
    /// Does nothing if the entry is already being refreshed, or too many others are.
    pub(super) fn start_refreshing(&self, entry: &Arc<Entry>) {
        // The lock keeps two reads from starting a task each.
        let table = self.table().lock();
        let tasks = &self.api.cache.refreshers;
        let tasks_max = CACHE_REFRESHES_MAX / if table.is_reused(&self.key) { 1 } else { 2 };
        let state = entry.state();
        if self.kind != ReadKind::Refreshed
            || state.refresh != Refresh::Stopped
            || state.response.is_none()
            || tasks_max <= tasks.len()
        {
            return;
        }
        let is_fresh = state.age(None).as_secs() == 0;
        entry.set_refresh(if is_fresh { Refresh::Current } else { Refresh::Failing }, None);
        let mut read = self.confirmed_by_leader();
        read.has_token_changed = false;
        tasks.spawn(in_current_sim_process(read.refresh(Arc::clone(entry))));
    }

    async fn refresh(mut self, entry: Arc<Entry>) {
        let api = self.api.clone();
        let token = self.watch_token();
        let mut changes = entry.subscribe();
        let following = unless_permissions_change(&token, &entry.acl, self.follow_changes(&entry));
        let is_valid = tokio::select! {
            biased;
            () = api.services.stop.cancelled() => return,
            _ = changes.wait_for(|state| state.response.is_none()) => return,
            is_valid = following => is_valid,
        };
        if is_valid != Some(true) {
            self.table().lock().remove(&self.key, &entry);
        }
        entry.set_refresh(Refresh::Stopped, self.outage_duration());
    }

    /// Returns `true` when the entry has become unused, and `false` when it must be removed.
    async fn follow_changes(&mut self, entry: &Arc<Entry>) -> bool {
        let consumed = self.consumed.take();
        let mut wait = CONFIRMATION_WAIT;
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        while entry.is_watched()
            || self.table().lock().was_used_within(&self.key, CACHE_REFRESH_IDLE_TIME)
        {
            let index = entry.state().index();
            let options = BlockingOptions { index, wait, acl_changed_at: None, is_relayed: false };
            match self.fetch_next(&options).await {
                Ok(Some(response)) if self.api.services.rules.load().allows_cached => {
                    // The server lists this agent as watching only on behalf of a local watcher.
                    self.consumed = if entry.is_watched() { consumed.clone() } else { None };
                    entry.set_refresh(Refresh::Current, self.outage_duration());
                    self.table().lock().store(&self.key, entry, response);
                    let is_confirmed = wait == CONFIRMATION_WAIT || index < entry.state().index();
                    backoff.reset();
                    wait = REFRESH_WAIT;
                    if !is_confirmed {
                        // A server that shuts down also ends the query without a new index. A short
                        // query shows whether it is still there.
                        wait = CONFIRMATION_WAIT;
                        sleep(RETRY_DELAY_MIN).await;
                    }
                }
                Ok(_) => return false,
                Err(_) => {
                    entry.set_refresh(Refresh::Failing, self.outage_duration());
                    self.back_off(backoff.next_delay().mul_f64(0.5 + new_rng().f64())).await;
                    wait = CONFIRMATION_WAIT;
                }
            }
        }
        true
    }

    /// Returns `None` if the server refuses the read, or the response is too large.
    async fn fetch_next(
        &self,
        options: &BlockingOptions,
    ) -> Result<Option<StoredResponse>, RelayError> {
        let response = self.relay(Some(options), RelayBody::EmptyWithoutRetries).await?;
        match response.status() {
            StatusCode::OK => {
                Ok(StoredResponse::read(response, None).await?.ok().map(|(stored, _)| stored))
            }
            StatusCode::TOO_MANY_REQUESTS => Err(RelayError::Busy),
            status if status.is_server_error() => Err(RelayError::NoServers),
            // An outdated server may not know the token yet.
            _ if self.outage_duration().is_some() => Err(RelayError::NoServers),
            _ => Ok(None),
        }
    }

    /// Waits for `delay`, or until an outage ends.
    async fn back_off(&self, delay: Duration) {
        let deadline = Instant::now() + delay;
        let was_down = self.outage_duration().is_some();
        while Instant::now() < deadline && (!was_down || self.outage_duration().is_some()) {
            sleep(delay.min(OUTAGE_POLL_INTERVAL)).await;
        }
    }
}

const REFRESH_WAIT: Duration = Duration::from_secs(300);

/// The wait of the first query, and of the first after a failure. It gets the current response even
/// if the entry came from a lagging server, or has the higher index of an earlier cluster.
const CONFIRMATION_WAIT: Duration = Duration::from_millis(1);

const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);

const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
