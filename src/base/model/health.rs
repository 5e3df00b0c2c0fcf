//! What checks say, and what it means for an instance.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};

/// What one check says; ordered from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    Passing,
    /// Works, but somebody should look; still answered unless `only_passing`.
    Warning,
    /// Does not work; never answered.
    Critical,
}

impl HealthStatus {
    /// The word of the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// The status that an API word names.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "passing" => Some(Self::Passing),
            "warning" => Some(Self::Warning),
            "critical" => Some(Self::Critical),
            _ => None,
        }
    }

    /// The worst of several; passing if there are none.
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

/// The order in which people should look at what fails. Unlike [`HealthStatus`], it tells maintenance from a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthSeverity {
    Critical,
    Warning,
    Maintenance,
    Passing,
}

impl HealthSeverity {
    /// What this means when the check with that id says it.
    #[must_use]
    pub fn for_check(self, id: &str) -> Self {
        let is_maintenance = id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX);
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
