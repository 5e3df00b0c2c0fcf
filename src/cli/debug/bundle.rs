//! Files → an archive or a folder that appears whole or not at all, and that only its owner may read.

use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use fs_err::os::unix::fs::OpenOptionsExt as _;
use tempfile::{NamedTempFile, TempDir};

use crate::cli::fault::Fault;

pub(super) struct Bundle {
    /// Beside the target, so that a disk without room shows at the beginning.
    draft: TempDir,
    /// The folder that is written, or that the archive holds.
    folder: PathBuf,
    archive: Option<PathBuf>,
}

impl Bundle {
    pub(super) fn begin(path: &Path, is_archive: bool) -> Result<Self, Fault> {
        // Without a slash at its end.
        let path = path.components().as_path();
        let folder =
            path.to_str().and_then(|it| it.strip_suffix(".tar.gz")).map_or(path, Path::new);
        let archive = is_archive.then(|| PathBuf::from(format!("{}.tar.gz", folder.display())));
        let target = archive.as_deref().unwrap_or(folder);
        if target.exists() {
            return Err(Fault::Refused(format!("{} exists already", target.display())));
        }
        let draft = tempfile::Builder::new()
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent(folder));
        Ok(Self { draft: draft.map_err(fault)?, folder: folder.to_owned(), archive })
    }

    pub(super) fn append(&self, name: &str, text: &str) -> Result<(), Fault> {
        let file = fs_err::OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(self.draft.path().join(name));
        // The path of the draft would mean nothing in an error.
        file.and_then(|file| file.file().write_all(text.as_bytes())).map_err(fault)
    }

    /// Returns what was written.
    pub(super) fn finish(self) -> Result<PathBuf, Fault> {
        match &self.archive {
            Some(archive) => self.pack(archive),
            None => fs_err::rename(self.draft.path(), &self.folder),
        }
        .map_err(fault)?;
        Ok(self.archive.unwrap_or(self.folder))
    }

    fn pack(&self, archive: &Path) -> io::Result<()> {
        let file = NamedTempFile::new_in(parent(archive))?;
        let mut tar = tar::Builder::new(GzEncoder::new(file.as_file(), Compression::default()));
        tar.append_dir_all(self.folder.file_name().unwrap_or_default(), self.draft.path())?;
        tar.into_inner()?.finish()?.sync_all()?;
        file.persist(archive)?;
        Ok(())
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn fault(source: io::Error) -> Fault {
    Fault::System { doing: "write the bundle (`-output` names another place)", source }
}
