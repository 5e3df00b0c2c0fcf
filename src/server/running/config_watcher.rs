//! Detects changes to the configuration files, and to the TLS certificates and keys that they name,
//! for `auto_reload_config`.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fs_err as fs;
use lictor_base::model::config::tls::TlsConfig;
use lictor_base::model::limits::CONFIG_FILES_MAX;
use lictor_config::ConfigSources;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// Polls the configuration files, certificates and keys for changes.
pub(crate) struct ConfigWatcher {
    sources: ConfigSources,
    /// The state of the files when the configuration was loaded.
    loaded: FileScan,
    last_scan: FileScan,
    ticks: Interval,
}

impl ConfigWatcher {
    /// Records the current state of the files, which later changes are detected against. Call this
    /// just after loading them.
    pub(crate) fn new(sources: ConfigSources, tls: &TlsConfig) -> Self {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let loaded = FileScan::new(&sources, tls);
        Self { sources, last_scan: loaded.clone(), loaded, ticks }
    }

    /// Waits until the files differ from the loaded ones and are unchanged between two scans, since
    /// an editor may still be writing, or a key may follow its certificate. This method is cancel
    /// safe.
    pub(crate) async fn changed(&mut self) {
        loop {
            self.ticks.tick().await;
            let sources = self.sources.clone();
            let previous = self.last_scan.clone();
            // Scan on a blocking thread, because the disk may be slow.
            let Ok(current) = tokio::task::spawn_blocking(move || previous.rescan(&sources)).await
            else {
                // Back off, because every scan that panics is logged.
                self.ticks.reset_after(RETRY_AFTER);
                continue;
            };
            let is_stable = current == self.last_scan;
            self.last_scan = current;
            if is_stable && self.last_scan != self.loaded {
                self.loaded = self.last_scan.clone();
                return;
            }
        }
    }
}

/// The state of all watched files at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FileScan {
    config_files: BTreeMap<PathBuf, FileStamp>,
    /// The certificates and keys. The stamp is `None` while a file is inaccessible.
    tls_files: BTreeMap<PathBuf, Option<FileStamp>>,
}

impl FileScan {
    fn new(sources: &ConfigSources, tls: &TlsConfig) -> Self {
        Self { config_files: stat_config_files(sources), tls_files: stat_tls_files(tls) }
    }

    /// Scans the files again. The TLS paths come from the configuration on disk, not from the
    /// running one, so that a reload that failed for a missing certificate is retried when the
    /// certificate appears.
    fn rescan(mut self, sources: &ConfigSources) -> Self {
        let config_files = stat_config_files(sources);
        if config_files != self.config_files
            && let Ok(loaded) = lictor_config::load(sources)
        {
            return Self { config_files, tls_files: stat_tls_files(&loaded.config.tls) };
        }
        for (path, stamp) in &mut self.tls_files {
            *stamp = FileStamp::read(path);
        }
        Self { config_files, tls_files: self.tls_files }
    }
}

/// Identifies one version of a file. The modification time is not enough: a file that is renamed
/// into place, or the new target of a symlink, may have the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    device: u64,
    inode: u64,
    size_bytes: u64,
    /// The time of the last change to the content or the permissions, in seconds and nanoseconds.
    ctime: (i64, i64),
}

impl FileStamp {
    /// Follows symlinks. Returns `None` if the file is inaccessible; the reload reports the error.
    fn read(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        Some(Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            size_bytes: metadata.len(),
            ctime: (metadata.ctime(), metadata.ctime_nsec()),
        })
    }
}

fn stat_config_files(sources: &ConfigSources) -> BTreeMap<PathBuf, FileStamp> {
    let mut files = Vec::new();
    for path in &sources.paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let entries = fs::read_dir(path).into_iter().flatten().take(CONFIG_FILES_MAX);
        let paths = entries.flatten().map(|entry| entry.path());
        // Ignore files that are not configuration files. The log may be in the same directory, and
        // since every reload writes to it, each reload would trigger another.
        files.extend(paths.filter(|path| sources.should_load_file(path)));
    }
    files.into_iter().filter_map(|path| FileStamp::read(&path).map(|stamp| (path, stamp))).collect()
}

fn stat_tls_files(tls: &TlsConfig) -> BTreeMap<PathBuf, Option<FileStamp>> {
    let paths = tls.settings_per_protocol().flat_map(|files| [&files.cert_file, &files.key_file]);
    paths.flatten().map(|path| (path.clone(), FileStamp::read(path))).collect()
}

/// Delay before the next scan after a scan panicked.
const RETRY_AFTER: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use fs_err::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn scan_detects_created_renamed_and_relinked_files() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let write = |name: &str, text: &str| fs::write(at(name), text).unwrap();
        let paths = vec![dir.path().to_owned()];
        let sources = ConfigSources { paths, dev: true, ..ConfigSources::default() };
        let mut scan = FileScan::new(&sources, &TlsConfig::default());
        let mut has_changed = || {
            let next = scan.clone().rescan(&sources);
            let is_different = next != scan;
            scan = next;
            is_different
        };
        write("agent.log", "a");
        assert!(!has_changed(), "other files are ignored");

        let config = serde_json::json!({ "cert_file": at("cert.pem"), "key_file": at("key.pem") });
        write("tls.json", &config.to_string());
        assert!(has_changed(), "a configuration file is created");
        for name in ["old.pem", "new.pem", "key.pem", "next-key.pem"] {
            write(name, "a");
        }
        assert!(has_changed(), "the missing key is created");
        fs::rename(at("next-key.pem"), at("key.pem")).unwrap();
        assert!(has_changed(), "the key is replaced by a rename");
        for target in ["old.pem", "new.pem"] {
            symlink(at(target), at("link")).unwrap();
            fs::rename(at("link"), at("cert.pem")).unwrap();
            assert!(has_changed(), "the certificate's symlink points to {target}");
        }

        write("tls.json", "{");
        assert!(has_changed(), "the configuration becomes invalid");
        write("key.pem", "ab");
        assert!(has_changed(), "the key is still watched");
        assert!(!has_changed());
    }
}
