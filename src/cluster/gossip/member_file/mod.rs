//! Persists the pool's members in a file, so that an agent can rejoin after a restart.

use std::io::{self};
use std::path::{Path, PathBuf};

use lictor_base::durable::{self, read_if_exists};
use lictor_base::model::limits::{MEMBER_FILE_BYTES_MAX, MEMBERS_PERSISTED_MAX};
use lictor_base::model::name::Datacenter;
use lictor_base::supervise::spawn_blocking;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::gossip::membership::SavedMember;

/// Configures the file in which members are persisted, so that a restarted agent can rejoin without
/// a join address.
#[derive(Clone, Debug)]
pub struct MemberFile {
    /// The path of the member file. Its parent directory must exist.
    pub path: PathBuf,
    /// Whether an agent that left the pool also rejoins on restart (Consul's `rejoin_after_leave`).
    pub rejoins_after_leave: bool,
}

/// Keeps the member file up to date while the agent runs.
pub(in crate::gossip) struct MemberFileWriter {
    file: MemberFile,
    datacenter: Datacenter,
    /// The members last written to the file, assuming that the write succeeded.
    written: Vec<SavedMember>,
    /// The write in progress, if any.
    writing: JoinSet<()>,
}

#[derive(Serialize, Deserialize)]
struct MemberFileJson {
    /// The datacenter of the saved members. The file is ignored if this agent's datacenter has
    /// changed, since those members would reject it.
    datacenter: Datacenter,
    members: Vec<SavedMember>,
}

impl MemberFileWriter {
    /// Returns a writer and the members stored in the file. An unreadable file only logs a warning.
    pub(in crate::gossip) fn open(
        file: MemberFile,
        datacenter: Datacenter,
    ) -> (Self, Vec<SavedMember>) {
        let members = match read_member_file(&file.path) {
            Ok(Some(content)) if content.datacenter == datacenter => content.members,
            Ok(_) => Vec::new(),
            Err(error) => {
                tracing::warn!(
                    error = %error,
                    "cannot read the saved pool members; without `retry_join`, this agent waits \
                     until another agent joins it"
                );
                Vec::new()
            }
        };
        let written = members.clone();
        (Self { file, datacenter, written, writing: JoinSet::new() }, members)
    }

    /// Rewrites the member file in the background. Does nothing if a write is still in progress;
    /// the next call then saves the changes.
    pub(in crate::gossip) fn write_in_background(&mut self, members: Vec<SavedMember>) {
        while self.writing.try_join_next().is_some() {}
        if !self.writing.is_empty() || self.written == members {
            return;
        }
        self.written.clone_from(&members);
        let content = MemberFileJson { datacenter: self.datacenter.clone(), members };
        let path = self.file.path.clone();
        let write = spawn_blocking(move || {
            let bytes = serde_json::to_vec_pretty(&content).map_err(io::Error::from);
            if let Err(error) = bytes.and_then(|bytes| durable::write_atomically(&path, &bytes)) {
                tracing::warn!(error = %error, "cannot save the pool members");
            }
        });
        self.writing.spawn(async { drop(write.await) });
    }

    /// Writes the final member list on shutdown. The list is cleared if the agent has left and is
    /// not configured to rejoin.
    pub(in crate::gossip) async fn write_on_shutdown(
        &mut self,
        members: Vec<SavedMember>,
        has_left: bool,
    ) {
        while self.writing.join_next().await.is_some() {}
        let should_clear = has_left && !self.file.rejoins_after_leave;
        self.write_in_background(if should_clear { Vec::new() } else { members });
        while self.writing.join_next().await.is_some() {}
    }
}

fn read_member_file(path: &Path) -> io::Result<Option<MemberFileJson>> {
    let Some(bytes) = read_if_exists(path, MEMBER_FILE_BYTES_MAX)? else { return Ok(None) };
    let mut content: MemberFileJson = serde_json::from_slice(&bytes)
        .map_err(|error| io::Error::other(format!("`{}` is damaged: {error}", path.display())))?;
    content.members.truncate(MEMBERS_PERSISTED_MAX);
    Ok(Some(content))
}

#[cfg(test)]
mod tests;
