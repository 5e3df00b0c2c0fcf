//! Defines one row of the report of `lictor resolver check`.

use crate::output::table;

/// The result of checking one step of name resolution, printed as a line of the report.
pub(super) struct ResolutionHop {
    pub(super) name: &'static str,
    pub(super) text: String,
    pub(super) state: HopState,
}

pub(super) enum HopState {
    Passed,
    /// This resolution step has a problem that does not break the lookup.
    Warning,
    /// This step fails, but so does a step closer to the agent, which is the one to fix first.
    Blocked,
    Broken {
        remedy: String,
    },
}

impl ResolutionHop {
    pub(super) fn passed(name: &'static str, text: String) -> Self {
        Self { name, text, state: HopState::Passed }
    }

    pub(super) fn warning(name: &'static str, text: String) -> Self {
        Self { name, text, state: HopState::Warning }
    }

    pub(super) fn broken(name: &'static str, text: String, remedy: String) -> Self {
        Self { name, text, state: HopState::Broken { remedy } }
    }

    pub(super) fn is_broken(&self) -> bool {
        matches!(self.state, HopState::Broken { .. })
    }

    pub(super) fn to_row(&self) -> Vec<String> {
        let label = match self.state {
            HopState::Passed => "ok",
            HopState::Warning => "warn",
            HopState::Blocked => "fails",
            HopState::Broken { .. } => "WRONG",
        };
        table::row(&[label, self.name, &self.text])
    }
}
