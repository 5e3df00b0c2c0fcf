//! A history → what no correct cluster could have done.
//!
//! Every write has its place in one log, which is the version of its key, and every read says up to which place its server
//! had come. So a history is linearizable if each operation has a place after all that was known to anybody when it began.
//! Stale reads may be old, but they show one place of the log, and a server does not go back.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::number::Revision;

use crate::sim::client::RequestKind;
use crate::sim::history::{ClientOperation, OperationResult};
use crate::sim::servers::LEADER_HOLD;

/// All find_violations in a history, which has to be in the order in which operations ended.
pub(super) fn find_violations(history: &[ClientOperation]) -> Vec<String> {
    let mut found = Vec::new();
    let versions = Versions::of(history, &mut found);
    for operation in history {
        versions.check_place(operation, &mut found);
        if operation.kind == RequestKind::Cas {
            versions.check_condition(operation, history, &mut found);
        }
    }
    check_order(history, &mut found);
    found
}

/// The values that each key is known to have had.
struct Versions<'a> {
    /// By key and version: the write.
    writes: BTreeMap<(u32, Revision), &'a ClientOperation>,
}

impl<'a> Versions<'a> {
    /// A write whose answer was lost is among them if its value was read.
    fn of(history: &'a [ClientOperation], found: &mut Vec<String>) -> Self {
        let writes = history.iter().filter(|operation| operation.kind.is_write());
        let by_value: BTreeMap<u64, &ClientOperation> =
            writes.map(|operation| (operation.value, operation)).collect();
        let mut versions = BTreeMap::new();
        let mut places = BTreeMap::new();
        for operation in history {
            let (version, value) = match operation.result {
                OperationResult::Written(version) => (version, operation.value),
                OperationResult::Read { version, value, .. } if version != Revision(0) => {
                    (version, value)
                }
                _ => continue,
            };
            let write = by_value.get(&value).filter(|write| write.key == operation.key);
            let Some(write) = write else {
                found.push(format!("nobody wrote what was read: {operation}"));
                continue;
            };
            if matches!(write.result, OperationResult::NotMade | OperationResult::Mismatch) {
                found.push(format!("a write was made after all: {write}; {operation}"));
            }
            if operation.ended.number < write.begun.number {
                found.push(format!("a value was read before it was written: {operation}; {write}"));
            }
            if *places.entry(value).or_insert(version) != version {
                found.push(format!("a write has two places in the log: {write}; {operation}"));
            }
            let known: &mut &ClientOperation =
                versions.entry((operation.key, version)).or_insert(write);
            if known.value != value {
                found.push(format!("two writes have one place in the log: {known}; {write}"));
            }
        }
        Self { writes: versions }
    }

    /// The first write of a key after a version.
    fn after(&self, key: u32, version: Revision) -> Option<(Revision, &'a ClientOperation)> {
        let mut later =
            self.writes.range((key, Revision(version.0 + 1))..=(key, Revision(u64::MAX)));
        later.next().map(|((_, version), write)| (*version, *write))
    }

    /// Whether a read shows a key as it was at the place of the log that it names.
    fn check_place(&self, read: &ClientOperation, found: &mut Vec<String>) {
        let OperationResult::Read { index, version, .. } = read.result else { return };
        if index < version {
            found.push(format!("a read shows what comes later: {read}"));
        }
        if let Some((_, missed)) = self.after(read.key, version).filter(|(next, _)| *next <= index)
        {
            found.push(format!("a read lacks a write: {missed}; {read}"));
        }
    }

    /// Whether a condition was met where a write was made, and was not where it was refused.
    fn check_condition(
        &self,
        cas: &ClientOperation,
        history: &[ClientOperation],
        found: &mut Vec<String>,
    ) {
        let next = self.after(cas.key, cas.expected);
        match cas.result {
            OperationResult::Written(version) if next.map(|(next, _)| next) != Some(version) => {
                found.push(format!("a write was made though its condition was not met: {cas}"));
            }
            OperationResult::Mismatch
                if next.is_none_or(|(_, write)| cas.ended.number < write.begun.number) =>
            {
                // A write whose answer was lost may have been made, and written over before anybody read it.
                let mut others = history.iter().filter(|other| {
                    (other.key, other.result) == (cas.key, OperationResult::Unknown)
                        && other.begun.number < cas.ended.number
                });
                if others.next().is_none() {
                    found.push(format!("a write was refused though its condition was met: {cas}"));
                }
            }
            _ => {}
        }
    }
}

/// Looks for operations with a place in the log before what was known when they began.
fn check_order(history: &[ClientOperation], found: &mut Vec<String>) {
    let mut known = KnownProgress::default();
    let mut by_server: BTreeMap<u8, KnownProgress<'_>> = BTreeMap::new();
    let mut by_start: BTreeMap<(u8, Duration), KnownProgress<'_>> = BTreeMap::new();
    for operation in history {
        let Some(place) = place(operation) else { continue };
        let server = by_server.entry(operation.server).or_default();
        let start = by_start.entry((operation.server, operation.server_started)).or_default();
        let (before, what) = if operation.kind != RequestKind::Stale {
            (known.before(operation), "an operation missed another")
        } else if operation.begun.time < operation.server_started + OPENED_BY_LEADER {
            (server.before(operation), "a server shows less than before its restart")
        } else {
            (start.before(operation), "a server went back")
        };
        let is_write = operation.kind.is_write();
        if before.is_some_and(|(before, _)| place < before || (is_write && place == before)) {
            let before = before.map(|(_, other)| other.to_string()).unwrap_or_default();
            found.push(format!("{what}: {before}; {operation}"));
        }
        known.add(place, operation);
        // A server that is far behind acknowledges a write that it does not show, once it has waited this long.
        let took = operation.ended.time.saturating_sub(operation.begun.time);
        if !is_write || took < LEADER_HOLD {
            server.add(place, operation);
            start.add(place, operation);
        }
    }
}

/// The place of an operation in the log, if it is known.
fn place(operation: &ClientOperation) -> Option<Revision> {
    match operation.result {
        OperationResult::Written(version) => Some(version),
        OperationResult::Read { index, .. } => Some(index),
        OperationResult::Mismatch | OperationResult::NotMade | OperationResult::Unknown => None,
    }
}

/// How far the log is known to have come, and who saw that: each operation here saw more than those that ended before.
#[derive(Default)]
struct KnownProgress<'a>(Vec<(Revision, &'a ClientOperation)>);

impl<'a> KnownProgress<'a> {
    fn add(&mut self, place: Revision, operation: &'a ClientOperation) {
        if self.0.last().is_none_or(|(last, _)| *last < place) {
            self.0.push((place, operation));
        }
    }

    /// What was known when an operation began.
    fn before(&self, operation: &ClientOperation) -> Option<(Revision, &'a ClientOperation)> {
        let end = self.0.partition_point(|(_, one)| one.ended.number < operation.begun.number);
        self.0.get(end.checked_sub(1)?).copied()
    }
}

/// For this time after its start, a server shows only what a leader has brought up to date. Then it shows what is on
/// its disk.
const OPENED_BY_LEADER: Duration = Duration::from_secs(3);
