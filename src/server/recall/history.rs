//! The histories of this agent and of the servers → one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::history::{ChangeHistory, HistoryEntry, HistoryKind, HistoryLog};
use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::NodeName;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::server::clock;
use crate::server::cluster::members::Members;
use crate::server::recall::{Recall, RecallRequest};

#[derive(Serialize, Deserialize)]
pub(super) struct AgentHistory {
    /// Nothing at an agent that is no server.
    catalog: Option<HistoryLog>,
    members: HistoryLog,
}

impl Recall {
    /// Notes this agent's start, and then each change of a member or of the leader.
    pub(in crate::server) async fn watch_members(
        self: Arc<Self>,
        own: NodeName,
        mut members: Members,
        stop: CancellationToken,
    ) {
        self.members
            .extend([HistoryEntry { time: self.begun, ..HistoryEntry::for_node(&own, STARTED) }]);
        let (mut list, mut leader) = (members.load(), None);
        loop {
            let entry = |node, state| HistoryEntry {
                time: clock::now(),
                ..HistoryEntry::for_node(node, state)
            };
            let before = std::mem::replace(&mut list, members.load());
            if !Arc::ptr_eq(&before, &list) {
                // A member that is new to this agent may be old; the catalog says when its node came.
                let before: BTreeMap<_, _> =
                    before.iter().map(|it| (&it.name, it.status)).collect();
                let changed = list.iter().filter(|it| {
                    it.status != MemberStatus::Leaving
                        && before.get(&it.name).is_some_and(|old| *old != it.status)
                });
                self.members.extend(changed.map(|it| entry(&it.name, it.status.as_str())));
            }
            let cluster = self.propose.cluster_status();
            let leading = cluster.peers.iter().find(|peer| Some(peer.id) == cluster.leader);
            if let Some(peer) = leading
                && leader.replace(peer.id).is_some_and(|old| old != peer.id)
            {
                self.members.extend([HistoryEntry {
                    kind: HistoryKind::Leader,
                    ..entry(&peer.node, "elected")
                }]);
            }
            let waiting = tokio::time::timeout(LEADER_LOOK_INTERVAL, members.changed());
            if stop.run_until_cancelled(waiting).await.is_none() {
                return;
            }
        }
    }

    pub(super) fn own_history(&self) -> AgentHistory {
        let catalog =
            self.reader.load().is_complete().then(|| self.reader.history().snapshot(self.begun));
        AgentHistory { catalog, members: self.members.snapshot(self.begun) }
    }

    /// What this agent, with the history of its `checks`, and the servers remember; and the servers that did not say.
    pub(in crate::server) async fn history(
        &self,
        own: &NodeName,
        checks: &ChangeHistory,
    ) -> (HistoryLog, Vec<NodeName>) {
        let (mut all, silent) = self.ask_servers(own, &RecallRequest::History).await;
        all.push(self.own_history());
        (merge(own, checks.snapshot(self.begun), all), silent)
    }
}

fn merge(own: &NodeName, checks: HistoryLog, mut all: Vec<AgentHistory>) -> HistoryLog {
    // Each agent sees a member fail at another moment: the server that remembers longest speaks for all.
    all.sort_by_key(|it| (it.catalog.is_none(), it.members.since));
    let catalog_since = all.iter().filter_map(|it| Some(it.catalog.as_ref()?.since)).min();
    let since = catalog_since.max(all.first().map(|it| it.members.since)).unwrap_or_default();
    let own_ids: BTreeSet<&str> = checks.entries.iter().map(|entry| entry.id.as_str()).collect();
    let is_known_better = |entry: &HistoryEntry| {
        entry.kind == HistoryKind::Check
            && entry.node == *own
            && checks.since < entry.time
            && own_ids.contains(entry.id.as_str())
    };
    let (mut of_catalog, mut entries) = (BTreeSet::new(), Vec::new());
    for (number, AgentHistory { catalog, members }) in all.into_iter().enumerate() {
        of_catalog.extend(
            catalog.unwrap_or_default().entries.into_iter().filter(|it| !is_known_better(it)),
        );
        // A quick restart is seen by nobody else.
        entries.extend(members.entries.into_iter().filter(|it| number == 0 || it.state == STARTED));
    }
    entries.extend(of_catalog.into_iter().chain(checks.entries));
    entries.sort_by_key(|entry| entry.time);
    HistoryLog { since, entries: entries.into() }
}

const STARTED: &str = "started";

const LEADER_LOOK_INTERVAL: Duration = Duration::from_secs(1);
