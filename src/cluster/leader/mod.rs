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

pub use self::acl::{expired_tokens, initial_management};
pub use self::autopilot::found as found_autopilot;
pub use self::reconcile::{date_copies, reconcile, remove_forgotten};
pub use self::replication::{release_global_tokens, replicate};
pub use self::servers::{
    ClusterBinding, ClusterTag, Founding, MissingCluster, RAFT_ID_TAG, ServerClock, alive_servers,
    founding,
};
pub use self::sessions::SessionTimers;
pub use self::staging::StagingClock;
pub use self::tombstones::{SAMPLE_INTERVAL, TombstoneClock};

/// Whether a member is of this datacenter. One that does not say is taken for a local one.
fn is_here(member: &Member, datacenter: &Datacenter) -> bool {
    member.tags.get("dc").is_none_or(|dc| dc.to_lowercase() == datacenter.folded())
}
