//! Writes a debug bundle atomically, as an archive or a directory that only its owner can read.

use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use fs_err::os::unix::fs::OpenOptionsExt as _;
use tempfile::{NamedTempFile, TempDir};

use crate::error::CliError;

pub(super) struct DebugBundle {
    /// Temporary directory that collects the bundle's files until `finish` moves or archives them.
    /// It is created beside the output path, so that a full output disk is detected when recording
    /// starts.
    staging: TempDir,
    /// The target directory, or the name of the top-level directory in the archive.
    dir: PathBuf,
    archive: Option<PathBuf>,
}

impl DebugBundle {
    pub(super) fn create(path: &Path, is_archive: bool) -> Result<Self, CliError> {
        // Strip any trailing slash.
        let path = path.components().as_path();
        let dir = path.to_str().and_then(|it| it.strip_suffix(".tar.gz")).map_or(path, Path::new);
        let archive = is_archive.then(|| PathBuf::from(format!("{}.tar.gz", dir.display())));
        let target = archive.as_deref().unwrap_or(dir);
        if target.exists() {
            return Err(CliError::Message(format!("{} exists already", target.display())));
        }
        let staging = tempfile::Builder::new()
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent_dir(dir));
        Ok(Self { staging: staging.map_err(bundle_write_error)?, dir: dir.to_owned(), archive })
    }

    pub(super) fn append_to_file(&self, name: &str, text: &str) -> Result<(), CliError> {
        let file = fs_err::OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(self.staging.path().join(name));
        // Write through the underlying `std::fs::File`, because `fs_err` would add the temporary
        // directory's path to error messages.
        file.and_then(|file| file.file().write_all(text.as_bytes())).map_err(bundle_write_error)
    }

    /// Moves the collected files to the output directory or packs them into the archive, and
    /// returns the resulting path.
    pub(super) fn finish(self) -> Result<PathBuf, CliError> {
        match &self.archive {
            Some(archive) => self.write_archive(archive),
            None => fs_err::rename(self.staging.path(), &self.dir),
        }
        .map_err(bundle_write_error)?;
        Ok(self.archive.unwrap_or(self.dir))
    }

    fn write_archive(&self, archive: &Path) -> io::Result<()> {
        let file = NamedTempFile::new_in(parent_dir(archive))?;
        let mut tar = tar::Builder::new(GzEncoder::new(file.as_file(), Compression::default()));
        tar.append_dir_all(self.dir.file_name().unwrap_or_default(), self.staging.path())?;
        tar.into_inner()?.finish()?.sync_all()?;
        file.persist(archive)?;
        Ok(())
    }
}

fn parent_dir(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn bundle_write_error(source: io::Error) -> CliError {
    CliError::System { context: "write the bundle (`-output` sets another path)", source }
}
