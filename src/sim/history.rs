//! What clients did and saw, in the order in which it happened.

use std::fmt;
use std::time::Duration;

use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;

use crate::sim::client::KvRequestKind;

/// Something that a client did through a server, from its beginning to its end.
#[derive(Clone, Debug)]
pub(super) struct ClientOperation {
    pub(super) client: u8,
    pub(super) server: u8,
    /// When that server was started.
    pub(super) server_started: Duration,
    pub(super) started: HistoryTimestamp,
    pub(super) ended: HistoryTimestamp,
    pub(super) kind: KvRequestKind,
    pub(super) key: u32,
    /// The version that a [`KvRequestKind::Cas`] expects.
    pub(super) expected: Revision,
    /// What a write puts under the key: no other write has this number.
    pub(super) value: u64,
    pub(super) result: OperationResult,
}

/// A place in the order of all beginnings and ends, and its time.
#[derive(Clone, Copy, Debug)]
pub(super) struct HistoryTimestamp {
    pub(super) sequence: u64,
    pub(super) time: Duration,
}

/// What became of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperationResult {
    /// A write was made; it is the key's version from now on.
    Written(Revision),
    /// A write was refused: the key had another version than was expected.
    CasMismatch,
    /// The client was told that the write was not made.
    NotApplied,
    /// The write may have been made, or may still be made.
    Unknown,
    /// A read saw the catalog at `index`, and there the value that a write put under the key. A key that nobody has
    /// written has value and version 0.
    Read { index: Revision, version: Revision, value: u64 },
}

impl fmt::Display for ClientOperation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, server, started, ended, kind, key, expected, value, result, .. } = self;
        let (from, to) = (GoDuration(started.time), GoDuration(ended.time));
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

/// The times from which on no write was acknowledged soon enough.
pub(super) fn find_missing_writes(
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
            format!("no write from {} on within {}", GoDuration(*at), GoDuration(*within))
        })
        .collect()
}
