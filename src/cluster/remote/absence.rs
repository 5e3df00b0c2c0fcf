//! Lets a client agent deny the absent names that its clients keep asking for, without an RPC.
//!
//! The agent denies a name only while the leader watches it for this agent, and a write that creates
//! the name waits until the agent has released it (`raft/node/absence.rs`). That wait must end even
//! if the agent is unreachable, so each denial by a server is repeated only for [`ABSENCE_LEASE`].
//! An absence is never stored.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::limits::{ABSENCE_LEASE, ABSENCE_WAIT_MAX, ABSENT_NAMES_MAX};
use lictor_base::util::lock::lock;
use lictor_state::cluster::{AbsenceWatch, AbsentName, RpcCall, RpcMethod};
use tokio::time::Instant;

use crate::remote::cache::{CatalogCache, RESPONSE_TIMEOUT};
use crate::remote::cluster_switch::ClusterSwitch;
use crate::remote::message::{decode_message, encode_message};
use crate::remote::route::CONNECT_TIMEOUT;

impl CatalogCache {
    /// Returns whether the agent may deny `name` without asking a server.
    #[must_use]
    pub fn is_confirmed_absent(&self, name: &AbsentName) -> bool {
        let server = self.shared.route.current();
        let state = lock(&self.shared.state);
        matches!(state.absences.watched.get(name), Some((WatchState::Confirmed, _)))
            && state.absences.count_recent_denials(name) != 0
            && state.absences.server == server
            && state.contact.is_connected()
            && state.switch == ClusterSwitch::None
            && !name.exists_in(&self.shared.reader.load())
    }

    /// Records that a server has denied `name`, and starts to watch it if that happens often.
    /// The lease begins at `asked_at`, because the response may have been delayed.
    pub fn record_denial(&self, name: AbsentName, asked_at: Instant) {
        if lock(&self.shared.state).absences.record_denial(name, asked_at) {
            self.shared.has_new_absence.notify_one();
        }
    }

    /// Keeps the leader informed of the names that this agent denies, in a loop of blocking calls.
    pub(super) async fn run_absence_watch(&self) {
        let mut holds_names = false;
        loop {
            let server = self.shared.route.wait_for_server().await;
            let watch = lock(&self.shared.state).absences.build_watch(server);
            if watch.names.is_empty() && !holds_names {
                self.shared.has_new_absence.notified().await;
                continue;
            }
            holds_names = !watch.names.is_empty();
            let absent = tokio::select! {
                biased;
                () = self.shared.has_new_absence.notified(), if !watch.wait.is_zero() => continue,
                absent = self.send_absence_watch(server, &watch) => absent.unwrap_or_default(),
            };
            lock(&self.shared.state).absences.apply_response(server, &watch.names, &absent);
        }
    }

    /// A failure does not count against the server, because older servers refuse this call.
    async fn send_absence_watch(
        &self,
        server: SocketAddr,
        watch: &AbsenceWatch,
    ) -> Option<BTreeSet<AbsentName>> {
        let call = RpcCall {
            method: RpcMethod::WatchAbsence,
            body: encode_message(watch),
            timeout: watch.wait + RESPONSE_TIMEOUT,
            connect_timeout: CONNECT_TIMEOUT,
        };
        metrics::counter!("consul.client.rpc").increment(1);
        decode_message(&self.shared.transport.call(server, call).await.ok()?).ok()
    }
}

#[derive(Default)]
pub(super) struct AbsenceWatches {
    /// The number of each name's denials in quick succession, and when the last one was requested.
    denials: BTreeMap<AbsentName, (u8, Instant)>,
    /// Each name's state, and the time at which it expires.
    watched: BTreeMap<AbsentName, (WatchState, Instant)>,
    /// The server that has sent the last response.
    server: Option<SocketAddr>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchState {
    Requested,
    Confirmed,
    /// The name exists, or the leader does not watch it. It is not requested again for a while.
    Ended,
}

impl AbsenceWatches {
    pub(super) fn expire(&mut self) {
        let now = Instant::now();
        self.denials.clear();
        self.watched.retain(|_, (_, expiry)| now < *expiry);
    }

    /// Returns whether the name must be added to the watch.
    fn record_denial(&mut self, name: AbsentName, asked_at: Instant) -> bool {
        if COUNTED_NAMES_MAX <= self.denials.len() {
            self.denials.clear();
        }
        let count = self.count_recent_denials(&name).saturating_add(1);
        self.denials.insert(name.clone(), (count, asked_at));
        let is_frequent = DENIALS_MIN <= count
            && !self.watched.contains_key(&name)
            && self.watched.len() < ABSENT_NAMES_MAX;
        if is_frequent {
            self.watched.insert(name, (WatchState::Requested, Instant::now() + WATCH_TIME));
        }
        is_frequent
    }

    /// Returns 0 if the lease of the last denial has expired.
    fn count_recent_denials(&self, name: &AbsentName) -> u8 {
        let recent = self.denials.get(name).filter(|(_, time)| time.elapsed() < ABSENCE_LEASE);
        recent.map_or(0, |(count, _)| *count)
    }

    /// Builds the next call to `server`. It blocks only if that server has confirmed all its names.
    fn build_watch(&self, server: SocketAddr) -> AbsenceWatch {
        let active = || self.watched.iter().filter(|(_, (state, _))| *state != WatchState::Ended);
        let names: BTreeSet<_> = active().map(|(name, _)| name.clone()).collect();
        let may_block = !names.is_empty()
            && self.server == Some(server)
            && active().all(|(_, (state, _))| *state == WatchState::Confirmed);
        AbsenceWatch { names, wait: if may_block { ABSENCE_WAIT_MAX } else { Duration::ZERO } }
    }

    fn apply_response(
        &mut self,
        server: SocketAddr,
        requested: &BTreeSet<AbsentName>,
        absent: &BTreeSet<AbsentName>,
    ) {
        self.server = Some(server);
        for (name, watch) in self.watched.iter_mut().filter(|(name, _)| requested.contains(name)) {
            *watch = if absent.contains(name) {
                (WatchState::Confirmed, watch.1)
            } else {
                (WatchState::Ended, Instant::now() + RETRY_DELAY)
            };
        }
    }
}

/// More than one lookup causes, with its queries for A, AAAA and HTTPS records.
const DENIALS_MIN: u8 = 4;
const COUNTED_NAMES_MAX: usize = 1_024;
const WATCH_TIME: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_secs(10);
