//! Defines health statuses and their severity.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
use crate::model::marker::TERMINATING_POD_OUTPUT;

/// The status of a check, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    Passing,
    /// Working, but needs attention. Included in DNS answers unless `only_passing` is set.
    Warning,
    /// Not working. Never included in DNS answers.
    Critical,
}

impl HealthStatus {
    /// Returns the name used in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// Parses a status name as used in the API.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "passing" => Some(Self::Passing),
            "warning" => Some(Self::Warning),
            "critical" => Some(Self::Critical),
            _ => None,
        }
    }

    /// Returns the worst of `statuses`, or `Passing` if there are none.
    #[must_use]
    pub fn worst(statuses: impl IntoIterator<Item = Self>) -> Self {
        statuses.into_iter().max().unwrap_or(Self::Passing)
    }
}

impl fmt::Display for HealthStatus {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.as_str())
    }
}

/// Sort order for displaying health, most urgent first. Unlike [`HealthStatus`], it distinguishes
/// maintenance from failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthSeverity {
    Critical,
    Warning,
    Maintenance,
    Passing,
}

impl HealthSeverity {
    /// Returns `Maintenance` if the check with this `id` is a maintenance check and its severity,
    /// `self`, is not passing. Otherwise returns `self`.
    #[must_use]
    pub fn adjust_for_maintenance(self, id: &str, output: &str) -> Self {
        let is_maintenance = id == NODE_MAINTENANCE
            || id.starts_with(SERVICE_MAINTENANCE_PREFIX)
            || output == TERMINATING_POD_OUTPUT;
        if is_maintenance && self != Self::Passing { Self::Maintenance } else { self }
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Maintenance => "maintenance",
            Self::Passing => "passing",
        }
    }
}

impl From<HealthStatus> for HealthSeverity {
    fn from(status: HealthStatus) -> Self {
        match status {
            HealthStatus::Critical => Self::Critical,
            HealthStatus::Warning => Self::Warning,
            HealthStatus::Passing => Self::Passing,
        }
    }
}
