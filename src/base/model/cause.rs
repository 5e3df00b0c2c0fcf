//! Derives the cause of a check's status from the [markers](crate::model::marker) that the catalog
//! stores.
//!
//! A marker counts only in a check that lictor writes itself, so neither a probe's output nor the
//! reason for a maintenance can select a cause.

use serde::{Deserialize, Serialize};

use crate::model::check::is_maintenance_id;
use crate::model::health::HealthSeverity;
use crate::model::marker::{
    AWAITED_PRIMARY_PREFIX, CLUSTER_MAINTENANCE_NAME, ENDING_MAINTENANCE_NAME, HOLD_REASON,
    KUBERNETES_CHECK_NAME, OUTRANKED_REASON, TERMINATING_POD_OUTPUT, UNREADY_POD_OUTPUT,
};

/// Why a check has its status. Among an instance's checks, the lowest cause explains the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckCause {
    /// A standby has replaced the instance, which must not return until an operator releases it.
    Held,
    HeldInMaintenance,
    Maintenance,
    /// The instance is a standby that waits for its primary to return.
    Waiting,
    /// A maintenance has ended, and the instance's checks have not passed since.
    Returning,
    /// A pod is shutting down.
    Terminating,
    Failed,
    /// A pod is starting or failing.
    Unready,
    Warning,
    /// The check is new, and its target still has time to start.
    Starting,
    /// The causes of later versions also deserialize to this.
    #[default]
    #[serde(other)]
    None,
}

/// The fields of a check that can have a marker.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckTexts<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub notes: &'a str,
    pub output: &'a str,
    /// Whether the output comes from a probe or a TTL update.
    pub is_probed: bool,
}

impl<'a> CheckTexts<'a> {
    /// Never returns `Starting`, which depends on the time.
    #[must_use]
    pub fn cause(self, status: HealthSeverity) -> CheckCause {
        let is_pod = !self.is_probed && self.name == KUBERNETES_CHECK_NAME;
        match status {
            HealthSeverity::Passing => CheckCause::None,
            _ if is_maintenance_id(self.id) => match self.name {
                CLUSTER_MAINTENANCE_NAME => CheckCause::from_cluster_notes(self.notes),
                ENDING_MAINTENANCE_NAME => CheckCause::Returning,
                _ => CheckCause::Maintenance,
            },
            HealthSeverity::Warning => CheckCause::Warning,
            _ if is_pod && self.output == TERMINATING_POD_OUTPUT => CheckCause::Terminating,
            _ if is_pod && self.output == UNREADY_POD_OUTPUT => CheckCause::Unready,
            _ => CheckCause::Failed,
        }
    }

    #[must_use]
    pub fn detail(self) -> &'a str {
        if is_maintenance_id(self.id) { self.notes } else { self.output }
    }

    /// Returns the first non-blank line of the detail, or else the name.
    #[must_use]
    pub fn summarize(self) -> &'a str {
        self.detail().lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or(self.name)
    }
}

impl CheckCause {
    /// Reads the notes of a cluster maintenance check, in which a failover precedes the reason.
    #[must_use]
    pub fn from_cluster_notes(notes: &str) -> Self {
        match notes.split_once("; ") {
            Some((HOLD_REASON | OUTRANKED_REASON, _)) => Self::HeldInMaintenance,
            None if matches!(notes, HOLD_REASON | OUTRANKED_REASON) => Self::Held,
            None if notes.starts_with(AWAITED_PRIMARY_PREFIX) => Self::Waiting,
            _ => Self::Maintenance,
        }
    }

    /// Returns `Maintenance` for each cause that is not a failure.
    #[must_use]
    pub fn severity(self) -> HealthSeverity {
        match self {
            Self::Failed | Self::Unready => HealthSeverity::Critical,
            Self::Warning => HealthSeverity::Warning,
            Self::None => HealthSeverity::Passing,
            _ => HealthSeverity::Maintenance,
        }
    }

    /// Returns the word that is shown for an instance.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Held | Self::HeldInMaintenance => "held",
            Self::Waiting => "waiting",
            Self::Returning | Self::Starting => "starting",
            Self::Terminating => "terminating",
            _ => self.severity().as_str(),
        }
    }

    /// Returns whether the cause adds nothing to the check's status and ID. JSON then omits it.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        *self == Self::Maintenance || self.severity() != HealthSeverity::Maintenance
    }

    #[must_use]
    pub fn is_planned(self) -> bool {
        matches!(
            self,
            Self::HeldInMaintenance | Self::Maintenance | Self::Returning | Self::Terminating
        )
    }

    #[must_use]
    pub fn is_hold(self) -> bool {
        matches!(self, Self::Held | Self::HeldInMaintenance)
    }

    /// Returns whether only a failover excludes the instance.
    #[must_use]
    pub fn is_failover(self) -> bool {
        matches!(self, Self::Held | Self::Waiting)
    }
}
