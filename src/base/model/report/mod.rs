//! Defines the diagnostic reports that agents produce and the CLI displays.

pub mod agent_problem;
pub mod audit;
pub mod caveat;
pub mod condition;
pub mod consumers;
pub mod drain;
pub mod explanation;
pub mod history;
pub mod key_history;
pub mod overview;
pub mod plan;
pub mod problem_watch;
pub mod recent_changes;
pub mod severity;
