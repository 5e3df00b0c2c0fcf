//! Defines the API's report on a service that uses `failback = false`.

use serde::{Deserialize, Serialize};

use crate::model::name::{NodeName, ServiceId, ServiceName};
use crate::model::number::Priority;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FailoverReport {
    pub service_name: String,
    /// Whether a restore or a recovery may have undone a failover.
    pub unconfirmed: bool,
    /// The node that has taken over, if it is the only one that serves, and does not merely stand
    /// in during maintenance.
    pub successor: Option<NodeName>,
    /// Sorted by priority.
    pub instances: Vec<ReportedInstance>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReportedInstance {
    pub node: NodeName,
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// `None` for an instance that is not registered.
    pub priority: Option<Priority>,
    pub role: FailoverRole,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailoverRole {
    Serving,
    Standby,
    /// A standby has replaced the instance.
    Held,
    /// The instance is a standby that gives a failed primary time to return.
    Waiting,
    Maintenance,
    Failing,
}

impl FailoverReport {
    pub fn with_role(&self, role: FailoverRole) -> impl Iterator<Item = &ReportedInstance> {
        self.instances.iter().filter(move |it| it.role == role)
    }
}

impl ReportedInstance {
    /// Compares the node name and the service ID, ignoring case.
    #[must_use]
    pub fn is(&self, node: &str, id: &str) -> bool {
        NodeName::new(node).is_ok_and(|node| node == self.node)
            && ServiceId::new(id).is_ok_and(|id| id == self.service_id)
    }
}

impl FailoverRole {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Serving => "serving",
            Self::Standby => "standby",
            Self::Held => "held",
            Self::Waiting => "waiting",
            Self::Maintenance => "maintenance",
            Self::Failing => "failing",
        }
    }
}

/// Returns the warning that a restore or a recovery prints, or `None` without `services`.
pub fn describe_lost_failovers<'a>(
    services: impl IntoIterator<Item = &'a ServiceName>,
) -> Option<String> {
    let names: Vec<_> = services.into_iter().map(|name| format!("{:?}", name.as_str())).collect();
    (!names.is_empty()).then(|| {
        format!(
            "Warning: recent failovers of {} may be lost, so an old primary may resolve. Check \
             `lictor failover list`, then run `lictor failover confirm -name SERVICE`.",
            names.join(", ")
        )
    })
}
