//! Records member and leader changes, and merges the recent changes of this agent and the servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::principal::{Principal, RemotePrincipal};
use lictor_base::model::report::history::{
    EventKind, EventPosition, HistoryExtract, HistoryQuery, ServiceEvent,
};
use lictor_base::model::report::recent_changes::{
    Attribution, ChangeRecorder, ChangeSource, ChangeSubject, RecentChange, RecentChanges,
};
use lictor_base::model::time::Now;
use lictor_state::acl::TokenResolver;
use lictor_state::cluster::RpcError;
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::cluster::pool::PoolHandle;
use crate::diagnostics::{ClusterDiagnostics, DiagnosticsRequest, authorize};

#[derive(Serialize, Deserialize)]
pub(super) struct AgentChanges {
    /// The changes of the catalog. `None` on a client agent.
    catalog: Option<RecentChanges>,
    members: RecentChanges,
}

impl ClusterDiagnostics {
    /// Records this agent's start, and then every change of a member's status or of the leader.
    pub(crate) async fn record_member_changes(
        self: Arc<Self>,
        local_node: NodeName,
        mut members: PoolHandle,
    ) {
        let record = |kind, node: &NodeName, state: &str, time| {
            let entry = RecentChange { time, kind, ..RecentChange::for_node(node, state) };
            self.history.member_changes.extend([entry]);
        };
        record(ChangeSubject::Node, &local_node, STARTED, self.started);
        let mut leadership = self.proposer.watch_leadership();
        let mut list = members.members();
        let mut leader = None;
        loop {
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
                for it in changed {
                    record(ChangeSubject::Node, &it.name, it.status.as_str(), clock::now());
                }
            }
            let cluster = self.proposer.cluster_status();
            let elected = leadership.borrow_and_update().map(|it| it.leader);
            let leading = cluster.peers.iter().find(|peer| Some(peer.id) == elected);
            if let Some(peer) = leading
                && leader.replace(peer.id).is_some_and(|old| old != peer.id)
            {
                record(ChangeSubject::Leader, &peer.node, "elected", clock::now());
            }
            tokio::select! {
                biased;
                () = members.changed() => {}
                Ok(()) = leadership.changed() => {}
            }
        }
    }

    pub(super) fn local_changes(&self) -> AgentChanges {
        let catalog = self.is_server.then(|| self.history.recent_changes().snapshot(self.started));
        AgentChanges { catalog, members: self.history.member_changes.snapshot(self.started) }
    }

    /// Returns the changes that this agent has without asking a server, including `checks`.
    pub(crate) fn own_recent_changes(
        &self,
        local_node: &NodeName,
        checks: &ChangeRecorder,
    ) -> RecentChanges {
        merge_changes(local_node, checks.snapshot(self.started), vec![self.local_changes()])
    }

    /// Merges the servers' recent changes with this agent's own, including `checks`, the history
    /// of its local health checks. Also returns the servers that failed to respond.
    pub(crate) async fn collect_recent_changes(
        &self,
        local_node: &NodeName,
        checks: &ChangeRecorder,
    ) -> (RecentChanges, Vec<NodeName>) {
        let (mut all, unreachable) =
            self.query_all_servers(local_node, &DiagnosticsRequest::RecentChanges).await;
        all.push(self.local_changes());
        (merge_changes(local_node, checks.snapshot(self.started), all), unreachable)
    }

    /// Returns each server's history of services, and the servers that failed to respond.
    pub(crate) async fn collect_histories(
        &self,
        local_node: &NodeName,
        query: HistoryQuery,
    ) -> (Vec<HistoryExtract>, Vec<NodeName>) {
        let request = DiagnosticsRequest::History(query.clone());
        let (mut all, unreachable) = self.query_all_servers(local_node, &request).await;
        all.push(self.history.extract(query).await);
        (all, unreachable)
    }

    /// Returns whether the service had vanished, and the servers that failed to respond.
    pub(crate) async fn dismiss_on_all_servers(
        &self,
        local_node: &NodeName,
        tokens: &dyn TokenResolver,
        service: ServiceName,
        caller: &Principal,
    ) -> (bool, Vec<NodeName>) {
        // Resolve the default token here, because the other servers' may differ.
        let remote = tokens
            .token_secret_for_principal(caller)
            .map_or(RemotePrincipal::Anonymous, RemotePrincipal::Token);
        let now = clock::now();
        let request = DiagnosticsRequest::Dismiss(service.clone(), remote, now);
        let (mut all, unreachable) = self.query_all_servers(local_node, &request).await;
        all.extend(self.dismiss(tokens, service, caller, now).await);
        (all.contains(&true), unreachable)
    }

    pub(super) async fn dismiss(
        &self,
        tokens: &dyn TokenResolver,
        service: ServiceName,
        caller: &Principal,
        time: Now,
    ) -> Result<bool, RpcError> {
        authorize(tokens, caller, |acl| acl.can_write_service(&service)).await?;
        let by = Attribution {
            source: ChangeSource::Api,
            accessor: tokens.token_accessor(caller),
            description: String::new(),
        };
        let event = ServiceEvent {
            at: EventPosition { time, ..EventPosition::default() },
            kind: EventKind::Dismissed,
            service: Some(service),
            action: "the alarm was dismissed".to_owned(),
            by: Some(self.reader.load().add_token_description(by)),
            ..ServiceEvent::default()
        };
        Ok(self.history.dismiss(event).await)
    }
}

fn merge_changes(
    local_node: &NodeName,
    checks: RecentChanges,
    mut all: Vec<AgentChanges>,
) -> RecentChanges {
    // Each agent detects a member's failure at a different time, so merging their member events
    // would produce duplicates. Sort the server with the longest list first, and use its member
    // events.
    all.sort_by_key(|it| (it.catalog.is_none(), it.members.since));
    let catalog_since = all.iter().filter_map(|it| Some(it.catalog.as_ref()?.since)).min();
    let since = catalog_since.max(all.first().map(|it| it.members.since)).unwrap_or_default();
    let longest_since = all.first().map_or_default(|it| it.members.since);
    let local_ids: BTreeSet<&str> = checks.entries.iter().map(|entry| entry.id.as_str()).collect();
    let is_known_locally = |entry: &RecentChange| {
        entry.kind == ChangeSubject::Check
            && entry.node == *local_node
            && checks.since < entry.time
            && local_ids.contains(entry.id.as_str())
    };
    let mut catalog_entries = BTreeMap::new();
    let mut entries = Vec::<RecentChange>::new();
    for (number, AgentChanges { catalog, members }) in all.into_iter().enumerate() {
        for it in catalog.into_iter().flat_map(|it| it.entries) {
            // An older server records the same change with fewer fields. One command can register an
            // instance, and then hold it.
            let subject = (it.kind, it.node.clone(), it.id.clone());
            let key = (it.time, it.revision, subject, !it.is_definition_change());
            if !is_known_locally(&it) && catalog_entries.get(&key) < Some(&it) {
                catalog_entries.insert(key, it);
            }
        }
        // Take all member events from the first list. From the others take only the agent's own
        // start event, because other agents do not notice a quick restart.
        // Before the first list's start, they also fill its gaps.
        let is_known = |it: &RecentChange| {
            entries.iter().any(|other| {
                other.time.0.abs_diff(it.time.0) < DETECTION_SPREAD_MS
                    && (&other.node, &other.state) == (&it.node, &it.state)
            })
        };
        let added: Vec<_> = members
            .entries
            .into_iter()
            .filter(|it| {
                number == 0 || it.state == STARTED || (it.time < longest_since && !is_known(it))
            })
            .collect();
        entries.extend(added);
    }
    entries.extend(catalog_entries.into_values().chain(checks.entries));
    entries.sort_by_key(|entry| entry.time);
    RecentChanges { since, entries: entries.into(), unsaved: 0 }
}

const STARTED: &str = "started";

/// All agents notice a change of a member within this time.
const DETECTION_SPREAD_MS: u64 = 10_000;
