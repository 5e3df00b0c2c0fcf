//! Implements `lictor snapshot backup`, which saves a file that `lictor operator recover` can use,
//! and deletes the same cluster's oldest ones.

use std::collections::BTreeSet;
use std::io;
use std::num::NonZeroUsize;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use fs_err as fs;
use lictor_base::model::kv::BACKUP_DEADLINE_KEY;
use lictor_base::model::time::{Now, parse_duration};
use lictor_state::catalog::archive::{self, ArchiveMeta};

use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::cluster::snapshot::{
    SAVE_ERROR_CONTEXT, UNVERIFIED_SUFFIX, io_error_with_context, save_and_report,
};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor snapshot backup`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Keeps this many of the cluster's backups, and the newest one of each of this many days
    #[arg(long, value_name = "NUMBER", default_value = "14")]
    keep: NonZeroUsize,
    /// Makes `lictor status` warn unless another backup with this flag succeeds within this time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    warn_after: Option<Duration>,
    /// The directory for the backups
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let client = AgentClient::new_without_timeout(&flags.client, output)?;
    let directory = &flags.directory;
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.map_err(io_error_with_context(&format!("Error creating {}", directory.display())))?;
    // With UTC, the names sort by age even when daylight saving time ends.
    let now = Now(0).after(UNIX_EPOCH.elapsed().unwrap_or_default());
    let saved = directory.join(backup_name(now));
    let request = ApiRequest::get(SAVE_ERROR_CONTEXT, "/v1/snapshot").with_param("recovery", None);
    let meta = save_and_report(&client, &request, &saved, output)?;
    if meta.recovery.is_none() {
        output.print_diagnostic("warning: this server is too old to include the gossip keys");
    }
    // The new directory entry must be on disk before older backups are deleted.
    fs::File::open(directory).and_then(|it| it.sync_all()).map_err(CliError::File)?;
    if let Some(period) = flags.warn_after.filter(|period| !period.is_zero()) {
        store_deadline(&client, now.after(period), output);
    }

    let OlderFiles { own, foreign_count, partial } =
        list_older_files(directory, &saved, &meta).map_err(CliError::File)?;
    for path in select_expired(&own, flags.keep, now).into_iter().chain(&partial) {
        fs::remove_file(path).map_err(CliError::File)?;
        output.print_text(&format!("Deleted {}", path.display()))?;
    }
    if 0 < foreign_count {
        output.print_diagnostic(&format!(
            "note: backups that are unreadable or from another cluster are never deleted: \
             {foreign_count} in {}",
            directory.display()
        ));
    }
    Ok(())
}

fn backup_name(time: Now) -> String {
    format!("lictor-{}.snap", time.to_iso8601_basic())
}

/// Returns the backups that are neither among the `keep` newest ones, nor the newest one of any of
/// the last `keep` days. `older` is sorted by age, and lacks the backup that was saved at `now`.
fn select_expired(older: &[PathBuf], keep: NonZeroUsize, now: Now) -> Vec<&PathBuf> {
    // The part of a name before the time of day sorts like its date.
    let day_of = |name: &str| name.split('T').next().unwrap_or_default().to_owned();
    let earlier_days = u32::try_from(keep.get() - 1).unwrap_or(u32::MAX);
    let first_day = day_of(&backup_name(now.before(DAY.saturating_mul(earlier_days))));
    let mut covered_days = BTreeSet::from([day_of(&backup_name(now))]);
    let mut expired = Vec::new();
    for (rank, path) in older.iter().rev().enumerate() {
        let day = day_of(&path.file_name().unwrap_or_default().to_string_lossy());
        let is_newest_of_day = day >= first_day && covered_days.insert(day);
        if rank + 1 >= keep.get() && !is_newest_of_day {
            expired.push(path);
        }
    }
    expired.reverse();
    expired
}

/// A failure is only a warning, because the backup itself needs no access to keys.
fn store_deadline(client: &AgentClient, deadline: Now, output: &mut Output) {
    let context = format!("cannot write the key {BACKUP_DEADLINE_KEY} for -warn-after");
    let path = format!("/v1/kv/{BACKUP_DEADLINE_KEY}");
    let value = deadline.0.to_string();
    if let Err(error) = client.fetch(&ApiRequest::put(&context, path, value.into_bytes())) {
        output.print_diagnostic(&format!("warning: {error}"));
    }
}

#[derive(Default)]
struct OlderFiles {
    /// The backups that the new one supersedes, oldest first.
    own: Vec<PathBuf>,
    foreign_count: usize,
    /// The downloads of saves that were killed.
    partial: Vec<PathBuf>,
}

/// Classifies the files with a backup's name. It skips `saved`, whose name is not the last one if
/// the clock was set back.
fn list_older_files(directory: &Path, saved: &Path, meta: &ArchiveMeta) -> io::Result<OlderFiles> {
    let mut files = OlderFiles::default();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        match strip_backup_name(name).filter(|_| path != saved) {
            Some("") => {
                let older = fs::File::open(&path).ok().and_then(|it| archive::read_meta(it).ok());
                if older.is_some_and(|older| is_superseded(&older, meta)) {
                    files.own.push(path);
                } else {
                    files.foreign_count += 1;
                }
            }
            Some(suffix) if suffix.starts_with(UNVERIFIED_SUFFIX) && is_abandoned(&path) => {
                files.partial.push(path);
            }
            Some(_) | None => {}
        }
    }
    files.own.sort();
    Ok(files)
}

/// Returns whether a download is too old to belong to a concurrent save.
fn is_abandoned(path: &Path) -> bool {
    let modified = fs::metadata(path).and_then(|it| it.modified());
    modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| DOWNLOAD_IDLE_MAX < age))
}

/// Returns what follows a name such as `lictor-20260131T030512Z.snap`.
fn strip_backup_name(name: &str) -> Option<&str> {
    let (time, suffix) = name.strip_prefix("lictor-")?.split_once("Z.snap")?;
    (time.replace(|it: char| it.is_ascii_digit(), "0") == "00000000T000000").then_some(suffix)
}

/// Returns whether `new` is a later state of the cluster that saved `old`. A cluster's index never
/// decreases, not even in a restore. Without a cluster ID, a common server identifies the cluster.
fn is_superseded(old: &ArchiveMeta, new: &ArchiveMeta) -> bool {
    let is_same_cluster = match (&old.recovery, &new.recovery) {
        (Some(old), Some(new)) => old.cluster_id == new.cluster_id,
        _ => {
            let old = &old.configuration.servers;
            let new = &new.configuration.servers;
            old.iter().any(|server| new.iter().any(|it| it.id == server.id))
        }
    };
    is_same_cluster && old.index <= new.index
}

const DAY: Duration = Duration::from_hours(24);

const DOWNLOAD_IDLE_MAX: Duration = Duration::from_secs(3_600);

#[cfg(test)]
mod tests {
    use lictor_base::model::name::Datacenter;
    use lictor_state::catalog::archive::{ArchivedServer, RecoverySettings};

    use super::*;

    fn meta(index: u64, server: &str, cluster_id: Option<u64>) -> ArchiveMeta {
        let server = ArchivedServer { suffrage: 0, id: server.to_owned(), address: String::new() };
        let recovery = cluster_id.map(|cluster_id| RecoverySettings {
            cluster_id,
            datacenter: Datacenter::new("dc1").unwrap(),
            domain: "consul.".to_owned(),
            gossip_keys: Vec::new(),
        });
        ArchiveMeta { recovery, ..ArchiveMeta::new(index, 1, 0, vec![server]) }
    }

    #[test]
    fn the_newest_backup_of_each_recent_day_survives_a_burst() {
        // 1970-01-10 at noon.
        let now = Now(0).after(DAY * 19 / 2);
        let older = ["07T0300", "08T0300", "08T0400", "09T0300", "10T1000", "10T1100", "10T1159"]
            .map(|time| PathBuf::from(format!("/Tmp/lictor-197001{time}00Z.snap")));
        for (keep, expected) in [
            (1, &[0, 1, 2, 3, 4, 5, 6][..]),
            (2, &[0, 1, 2, 4, 5]),
            (3, &[0, 1, 4]),
            (4, &[1]),
            (usize::MAX, &[]),
        ] {
            let expected: Vec<_> = expected.iter().map(|index| &older[*index]).collect();
            assert_eq!(select_expired(&older, NonZeroUsize::new(keep).unwrap(), now), expected);
        }
    }

    #[test]
    fn only_a_later_state_of_the_same_cluster_supersedes_a_backup() {
        let new = meta(10, "a", Some(1));
        for (old, expected) in [
            (meta(10, "b", Some(1)), true),
            (meta(9, "a", Some(2)), false),
            (meta(11, "a", Some(1)), false),
            (meta(9, "a", None), true),
            (meta(9, "b", None), false),
            (meta(11, "a", None), false),
        ] {
            assert_eq!(is_superseded(&old, &new), expected, "{old:?}");
        }
    }
}
