//! Computes the leader's background work as pure functions of the catalog, the gossip members and
//! the time. The results are commands and changes to the set of servers.
//!
//! Invariants:
//! - The leader owns only a node's `serfHealth` check and its `consul` service. The node's agent
//!   owns its attributes (ID, addresses, metadata), so the two never undo each other's writes. The
//!   leader writes attributes only for a node that is not registered yet, or whose name another
//!   node has taken over.
//! - No command is produced for state that is already up to date.
//! - In a cluster with machines, gossip members that are not machines are ignored.
//!
//! This module does not use tokio or clocks, and the caller proposes the returned commands.

mod reconcile;

mod liveness;

mod tombstones;

mod sessions;

mod autopilot;

mod staging;

mod servers;

mod acl;

mod replication;

mod machines;

use lictor_base::model::cluster::member::Member;
use lictor_base::model::name::Datacenter;

pub use self::acl::plan_expired_token_deletion;
pub use self::autopilot::plan_initial_autopilot_config;
pub use self::liveness::{
    Departure, LivenessJudge, LivenessPlan, LivenessTimeouts, NodeLiveness, NodeSources,
    ObservedNode, Verdicts,
};
pub use self::machines::admitted_members;
pub use self::reconcile::{
    affects_reconciliation, find_absent_agents, plan_absent_agent_health,
    plan_marking_imports_stale, plan_missing_serf_health, plan_orphaned_node_removal, reconcile,
};
pub use self::replication::{plan_acl_replication, plan_global_token_cleanup};
pub use self::servers::{
    AutopilotPlanner, BootstrapReadiness, ClusterBinding, MissingCluster, alive_servers,
    check_bootstrap_readiness, exclude_foreign_servers, is_foreign_server,
};
pub use self::sessions::SessionTimers;
pub use self::staging::StagedRestoreReaper;
pub use self::tombstones::{SAMPLE_INTERVAL, TombstoneReaper};

/// Returns whether a member belongs to `datacenter`. A member without a `dc` tag is assumed to.
fn is_in_datacenter(member: &Member, datacenter: &Datacenter) -> bool {
    member.tags.datacenter().is_none_or(|dc| dc.to_lowercase() == datacenter.folded())
}
