//! Aborts a snapshot restore whose client has stopped uploading the snapshot's chunks.

use lictor_base::model::limits::STAGED_RESTORE_IDLE_MAX;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::AbortRestore;
use lictor_state::catalog::{Command, View};

/// Tracks the progress of a snapshot that is being uploaded in chunks for a restore, in order to
/// abort the restore if the upload stalls.
#[derive(Debug, Default)]
pub struct StagedRestoreReaper {
    /// The restore's ID, the number of chunks uploaded so far, and when that number was first seen.
    last_progress: Option<(String, u32, Now)>,
}

impl StagedRestoreReaper {
    /// Returns a command that aborts the pending snapshot restore if no chunk has been uploaded for
    /// `STAGED_RESTORE_IDLE_MAX`.
    #[must_use = "nothing is deleted until the command is proposed"]
    pub fn plan_abort_of_stalled_restore(&mut self, now: Now, view: &View) -> Option<Command> {
        let Some(staged) = view.restore_in_progress() else {
            self.last_progress = None;
            return None;
        };
        let parts = staged.uploaded_chunk_count();
        let since = match &self.last_progress {
            Some((restore, seen, since)) if *restore == staged.id && *seen == parts => *since,
            Some(_) | None => now,
        };
        self.last_progress = Some((staged.id.clone(), parts, since));
        let restore = staged.id.clone();
        (STAGED_RESTORE_IDLE_MAX <= now.since(since))
            .then_some(Command::DropStaged(AbortRestore { restore }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use lictor_base::model::number::Revision;
    use lictor_state::catalog::Catalog;
    use lictor_state::catalog::apply::apply;
    use lictor_state::catalog::command::StageRestorePart;

    use super::*;

    #[test]
    fn stalled_restore_is_aborted() {
        let mut catalog = Catalog::default();
        let mut reaper = StagedRestoreReaper::default();
        let mut poll = |catalog: &Catalog, seconds: u64| {
            reaper
                .plan_abort_of_stalled_restore(Now(seconds * 1_000), &View::new(catalog.clone()))
                .is_some()
        };
        let stage = |catalog: &mut Catalog, number| {
            let part =
                StageRestorePart { restore: "r".to_owned(), number, bytes: Bytes::from("x") };
            apply(catalog, Revision(1), Now(0), &Command::StagePart(part));
        };
        assert!(!poll(&catalog, 0));
        stage(&mut catalog, 0);
        assert!(!poll(&catalog, 30));
        assert!(!poll(&catalog, 149));
        stage(&mut catalog, 1);
        assert!(!poll(&catalog, 150), "a new part resets the idle timeout");
        assert!(!poll(&catalog, 269));
        assert!(poll(&catalog, 270));
        catalog = catalog.without_pending_restore();
        assert!(!poll(&catalog, 300));
    }
}
