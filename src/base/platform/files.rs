//! Provides anonymous files, file system statistics and the open file limit.

use std::fs::File;
use std::io;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::statvfs::statvfs;

use crate::platform::IS_LINUX;

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug)]
pub struct DiskUsage {
    pub total_bytes: u64,
    /// Includes the space that is reserved for root.
    pub free_bytes: u64,
    /// The free space that unprivileged users can use.
    pub available_bytes: u64,
    pub inodes: u64,
    pub free_inodes: u64,
}

impl DiskUsage {
    /// Returns the available space, or `None` if the file system reports no size, as ramfs does.
    #[must_use]
    pub fn known_available_bytes(&self) -> Option<u64> {
        (self.total_bytes > 0).then_some(self.available_bytes)
    }
}

/// Returns the statistics of the file system that contains `path`.
/// # Errors
/// Returns the error of `statvfs`.
pub fn disk_usage(path: &Path) -> nix::Result<DiskUsage> {
    // The counts have 64 bits on Linux and 32 on macOS.
    fn widen(count: impl Into<u64>) -> u64 {
        count.into()
    }
    let stats = statvfs(path)?;
    let bytes = |blocks| widen(blocks).saturating_mul(widen(stats.fragment_size()));
    Ok(DiskUsage {
        total_bytes: bytes(stats.blocks()),
        free_bytes: bytes(stats.blocks_free()),
        available_bytes: bytes(stats.blocks_available()),
        inodes: widen(stats.files()),
        free_inodes: widen(stats.files_free()),
    })
}

/// Creates a file without a path. On Linux it is in memory, and needs no writable directory.
/// # Errors
/// Returns an error if no temporary file can be created.
pub fn create_anonymous_file() -> io::Result<File> {
    // rustix makes the system call itself. nix calls a function that glibc lacks before 2.27.
    #[cfg(target_os = "linux")]
    if let Ok(fd) = rustix::fs::memfd_create("lictor", rustix::fs::MemfdFlags::empty()) {
        return Ok(File::from(fd));
    }
    tempfile::tempfile()
}

/// Raises the soft open file limit as far as possible, and returns the resulting limit.
#[must_use]
pub fn raise_open_file_limit() -> Option<u64> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
    let wanted = if IS_LINUX { hard } else { portable_open_file_limit(hard) };
    let is_raised = soft < wanted && setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_ok();
    Some(if is_raised { wanted } else { soft })
}

/// macOS reports an infinite hard limit, but guarantees only `OPEN_MAX` descriptors.
fn portable_open_file_limit(hard: u64) -> u64 {
    hard.min(MACOS_OPEN_MAX)
}

/// Returns the number of this process's open file descriptors.
#[must_use]
pub fn open_file_count() -> Option<usize> {
    let dir = if IS_LINUX { "/proc/self/fd" } else { "/dev/fd" };
    fs_err::read_dir(dir).ok().map(Iterator::count)
}

/// The datagram socket of the local syslog daemon.
pub const SYSLOG_SOCKET_PATH: &str = if IS_LINUX { "/dev/log" } else { "/var/run/syslog" };

const MACOS_OPEN_MAX: u64 = 10_240;

#[cfg(test)]
mod tests {
    use std::io::{Seek as _, Write as _};

    use super::*;

    #[test]
    fn disk_usage_is_consistent() {
        let usage = disk_usage(&std::env::temp_dir()).unwrap();
        assert!(usage.available_bytes <= usage.free_bytes, "{usage:?}");
        assert!(usage.free_bytes <= usage.total_bytes, "{usage:?}");
    }

    /// Like ramfs, procfs reports no blocks.
    #[test]
    #[cfg(target_os = "linux")]
    fn file_system_without_a_size_is_not_full() {
        assert_eq!(disk_usage(Path::new("/proc")).unwrap().known_available_bytes(), None);
    }

    #[test]
    fn anonymous_file_is_readable_and_counted() {
        let mut file = create_anonymous_file().unwrap();
        file.write_all(b"text").unwrap();
        file.rewind().unwrap();
        assert_eq!(io::read_to_string(&file).unwrap(), "text");
        assert!(0 < open_file_count().unwrap());
    }

    #[test]
    fn portable_open_file_limit_is_finite() {
        assert_eq!([256, u64::MAX].map(portable_open_file_limit), [256, 10_240]);
    }
}
