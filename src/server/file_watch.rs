//! Configuration files → word that one changed, for `auto_reload_config`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fs_err as fs;
use lictor_base::model::limits::CONFIG_FILES_MAX;
use lictor_config::ConfigSources;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// Looks at the files of a configuration again and again.
pub(in crate::server) struct FileWatch {
    /// Where the configuration comes from.
    sources: ConfigSources,
    /// How they were when the configuration was read.
    read: FileTimes,
    /// How they were at the last look.
    last: FileTimes,
    ticks: Interval,
}

/// When each file was written last, and its size in bytes.
type FileTimes = BTreeMap<PathBuf, (Option<SystemTime>, u64)>;

impl FileWatch {
    /// Watches files that are about to be read, or have been a moment ago.
    pub(in crate::server) fn new(sources: ConfigSources) -> Self {
        let mut ticks = interval(LOOK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let read = state(&sources);
        Self { sources, last: read.clone(), read, ticks }
    }

    /// Returns once the files differ from those that were read, and have been left alone for a while: an editor may be
    /// in the middle of one. Nothing is lost if it is dropped and called again.
    pub(in crate::server) async fn changed(&mut self) {
        loop {
            self.ticks.tick().await;
            let sources = self.sources.clone();
            // The files may be on a slow disk.
            let Ok(now) = tokio::task::spawn_blocking(move || state(&sources)).await else {
                // Each look that panics is a line in the log.
                self.ticks.reset_after(RETRY_AFTER);
                continue;
            };
            let is_at_rest = now == self.last;
            self.last = now;
            if is_at_rest && self.last != self.read {
                self.read = self.last.clone();
                return;
            }
        }
    }
}

/// How files are now. One that cannot be looked at is none; reading it will say why.
fn state(sources: &ConfigSources) -> FileTimes {
    let mut state = FileTimes::new();
    for path in &sources.paths {
        if !path.is_dir() {
            note(&mut state, path);
            continue;
        }
        let entries = fs::read_dir(path).into_iter().flatten().take(CONFIG_FILES_MAX);
        let paths = entries.flatten().map(|entry| entry.path());
        // The log may be written into the same folder, also about a reload.
        paths.filter(|path| sources.should_read(path)).for_each(|path| note(&mut state, &path));
    }
    state
}

fn note(state: &mut FileTimes, path: &Path) {
    if let Ok(metadata) = fs::metadata(path) {
        state.insert(path.to_owned(), (metadata.modified().ok(), metadata.len()));
    }
}

/// Time between a look that panicked and the next one.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Time between two looks.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
