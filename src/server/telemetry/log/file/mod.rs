//! Writes the log to files that are rotated by size or age.
//!
//! File names follow Consul: `consul-1607012000123000000.log` contains the file's creation time in
//! Unix nanoseconds. If the setting names a directory, every file has such a name. If it names a
//! file, that file is always the active one and is renamed on rotation, so that `tail -F` can
//! follow the log.

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use fs_err::os::unix::fs::OpenOptionsExt as _;
use fs_err::{self as fs, File, OpenOptions};
use lictor_base::model::time::Now;
use lictor_config::{LogPath, LogRotation};

use crate::clock;

pub(crate) struct RotatingLogFile {
    path: LogPath,
    rotation: LogRotation,
    /// The active log file.
    file: File,
    opened_at: Now,
    size_bytes: u64,
    /// The timestamp used in the name of the newest log file. Each new file gets a greater one,
    /// which keeps the names unique.
    last_timestamp_ns: u64,
}

impl RotatingLogFile {
    /// Opens the configured log file, or creates a timestamped one in the configured directory.
    ///
    /// # Errors
    /// Returns an error that includes the path if the file cannot be opened.
    pub(crate) fn open(path: &LogPath, rotation: LogRotation, now: Now) -> io::Result<Self> {
        let timestamp_ns = unix_nanos(now);
        let file = open_for_append(
            &path.active_file.clone().unwrap_or_else(|| timestamped_path(path, timestamp_ns)),
        )?;
        let metadata = file.metadata()?;
        // Terminals and pipes have no size and are never rotated.
        let rotation = if metadata.is_file() { rotation } else { LogRotation::default() };
        if metadata.is_file() {
            remove_world_access(file.path());
            for timestamp_ns in list_log_file_timestamps(path).unwrap_or_default() {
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

    /// Writes a line, rotating the file first if needed.
    fn write_line(&mut self, now: Now, line: &[u8]) -> io::Result<()> {
        if self.should_rotate(now) {
            let rotated = self.rotate(now);
            self.opened_at = now;
            self.size_bytes = 0;
            if let Err(error) = rotated {
                // Rotation failed, so keep writing to the current file. Report the failure there
                // too, because this code is the logger and cannot log it.
                writeln!(self.file, "==> cannot rotate the log file: {error}")?;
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
                    // Another program, such as logrotate, has already moved the log file away.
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
        let removed = self.remove_oldest_files();
        self.file = open_for_append(&next)?;
        removed
    }

    /// Removes the oldest rotated files, keeping at most `files_max`.
    fn remove_oldest_files(&self) -> io::Result<()> {
        let Some(files_max) = self.rotation.files_max else { return Ok(()) };
        let mut timestamps = list_log_file_timestamps(&self.path)?;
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

/// Returns the timestamps in the names of the existing log files.
fn list_log_file_timestamps(path: &LogPath) -> io::Result<Vec<u64>> {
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

/// Clears the "other" permission bits of an existing log file. Errors are ignored, because only the
/// file's owner can change its mode.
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
