//! Records member and leader changes, and merges the histories of this agent and the servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::history::{ChangeHistory, HistoryEntry, HistoryKind, HistoryLog};
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::cluster::pool::PoolHandle;
use crate::diagnostics::{ClusterDiagnostics, DiagnosticsRequest};

#[derive(Serialize, Deserialize)]
pub(super) struct AgentHistory {
    /// The history of catalog changes. `None` on a client agent.
    catalog: Option<HistoryLog>,
    members: HistoryLog,
}

impl ClusterDiagnostics {
    /// Records this agent's start, and then every change of a member's status or of the leader.
    pub(crate) async fn record_member_changes(
        self: Arc<Self>,
        local_node: NodeName,
        mut members: PoolHandle,
    ) {
        self.member_history.extend([HistoryEntry {
            time: self.started,
            ..HistoryEntry::for_node(&local_node, STARTED)
        }]);
        let mut leadership = self.proposer.watch_leadership();
        let (mut list, mut leader) = (members.members(), None);
        loop {
            let entry = |node, state| HistoryEntry {
                time: clock::now(),
                ..HistoryEntry::for_node(node, state)
            };
            let before = std::mem::replace(&mut list, members.members());
            if !Arc::ptr_eq(&before, &list) {
                // Record only status changes of members that were already known. A member that this
                // agent sees for the first time may have joined long ago, and the catalog's history
                // already records when its node was added.
                let before: BTreeMap<_, _> =
                    before.iter().map(|it| (&it.name, it.status)).collect();
                let changed = list.iter().filter(|it| {
                    it.status != MemberStatus::Leaving
                        && before.get(&it.name).is_some_and(|old| *old != it.status)
                });
                self.member_history.extend(changed.map(|it| entry(&it.name, it.status.as_str())));
            }
            let cluster = self.proposer.cluster_status();
            let elected = leadership.borrow_and_update().map(|it| it.leader);
            let leading = cluster.peers.iter().find(|peer| Some(peer.id) == elected);
            if let Some(peer) = leading
                && leader.replace(peer.id).is_some_and(|old| old != peer.id)
            {
                self.member_history.extend([HistoryEntry {
                    kind: HistoryKind::Leader,
                    ..entry(&peer.node, "elected")
                }]);
            }
            tokio::select! {
                biased;
                () = members.changed() => {}
                Ok(()) = leadership.changed() => {}
            }
        }
    }

    pub(super) fn local_history(&self) -> AgentHistory {
        let catalog = self
            .reader
            .load()
            .has_entire_catalog()
            .then(|| self.reader.recent_catalog_changes().snapshot(self.started));
        AgentHistory { catalog, members: self.member_history.snapshot(self.started) }
    }

    /// Returns the history that this agent has without asking a server, including `checks`.
    pub(crate) fn own_history(&self, local_node: &NodeName, checks: &ChangeHistory) -> HistoryLog {
        merge_histories(local_node, checks.snapshot(self.started), vec![self.local_history()])
    }

    /// Merges the servers' change histories with this agent's own, including `checks`, the history
    /// of its local health checks. Also returns the servers that failed to respond.
    pub(crate) async fn collect_cluster_history(
        &self,
        local_node: &NodeName,
        checks: &ChangeHistory,
    ) -> (HistoryLog, Vec<NodeName>) {
        let (mut all, unreachable) =
            self.query_all_servers(local_node, &DiagnosticsRequest::History).await;
        all.push(self.local_history());
        (merge_histories(local_node, checks.snapshot(self.started), all), unreachable)
    }
}

fn merge_histories(
    local_node: &NodeName,
    checks: HistoryLog,
    mut all: Vec<AgentHistory>,
) -> HistoryLog {
    // Each agent detects a member's failure at a different time, so merging their member events
    // would produce duplicates. Sort the server with the longest history first, and use its member
    // events.
    all.sort_by_key(|it| (it.catalog.is_none(), it.members.since));
    let catalog_since = all.iter().filter_map(|it| Some(it.catalog.as_ref()?.since)).min();
    let since = catalog_since.max(all.first().map(|it| it.members.since)).unwrap_or_default();
    let local_ids: BTreeSet<&str> = checks.entries.iter().map(|entry| entry.id.as_str()).collect();
    let is_in_local_history = |entry: &HistoryEntry| {
        entry.kind == HistoryKind::Check
            && entry.node == *local_node
            && checks.since < entry.time
            && local_ids.contains(entry.id.as_str())
    };
    let (mut catalog_entries, mut entries) = (BTreeSet::new(), Vec::new());
    for (number, AgentHistory { catalog, members }) in all.into_iter().enumerate() {
        catalog_entries.extend(
            catalog.unwrap_or_default().entries.into_iter().filter(|it| !is_in_local_history(it)),
        );
        // Take all member events from the first history. From the others take only the agent's own
        // start event, because other agents do not notice a quick restart.
        entries.extend(members.entries.into_iter().filter(|it| number == 0 || it.state == STARTED));
    }
    // An older server records the same entry with fewer fields.
    let mut catalog_entries = Vec::from_iter(catalog_entries);
    catalog_entries.dedup_by(|next, kept| {
        let is_same = *kept == HistoryEntry { is_in_maintenance: false, by: None, ..next.clone() };
        if is_same {
            std::mem::swap(kept, next);
        }
        is_same
    });
    entries.extend(catalog_entries.into_iter().chain(checks.entries));
    entries.sort_by_key(|entry| entry.time);
    HistoryLog { since, entries: entries.into() }
}

const STARTED: &str = "started";
