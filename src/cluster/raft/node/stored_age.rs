//! Gives the catalog that a restarted server has loaded its true age.
//!
//! The time of the last command would overstate the age in an idle cluster, so the server records its
//! last contact with a leader in a file. The file is not synced: a lost write only adds to the age.

use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lictor_base::model::config::dns::STALE_AGE_MIN;
use lictor_base::model::time::Now;
use lictor_base::supervise::spawn_blocking;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::sleep;

use crate::raft::node::RaftNodeInner;
use crate::raft::node::lease::VoterRole;
use crate::raft::node::quorum_record::overwrite;

/// The age of the stored catalog, which applies until the server has caught up with a leader.
#[derive(Default)]
pub(in crate::raft) struct StoredAge {
    /// `None` without a data directory.
    file: Option<PathBuf>,
    /// The last contact before the start, unless the server has never applied a command.
    contact: Option<Now>,
    at_start: Duration,
    applies: AtomicBool,
}

impl StoredAge {
    /// `last_command` is the time in the stored catalog. Versions up to 0.17.0 write no file.
    pub(super) fn load(data_dir: &Path, last_command: Now) -> Self {
        let file = data_dir.join(CONTACT_FILE);
        let text = fs_err::read_to_string(&file).unwrap_or_default();
        let contact = text.trim().parse().map_or(last_command, Now).max(last_command);
        Self {
            file: Some(file),
            contact: Some(contact).filter(|it| *it != Now(0)),
            ..Self::default()
        }
    }

    /// Makes the age apply to a server that starts at `now`.
    pub(super) fn start(&mut self, now: Now) {
        self.at_start = now.since(self.contact.unwrap_or(now));
        self.applies = AtomicBool::new(true);
    }
}

impl RaftNodeInner {
    /// Returns the age of the catalog if no leader has brought it up to date since the start.
    pub(super) fn age_of_stored_catalog(&self) -> Option<Duration> {
        let StoredAge { at_start, applies, .. } = &self.stored_age;
        if !applies.load(Ordering::Relaxed) {
            return None;
        }
        if self.has_caught_up() {
            applies.store(false, Ordering::Relaxed);
            return None;
        }
        // The clock may have been set back, and the last writes may be missing.
        Some(at_start.saturating_add(self.contact.uptime()).max(STALE_AGE_MIN))
    }

    /// Returns the time of the last contact, if it is recent and other servers can commit writes.
    fn contact_to_record(&self) -> Option<Now> {
        let role =
            VoterRole::from_metrics(&self.consensus.load().metrics_rx.borrow_watched(), self.id);
        let age = self.catalog_age(self.leader_contact_status().last_contact);
        let is_current = self.age_of_stored_catalog().is_none() && self.publisher.has_published();
        (is_current && role != VoterRole::SoleVoter && age < RECORD_INTERVAL)
            .then(|| (self.clock)().before(age))
    }
}

/// Runs until the node is dropped or shut down.
pub(super) async fn record_leader_contact(inner: Weak<RaftNodeInner>) {
    loop {
        sleep(RECORD_INTERVAL).await;
        let Some(inner) = inner.upgrade() else { return };
        let Some(path) = inner.stored_age.file.clone() else { return };
        if inner.is_stopping() {
            return;
        }
        inner.record_quorum().await;
        let Some(contact) = inner.contact_to_record() else { continue };
        drop(inner);
        // The writes of the log report a failing disk.
        drop(spawn_blocking(move || overwrite(&path, &format!("{:020}\n", contact.0))).await);
    }
}

/// Holds the time in milliseconds since the Unix epoch.
const CONTACT_FILE: &str = "last-contact";

const RECORD_INTERVAL: Duration = Duration::from_secs(5);
