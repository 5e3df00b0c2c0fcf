//! Determines who owns a node without an agent, and whether anything runs its checks.

use lictor_base::model::check::Check;
use lictor_base::model::external::{
    EXTERNAL_NODE_META_KEY, KUBERNETES_NODE_META_KEY, NotChecked, ProbeNetworks,
    RESERVED_NODE_META_KEY,
};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::marker::NOT_CHECKED_PREFIX;

use crate::catalog::View;
use crate::catalog::state::NodeEntry;

impl NodeEntry {
    /// Returns whether consul-esm or the servers are meant to run this node's checks.
    #[must_use]
    pub fn is_external(&self) -> bool {
        let value = self.node.meta.get(EXTERNAL_NODE_META_KEY);
        value.is_some_and(|it| it.eq_ignore_ascii_case("true")) && self.serf_health().is_none()
    }

    /// Returns whether an agent of this name is refused. As in Consul, an agent takes over a node
    /// that was registered through the catalog API.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.is_kubernetes_cluster()
            || (self.is_external() && self.node.meta.contains_key(RESERVED_NODE_META_KEY))
    }

    /// Returns whether this is an external node that would be empty without its one instance.
    #[must_use]
    pub fn has_last_external_instance(&self) -> bool {
        self.is_external()
            && self.services.len() == 1
            && self.node_checks.iter().all(|it| it.is_maintenance())
    }

    #[must_use]
    pub fn is_kubernetes_cluster(&self) -> bool {
        self.node.meta.contains_key(KUBERNETES_NODE_META_KEY) && self.serf_health().is_none()
    }
}

impl View {
    /// Returns whether a healthy consul-esm is registered, to which the servers leave all checks.
    #[must_use]
    pub fn has_external_monitor(&self) -> bool {
        let mut instances =
            self.service("consul-esm").into_iter().flat_map(|it| it.instances.values());
        instances.any(|it| !it.service_checks.is_empty() && it.status() != HealthStatus::Critical)
    }

    /// Returns `None` if something runs the check, or if it has no definition to run.
    #[must_use]
    pub fn why_not_checked(&self, check: &Check, networks: &ProbeNetworks) -> Option<NotChecked> {
        if check.id.folded() == PING_CHECK_ID {
            return (!self.has_external_monitor()).then_some(NotChecked::LeftoverPing);
        }
        let definition = check.definition.as_ref()?;
        let entry = self.node(check.node.folded()).filter(|it| it.serf_health().is_none())?;
        if definition.network_target().is_none() {
            definition.has_other_probe().then_some(NotChecked::Unsupported)
        } else if self.has_external_monitor() {
            None
        } else if networks.is_empty() {
            Some(NotChecked::Disabled)
        } else if !entry.is_external() {
            Some(NotChecked::UnmarkedNode)
        } else {
            check.output.starts_with(NOT_CHECKED_PREFIX).then_some(NotChecked::Forbidden)
        }
    }
}

/// Returns whether the check needs a server or consul-esm to run it, unless its node has an agent.
pub(in crate::catalog) fn is_runnable(check: &Check) -> bool {
    check.definition.is_some() || check.id.folded() == PING_CHECK_ID
}

/// The lowercase ID of the check that consul-esm adds to each node that it pings.
const PING_CHECK_ID: &str = "externalnodehealth";
