//! Reports this agent's problems to the servers, and on a server collects those of all agents.
//!
//! An agent gossips a tag that identifies its current report. Each server fetches the report from
//! the agent's gossip port when the tag changes. This needs no token, certificate, leader or disk,
//! any of which may be the problem, and causes no traffic while nothing changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::report::agent_problem::{AgentProblem, AgentReport, ProblemReport};
use lictor_base::model::report::condition::Condition;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::address::describe_lost_member;
use crate::catalog_access::CatalogAccess;
use crate::cluster::ClusterRole;
use crate::cluster::pool::PoolHandle;
use crate::cluster::unavailability::Unavailability;
use crate::diagnostics::age::report_stale_answers;
use crate::diagnostics::reachability::{
    describe_unreachable_members, find_leader_outside_gossip, remove_mirrored_problems,
};

pub(crate) struct ProblemExchange {
    pub(crate) own: ProblemList,
    reader: ViewReader,
    proposer: Arc<dyn Proposer>,
    node: NodeName,
    members: PoolHandle,
    role: ClusterRole,
    /// The reports of the other live members that have problems. Always empty on a client agent.
    fetched: Mutex<BTreeMap<NodeName, Arc<ProblemReport>>>,
}

impl ProblemExchange {
    pub(crate) fn new(
        catalog: &CatalogAccess,
        node: NodeName,
        members: PoolHandle,
        role: ClusterRole,
    ) -> Arc<Self> {
        let own = catalog.problems.clone();
        let reader = catalog.reader.clone();
        let proposer = Arc::clone(&catalog.proposer);
        Arc::new(Self { own, reader, proposer, node, members, role, fetched: Mutex::default() })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let is_server = self.role.remote_catalog().is_none();
        tokio::join!(
            biased;
            self.track_cluster_state(),
            report_stale_answers(&*self.proposer, &self.own, is_server),
            self.publish(),
            self.fetch_reports(),
        );
    }

    /// Returns the report of each live agent that has problems, and of each agent
    /// that has lost its address.
    pub(crate) fn reports(&self) -> Vec<AgentReport> {
        let own = Arc::new(self.own.to_report());
        let mut reports = vec![AgentReport { node: self.node.clone(), report: own }];
        let fetched = self.fetched.lock();
        let has_lost_address =
            |it: &Member| it.tags.has_lost_address() && it.status != MemberStatus::Left;
        for member in self.members.members().iter().skip(1) {
            let report = match member.tags.problems() {
                _ if has_lost_address(member) => {
                    Arc::new(ProblemReport::new(vec![describe_lost_member(member)]))
                }
                _ if !self.is_other_live_member(member) => continue,
                Some(tag) if has_report(member) => (fetched.get(&member.name).cloned())
                    .unwrap_or_else(|| Arc::new(ProblemReport::from_tag(tag))),
                Some(_) | None => continue,
            };
            reports.push(AgentReport { node: member.name.clone(), report });
        }
        remove_mirrored_problems(&mut reports);
        reports
    }

    /// Derives the problems of this agent's cluster membership from the state of several components.
    pub(crate) fn diagnose_cluster_state(&self) -> [(ProblemSource, Option<AgentProblem>); 2] {
        // The role's problem already describes `OtherCluster`.
        let unavailable = Unavailability::diagnose(&self.members, self.role.remote_catalog())
            .filter(|reason| *reason != Unavailability::OtherCluster)
            .map(|reason| format!("The catalog is unavailable: {reason}"))
            .map(|cause| {
                AgentProblem::warning("catalog", &cause, "see `lictor help troubleshooting`")
                    .caused_by(Condition::CatalogUnavailable)
            });
        [(ProblemSource::Catalog, unavailable), (ProblemSource::Cluster, self.role.problem())]
    }

    /// Raises a problem once two successive polls have found it, so that a failover is none.
    /// Polling starts with an event, and lasts only while something is wrong.
    async fn track_cluster_state(&self) {
        let mut were_found = [false; 2];
        let mut polls_without_leader = 0;
        loop {
            for ((source, problem), was_found) in
                self.diagnose_cluster_state().into_iter().zip(&mut were_found)
            {
                let is_lasting = std::mem::replace(was_found, problem.is_some());
                self.own.set(source, if is_lasting { problem } else { None });
            }
            // Such a leader reports the blocked port too, but its report cannot arrive here.
            let leader = find_leader_outside_gossip(&*self.proposer, &self.members.members())
                .map(|leader| (leader.name.clone(), leader.gossip_address()));
            polls_without_leader = if leader.is_some() { polls_without_leader + 1 } else { 0 };
            let mut unreachable = self.members.unreachable_members();
            if POLLS_WITHOUT_LEADER_MAX < polls_without_leader {
                unreachable.extend(leader);
            }
            // A lost address looks like a blocked port.
            if self.members.is_address_missing() {
                unreachable.clear();
            }
            self.own.set(ProblemSource::Gossip, describe_unreachable_members(&unreachable));
            let is_unsettled = were_found.contains(&true)
                || 0 < polls_without_leader
                || !unreachable.is_empty()
                || self.proposer.is_view_from_previous_cluster();
            sleep(POLL_INTERVAL).await;
            tokio::select! {
                biased;
                // Both roles send this after each change of the members, and a server after elections.
                () = self.members.needs_diagnosis.notified() => {}
                () = self.role.wait_for_failure() => {}
                true = self.members.wait_for_unreachable_member() => {}
                () = async {}, if is_unsettled => {}
            }
        }
    }

    async fn publish(&self) {
        let mut changes = self.own.subscribe();
        loop {
            self.members.publish_problems(self.own.to_report()).await;
            sleep(PUBLISH_INTERVAL_MIN).await;
            // `self.own` is a sender, so the channel stays open.
            let _ = changes.changed().await;
        }
    }

    async fn fetch_reports(&self) {
        let mut pool = self.members.clone();
        while self.role.remote_catalog().is_none() {
            let outdated = self.find_outdated_reports(&pool.members());
            if outdated.is_empty() {
                pool.changed().await;
                continue;
            }
            let fetch = |member: Member| async move {
                let report = timeout(FETCH_TIMEOUT, self.members.fetch_problems(&member)).await;
                let mut fetched = self.fetched.lock();
                match report.ok().flatten() {
                    Some(report) => fetched.insert(member.name, Arc::new(report)),
                    None => fetched.remove(&member.name),
                };
            };
            stream::iter(outdated).for_each_concurrent(FETCHES_RUNNING_MAX, fetch).await;
            // A report can be newer than the tag, or the member's port may be blocked.
            if !self.find_outdated_reports(&pool.members()).is_empty() {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Forgets the reports that no longer apply, and returns the members whose report is needed.
    fn find_outdated_reports(&self, members: &[Member]) -> Vec<Member> {
        let mut fetched = self.fetched.lock();
        let mut previous = std::mem::take(&mut *fetched);
        let mut outdated = Vec::new();
        for member in members.iter().filter(|it| has_report(it) && self.is_other_live_member(it)) {
            let tags = (member.tags.problems(), member.tags.notices());
            let report = previous.remove(&member.name);
            if report.as_ref().is_none_or(|it| (Some(&*it.tag), it.notices_tag.as_deref()) != tags)
            {
                outdated.push(member.clone());
            }
            fetched.extend(report.map(|report| (member.name.clone(), report)));
        }
        outdated
    }

    fn is_other_live_member(&self, member: &Member) -> bool {
        self.reader.load().confirmed_status(member) == MemberStatus::Alive
            && member.name != self.node
    }
}

fn has_report(member: &Member) -> bool {
    member.tags.problems().is_some_and(|tag| tag != ProblemReport::EMPTY_TAG)
        || member.tags.notices().is_some()
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Gossip needs a few seconds longer than Raft to recover from a partition.
const POLLS_WITHOUT_LEADER_MAX: u64 = 5;

/// Limits the gossip that a problem causes if it keeps coming and going.
const PUBLISH_INTERVAL_MIN: Duration = Duration::from_secs(1);

const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

const FETCHES_RUNNING_MAX: usize = 16;

const RETRY_DELAY: Duration = Duration::from_secs(2);
