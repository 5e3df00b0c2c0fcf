//! Defines a problem that an agent detects in itself and reports to the servers.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::limits::PROBLEM_TEXT_CHARS_MAX;
use crate::model::redact::redact;
use crate::model::terminal::escape_for_terminal;
use crate::model::time::Now;

/// A lasting condition that makes answers wrong or missing, or will do so unless an operator acts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentProblem {
    /// What is affected, such as `zone example.test`. It identifies the problem within its source.
    pub subject: String,
    pub severity: ProblemSeverity,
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
}

/// The severities of a problem, most severe first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProblemSeverity {
    /// Names that should resolve do not.
    Critical,
    /// Also stands for the severities of later versions.
    #[default]
    #[serde(other)]
    Warning,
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

/// Redacts, escapes and truncates a string that may quote users, images or other agents.
pub(crate) fn to_safe_line(text: &str) -> String {
    let mut line = escape_for_terminal(redact(text).as_bytes(), &[]);
    if let Some((end, _)) = line.char_indices().nth(PROBLEM_TEXT_CHARS_MAX) {
        line.replace_range(end.., "…");
    }
    line
}
