//! Members ⇄ the file in which an agent that starts again finds them.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use fs_err::File;
use lictor_base::durable;
use lictor_base::model::limits::{MEMBER_FILE_BYTES_MAX, MEMBERS_PERSISTED_MAX};
use lictor_base::model::name::Datacenter;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::gossip::membership::SavedMember;

/// Where the pool remembers its members, so that an agent that starts again finds them without being told an address.
#[derive(Clone, Debug)]
pub struct MemberFile {
    /// The file, in a folder that exists.
    pub path: PathBuf,
    /// Whether an agent that left the pool finds it again too (Consul's `rejoin_after_leave`).
    pub rejoins_after_leave: bool,
}

/// Writes the file while the agent runs.
pub(in crate::gossip) struct MemberFileWriter {
    file: MemberFile,
    datacenter: Datacenter,
    /// What stands in the file, as far as it could be written.
    written: Vec<SavedMember>,
    /// The write that is under way, if any.
    writing: JoinSet<()>,
}

/// What stands in the file, as JSON.
#[derive(Serialize, Deserialize)]
struct MemberFileJson {
    /// Agents of another datacenter would refuse this one.
    datacenter: Datacenter,
    members: Vec<SavedMember>,
}

impl MemberFileWriter {
    /// A writer, and the members that the file names. One that cannot be read costs a warning.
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
                    "the members of the pool are not remembered; without `retry_join`, this agent waits until another \
                     one joins it"
                );
                Vec::new()
            }
        };
        let written = members.clone();
        (Self { file, datacenter, written, writing: JoinSet::new() }, members)
    }

    /// Replaces what stands in the file. What is skipped, since a write is under way, comes with the next call.
    pub(in crate::gossip) fn write(&mut self, members: Vec<SavedMember>) {
        while self.writing.try_join_next().is_some() {}
        if !self.writing.is_empty() || self.written == members {
            return;
        }
        self.written.clone_from(&members);
        let content = MemberFileJson { datacenter: self.datacenter.clone(), members };
        let path = self.file.path.clone();
        self.writing.spawn_blocking(move || {
            let bytes = serde_json::to_vec_pretty(&content).map_err(io::Error::from);
            if let Err(error) = bytes.and_then(|bytes| durable::write_atomically(&path, &bytes)) {
                tracing::warn!(error = %error, "the members of the pool cannot be remembered");
            }
        });
    }

    /// Writes what the agent knows when it stops; nothing, where it left for good.
    pub(in crate::gossip) async fn finish(&mut self, members: Vec<SavedMember>, has_left: bool) {
        while self.writing.join_next().await.is_some() {}
        let should_clear = has_left && !self.file.rejoins_after_leave;
        self.write(if should_clear { Vec::new() } else { members });
        while self.writing.join_next().await.is_some() {}
    }
}

fn read_member_file(path: &Path) -> io::Result<Option<MemberFileJson>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(MEMBER_FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    let mut content: MemberFileJson = serde_json::from_slice(&bytes)
        .map_err(|error| io::Error::other(format!("`{}` is damaged: {error}", path.display())))?;
    content.members.truncate(MEMBERS_PERSISTED_MAX);
    Ok(Some(content))
}

#[cfg(test)]
mod tests;
