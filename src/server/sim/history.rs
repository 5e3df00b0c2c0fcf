//! Defines the recorded history of client operations.

use std::fmt;
use std::time::Duration;

use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;

use crate::sim::client::KvRequestKind;

/// One client request to a server, with its timing and result.
#[derive(Clone, Debug)]
pub(super) struct ClientOperation {
    pub(super) client: u8,
    pub(super) server: u8,
    /// When the server process was started, relative to the start of the run.
    pub(super) server_started: Duration,
    /// Whether the server's disk had failed when the request ended.
    pub(super) disk_had_failed: bool,
    pub(super) started: HistoryTimestamp,
    pub(super) ended: HistoryTimestamp,
    pub(super) kind: KvRequestKind,
    pub(super) key: u32,
    /// The version that a [`KvRequestKind::Cas`] expects.
    pub(super) expected: Revision,
    /// The value written, which uniquely identifies the write.
    pub(super) value: u64,
    pub(super) result: OperationResult,
}

/// A moment in the recorded client history. `sequence` numbers the starts and ends of all
/// operations consecutively, which orders even those with the same virtual time.
#[derive(Clone, Copy, Debug)]
pub(super) struct HistoryTimestamp {
    pub(super) sequence: u64,
    pub(super) time: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperationResult {
    /// The write was applied, and this is the key's new version.
    Written(Revision),
    /// The write was rejected because the key did not have the expected version.
    CasMismatch,
    /// The server reported that the write was not applied.
    NotApplied,
    /// The write may have been applied, or may be applied later.
    Unknown,
    /// A read that returned this `version` and `value` from a server that had applied the Raft log
    /// up to `index`. Version and value are 0 for a key that was never written.
    Read { index: Revision, version: Revision, value: u64 },
}

impl fmt::Display for ClientOperation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, server, started, ended, kind, key, expected, value, result, .. } = self;
        let from = GoDuration(started.time);
        let to = GoDuration(ended.time);
        write!(out, "{from} to {to}, c{client} at n{server}: {kind} k{key}")?;
        if kind.is_write() {
            write!(out, "={value}")?;
        }
        if *kind == KvRequestKind::Cas {
            write!(out, ", expecting version {expected},")?;
        }
        match result {
            OperationResult::Written(version) => write!(out, " has version {version}"),
            OperationResult::CasMismatch => write!(out, " was refused"),
            OperationResult::NotApplied => write!(out, " was not made"),
            OperationResult::Unknown => write!(out, " has no answer"),
            OperationResult::Read { index, version, value } => {
                write!(out, " at {index} is {value}, version {version}")
            }
        }
    }
}

/// Checks the script's `expect write` steps. Reports each `(start, duration)` window in `expected`
/// within which no write was both sent and acknowledged.
pub(super) fn find_windows_without_successful_write(
    history: &[ClientOperation],
    expected: &[(Duration, Duration)],
) -> Vec<String> {
    let is_missing = |(at, within): &&(Duration, Duration)| {
        !history.iter().any(|operation| {
            matches!(operation.result, OperationResult::Written(_))
                && *at <= operation.started.time
                && operation.ended.time <= *at + *within
        })
    };
    let missing = expected.iter().filter(is_missing);
    missing
        .map(|(at, within)| {
            format!(
                "no write sent after {} succeeded within {}",
                GoDuration(*at),
                GoDuration(*within)
            )
        })
        .collect()
}
