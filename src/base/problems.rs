//! Holds the current problems of one agent, and logs each when it begins, changes or ends.
//!
//! Every component gets a clone of the agent's [`ProblemList`]. A component that knows all of its
//! problems calls [`ProblemList::set`], which cannot leave a stale one behind.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::model::agent_problem::{AgentProblem, ProblemSeverity, to_safe_line};
use crate::supervise::process::wall_time;

/// The problems of one agent. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct ProblemList(watch::Sender<BTreeMap<ProblemSource, BySubject>>);

type BySubject = BTreeMap<String, AgentProblem>;

/// The component that raises a problem, and ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemSource {
    Recursors,
    ContainerEngine,
    Containers,
    Zones,
}

impl ProblemList {
    /// Replaces all problems of `source`.
    pub fn set(&self, source: ProblemSource, problems: impl IntoIterator<Item = AgentProblem>) {
        let current = problems.into_iter().map(|it| (it.subject.clone(), it)).collect();
        self.update(source, |problems| *problems = current);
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
        self.0.borrow().get(&source).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    fn update(&self, source: ProblemSource, change: impl FnOnce(&mut BySubject)) {
        self.0.send_if_modified(|sources| {
            let problems = sources.entry(source).or_default();
            let before = problems.clone();
            change(problems);
            for (subject, problem) in problems.iter_mut() {
                let previous = before.get(subject);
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
