//! Detects changes to the configuration files, for `auto_reload_config`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fs_err as fs;
use lictor_base::model::limits::CONFIG_FILES_MAX;
use lictor_config::ConfigSources;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// Polls the configuration files for changes.
pub(in crate::server) struct ConfigWatcher {
    sources: ConfigSources,
    /// The modification time and size of each file when the configuration was loaded.
    loaded: FileStamps,
    last_scan: FileStamps,
    ticks: Interval,
}

/// The modification time and size in bytes of each file.
type FileStamps = BTreeMap<PathBuf, (Option<SystemTime>, u64)>;

impl ConfigWatcher {
    /// Records the current state of the configuration files, which later changes are detected
    /// against. Call this just before or after loading them.
    pub(in crate::server) fn new(sources: ConfigSources) -> Self {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let loaded = stat_config_files(&sources);
        Self { sources, last_scan: loaded.clone(), loaded, ticks }
    }

    /// Waits until the files differ from the loaded ones and are unchanged between two scans, since
    /// an editor may still be writing. This method is cancel safe.
    pub(in crate::server) async fn changed(&mut self) {
        loop {
            self.ticks.tick().await;
            let sources = self.sources.clone();
            // Scan on a blocking thread, because the disk may be slow.
            let Ok(current) =
                tokio::task::spawn_blocking(move || stat_config_files(&sources)).await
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

/// Returns the modification time and size of each configuration file. Inaccessible files are
/// skipped; the reload reports their errors.
fn stat_config_files(sources: &ConfigSources) -> FileStamps {
    let mut stamps = FileStamps::new();
    for path in &sources.paths {
        if !path.is_dir() {
            record_mtime_and_size(&mut stamps, path);
            continue;
        }
        let entries = fs::read_dir(path).into_iter().flatten().take(CONFIG_FILES_MAX);
        let paths = entries.flatten().map(|entry| entry.path());
        // Ignore files that are not configuration files. The log may be in the same directory, and
        // since every reload writes to it, each reload would trigger another.
        paths
            .filter(|path| sources.should_load_file(path))
            .for_each(|path| record_mtime_and_size(&mut stamps, &path));
    }
    stamps
}

fn record_mtime_and_size(stamps: &mut FileStamps, path: &Path) {
    if let Ok(metadata) = fs::metadata(path) {
        stamps.insert(path.to_owned(), (metadata.modified().ok(), metadata.len()));
    }
}

/// Delay before the next scan after a scan panicked.
const RETRY_AFTER: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_secs(1);
