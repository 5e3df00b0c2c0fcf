//! Lines of the log → files, of which a new one begins when one is full or old; their names are Consul's:
//! `consul-1607012000123000000.log` has the nanoseconds since 1970 at which it began.
//!
//! Where the setting names a folder, every file has such a name. Where it names a file, that is the one that is
//! written to, and it is renamed when the next one begins, so that `tail -F` can follow the log.

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use fs_err::os::unix::fs::OpenOptionsExt as _;
use fs_err::{self as fs, File, OpenOptions};
use lictor_base::model::time::Now;
use lictor_config::{LogPath, LogRotation};

use crate::server::clock;

/// The file that lines are written to, and where the next ones will be.
pub(in crate::server) struct LogFile {
    path: LogPath,
    /// When a new one begins.
    rotation: LogRotation,
    /// The one that is written to.
    file: File,
    begun: Now,
    /// How many bytes it has.
    bytes: u64,
    /// The nanoseconds in the latest name: no two files have the same.
    stamp: u64,
}

impl LogFile {
    /// Begins a file in a folder, or opens the named one.
    ///
    /// # Errors
    /// Where it cannot be opened; the path is in the text.
    pub(in crate::server) fn open(
        path: &LogPath,
        rotation: LogRotation,
        now: Now,
    ) -> io::Result<Self> {
        let stamp = nanoseconds(now);
        let file = append_to(&path.active_file.clone().unwrap_or_else(|| stamped(path, stamp)))?;
        let metadata = file.metadata()?;
        // A terminal or pipe has no size, and stays where it is.
        let rotation = if metadata.is_file() { rotation } else { LogRotation::default() };
        if metadata.is_file() {
            deny_others(file.path());
            for stamp in stamps(path).unwrap_or_default() {
                deny_others(&stamped(path, stamp));
            }
        }
        let path = path.clone();
        Ok(Self { path, rotation, file, begun: now, bytes: metadata.len(), stamp })
    }

    /// Writes a line, before which a new file may begin.
    fn write_line(&mut self, now: Now, line: &[u8]) -> io::Result<()> {
        if self.is_over(now) {
            let rotated = self.rotate(now);
            (self.begun, self.bytes) = (now, 0);
            if let Err(fault) = rotated {
                // The log goes on where it is, and this is the only place to say so.
                writeln!(self.file, "==> no new log file: {fault}")?;
            }
        }
        self.file.write_all(line)?;
        self.bytes = self.bytes.saturating_add(u64::try_from(line.len()).unwrap_or(u64::MAX));
        Ok(())
    }

    fn is_over(&self, now: Now) -> bool {
        let age_ms = u128::from(now.0.saturating_sub(self.begun.0));
        self.rotation.bytes_max.is_some_and(|max| max <= self.bytes)
            || self.rotation.age_max.is_some_and(|max| max.as_millis() <= age_ms)
    }

    fn rotate(&mut self, now: Now) -> io::Result<()> {
        let next = match &self.path.active_file {
            Some(named) => {
                self.stamp = nanoseconds(self.begun).max(self.stamp + 1);
                match fs::rename(named, stamped(&self.path, self.stamp)) {
                    // Another program has moved it already.
                    Err(fault) if fault.kind() == io::ErrorKind::NotFound => {}
                    renamed => renamed?,
                }
                named.clone()
            }
            None => {
                self.stamp = nanoseconds(now).max(self.stamp + 1);
                stamped(&self.path, self.stamp)
            }
        };
        let removed = self.remove_oldest();
        self.file = append_to(&next)?;
        removed
    }

    /// Removes the oldest files but for as many as are to stay.
    fn remove_oldest(&self) -> io::Result<()> {
        let Some(files_max) = self.rotation.files_max else { return Ok(()) };
        let mut stamps = stamps(&self.path)?;
        stamps.sort_unstable();
        stamps.truncate(stamps.len().saturating_sub(files_max));
        stamps.iter().try_for_each(|stamp| fs::remove_file(stamped(&self.path, *stamp)))
    }
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.write_line(clock::now(), line)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// The timestamps in the names of this log's files.
fn stamps(path: &LogPath) -> io::Result<Vec<u64>> {
    let folder = if path.dir.as_os_str().is_empty() { Path::new(".") } else { &path.dir };
    let mut stamps = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        let stamp: Option<u64> = name.to_str().and_then(|name| {
            name.strip_prefix(&path.name_prefix)?.strip_suffix(&path.name_suffix)?.parse().ok()
        });
        stamps.extend(stamp);
    }
    Ok(stamps)
}

fn stamped(path: &LogPath, stamp: u64) -> PathBuf {
    path.dir.join(format!("{}{stamp}{}", path.name_prefix, path.name_suffix))
}

fn nanoseconds(now: Now) -> u64 {
    now.0.saturating_mul(1_000_000)
}

fn append_to(path: &PathBuf) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

/// Removes the permissions of other users from an existing file. Only its owner can, so a failure is ignored.
fn deny_others(path: &Path) {
    let mode = fs::symlink_metadata(path)
        .ok()
        .filter(std::fs::Metadata::is_file)
        .map(|it| it.permissions().mode());
    if let Some(mode) = mode.filter(|mode| mode & 0o007 != 0) {
        let _ = fs::set_permissions(path, Permissions::from_mode(mode & 0o770));
    }
}

#[cfg(test)]
mod tests;
