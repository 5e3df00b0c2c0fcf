//! Defines health statuses and their severity.

use std::fmt;

use serde::{Deserialize, Serialize};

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

/// The DNS settings under which an instance is in answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Eligibility {
    Passing,
    Warning,
    /// The instance has failed, but failing open includes it.
    Failing,
    #[serde(other)]
    Never,
}

impl Eligibility {
    #[must_use]
    pub fn is_in_dns(self, only_passing: bool, is_failing_open: bool) -> bool {
        match self {
            Self::Passing => true,
            Self::Warning => is_failing_open || !only_passing,
            Self::Failing => is_failing_open,
            Self::Never => false,
        }
    }
}

/// Returns whether a service with this value of `fail_open` includes its `failing` instances.
#[must_use]
pub fn is_failing_open(percent_max: Option<u8>, healthy: usize, failing: usize) -> bool {
    0 < failing
        && percent_max.is_some_and(|max| healthy * 100 <= usize::from(max) * (healthy + failing))
}

/// Sort order for displaying health, most urgent first. Unlike [`HealthStatus`], it distinguishes
/// maintenance from failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthSeverity {
    #[default]
    Critical,
    Warning,
    Maintenance,
    Passing,
}

impl HealthSeverity {
    #[must_use]
    pub fn is_healthy(self) -> bool {
        matches!(self, Self::Passing | Self::Warning)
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
