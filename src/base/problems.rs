//! Holds the current problems and notices of one agent, and logs their changes.
//!
//! Every component gets a clone of the agent's [`ProblemList`]. A component that knows all of its
//! problems calls [`ProblemList::set`], which cannot leave a stale one behind.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::model::limits::PROBLEMS_REPORTED_MAX;
use crate::model::report::agent_problem::{
    AgentProblem, ProblemReport, ProblemSeverity, ServiceNotice, to_safe_line,
};
use crate::supervise::process::wall_time;

/// The problems of one agent. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct ProblemList(watch::Sender<Findings>);

#[derive(Debug, Default)]
struct Findings {
    problems: BTreeMap<ProblemSource, BySubject>,
    notices: BTreeMap<ProblemSource, Vec<ServiceNotice>>,
}

type BySubject = BTreeMap<String, AgentProblem>;

/// The component that raises a problem, and ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemSource {
    /// The agent has no usable server or leader.
    Catalog,
    /// The agent waits for an earlier cluster, or its Raft storage has failed.
    Cluster,
    /// The agent's answers have been stale for long.
    Age,
    /// The agent reaches only part of the gossip pool.
    Gossip,
    /// The leader has lost all client agents, or knows only from RPC that some are alive.
    Liveness,
    /// Another agent has this agent's name.
    NameConflict,
    Zones,
    Recursors,
    ContainerEngine,
    Containers,
    RefusedRegistrations,
    /// The catalog has long lacked a change that affects DNS.
    UnsyncedChanges,
    LateChecks,
    /// Clients still request services or tags that have lost their last instance.
    VanishedNames,
    CertificateFiles,
    CertificateRenewal,
    Reload,
    /// The agent has started despite invalid service files.
    ConfigFiles,
    /// The files have checks for services that the agent lacks.
    SkippedChecks,
    Tokens,
    /// The DNS token can read no service or no node.
    DeniedQueries,
    AclReplication,
    Kubernetes,
    /// A follower cannot use a cluster's API.
    KubernetesAccess,
    /// On the leader, external checks run late.
    LateExternalChecks,
    /// Another server would run no external checks.
    ExternalChecks,
    /// A client agent cannot write its data directory.
    DataDir,
    /// The leader reaches no server of another datacenter.
    Datacenters,
    /// This server's requests to another datacenter keep failing.
    DatacenterRequests,
    Backups,
    /// A server has saved writes that the leader lacks.
    DivergedState,
    /// A server cannot read its history of services.
    History,
    /// A server cannot save its audit log.
    Audit,
    /// A server refuses the connections of agents.
    Connections,
    /// The host has lost an address that the agent advertises or has advertised.
    Address,
    /// A service listens only on loopback.
    Listeners,
}

impl ProblemSource {
    /// Returns the prefix of the source's keys in `Stats.notices`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Catalog => "catalog",
            Self::Cluster => "cluster",
            Self::Gossip | Self::Liveness => "gossip",
            Self::Age => "age",
            Self::NameConflict => "name_conflict",
            Self::Zones => "zones",
            Self::Recursors => "recursors",
            Self::ContainerEngine | Self::Containers => "containers",
            Self::RefusedRegistrations => "refused",
            Self::UnsyncedChanges => "unsynced",
            Self::LateChecks => "late_checks",
            Self::VanishedNames => "vanished_names",
            Self::CertificateFiles | Self::CertificateRenewal => "certificates",
            Self::Reload => "reload",
            Self::ConfigFiles => "config_files",
            Self::SkippedChecks => "skipped_checks",
            Self::Tokens => "tokens",
            Self::DeniedQueries => "denied_queries",
            Self::AclReplication => "acl_replication",
            Self::Kubernetes | Self::KubernetesAccess => "kubernetes",
            Self::LateExternalChecks | Self::ExternalChecks => "external_checks",
            Self::DataDir => "data_dir",
            Self::Datacenters | Self::DatacenterRequests => "datacenters",
            Self::Backups => "backups",
            Self::DivergedState => "diverged_state",
            Self::Audit => "audit",
            Self::History => "history",
            Self::Connections => "connections",
            Self::Address => "address",
            Self::Listeners => "listeners",
        }
    }

    fn is_leader_task(self) -> bool {
        matches!(
            self,
            Self::Liveness
                | Self::Kubernetes
                | Self::LateExternalChecks
                | Self::Datacenters
                | Self::Backups
        )
    }
}

impl ProblemList {
    /// Replaces all problems of `source`.
    pub fn set(&self, source: ProblemSource, problems: impl IntoIterator<Item = AgentProblem>) {
        let current = problems.into_iter().map(|it| (it.subject.clone(), it)).collect();
        self.update(source, |problems| *problems = current);
    }

    /// Replaces all notices of `source`.
    pub fn set_notices(&self, source: ProblemSource, mut notices: Vec<ServiceNotice>) {
        notices.truncate(PROBLEMS_REPORTED_MAX);
        for notice in &mut notices {
            notice.text = to_safe_line(&notice.text);
        }
        self.0.send_if_modified(|findings| {
            let before = findings.notices.insert(source, notices.clone()).unwrap_or_default();
            for notice in notices.iter().filter(|it| !before.contains(it)) {
                tracing::warn!(service = notice.service.as_str(), "{}", notice.text);
            }
            notices != before
        });
    }

    /// Adds a problem, or updates the one with the same source and subject.
    pub fn raise(&self, source: ProblemSource, problem: AgentProblem) {
        self.update(source, |problems| drop(problems.insert(problem.subject.clone(), problem)));
    }

    /// Ends a problem, if it exists.
    pub fn clear(&self, source: ProblemSource, subject: &str) {
        self.update(source, |problems| drop(problems.remove(&to_safe_line(subject))));
    }

    /// Returns the problems of `source`, ordered by subject.
    #[must_use]
    pub fn of_source(&self, source: ProblemSource) -> Vec<AgentProblem> {
        let sources = &self.0.borrow().problems;
        sources.get(&source).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    /// Returns all problems, ordered by source and subject.
    #[must_use]
    pub fn all(&self) -> Vec<(ProblemSource, AgentProblem)> {
        let sources = &self.0.borrow().problems;
        let lists =
            sources.iter().map(|(source, list)| list.values().map(|it| (*source, it.clone())));
        lists.flatten().collect()
    }

    #[must_use]
    pub fn to_report(&self) -> ProblemReport {
        ProblemReport::new(self.all().into_iter().map(|(_, problem)| problem).collect())
            .with_notices(self.0.borrow().notices.values().flatten())
    }

    /// Returns a receiver that is notified of every change.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.0.subscribe()
    }

    fn update(&self, source: ProblemSource, change: impl FnOnce(&mut BySubject)) {
        self.0.send_if_modified(|findings| {
            let problems = findings.problems.entry(source).or_default();
            let before = problems.clone();
            change(problems);
            for (subject, problem) in problems.iter_mut() {
                let previous = before.get(subject);
                problem.is_cluster_wide = source.is_leader_task();
                problem.since = previous.map_or_else(wall_time, |it| it.since);
                match problem.severity {
                    _ if previous == Some(problem) => {}
                    ProblemSeverity::Critical => tracing::error!("{problem}"),
                    ProblemSeverity::Warning => tracing::warn!("{problem}"),
                }
            }
            for subject in before.keys().filter(|subject| !problems.contains_key(*subject)) {
                tracing::info!(subject, "Problem resolved");
            }
            *problems != before
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::supervise::process::SimProcess;

    #[tokio::test(start_paused = true)]
    async fn problem_keeps_its_start_and_only_changes_notify() {
        let process = SimProcess::new("n1", 1, tokio::time::Instant::now());
        let test = async {
            let list = ProblemList::default();
            let zones = ProblemSource::Zones;
            let problem = |cause| AgentProblem::warning("zone a", cause, "");
            list.raise(zones, problem("first"));
            let since = wall_time();
            let changes = list.subscribe();
            tokio::time::sleep(Duration::from_secs(9)).await;
            list.set(zones, [problem("first")]);
            list.set(ProblemSource::Reload, []);
            assert!(!changes.has_changed().unwrap());
            list.set(zones, [problem("second")]);
            assert!(changes.has_changed().unwrap());
            assert_eq!(list.of_source(zones), [AgentProblem { since, ..problem("second") }]);
            list.clear(zones, "zone a");
            assert_eq!(list.all(), []);
        };
        process.run(test).await;
    }
}
