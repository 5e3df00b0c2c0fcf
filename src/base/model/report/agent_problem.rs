//! Defines a problem that an agent detects in itself and reports to the servers.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::limits::{
    PROBLEM_REPORT_BYTES_MAX, PROBLEM_TEXT_CHARS_MAX, PROBLEMS_REPORTED_MAX,
};
use crate::model::name::{NodeName, ServiceId, ServiceName};
use crate::model::report::condition::Condition;
use crate::model::time::Now;
use crate::util::redact::redact;
use crate::util::terminal::escape_for_terminal;

/// A lasting condition that makes answers wrong or missing, or will do so unless an operator acts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentProblem {
    /// What is affected, such as `zone example.test`. It identifies the problem within its source,
    /// and is empty if the agent as a whole is affected.
    pub subject: String,
    pub severity: ProblemSeverity,
    pub condition: Condition,
    /// When the agent first raised the problem.
    pub since: Now,
    /// A clause that can be understood without the subject. Every change is logged and sent to the
    /// servers, so it must not contain a counter or an age.
    pub cause: String,
    /// What the operator should do, in the imperative.
    pub next_step: String,
    /// The affected service. Only tokens that may read it see the problem.
    pub service: Option<String>,
    /// The ID of an instance of `service` that was deregistered because it crashed. The service
    /// counts as degraded or down while the problem lasts.
    pub lost_instance: Option<String>,
    /// The node of `lost_instance`, if a server reports it as the last instance of a service that is
    /// still requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vanished_from: Option<NodeName>,
    /// Some of the running agents that this agent cannot reach, if that is the problem.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<NodeName>,
    /// The node of a Kubernetes cluster whose instances may be outdated because of this problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed_node: Option<NodeName>,
    /// Whether the problem concerns the whole cluster, so that it stays the same if another server
    /// reports it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cluster_wide: bool,
}

/// The severities of a problem, most severe first.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum ProblemSeverity {
    /// Names that should resolve do not.
    Critical,
    /// Also stands for the severities of later versions.
    #[default]
    #[serde(other)]
    Warning,
}

/// A finding that concerns one service. Unlike a problem, it raises no alarm for the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServiceNotice {
    pub service: ServiceName,
    /// The affected instance on the reporting agent's node, unless the whole service is affected.
    pub instance: Option<ServiceId>,
    /// It must not contain a counter or an age.
    pub text: String,
    /// Whether the catalog lacks a change of the instance, so that the service is not known to be
    /// healthy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unsynced: bool,
    /// Whether the reporting agent's DNS denies the queries for the service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_denied: bool,
}

/// The bounded list of an agent's problems, which servers fetch from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProblemReport {
    /// The value of the agent's gossip tag for this report: the initial of the highest severity and
    /// a checksum, or [`ProblemReport::EMPTY_TAG`].
    pub tag: String,
    pub problems: Vec<AgentProblem>,
    pub notices: Vec<ServiceNotice>,
    /// A checksum of the notices, if there are any.
    pub notices_tag: Option<String>,
}

/// The problems of one live agent.
pub struct AgentReport {
    pub node: NodeName,
    pub report: Arc<ProblemReport>,
}

impl ProblemReport {
    pub const EMPTY_TAG: &str = "none";

    /// Keeps lost instances and the most severe problems, and replaces the rest by their number.
    #[must_use]
    pub fn new(mut problems: Vec<AgentProblem>) -> Self {
        let initial = match problems.iter().map(|it| it.severity).min() {
            None => return Self { tag: Self::EMPTY_TAG.to_owned(), ..Self::default() },
            Some(ProblemSeverity::Critical) => 'c',
            Some(ProblemSeverity::Warning) => 'w',
        };
        problems.sort_by_key(|it| (it.lost_instance.is_none(), it.severity));
        let mut bytes = 0;
        let fitting = problems.iter().take(PROBLEMS_REPORTED_MAX).take_while(|it| {
            let optional = it.service.iter().chain(&it.lost_instance);
            bytes += optional
                .chain([&it.subject, &it.cause, &it.next_step])
                .map(String::len)
                .sum::<usize>();
            bytes <= PROBLEM_REPORT_BYTES_MAX
        });
        let omitted = problems.split_off(fitting.count());
        if let Some(severity) = omitted.iter().map(|it| it.severity).min() {
            let cause = format!("the agent has {} more problems", omitted.len());
            problems.push(AgentProblem {
                severity,
                ..AgentProblem::warning("", &cause, "see its log")
            });
        }
        Self { tag: format!("{initial}{}", checksum(&problems)), problems, ..Self::default() }
    }

    /// Adds as many notices as fit.
    #[must_use]
    pub fn with_notices<'a>(mut self, notices: impl Iterator<Item = &'a ServiceNotice>) -> Self {
        let mut bytes = 0;
        let fitting = notices.take_while(|it| {
            let id = it.instance.as_ref().map_or("", ServiceId::as_str);
            bytes += it.service.as_str().len() + id.len() + it.text.len();
            bytes <= NOTICES_BYTES_MAX
        });
        self.notices = fitting.cloned().collect();
        self.notices_tag = (!self.notices.is_empty()).then(|| checksum(&self.notices));
        self
    }

    /// Returns a substitute for a report that is known only by its tag.
    #[must_use]
    pub fn from_tag(tag: &str) -> Self {
        let new = if tag.starts_with('c') { AgentProblem::critical } else { AgentProblem::warning };
        let cause = "the agent has a problem, but this server has not received the details";
        let problems = (tag != Self::EMPTY_TAG).then(|| new("", cause, "see its log"));
        Self { tag: tag.to_owned(), problems: Vec::from_iter(problems), ..Self::default() }
    }
}

impl AgentProblem {
    #[must_use]
    pub fn warning(subject: &str, cause: &str, next_step: &str) -> Self {
        let [subject, cause, next_step] = [subject, cause, next_step].map(to_safe_line);
        Self { subject, cause, next_step, ..Self::default() }
    }

    #[must_use]
    pub fn critical(subject: &str, cause: &str, next_step: &str) -> Self {
        Self { severity: ProblemSeverity::Critical, ..Self::warning(subject, cause, next_step) }
    }

    #[must_use]
    pub fn caused_by(self, condition: Condition) -> Self {
        Self { condition, ..self }
    }

    #[must_use]
    pub fn about_service(self, service: &str) -> Self {
        Self { service: Some(service.to_owned()), ..self }
    }

    #[must_use]
    pub fn with_lost_instance(self, service: &str, id: &str) -> Self {
        Self { lost_instance: Some(to_safe_line(id)), ..self.about_service(service) }
    }
}

impl fmt::Display for AgentProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.next_step.as_str() {
            "" => f.write_str(&self.cause),
            next_step => write!(f, "{}; {next_step}", self.cause),
        }
    }
}

/// Joins the lines of a string that may quote users or other agents, then redacts, escapes and
/// truncates it.
pub(crate) fn to_safe_line(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let mut line = escape_for_terminal(redact(&lines.join("; ")).as_bytes(), &[]);
    if let Some((end, _)) = line.char_indices().nth(PROBLEM_TEXT_CHARS_MAX) {
        line.replace_range(end.., "…");
    }
    line
}

fn checksum(value: &impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:x}", hasher.finish() >> 16)
}

/// Together with the problems, the notices must fit in a gossip frame.
const NOTICES_BYTES_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(count: usize, cause: &str) -> Vec<AgentProblem> {
        (0..count).map(|number| AgentProblem::warning(&number.to_string(), cause, "")).collect()
    }

    #[test]
    fn report_keeps_lost_instances_and_critical_problems() {
        let mut problems = numbered(200, "skipped");
        problems.push(AgentProblem::critical("zone", "broken", ""));
        problems.push(AgentProblem::warning("pay", "exited", "").with_lost_instance("pay", "1"));
        let report = ProblemReport::new(problems);
        assert!(report.tag.starts_with('c'));
        assert_eq!([&*report.problems[0].subject, &report.problems[1].subject], ["pay", "zone"]);
        assert_eq!(report.problems.len(), PROBLEMS_REPORTED_MAX + 1);
        assert_eq!(report.problems.last().unwrap().cause, "the agent has 152 more problems");
    }

    #[test]
    #[ignore = "slow"]
    fn largest_report_fits_in_a_gossip_frame() {
        let report = ProblemReport::new(numbered(200, &"🦀".repeat(10_000)));
        let service = ServiceName::new("a").unwrap();
        let notice = ServiceNotice {
            service,
            instance: None,
            text: "x".repeat(70),
            is_unsynced: false,
            is_denied: false,
        };
        let report = report.with_notices(std::iter::repeat(&notice));
        let bytes = rmp_serde::to_vec_named(&report).unwrap().len();
        assert!(bytes < crate::model::limits::GOSSIP_FRAME_BYTES_MAX - 8_192, "{bytes}");
    }

    #[test]
    fn tag_changes_with_the_cause() {
        let tag = |count, cause| ProblemReport::new(numbered(count, cause)).tag;
        assert_eq!(tag(0, ""), ProblemReport::EMPTY_TAG);
        assert_eq!(tag(1, "a"), tag(1, "a"));
        assert_ne!(tag(1, "a"), tag(1, "b"));
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(AgentProblem::warning("", "a\n\u{1b}[2J", "b").to_string(), r"a; \u001b[2J; b");
    }
}
