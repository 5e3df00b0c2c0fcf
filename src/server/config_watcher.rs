//! Configuration files → word that one changed, for `auto_reload_config`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fs_err as fs;
use lictor_base::model::limits::CONFIG_FILES_MAX;
use lictor_config::ConfigSources;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// Looks at the files of a configuration again and again.
pub(in crate::server) struct ConfigWatcher {
    /// Where the configuration comes from.
    sources: ConfigSources,
    /// How they were when the configuration was read.
    loaded: FileStamps,
    /// How they were at the last look.
    last_scan: FileStamps,
    ticks: Interval,
}

/// When each file was written last, and its size in bytes.
type FileStamps = BTreeMap<PathBuf, (Option<SystemTime>, u64)>;

impl ConfigWatcher {
    /// Watches files that are about to be read, or have been a moment ago.
    pub(in crate::server) fn new(sources: ConfigSources) -> Self {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let loaded = scan_files(&sources);
        Self { sources, last_scan: loaded.clone(), loaded, ticks }
    }

    /// Returns once the files differ from those that were read, and have been left alone for a while: an editor may be
    /// in the middle of one. Nothing is lost if it is dropped and called again.
    pub(in crate::server) async fn changed(&mut self) {
        loop {
            self.ticks.tick().await;
            let sources = self.sources.clone();
            // The files may be on a slow disk.
            let Ok(current) = tokio::task::spawn_blocking(move || scan_files(&sources)).await
            else {
                // Each look that panics is a line in the log.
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

/// How files are now. One that cannot be looked at is none; reading it will say why.
fn scan_files(sources: &ConfigSources) -> FileStamps {
    let mut stamps = FileStamps::new();
    for path in &sources.paths {
        if !path.is_dir() {
            record_stamp(&mut stamps, path);
            continue;
        }
        let entries = fs::read_dir(path).into_iter().flatten().take(CONFIG_FILES_MAX);
        let paths = entries.flatten().map(|entry| entry.path());
        // The log may be written into the same folder, also about a reload.
        paths
            .filter(|path| sources.should_read(path))
            .for_each(|path| record_stamp(&mut stamps, &path));
    }
    stamps
}

fn record_stamp(stamps: &mut FileStamps, path: &Path) {
    if let Ok(metadata) = fs::metadata(path) {
        stamps.insert(path.to_owned(), (metadata.modified().ok(), metadata.len()));
    }
}

/// Time between a look that panicked and the next one.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Time between two looks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
