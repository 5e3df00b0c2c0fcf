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
pub(in crate::server) struct RotatingLogFile {
    path: LogPath,
    /// When a new one begins.
    rotation: LogRotation,
    /// The one that is written to.
    file: File,
    opened_at: Now,
    /// How many bytes it has.
    size_bytes: u64,
    /// The nanoseconds in the latest name: no two files have the same.
    last_timestamp_ns: u64,
}

impl RotatingLogFile {
    /// Begins a file in a folder, or opens the named one.
    ///
    /// # Errors
    /// Where it cannot be opened; the path is in the text.
    pub(in crate::server) fn open(
        path: &LogPath,
        rotation: LogRotation,
        now: Now,
    ) -> io::Result<Self> {
        let timestamp_ns = unix_nanos(now);
        let file = open_for_append(
            &path.active_file.clone().unwrap_or_else(|| timestamped_path(path, timestamp_ns)),
        )?;
        let metadata = file.metadata()?;
        // A terminal or pipe has no size, and stays where it is.
        let rotation = if metadata.is_file() { rotation } else { LogRotation::default() };
        if metadata.is_file() {
            remove_world_access(file.path());
            for timestamp_ns in list_timestamps(path).unwrap_or_default() {
                remove_world_access(&timestamped_path(path, timestamp_ns));
            }
        }
        let path = path.clone();
        Ok(Self {
            path,
            rotation,
            file,
            opened_at: now,
            size_bytes: metadata.len(),
            last_timestamp_ns: timestamp_ns,
        })
    }

    /// Writes a line, before which a new file may begin.
    fn write_line(&mut self, now: Now, line: &[u8]) -> io::Result<()> {
        if self.should_rotate(now) {
            let rotated = self.rotate(now);
            (self.opened_at, self.size_bytes) = (now, 0);
            if let Err(error) = rotated {
                // The log goes on where it is, and this is the only place to say so.
                writeln!(self.file, "==> no new log file: {error}")?;
            }
        }
        self.file.write_all(line)?;
        self.size_bytes =
            self.size_bytes.saturating_add(u64::try_from(line.len()).unwrap_or(u64::MAX));
        Ok(())
    }

    fn should_rotate(&self, now: Now) -> bool {
        let age_ms = u128::from(now.0.saturating_sub(self.opened_at.0));
        self.rotation.bytes_max.is_some_and(|max| max <= self.size_bytes)
            || self.rotation.age_max.is_some_and(|max| max.as_millis() <= age_ms)
    }

    fn rotate(&mut self, now: Now) -> io::Result<()> {
        let next = match &self.path.active_file {
            Some(named) => {
                self.last_timestamp_ns = unix_nanos(self.opened_at).max(self.last_timestamp_ns + 1);
                match fs::rename(named, timestamped_path(&self.path, self.last_timestamp_ns)) {
                    // Another program has moved it already.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    renamed => renamed?,
                }
                named.clone()
            }
            None => {
                self.last_timestamp_ns = unix_nanos(now).max(self.last_timestamp_ns + 1);
                timestamped_path(&self.path, self.last_timestamp_ns)
            }
        };
        let removed = self.remove_oldest();
        self.file = open_for_append(&next)?;
        removed
    }

    /// Removes the oldest files but for as many as are to stay.
    fn remove_oldest(&self) -> io::Result<()> {
        let Some(files_max) = self.rotation.files_max else { return Ok(()) };
        let mut timestamps = list_timestamps(&self.path)?;
        timestamps.sort_unstable();
        timestamps.truncate(timestamps.len().saturating_sub(files_max));
        timestamps.iter().try_for_each(|timestamp_ns| {
            fs::remove_file(timestamped_path(&self.path, *timestamp_ns))
        })
    }
}

impl Write for RotatingLogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.write_line(clock::now(), line)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// The timestamps in the names of this log's files.
fn list_timestamps(path: &LogPath) -> io::Result<Vec<u64>> {
    let dir = if path.dir.as_os_str().is_empty() { Path::new(".") } else { &path.dir };
    let mut timestamps = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let timestamp_ns: Option<u64> = name.to_str().and_then(|name| {
            name.strip_prefix(&path.name_prefix)?.strip_suffix(&path.name_suffix)?.parse().ok()
        });
        timestamps.extend(timestamp_ns);
    }
    Ok(timestamps)
}

fn timestamped_path(path: &LogPath, timestamp_ns: u64) -> PathBuf {
    path.dir.join(format!("{}{timestamp_ns}{}", path.name_prefix, path.name_suffix))
}

fn unix_nanos(now: Now) -> u64 {
    now.0.saturating_mul(1_000_000)
}

fn open_for_append(path: &PathBuf) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

/// Removes the permissions of other users from an existing file. Only its owner can, so a failure is ignored.
fn remove_world_access(path: &Path) {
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
