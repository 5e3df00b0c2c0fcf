//! `View × Members × Now → Commands` and changes of the servers: what the leader does by itself. Pure.
//!
//! Invariants
//! - The leader owns a node's `serfHealth` and its service `consul`, nothing else: what a machine is
//!   (UUID, addresses, metadata) its agent says, so the two never undo each other's writes. Only a node
//!   that nobody registered yet, or whose name somebody else took over, is written here.
//! - What already agrees costs no Command.
//!
//! Deliberately absent: tokio, clocks, and the sending of what is returned.

mod reconcile;

mod tombstones;

mod sessions;

mod autopilot;

mod staging;

mod servers;

mod acl;

mod replication;

use lictor_base::model::member::Member;
use lictor_base::model::name::Datacenter;

pub use self::acl::{create_initial_management_token, delete_expired_tokens};
pub use self::autopilot::init_autopilot_config;
pub use self::reconcile::{mark_stale_copies, reap_orphaned_nodes, reconcile};
pub use self::replication::{release_global_tokens, replicate_acls};
pub use self::servers::{
    AutopilotPlanner, BootstrapReadiness, ClusterBinding, ClusterTag, MissingCluster, RAFT_ID_TAG,
    alive_servers, bootstrap_readiness,
};
pub use self::sessions::SessionTimers;
pub use self::staging::StagedRestoreReaper;
pub use self::tombstones::{SAMPLE_INTERVAL, TombstoneReaper};

/// Whether a member is of this datacenter. One that does not say is taken for a local one.
fn is_in_datacenter(member: &Member, datacenter: &Datacenter) -> bool {
    member.tags.get("dc").is_none_or(|dc| dc.to_lowercase() == datacenter.folded())
}
