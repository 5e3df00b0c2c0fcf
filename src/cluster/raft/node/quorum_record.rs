//! Records the periods in which this cluster had a leader, in the file `quorum-periods`.
//!
//! After a reboot, only this record distinguishes the rehearsal of a recovery from a real one. The file
//! is not synced: if a write is lost, the cluster yields to a recovery as if it had been down.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use lictor_base::model::time::Now;
use lictor_base::supervise::spawn_blocking;
use parking_lot::Mutex;

#[derive(Default)]
pub(super) struct QuorumRecord {
    /// `None` without a data directory.
    file: Option<PathBuf>,
    /// The start and the last known moment of each period, the latest last.
    periods: Mutex<Vec<(Now, Now)>>,
}

impl QuorumRecord {
    /// Skips the lines that are damaged.
    pub(super) fn load(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE_NAME);
        let text = fs_err::read_to_string(&file).unwrap_or_default();
        let periods = text.lines().filter_map(|line| {
            let (from, until) = line.split_once(' ')?;
            Some((Now(from.parse().ok()?), Now(until.parse().ok()?)))
        });
        Self { periods: Mutex::new(periods.collect()), file: Some(file) }
    }

    /// Returns whether the cluster had a leader at `time`, and kept it long enough afterwards.
    pub(super) fn had_lasting_leader_at(&self, time: Now) -> bool {
        let end = time.after(CONTINUATION_MIN);
        self.periods.lock().iter().any(|&(from, until)| from <= time && end <= until)
    }

    /// Records that the cluster has had a leader for the time `age`.
    pub(super) async fn record(&self, now: Now, age: Duration) {
        let text = self.extend(now.before(age), now);
        if let Some(path) = self.file.clone() {
            // The writes of the log report a failing disk.
            drop(spawn_blocking(move || overwrite(&path, &text)).await);
        }
    }

    /// Returns the new contents of the file, which never shrinks.
    fn extend(&self, from: Now, until: Now) -> String {
        let mut periods = self.periods.lock();
        match periods.last_mut() {
            Some(last) if from <= last.1 && last.0 <= until => last.1 = until,
            _ => periods.push((from, until)),
        }
        if periods.len() > PERIODS_MAX {
            periods.remove(0);
        }
        let mut text = String::new();
        for (from, until) in &*periods {
            let _ = writeln!(text, "{:020} {:020}", from.0, until.0);
        }
        text
    }
}

/// Writes in place, which a full disk also allows.
pub(super) fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let mut file =
        fs_err::OpenOptions::new().create(true).write(true).truncate(false).open(path)?;
    file.write_all(text.as_bytes())
}

const FILE_NAME: &str = "quorum-periods";

/// A cluster that failed sooner after a recovery was probably stopped in favor of the new one.
const CONTINUATION_MIN: Duration = Duration::from_secs(15);

/// These fit into one block of the file system.
const PERIODS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_leader_that_outlasted_the_recovery_counts_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let record = QuorumRecord::load(dir.path());
        for (now, age) in [(110, 10), (160, 60), (300, 50)] {
            record.record(Now(now * 1_000), Duration::from_secs(age)).await;
        }
        let record = QuorumRecord::load(dir.path());
        let had_leader =
            [99, 100, 145, 146, 249, 285].map(|it| record.had_lasting_leader_at(Now(it * 1_000)));
        assert_eq!(had_leader, [false, true, true, false, false, true]);
    }
}
