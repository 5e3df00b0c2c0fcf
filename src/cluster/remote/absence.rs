//! Lets a client agent deny the absent names that its clients keep asking for, without an RPC.
//!
//! The subscription lists these names, and the server responds as soon as one exists. A waiting call
//! does not prove that the server is reachable, so each denial by a server is repeated only for
//! `LEASE`, and not after a write through this agent. An absence is never stored, and is forgotten
//! whenever the subscription fails, pauses or moves to another server.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use lictor_base::model::limits::ABSENT_NAMES_MAX;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::util::lock::lock;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{ExcerptKey, View};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::remote::cache::CatalogCache;
use crate::remote::cluster_switch::ClusterSwitch;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AbsentName {
    Service(ServiceName),
    Node(NodeName),
    /// The reverse name of an address.
    Address(IpAddr),
}

impl AbsentName {
    #[must_use]
    pub fn from_key(key: &ExcerptKey) -> Option<Self> {
        match key {
            ExcerptKey::Service(name) => Some(Self::Service(name.clone())),
            ExcerptKey::Node(name) => Some(Self::Node(name.clone())),
            ExcerptKey::Token(_) => None,
        }
    }

    pub(super) fn exists_in(&self, view: &View) -> bool {
        match self {
            Self::Service(name) => view.service(name.folded()).is_some(),
            Self::Node(name) => view.node(name.folded()).is_some(),
            Self::Address(ip) => {
                view.nodes_by_ip(*ip).next().is_some() || view.services_by_ip(*ip).next().is_some()
            }
        }
    }

    /// Returns `None` for an address, which any registration can add.
    pub(super) fn topic(&self) -> Option<Topic> {
        match self {
            Self::Service(name) => Some(Topic::Service(name.clone())),
            Self::Node(name) => Some(Topic::Node(name.clone())),
            Self::Address(_) => None,
        }
    }

    pub(super) fn is_address(&self) -> bool {
        matches!(self, Self::Address(_))
    }
}

impl CatalogCache {
    /// Returns whether a server is confirming right now that `name` does not exist.
    #[must_use]
    pub fn is_confirmed_absent(&self, name: &AbsentName) -> bool {
        let (server, last_write) = (self.shared.route.current(), self.shared.route.last_write());
        let is_valid =
            |asked_at: Instant| asked_at.elapsed() < LEASE && last_write < Some(asked_at);
        let state = lock(&self.shared.state);
        // The view can have the agent's own registration before the subscription reports it.
        matches!(state.absences.watched.get(name), Some((WatchState::Confirmed, _)))
            && state.absences.denials.get(name).is_some_and(|(_, asked_at)| is_valid(*asked_at))
            && state.absences.server == server
            && state.contact.is_connected()
            && state.switch == ClusterSwitch::None
            && !name.exists_in(&self.shared.reader.load())
    }

    /// Records that a server has denied `name`, and starts to watch it if that happens often.
    /// The lease begins at `asked_at`, because the response may have been delayed.
    pub fn record_denial(&self, name: AbsentName, asked_at: Instant) {
        if lock(&self.shared.state).absences.count_denial(name, asked_at) {
            self.shared.resubscribe.notify_one();
        }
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
    /// The name exists, or the server does not watch it. It is not requested again for a while.
    Ended,
}

impl AbsenceWatches {
    /// Returns whether the name must be added to the subscription.
    fn count_denial(&mut self, name: AbsentName, asked_at: Instant) -> bool {
        if COUNTED_NAMES_MAX <= self.denials.len() {
            self.denials.clear();
        }
        let recent = self.denials.get(&name).filter(|(_, time)| time.elapsed() < LEASE);
        let count = recent.map_or(1, |(count, _)| count.saturating_add(1));
        self.denials.insert(name.clone(), (count, asked_at));
        let is_frequent = DENIALS_MIN <= count
            && !self.watched.contains_key(&name)
            && self.watched.len() < ABSENT_NAMES_MAX;
        if is_frequent {
            self.watched.insert(name, (WatchState::Requested, Instant::now() + WATCH_TIME));
        }
        is_frequent
    }

    pub(super) fn names_to_request(&self) -> Vec<AbsentName> {
        let active = self.watched.iter().filter(|(_, (state, _))| *state != WatchState::Ended);
        active.map(|(name, _)| name.clone()).collect()
    }

    /// Applies the response of `server` to a request for `names`. A name that has no verdict, as from
    /// an older server, is not confirmed.
    pub(super) fn apply_response(
        &mut self,
        server: Option<SocketAddr>,
        names: &[AbsentName],
        still_absent: &[bool],
    ) {
        self.server = server;
        for (index, name) in names.iter().enumerate() {
            let Some(watch) = self.watched.get_mut(name) else { continue };
            *watch = match still_absent.get(index) {
                Some(true) => (WatchState::Confirmed, watch.1),
                Some(false) | None => (WatchState::Ended, Instant::now() + RETRY_DELAY),
            };
        }
    }

    pub(super) fn end_all(&mut self) {
        self.apply_response(None, &self.names_to_request(), &[]);
    }

    pub(super) fn expire(&mut self) {
        let now = Instant::now();
        self.denials.clear();
        self.watched.retain(|_, (_, expiry)| now < *expiry);
    }
}

/// More than one lookup causes, with its queries for A, AAAA and HTTPS records.
const DENIALS_MIN: u8 = 4;
const COUNTED_NAMES_MAX: usize = 1_024;
const LEASE: Duration = Duration::from_millis(100);
const WATCH_TIME: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_secs(10);
