//! `/v1/snapshot`: the whole state as a file, and a file as the whole state.
//!
//! Packing and unpacking happen on threads that may block; pieces go through channels that hold a few of them. So
//! a save takes the memory of some pieces and of the View that it shows, a restore that of the backup and of the
//! catalog that is in it, once while it is looked at and once while it takes its place.

mod save;

mod restore;

mod safeguards;

use std::sync::Arc;

use lictor_base::model::limits::SNAPSHOTS_RUNNING_MAX;
use tokio::sync::Semaphore;

use crate::router::{Routes, get};

use self::restore::restore_snapshot;
use self::save::save_snapshot;

pub(crate) fn routes() -> Routes {
    Routes::default().route("/v1/snapshot", get(save_snapshot).put(restore_snapshot))
}

/// How many snapshots may be under way.
#[derive(Clone)]
pub(crate) struct SnapshotLimiter {
    saves: Arc<Semaphore>,
    /// Restores: one. Two would only take each other's place.
    restores: Arc<Semaphore>,
}

impl Default for SnapshotLimiter {
    fn default() -> Self {
        let saves = Arc::new(Semaphore::new(SNAPSHOTS_RUNNING_MAX));
        Self { saves, restores: Arc::new(Semaphore::new(1)) }
    }
}
