//! Caches the servers' responses at a client agent, in front of the relay.
//!
//! | read | while servers answer | while none does |
//! |---|---|---|
//! | `?cached`, on a route that can block | the entry, which [`refresh`] keeps current | the entry |
//! | `?cached`, on another route | a server, unless `max-age` allows the entry | the entry |
//! | a key in `http_config.kv_fallback_prefixes` | a server | the entry, after `rpc_hold_timeout` |
//!
//! Invariants
//! - An entry belongs to one token, and is used only while that token has the same rules.
//! - An entry exists before its request is sent. A write that overlaps the request removes the
//!   entry, so the response is not stored.
//! - A server without a leader never replaces or removes an entry that has a higher index.
//! - Keys have their own table, so that `?cached` reads cannot evict them.

mod read;

mod fetch;

mod table;

mod stored;

mod refresh;

mod writes;

use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderName;
use axum::response::Response;
use futures_util::FutureExt as _;
use lictor_base::model::report::consumers::{ConsumerLog, LookupProtocol, LookupRecorder};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;

pub(crate) use self::read::CachedRead;
use self::read::ReadKind;
use self::table::{CacheTable, Entry, EntryState, Refresh};
pub(crate) use self::writes::{can_change_cached_keys, relay_key_write};
use crate::read::blocking::wait_for_change;
use crate::read::revocation::{unless_permissions_change, watch_default_token};
use crate::request::cache_control::CacheStatus;
use crate::request::call::BlockingOptions;
use crate::response::set_leader_contact;

#[derive(Default)]
pub(crate) struct ResponseCache {
    catalog: Mutex<CacheTable>,
    keys: Mutex<CacheTable>,
    refreshers: TaskTracker,
    recorder: Option<Mutex<LookupRecorder>>,
}

impl ResponseCache {
    pub(crate) fn new(consumers: Option<Arc<ConsumerLog>>) -> Self {
        let recorder = consumers.map(|log| LookupRecorder::new(log, LookupProtocol::Http).into());
        Self { recorder, ..Self::default() }
    }
}

impl CachedRead {
    pub(crate) async fn serve(mut self) -> Response {
        loop {
            let replaced = watch_default_token(&self.api);
            let token = self.select_token();
            let Ok(acl) = token.resolve().await else {
                // A server gives the reason, or knows the token if it is in another datacenter.
                return Box::pin(self.send(self.blocking.as_ref())).await;
            };
            let entry = self.table().lock().find_or_insert(&self.key, &acl);
            if self.blocking.is_none()
                && let Some(response) = self.try_hit(&entry)
            {
                return response;
            }
            // Boxed, so that a hit does not pay for the size of this future.
            let response = Box::pin(self.wait_and_respond(&entry));
            let response = tokio::select! {
                biased;
                () = replaced, if self.uses_default_token() => None,
                response = unless_permissions_change(&token, &acl, response) => response,
            };
            if let Some(response) = response {
                return response;
            }
            self.has_token_changed = true;
        }
    }

    async fn wait_and_respond(&self, entry: &Arc<Entry>) -> Response {
        let mut blocking = self.blocking.as_ref();
        if !self.has_token_changed
            && self.can_wait_for(&entry.state())
            && let Some(options) = blocking.take()
        {
            self.record_consumer();
            let newer = self.wait_for_newer(entry, options).map(Ok);
            let _ = wait_for_change(&self.api, options.wait, newer).await;
            if let Some(response) = self.try_hit(entry) {
                return response;
            }
        }
        let fetched = tokio::select! {
            biased;
            response = self.wait_for_outage(entry), if blocking.is_none() => Ok(response),
            fetched = self.fetch_and_store(entry, blocking) => fetched,
        };
        self.start_refreshing(entry);
        fetched.unwrap_or_else(|failure| {
            // A watcher that got its own version again would repeat its query without a pause.
            let is_new = blocking
                .is_none_or(|it| self.kind != ReadKind::Key && it.index < entry.state().index());
            self.repeat_if(entry, |age| is_new && self.allows_age_in_outage(age)).unwrap_or(failure)
        })
    }

    /// Returns the entry's response if no server needs to be asked.
    fn try_hit(&self, entry: &Entry) -> Option<Response> {
        let refresh = entry.state().refresh;
        let is_usable = match (self.kind, refresh) {
            (ReadKind::Refreshed, Refresh::Current) => {
                self.control.age_max.is_none_or(|age| OUTAGE_DETECTION_TIME <= age)
            }
            (ReadKind::Refreshed, Refresh::Failing) => self.outage_duration().is_some(),
            (ReadKind::Expiring, _) => self.control.age_max.is_some(),
            (ReadKind::Refreshed, Refresh::Stopped) | (ReadKind::Key, _) => false,
        };
        self.repeat_if(entry, |age| is_usable && self.control.allows_age(age))
    }

    fn can_wait_for(&self, state: &EntryState) -> bool {
        state.refresh != Refresh::Stopped
            && state.response.is_some()
            && self.allows_age_in_outage(state.age(self.outage_duration()))
    }

    /// Also returns when the entry is removed, or becomes too old for this read.
    async fn wait_for_newer(&self, entry: &Entry, options: &BlockingOptions) {
        let is_over = |it: &EntryState| options.index < it.index() || !self.can_wait_for(it);
        let mut changes = entry.subscribe();
        while !is_over(&changes.borrow_and_update()) {
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = sleep(AGE_POLL_INTERVAL), if self.control.age_max.is_some() => {}
            }
        }
    }

    /// Returns the entry's response once an outage has made it pointless to wait for a server.
    async fn wait_for_outage(&self, entry: &Entry) -> Response {
        if !self.needs_leader {
            sleep(OUTAGE_POLL_INTERVAL).await;
        }
        loop {
            let is_due = |age| {
                let awaits_election = self.kind == ReadKind::Key || !self.control.allows_age(age);
                let patience =
                    if awaits_election { self.api.options.leader_hold } else { Duration::ZERO };
                Some(patience) <= self.outage_duration() && self.allows_age_in_outage(age)
            };
            if let Some(response) = self.repeat_if(entry, is_due) {
                return response;
            }
            sleep(OUTAGE_POLL_INTERVAL).await;
        }
    }

    /// Returns the entry's response if it has one, and `is_allowed` accepts its age.
    fn repeat_if(&self, entry: &Entry, is_allowed: impl Fn(Duration) -> bool) -> Option<Response> {
        let outage = self.outage_duration();
        let state = entry.state();
        let age = state.age(outage);
        let stored = state.response?;
        if !is_allowed(age) {
            return None;
        }
        self.record_consumer();
        let mut response = stored.to_response(Some(CacheStatus::Hit { age }), self.peer);
        if outage.is_some() {
            set_leader_contact(response.headers_mut(), false, age.as_millis());
        }
        Some(response)
    }

    fn allows_age_in_outage(&self, age: Duration) -> bool {
        self.control.allows_age(age) || self.control.allows_age_if_leader_unreachable(age)
    }

    /// Returns for how long the servers or their leader have been missing.
    fn outage_duration(&self) -> Option<Duration> {
        let contact = self.api.services.proposer.leader_contact();
        (!contact.has_leader).then_some(contact.last_contact)
    }

    fn record_consumer(&self) {
        if let (Some(recorder), Some(name)) = (&self.api.cache.recorder, &self.consumed) {
            recorder.lock().record(name, true, self.peer, self.api.services.backend.now());
        }
    }

    fn table(&self) -> &Mutex<CacheTable> {
        if self.kind == ReadKind::Key { &self.api.cache.keys } else { &self.api.cache.catalog }
    }
}

/// The parameter with which a client agent asks whether it may repeat a read of keys.
pub(crate) const REPEATABLE_PARAM: &str = "check-repeatable";

/// Replaces [`REPEATABLE_PARAM`] if the keys must also start with one of this parameter's values.
pub(crate) const REPEATABLE_PREFIX_PARAM: &str = "check-repeatable-prefix";

/// The header with which a server confirms that no key of its response is used as a lock.
pub(crate) const REPEATABLE_HEADER: &str = "x-lictor-repeatable";

/// Orders the results of a prepared query, whose `X-Consul-Index` is always 1.
pub(crate) const REVISION_HEADER: HeaderName = HeaderName::from_static("x-lictor-revision");

/// Also the time in which a server without a leader can answer before the entry is served.
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(300);

const AGE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A lost leader can go unnoticed here for this long, so only a server can enforce a lower `max-age`.
const OUTAGE_DETECTION_TIME: Duration = Duration::from_secs(12);
