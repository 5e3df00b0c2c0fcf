//! Deletes the log and the mirror of a server, but keeps its Raft ID and its vote.
//!
//! The file `discard-replica` holds those two until the new log has them, so a crash only repeats the
//! steps.

use std::io;
use std::path::Path;

use fs_err as fs;

use crate::raft::data_dir::{DataDir, sync_dir, write_file_atomic};
use crate::raft::dir_swap;
use crate::raft::error::RaftNodeError;
use crate::raft::key_history::remove_key_history;
use crate::raft::log::disk::LogDatabase;
use crate::raft::store::to_io_error;
use crate::raft::types::Vote;
use crate::raft::watermark::{DurableMarks, WatermarkFile};

/// Makes the next opening of the storage in `data_dir` begin with an empty log and catalog.
pub(in crate::raft) fn schedule_discard(
    data_dir: &Path,
    node_id: u64,
    vote: Option<Vote>,
) -> io::Result<()> {
    let marks = DurableMarks { node_id, vote, ..DurableMarks::default() };
    write_file_atomic(data_dir, FILE_NAME, &serde_json::to_string(&marks)?)
}

impl DataDir {
    /// Does nothing unless a discard is scheduled. Neither database may be open.
    pub(in crate::raft) fn finish_discard(&self) -> Result<(), RaftNodeError> {
        let file = self.path.join(FILE_NAME);
        let marks: DurableMarks = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            bytes => serde_json::from_slice(&bytes?).map_err(io::Error::from)?,
        };
        remove_key_history(&self.path)?;
        let log_path = self.path.join("raft");
        for path in [&log_path, &self.catalog_database_path()] {
            dir_swap::remove_replaceable_dir(path)?;
        }
        let log = LogDatabase::open(&log_path).map_err(to_io_error)?;
        log.write_node_id(marks.node_id).map_err(to_io_error)?;
        if let Some(vote) = &marks.vote {
            log.write_vote(vote).map_err(to_io_error)?;
        }
        WatermarkFile::create(&self.path.join("watermark"), marks).map_err(io::Error::other)?;
        sync_dir(&self.path)?;
        fs::remove_file(file)?;
        Ok(sync_dir(&self.path)?)
    }
}

const FILE_NAME: &str = "discard-replica";
