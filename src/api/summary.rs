//! Gathers the evidence for the diagnosis of the cluster.

use lictor_base::model::name::NodeName;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::cluster::ClusterStatus;
use lictor_state::diagnosis::{ClusterEvidence, ClusterSummary};

use crate::AgentBackend;
use crate::endpoint::acl::parse_selector;

/// Returns the problems that this `server` knows and that `acl` may read.
pub fn summarize_cluster(
    backend: &dyn AgentBackend,
    cluster: &ClusterStatus,
    server: &NodeName,
    view: &View,
    acl: &Authorizer,
) -> ClusterSummary {
    let evidence = ClusterEvidence {
        server,
        now: backend.now(),
        view,
        cluster,
        members: &backend.members(),
        wan_members: &backend.wan_members(),
        reports: &backend.agent_reports(),
        recent_changes: &Vec::from(backend.own_recent_changes().entries),
        is_duplicate: backend.duplicate_cluster_warning().is_some(),
        external_check_networks: &backend.dns_settings().external_check_networks,
        find_selector_error: |kind, selector| {
            Some(parse_selector(kind, selector).err()?.to_string())
        },
    };
    ClusterSummary::new(&evidence, acl)
}
