//! Handles `/v1/snapshot`, which saves the whole replicated state to a file and restores it from
//! one.
//!
//! Encoding and decoding run on blocking threads, and chunks pass through small bounded channels. A
//! save therefore needs memory only for a few chunks and for the view being saved. A restore holds
//! both the serialized and the decoded catalog in memory, first to validate the snapshot and again
//! to install it.

mod save;

mod restore;

mod safeguards;

use std::sync::Arc;

use lictor_base::model::limits::SNAPSHOTS_RUNNING_MAX;
use lictor_base::model::report::audit::AuditKind;
use tokio::sync::Semaphore;

use crate::request::audit::AuditedAction;
use crate::router::{Routes, get};

use self::restore::restore_snapshot;
use self::save::save_snapshot;

pub(crate) fn routes() -> Routes {
    let save = AuditedAction::direct(AuditKind::Snapshot, "save a snapshot");
    let restore = AuditedAction::proposed(AuditKind::Snapshot, "restore a snapshot");
    Routes::default()
        .route("/v1/snapshot", get(save_snapshot).audit(save).put(restore_snapshot).audit(restore))
}

/// Limits the number of concurrent saves and restores.
#[derive(Clone)]
pub(crate) struct SnapshotLimiter {
    saves: Arc<Semaphore>,
    /// Allows only one snapshot restore at a time, because concurrent restores would overwrite each
    /// other.
    restores: Arc<Semaphore>,
}

impl Default for SnapshotLimiter {
    fn default() -> Self {
        let saves = Arc::new(Semaphore::new(SNAPSHOTS_RUNNING_MAX));
        Self { saves, restores: Arc::new(Semaphore::new(1)) }
    }
}
