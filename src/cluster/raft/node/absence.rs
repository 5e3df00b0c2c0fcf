//! Tracks, on the leader, the absent names that client agents deny without asking a server.
//!
//! A write that creates such a name is acknowledged only after those agents have released the name,
//! or after [`ABSENCE_LEASE`], when the last denial of an unreachable agent has expired. Repeating
//! a denial therefore never hides an acknowledged write. `remote/absence.rs` is the agent's side.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::{
    ABSENCE_LEASE, ABSENCE_WAIT_MAX, ABSENT_NAMES_MAX, CLUSTER_ABSENT_NAMES_MAX,
};
use lictor_base::model::number::Revision;
use lictor_state::catalog::View;
use lictor_state::cluster::{AbsenceWatch, AbsentName, AttemptOutcome, ProposeError, RpcMethod};
use lictor_state::publish::ViewPublisher;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::raft::node::RaftNode;
use crate::raft::node::leader_request::{BarrierRequest, LeaderRequest, LeaderResponse};

impl RaftNode {
    /// Passes the watch of a client agent to the leader, and returns the names that are still absent.
    /// Returns no names once the leader changes, because the next leader does not know the watch.
    pub async fn watch_absence(
        &self,
        agent: SocketAddr,
        watch: AbsenceWatch,
    ) -> BTreeSet<AbsentName> {
        let mut leadership = self.inner.leadership.subscribe();
        let request = AbsenceRequest { agent, watch };
        let attempt = tokio::select! {
            biased;
            _ = leadership.changed() => return BTreeSet::new(),
            attempt = self.try_send_to_leader(&request) => attempt,
        };
        let AttemptOutcome::Final(Ok((index, absent))) = attempt else { return BTreeSet::new() };
        // The agent will ask this server for a name that has appeared.
        if self.wait_until_entry_visible(index).await { absent } else { BTreeSet::new() }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct AbsenceRequest {
    /// The agent's gossip address.
    agent: SocketAddr,
    watch: AbsenceWatch,
}

impl LeaderRequest for AbsenceRequest {
    const METHOD: RpcMethod = RpcMethod::ForwardAbsenceWatch;
    const IS_IDEMPOTENT: bool = true;
    type Result = BTreeSet<AbsentName>;

    async fn execute(&self, node: &RaftNode) -> Result<LeaderResponse<Self::Result>, ProposeError> {
        // A new leader's catalog may lack names that its predecessor has acknowledged.
        match BarrierRequest::LEASE.execute(node).await? {
            LeaderResponse::Done { index, .. } if node.wait_until_entry_visible(index).await => {}
            LeaderResponse::Done { .. } | LeaderResponse::NotLeader => {
                return Ok(LeaderResponse::NotLeader);
            }
        }
        let result = node.inner.absences.watch(self.agent, &self.watch).await;
        let published = *node.consensus().published_index.borrow();
        Ok(LeaderResponse::Done { index: published, result })
    }
}

/// The watches of all client agents.
pub(super) struct AbsenceRegistry {
    publisher: Arc<ViewPublisher>,
    /// Notifies the waiting writes whenever an agent may have released a name.
    table: watch::Sender<WatchTable>,
}

impl AbsenceRegistry {
    pub(super) fn new(publisher: Arc<ViewPublisher>) -> Self {
        Self { publisher, table: watch::Sender::default() }
    }

    /// Waits until no agent denies a name that exists. Call it after a write has been published.
    pub(super) async fn revoke_existing_names(&self) {
        let mut existing = Vec::new();
        self.table.send_if_modified(|table| {
            existing = table.wake_holders_of_existing_names(&self.publisher.load());
            false
        });
        if existing.is_empty() {
            return;
        }
        let is_released =
            |it: &WatchTable| !existing.iter().any(|name| it.counts.contains_key(name));
        if timeout(ABSENCE_LEASE, self.table.subscribe().wait_for(is_released)).await.is_err() {
            self.table.send_modify(|table| table.remove_holders(|it| it.holds_any(&existing)));
        }
    }

    /// Replaces the watch of `agent`, and returns the names that are absent and watched. If that is
    /// true of all requested names, first waits for one to appear.
    async fn watch(&self, agent: SocketAddr, request: &AbsenceWatch) -> BTreeSet<AbsentName> {
        let (wake, woken) = oneshot::channel();
        let mut names = BTreeSet::new();
        // The catalog is loaded under the table's lock, so either this call sees a write, or the
        // write sees this watch.
        self.table.send_modify(|table| {
            names = table.replace(agent, &request.names, wake, &self.publisher.load());
        });
        let wait = request.wait.min(ABSENCE_WAIT_MAX);
        if names == request.names && matches!(timeout(wait, woken).await, Ok(Err(_replaced))) {
            return BTreeSet::new();
        }
        let view = self.publisher.load();
        names.retain(|name| !name.exists_in(&view));
        names
    }
}

#[derive(Default)]
struct WatchTable {
    holders: BTreeMap<SocketAddr, Holder>,
    /// The number of holders of each name.
    counts: BTreeMap<AbsentName, usize>,
    /// A revision at which none of the names existed, so that a batch of writes needs one search.
    clean_revision: Revision,
}

/// An agent that may be denying names.
struct Holder {
    names: BTreeSet<AbsentName>,
    /// By this time, the agent has either called again or given up its watch.
    expires_at: Instant,
    /// Ends the wait of the agent's current call.
    wake: Option<oneshot::Sender<()>>,
}

impl WatchTable {
    /// Records the names that `agent` holds from now on, and returns those that are absent.
    fn replace(
        &mut self,
        agent: SocketAddr,
        requested: &BTreeSet<AbsentName>,
        wake: oneshot::Sender<()>,
        view: &View,
    ) -> BTreeSet<AbsentName> {
        let now = Instant::now();
        let before = self.remove_holder(agent);
        self.remove_holders(|it| it.expires_at <= now);
        let (mut names, mut absent) = (BTreeSet::new(), BTreeSet::new());
        // The names that the agent already holds come first, so that they always fit.
        let requested = requested.intersection(&before).chain(requested.difference(&before));
        for name in requested.take(ABSENT_NAMES_MAX) {
            let is_absent = !name.exists_in(view);
            let fits =
                self.counts.len() < CLUSTER_ABSENT_NAMES_MAX || self.counts.contains_key(name);
            // The agent keeps denying a name that has appeared until it gets this call's response.
            if before.contains(name) || (is_absent && fits) {
                *self.counts.entry(name.clone()).or_default() += 1;
                names.insert(name.clone());
                absent.extend(is_absent.then(|| name.clone()));
            }
        }
        if !names.is_empty() {
            let expires_at = now + HOLDER_LIFETIME;
            self.holders.insert(agent, Holder { names, expires_at, wake: Some(wake) });
        }
        absent
    }

    /// Returns the watched names that exist in `view`, and ends the calls that wait for them.
    fn wake_holders_of_existing_names(&mut self, view: &View) -> Vec<AbsentName> {
        if self.clean_revision == view.revision() {
            return Vec::new();
        }
        let existing: Vec<_> =
            self.counts.keys().filter(|it| it.exists_in(view)).cloned().collect();
        if existing.is_empty() {
            self.clean_revision = view.revision();
            return existing;
        }
        let holders = self.holders.values_mut().filter(|it| it.holds_any(&existing));
        for wake in holders.filter_map(|it| it.wake.take()) {
            // An agent that is between two calls learns of the name in the next one.
            let _ = wake.send(());
        }
        existing
    }

    fn remove_holders(&mut self, is_selected: impl Fn(&Holder) -> bool) {
        let selected = self.holders.iter().filter(|(_, holder)| is_selected(holder));
        for agent in selected.map(|(agent, _)| *agent).collect::<Vec<_>>() {
            self.remove_holder(agent);
        }
    }

    /// Returns the names that `agent` held.
    fn remove_holder(&mut self, agent: SocketAddr) -> BTreeSet<AbsentName> {
        let names = self.holders.remove(&agent).map(|it| it.names).unwrap_or_default();
        for name in &names {
            match self.counts.get_mut(name) {
                Some(count) if 1 < *count => *count -= 1,
                Some(_) | None => drop(self.counts.remove(name)),
            }
        }
        names
    }
}

impl Holder {
    fn holds_any(&self, names: &[AbsentName]) -> bool {
        names.iter().any(|name| self.names.contains(name))
    }
}

/// Longer than a call with its timeout.
const HOLDER_LIFETIME: Duration = ABSENCE_WAIT_MAX.saturating_mul(2);

#[cfg(test)]
mod tests {
    use lictor_base::model::name::ServiceName;

    use super::*;

    fn services(numbers: std::ops::Range<usize>) -> BTreeSet<AbsentName> {
        let name = |number| ServiceName::new(&format!("s{number}")).unwrap();
        numbers.map(|number| AbsentName::Service(name(number))).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn names_beyond_the_limits_are_refused_until_others_are_released_or_expire() {
        let registry = AbsenceRegistry::new(Arc::new(lictor_state::publish::view_channel().0));
        let count_watched = async |port: usize, first: usize, count: usize| {
            let agent = SocketAddr::from(([127, 0, 0, 1], u16::try_from(port).unwrap()));
            let watch =
                AbsenceWatch { names: services(first..first + count), wait: Duration::ZERO };
            registry.watch(agent, &watch).await.len()
        };
        for agent in 0..CLUSTER_ABSENT_NAMES_MAX / ABSENT_NAMES_MAX {
            let watched = count_watched(agent, agent * 1_000, ABSENT_NAMES_MAX + 1).await;
            assert_eq!(watched, ABSENT_NAMES_MAX);
        }
        assert_eq!(count_watched(100, 100_000, 1).await, 0);
        assert_eq!(count_watched(100, 0, 1).await, 1, "another agent already watches the name");
        assert_eq!(count_watched(0, 0, 0).await, 0);
        assert_eq!(count_watched(101, 100_000, ABSENT_NAMES_MAX).await, ABSENT_NAMES_MAX - 1);
        assert_eq!(count_watched(100, 0, 2).await, 1);
        assert_eq!(count_watched(100, 1, 1).await, 1);
        assert_eq!(count_watched(100, 0, 2).await, 1, "a new name displaced one that is held");
        tokio::time::sleep(HOLDER_LIFETIME).await;
        assert_eq!(count_watched(102, 200_000, ABSENT_NAMES_MAX).await, ABSENT_NAMES_MAX);
        assert_eq!(registry.table.borrow().counts.len(), ABSENT_NAMES_MAX);
    }
}
