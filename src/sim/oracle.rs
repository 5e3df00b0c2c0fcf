//! A history → what no correct cluster could have done.
//!
//! Every write has its place in one log, which is the version of its key, and every read says up to which place its server
//! had come. So a history is linearizable if each operation has a place after all that was known to anybody when it began.
//! Stale reads may be old, but they show one place of the log, and a server does not go back.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::number::Revision;

use crate::sim::client::KvRequestKind;
use crate::sim::history::{ClientOperation, OperationResult};
use crate::sim::servers::LEADER_HOLD;

/// All find_violations in a history, which has to be in the order in which operations ended.
pub(super) fn find_violations(history: &[ClientOperation]) -> Vec<String> {
    let mut violations = Vec::new();
    let versions = KeyVersions::from_history(history, &mut violations);
    for operation in history {
        versions.check_read(operation, &mut violations);
        if operation.kind == KvRequestKind::Cas {
            versions.check_cas(operation, history, &mut violations);
        }
    }
    check_real_time_order(history, &mut violations);
    violations
}

/// The values that each key is known to have had.
struct KeyVersions<'a> {
    /// By key and version: the write.
    writes: BTreeMap<(u32, Revision), &'a ClientOperation>,
}

impl<'a> KeyVersions<'a> {
    /// A write whose answer was lost is among them if its value was read.
    fn from_history(history: &'a [ClientOperation], violations: &mut Vec<String>) -> Self {
        let writes = history.iter().filter(|operation| operation.kind.is_write());
        let by_value: BTreeMap<u64, &ClientOperation> =
            writes.map(|operation| (operation.value, operation)).collect();
        let mut versions = BTreeMap::new();
        let mut version_by_value = BTreeMap::new();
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
                violations.push(format!("nobody wrote what was read: {operation}"));
                continue;
            };
            if matches!(write.result, OperationResult::NotApplied | OperationResult::CasMismatch) {
                violations.push(format!("a write was made after all: {write}; {operation}"));
            }
            if operation.ended.sequence < write.started.sequence {
                violations
                    .push(format!("a value was read before it was written: {operation}; {write}"));
            }
            if *version_by_value.entry(value).or_insert(version) != version {
                violations.push(format!("a write has two places in the log: {write}; {operation}"));
            }
            let observed: &mut &ClientOperation =
                versions.entry((operation.key, version)).or_insert(write);
            if observed.value != value {
                violations
                    .push(format!("two writes have one place in the log: {observed}; {write}"));
            }
        }
        Self { writes: versions }
    }

    /// The first write of a key after a version.
    fn next_write(&self, key: u32, version: Revision) -> Option<(Revision, &'a ClientOperation)> {
        let mut later =
            self.writes.range((key, Revision(version.0 + 1))..=(key, Revision(u64::MAX)));
        later.next().map(|((_, version), write)| (*version, *write))
    }

    /// Whether a read shows a key as it was at the place of the log that it names.
    fn check_read(&self, read: &ClientOperation, violations: &mut Vec<String>) {
        let OperationResult::Read { index, version, .. } = read.result else { return };
        if index < version {
            violations.push(format!("a read shows what comes later: {read}"));
        }
        if let Some((_, missed)) =
            self.next_write(read.key, version).filter(|(next, _)| *next <= index)
        {
            violations.push(format!("a read lacks a write: {missed}; {read}"));
        }
    }

    /// Whether a condition was met where a write was made, and was not where it was refused.
    fn check_cas(
        &self,
        cas: &ClientOperation,
        history: &[ClientOperation],
        violations: &mut Vec<String>,
    ) {
        let next = self.next_write(cas.key, cas.expected);
        match cas.result {
            OperationResult::Written(version) if next.map(|(next, _)| next) != Some(version) => {
                violations
                    .push(format!("a write was made though its condition was not met: {cas}"));
            }
            OperationResult::CasMismatch
                if next.is_none_or(|(_, write)| cas.ended.sequence < write.started.sequence) =>
            {
                // A write whose answer was lost may have been made, and written over before anybody read it.
                let mut others = history.iter().filter(|other| {
                    (other.key, other.result) == (cas.key, OperationResult::Unknown)
                        && other.started.sequence < cas.ended.sequence
                });
                if others.next().is_none() {
                    violations
                        .push(format!("a write was refused though its condition was met: {cas}"));
                }
            }
            _ => {}
        }
    }
}

/// Looks for operations with a place in the log before what was known when they began.
fn check_real_time_order(history: &[ClientOperation], violations: &mut Vec<String>) {
    let mut observed = ObservedProgress::default();
    let mut by_server: BTreeMap<u8, ObservedProgress<'_>> = BTreeMap::new();
    let mut by_start: BTreeMap<(u8, Duration), ObservedProgress<'_>> = BTreeMap::new();
    for operation in history {
        let Some(index) = log_index(operation) else { continue };
        let server = by_server.entry(operation.server).or_default();
        let start = by_start.entry((operation.server, operation.server_started)).or_default();
        let (before, problem) = if operation.kind != KvRequestKind::Stale {
            (observed.latest_before(operation), "an operation missed another")
        } else if operation.started.time < operation.server_started + STARTUP_CATCH_UP {
            (server.latest_before(operation), "a server shows less than before its restart")
        } else {
            (start.latest_before(operation), "a server went back")
        };
        let is_write = operation.kind.is_write();
        if before.is_some_and(|(before, _)| index < before || (is_write && index == before)) {
            let before = before.map(|(_, other)| other.to_string()).unwrap_or_default();
            violations.push(format!("{problem}: {before}; {operation}"));
        }
        observed.add(index, operation);
        // A server that is far behind acknowledges a write that it does not show, once it has waited this long.
        let elapsed = operation.ended.time.saturating_sub(operation.started.time);
        if !is_write || elapsed < LEADER_HOLD {
            server.add(index, operation);
            start.add(index, operation);
        }
    }
}

/// The place of an operation in the log, if it is known.
fn log_index(operation: &ClientOperation) -> Option<Revision> {
    match operation.result {
        OperationResult::Written(version) => Some(version),
        OperationResult::Read { index, .. } => Some(index),
        OperationResult::CasMismatch | OperationResult::NotApplied | OperationResult::Unknown => {
            None
        }
    }
}

/// How far the log is known to have come, and who saw that: each operation here saw more than those that ended before.
#[derive(Default)]
struct ObservedProgress<'a>(Vec<(Revision, &'a ClientOperation)>);

impl<'a> ObservedProgress<'a> {
    fn add(&mut self, index: Revision, operation: &'a ClientOperation) {
        if self.0.last().is_none_or(|(last, _)| *last < index) {
            self.0.push((index, operation));
        }
    }

    /// What was known when an operation began.
    fn latest_before(
        &self,
        operation: &ClientOperation,
    ) -> Option<(Revision, &'a ClientOperation)> {
        let end =
            self.0.partition_point(|(_, one)| one.ended.sequence < operation.started.sequence);
        self.0.get(end.checked_sub(1)?).copied()
    }
}

/// For this time after its start, a server shows only what a leader has brought up to date. Then it shows what is on
/// its disk.
const STARTUP_CATCH_UP: Duration = Duration::from_secs(3);
