//! Ranks the problems of a cluster for `lictor status`, the web UI and the metrics.
//!
//! The inputs are plain values, so that a server can take them from its catalog and the CLI from
//! API responses. Healthy instances cause no allocation.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::cause::{CheckCause, CheckTexts};
use crate::model::check::redacted_first_line;
use crate::model::health::HealthSeverity;
use crate::model::report::agent_problem::{AgentProblem, ProblemSeverity, to_safe_line};
use crate::model::report::condition::{Condition, remove_symptoms};
use crate::model::time::Now;

/// Returns all problems, most severe first. `nodes` has the most severe node check of each node
/// that has a failing one.
pub(super) fn rank_problems(
    cluster: &ClusterFacts,
    nodes: &[FailingCheck<'_>],
    services: &[ServiceHealth<'_>],
) -> Vec<Problem> {
    let mut services: Vec<_> =
        services.iter().filter(|it| it.state() != ServiceState::Healthy).collect();
    services.sort_by_cached_key(|service| (service.rank(), service.name));
    let mut affected: BTreeMap<&str, Vec<&ServiceHealth<'_>>> = BTreeMap::new();
    for &service in &services {
        for node in service.failed_nodes().collect::<BTreeSet<_>>() {
            affected.entry(node).or_default().push(service);
        }
    }
    let mut problems = cluster.diagnose();
    problems.extend(services.iter().filter_map(|service| service.problem()));
    let mut node_problems: Vec<_> = nodes
        .iter()
        .map(|check| {
            let mut problem = Problem::from_check(check.node_problem_kind(), check);
            if problem.kind == ProblemKind::FailedNode {
                let list = affected.remove(check.node).unwrap_or_default();
                problem.affected_count = Some(list.len());
                let listed = list.iter().take(AFFECTED_MAX).map(|service| AffectedService {
                    service: service.name.to_owned(),
                    in_dns: service.in_dns,
                    instances: service.instances(),
                });
                problem.affected = Some(listed.collect());
            }
            problem
        })
        .collect();
    node_problems.sort_by_key(|problem| Reverse(problem.affected_count));
    problems.append(&mut node_problems);
    // The sort is stable, so the order within each kind remains.
    problems.sort_by_key(|problem| problem.kind);
    problems
}

/// The kinds of problem, most severe first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    #[default]
    NoLeader,
    /// `init` has created this cluster, although an earlier one still has members.
    DuplicateCluster,
    /// One more server failure would stop writes.
    NoTolerance,
    Down,
    /// An agent reports a critical problem.
    Critical,
    FailedNode,
    Degraded,
    Flapping,
    Warning,
    Maintenance,
}

impl ProblemKind {
    /// Returns `None` for a kind that needs no attention.
    #[must_use]
    pub fn severity(self) -> Option<ProblemSeverity> {
        match self {
            Self::NoLeader | Self::DuplicateCluster | Self::Down | Self::Critical => {
                Some(ProblemSeverity::Critical)
            }
            Self::NoTolerance
            | Self::FailedNode
            | Self::Degraded
            | Self::Flapping
            | Self::Warning => Some(ProblemSeverity::Warning),
            Self::Maintenance => None,
        }
    }
}

/// One entry of the ranking. The fields that do not apply to its kind are omitted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Problem {
    pub kind: ProblemKind,
    #[serde(skip)]
    pub condition: Condition,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub servers: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthy_servers: Option<usize>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    #[serde(rename = "InDNS", skip_serializing_if = "Option::is_none")]
    pub in_dns: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instances: Option<usize>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    #[serde(rename = "ServiceID", skip_serializing_if = "String::is_empty")]
    pub service_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub check: String,
    #[serde(skip_serializing_if = "CheckCause::is_plain")]
    pub cause: CheckCause,
    /// The first line of the check's output or of the maintenance reason, or the cause of an agent's
    /// own problem.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub output: String,
    /// What an agent's own problem affects, such as `zone example.test`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// The service in whose history an agent's own problem appears.
    #[serde(skip)]
    pub affected_service: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_step: String,
    /// The node of the last instance, if the service has none left but is still requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vanished_from: Option<String>,
    /// Whether `node` only names the server that reports the problem.
    #[serde(rename = "ClusterWide", skip_serializing_if = "std::ops::Not::not")]
    pub is_cluster_wide: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failing_open: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affected_count: Option<usize>,
    /// The most severely affected services of a failed node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affected: Option<Vec<AffectedService>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AffectedService {
    pub service: String,
    #[serde(rename = "InDNS")]
    pub in_dns: usize,
    pub instances: usize,
}

/// The inputs of the ranking that do not come from the catalog.
#[derive(Debug, Default)]
pub struct ClusterFacts {
    pub has_leader: bool,
    pub is_duplicate: bool,
    /// The number of voting servers; 0 if it is unknown.
    pub voters: usize,
    pub healthy_voters: usize,
    /// The problems that no check's status shows, such as those that agents report.
    pub others: Vec<Problem>,
    /// The servers whose node has failed, or has returned only just now.
    pub failed_servers: Vec<String>,
}

/// A check that is not passing.
#[derive(Clone, Copy, Debug)]
pub struct FailingCheck<'a> {
    pub node: &'a str,
    pub texts: CheckTexts<'a>,
    pub is_node_check: bool,
    pub cause: CheckCause,
    /// When the check entered its status; `Now(0)` if that is unknown.
    pub since: Now,
}

/// The states of a service, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceState {
    /// No instance is in DNS, and not all are in planned maintenance.
    Down,
    /// Some instances have failed.
    Degraded,
    Warning,
    Maintenance,
    Healthy,
}

/// The health of a service, accumulated over its instances.
#[derive(Debug, Default)]
pub struct ServiceHealth<'a> {
    pub name: &'a str,
    pub is_failing_open: bool,
    /// The number of instances that SRV answers include.
    pub in_dns: usize,
    pub states: InstanceStates,
    /// The number of instances outside maintenance that are critical or excluded from DNS.
    lost: usize,
    pub(super) failing: Vec<FailingInstance<'a>>,
}

/// The number of instances in each state. Maintenance takes precedence over failing checks.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct InstanceStates {
    pub passing: usize,
    pub warning: usize,
    pub critical: usize,
    pub maintenance: usize,
}

#[derive(Debug)]
pub(super) struct FailingInstance<'a> {
    pub(super) id: &'a str,
    /// The check that explains the instance's state.
    check: FailingCheck<'a>,
    pub(super) worst: FailingCheck<'a>,
    /// Whether the problem of the instance's node already reports `check`.
    is_folded: bool,
}

impl<'a> ServiceHealth<'a> {
    #[must_use]
    pub fn new(name: &'a str, is_failing_open: bool) -> Self {
        Self { name, is_failing_open, ..Self::default() }
    }

    #[must_use]
    pub fn all_passing(name: &'a str, count: usize) -> Self {
        let states = InstanceStates { passing: count, ..InstanceStates::default() };
        Self { name, in_dns: count, states, ..Self::default() }
    }

    /// Adds an instance, given its own and its node's failing checks.
    pub fn add_instance(
        &mut self,
        id: &'a str,
        is_in_dns: bool,
        checks: impl Iterator<Item = FailingCheck<'a>> + Clone,
    ) {
        self.in_dns += usize::from(is_in_dns);
        let worst = checks.clone().min_by_key(|it| (it.status(), it.is_node_check));
        let Some((check, worst)) = checks.min_by_key(FailingCheck::precedence).zip(worst) else {
            self.states.passing += 1;
            return;
        };
        let is_critical = check.cause.severity() == HealthSeverity::Critical;
        let is_excluded_warning = check.cause.severity() == HealthSeverity::Warning && !is_in_dns;
        self.states.add(check.cause.severity(), 1);
        self.lost += usize::from(is_critical || is_excluded_warning);
        let is_folded = check.is_node_check && !is_excluded_warning;
        self.failing.push(FailingInstance { id, check, worst, is_folded });
    }

    #[must_use]
    pub fn instances(&self) -> usize {
        self.states.total()
    }

    /// Returns the number of instances that are in DNS because of their health.
    #[must_use]
    pub fn healthy_instances(&self) -> usize {
        self.instances() - self.lost - self.states.maintenance
    }

    #[must_use]
    pub fn state(&self) -> ServiceState {
        let causes = || self.failing.iter().map(|it| it.check.cause);
        if (0 < self.lost || causes().all(CheckCause::is_failover)) && self.in_dns == 0 {
            ServiceState::Down
        } else if 0 < self.lost || self.is_failing_open {
            ServiceState::Degraded
        } else if 0 < self.states.warning || causes().any(CheckCause::is_hold) {
            ServiceState::Warning
        } else if 0 < self.states.maintenance {
            ServiceState::Maintenance
        } else {
            ServiceState::Healthy
        }
    }

    /// Returns a sort key, most severe first: the kind of problem, then the share of the instances
    /// that remains, in millionths. A healthy service sorts last.
    #[must_use]
    pub fn rank(&self) -> (ProblemKind, usize) {
        let remaining = (self.instances() - self.lost).saturating_mul(1_000_000);
        let share = remaining / self.instances().max(1);
        match self.state() {
            ServiceState::Down => (ProblemKind::Down, 0),
            ServiceState::Degraded => (ProblemKind::Degraded, share),
            ServiceState::Warning => (ProblemKind::Warning, 0),
            ServiceState::Maintenance => (ProblemKind::Maintenance, 0),
            ServiceState::Healthy => (ProblemKind::Maintenance, usize::MAX),
        }
    }

    /// Returns the node of each instance that was lost with its node.
    fn failed_nodes(&self) -> impl Iterator<Item = &'a str> {
        let checks = self.failing.iter().map(|it| it.check);
        checks.filter(|it| it.is_node_check && it.cause == CheckCause::Failed).map(|it| it.node)
    }

    /// Returns the service's own problem, or `None` if the problems of its nodes cover it.
    fn problem(&self) -> Option<Problem> {
        let is_outage = self.in_dns == 0 || self.is_failing_open;
        let own = self.failing.iter().filter(|it| is_outage || !it.is_folded);
        let cause = own.min_by_key(|it| (it.check.cause.severity(), it.is_folded))?;
        let kind = match cause.check.cause.severity() {
            _ if is_outage => self.rank().0,
            HealthSeverity::Maintenance => ProblemKind::Maintenance,
            _ if self.failed_nodes().count() < self.lost => ProblemKind::Degraded,
            _ => ProblemKind::Warning,
        };
        Some(Problem {
            service: self.name.to_owned(),
            in_dns: Some(self.in_dns),
            instances: Some(self.instances()),
            service_id: cause.id.to_owned(),
            failing_open: self.is_failing_open,
            ..Problem::from_check(kind, &cause.check)
        })
    }
}

impl InstanceStates {
    pub fn add(&mut self, severity: HealthSeverity, count: usize) {
        match severity {
            HealthSeverity::Critical => self.critical += count,
            HealthSeverity::Warning => self.warning += count,
            HealthSeverity::Maintenance => self.maintenance += count,
            HealthSeverity::Passing => self.passing += count,
        }
    }

    #[must_use]
    pub fn total(self) -> usize {
        self.passing + self.warning + self.critical + self.maintenance
    }
}

impl ServiceState {
    pub const ALL: [Self; 5] =
        [Self::Down, Self::Degraded, Self::Warning, Self::Maintenance, Self::Healthy];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Degraded => "degraded",
            Self::Warning => "warning",
            Self::Maintenance => "maintenance",
            Self::Healthy => "healthy",
        }
    }
}

impl<'a> FailingCheck<'a> {
    /// Returns the failure of an instance that has crashed or has a bad address.
    #[must_use]
    pub fn without_check(node: &'a str, output: &'a str, since: Now) -> Self {
        let texts = CheckTexts { output, ..CheckTexts::default() };
        Self { node, texts, is_node_check: false, cause: CheckCause::Failed, since }
    }

    /// Unlike in the ranking, a check that awaits its first result counts as critical.
    #[must_use]
    pub fn status(&self) -> HealthSeverity {
        if self.cause == CheckCause::Starting {
            HealthSeverity::Critical
        } else {
            self.cause.severity()
        }
    }

    /// Returns the kind of problem that this node check causes.
    #[must_use]
    pub fn node_problem_kind(&self) -> ProblemKind {
        match self.cause.severity() {
            HealthSeverity::Critical => ProblemKind::FailedNode,
            HealthSeverity::Warning | HealthSeverity::Passing => ProblemKind::Warning,
            HealthSeverity::Maintenance => ProblemKind::Maintenance,
        }
    }

    /// Orders the checks of an instance. A failed node explains the failures of its services.
    #[must_use]
    pub fn precedence(&self) -> (CheckCause, bool) {
        (self.cause, self.is_node_check != (self.cause == CheckCause::Failed))
    }
}

impl Problem {
    #[must_use]
    pub fn node_warning(node: &str, text: &str) -> Self {
        let node = node.to_owned();
        let output = to_safe_line(text);
        Self { kind: ProblemKind::Warning, node, output, ..Self::default() }
    }

    /// Converts a problem that the agent of `node` has reported.
    #[must_use]
    pub fn from_agent(node: &str, problem: &AgentProblem) -> Self {
        Self {
            kind: match problem.severity {
                ProblemSeverity::Critical => ProblemKind::Critical,
                ProblemSeverity::Warning => ProblemKind::Warning,
            },
            condition: problem.condition,
            subject: to_safe_line(&problem.subject),
            affected_service: problem.service.clone(),
            is_cluster_wide: problem.is_cluster_wide,
            next_step: to_safe_line(&problem.next_step),
            since: (problem.since != Now(0)).then(|| problem.since.to_string()),
            ..Self::node_warning(node, &problem.cause)
        }
    }

    fn from_check(kind: ProblemKind, check: &FailingCheck<'_>) -> Self {
        Self {
            kind,
            node: check.node.to_owned(),
            check: check.texts.id.to_owned(),
            cause: check.cause,
            output: match check.cause {
                CheckCause::Starting => STARTING_OUTPUT.to_owned(),
                // The text of an agent's problem is already bounded, and may end with a command.
                _ if check.texts.id.is_empty() => check.texts.output.to_owned(),
                _ => redacted_first_line(check.texts.summarize()),
            },
            since: (check.since != Now(0)).then(|| check.since.to_string()),
            ..Self::default()
        }
    }
}

impl ClusterFacts {
    /// Returns the problems, without the symptoms that other problems explain.
    #[must_use]
    pub fn diagnose(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if !self.has_leader {
            problems.push(Problem {
                kind: ProblemKind::NoLeader,
                condition: Condition::NoLeader,
                ..Problem::default()
            });
        } else if 1 < self.voters && self.healthy_voters <= self.voters / 2 + 1 {
            problems.push(Problem {
                kind: ProblemKind::NoTolerance,
                condition: Condition::NoTolerance,
                servers: Some(self.voters),
                healthy_servers: Some(self.healthy_voters),
                ..Problem::default()
            });
        }
        if self.is_duplicate {
            let kind = ProblemKind::DuplicateCluster;
            let output = DUPLICATE_OUTPUT.to_owned();
            problems.push(Problem { kind, output, ..Problem::default() });
        }
        problems.extend_from_slice(&self.others);
        remove_symptoms(&mut problems, &self.failed_servers);
        problems
    }
}

/// The key in `Stats.notices` that reports [`ProblemKind::DuplicateCluster`].
pub const DUPLICATE_CLUSTER_NOTICE: &str = "duplicate_cluster";

/// The warning for a restored node whose checks keep the status that they had in the snapshot.
pub const AWAITED_AGENT_WARNING: &str =
    "restored from a snapshot, and its agent has not joined yet";

pub const BAD_ADDRESS_OUTPUT: &str = "its address is neither an IP address nor a host name";

pub const STARTING_OUTPUT: &str = "its new check has not passed yet";

const DUPLICATE_OUTPUT: &str =
    "an earlier cluster exists; `lictor operator start-over` keeps this one";

/// Maximum number of services that are listed under a failed node.
const AFFECTED_MAX: usize = 50;
