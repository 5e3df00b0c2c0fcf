//! Decides when a watch of the type `problems` runs its handler.
//!
//! The watch polls the overview, because many problems bypass Raft and so wake no blocking query.
//! Problems remain untyped JSON, so that the kinds and fields of newer servers reach the handler.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use crate::model::report::agent_problem::AgentProblem;
use crate::model::report::severity::Problem;

/// The keys of the problems that a watch has seen.
#[derive(Debug, Default)]
pub(crate) struct ProblemTracker {
    /// `None` until the handler has run.
    reported: Option<BTreeSet<String>>,
    last_polled: BTreeSet<String>,
}

impl ProblemTracker {
    /// Returns the problems after the first poll, and whenever two successive polls agree that one
    /// has begun or ended. A leader election or one failed request therefore runs no handler.
    pub(crate) fn advance(&mut self, overview: &Value) -> Option<Value> {
        let mut problems = list_problems(overview);
        let before =
            std::mem::replace(&mut self.last_polled, problems.iter().map(to_key).collect());
        let current = &self.last_polled;
        let has_changed = self.reported.as_ref().is_none_or(|reported| {
            let mut changed = reported.symmetric_difference(current);
            changed.any(|key| before.contains(key) == current.contains(key))
        });
        has_changed.then(|| {
            if let Some(reported) = &self.reported {
                problems
                    .retain(|it| [reported, &before].iter().any(|keys| keys.contains(&to_key(it))));
            }
            self.reported = Some(problems.iter().map(to_key).collect());
            Value::Array(problems)
        })
    }
}

/// Returns a substitute for the response to a failed poll.
#[must_use]
pub fn build_failure_overview(error: &str) -> Value {
    json!({ "Problems": [describe_failure(error)] })
}

fn list_problems(overview: &Value) -> Vec<Value> {
    let Some(all) = overview["Problems"].as_array() else {
        return vec![describe_failure("the server's version does not provide it")];
    };
    let mut problems: Vec<_> =
        all.iter().filter(|it| it["Kind"] != "maintenance").cloned().collect();
    // A cluster with a leader has a node and the service `consul`, so ACLs hide them and any outage.
    let is_empty = |path| overview.pointer(path).is_some_and(|it| it == 0);
    if overview["Leader"] != "" && (is_empty("/Nodes/Total") || is_empty("/Services/Total")) {
        let next_step = "give it read access to `operator` and to all agents, nodes and services";
        let problem = AgentProblem::critical(
            "watch token",
            "the watch's token can read no node or no service",
            next_step,
        );
        problems.insert(0, json!(Problem::from_agent("", &problem)));
    }
    problems
}

fn describe_failure(error: &str) -> Value {
    let cause = format!("the watch cannot get the list of problems from a server: {error}");
    let problem =
        AgentProblem::critical("watch", &cause, "check the servers and the watch's token");
    json!(Problem::from_agent("", &problem))
}

/// Identifies a problem without its texts, counts and times.
fn to_key(problem: &Value) -> String {
    // The problem of a whole service names one of its failing instances only as an example.
    let is_local = problem["Instances"].is_null() && problem["ClusterWide"] != true;
    let location = is_local.then(|| [&problem["Node"], &problem["Check"]]);
    json!([problem["Kind"], problem["Service"], problem["Subject"], location]).to_string()
}

pub const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Exceeds the default `rpc_hold_timeout`, so that the agent's more specific error arrives first.
pub const POLL_TIMEOUT: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_change_of_the_set_runs_the_handler() {
        let web = |kind: &str, node: &str| json!([{"Kind": kind, "Service": "web", "Instances": 3, "Node": node, "Output": node}]);
        let node = |name: &str| json!([{"Kind": "failed_node", "Node": name}]);
        let backups =
            |leader: &str| json!([{"Subject": "backups", "Node": leader, "ClusterWide": true}]);
        let mut tracker = ProblemTracker::default();
        for (problems, runs_by_poll) in [
            (json!([]), &[true, false][..]),
            (json!([{"Kind": "no_leader"}]), &[false]),
            (web("maintenance", "a"), &[false, false]),
            (web("degraded", "a"), &[false, true, false]),
            (web("degraded", "b"), &[false, false]),
            (web("down", "b"), &[false, true]),
            (node("a"), &[false, true]),
            (node("b"), &[false, true]),
            (backups("a"), &[false, true]),
            (backups("b"), &[false, false]),
            (json!([]), &[false, true]),
        ] {
            for runs in runs_by_poll {
                let input = tracker.advance(&json!({ "Problems": problems }));
                assert_eq!(input.as_ref(), runs.then_some(&problems), "{problems}");
            }
        }
    }

    #[test]
    fn watch_that_sees_nothing_reports_a_problem() {
        for (overview, subject) in [
            (json!({"Problems": [], "Leader": "a", "Nodes": {"Total": 0}}), "watch token"),
            (build_failure_overview("refused"), "watch"),
            (Value::Null, "watch"),
            (json!({"Problems": [], "Leader": "a", "Services": {"Total": 0}}), "watch token"),
        ] {
            assert_eq!(list_problems(&overview)[0]["Subject"], subject);
        }
    }
}
