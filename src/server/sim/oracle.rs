//! Checks a history of KV client operations for linearizability.
//!
//! Every write has a Raft log index, which is also its key's new version, and every read reports
//! the index that its server had applied. A history is therefore linearizable if no operation has a
//! lower index than one that completed before it started. A `?stale` read may be outdated, but it
//! must match the state at the index that it reports, and that index must never decrease on one
//! server.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::number::Revision;

use crate::sim::client::KvRequestKind;
use crate::sim::history::{ClientOperation, OperationResult};
use crate::sim::servers::LEADER_HOLD;

/// Returns all violations in `history`, which must be sorted by completion time.
pub(super) fn find_violations(history: &[ClientOperation]) -> Vec<String> {
    let mut violations = Vec::new();
    let versions = KeyVersions::from_history(history, &mut violations);
    for operation in history {
        versions.check_read(operation, &mut violations);
        if operation.kind == KvRequestKind::Cas {
            versions.check_cas(operation, history, &mut violations);
        }
    }
    check_indexes_never_decrease(history, &mut violations);
    violations
}

/// The known versions of each key.
struct KeyVersions<'a> {
    /// The write that produced each (key, version) pair.
    writes: BTreeMap<(u32, Revision), &'a ClientOperation>,
}

impl<'a> KeyVersions<'a> {
    /// Collects all writes that are known to have been applied: those that were acknowledged, and
    /// those whose value a later read returned.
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
                violations
                    .push(format!("a read returned a value that was never written: {operation}"));
                continue;
            };
            if matches!(write.result, OperationResult::NotApplied | OperationResult::CasMismatch) {
                violations.push(format!("a rejected write was applied: {write}; {operation}"));
            }
            if operation.ended.sequence < write.started.sequence {
                violations
                    .push(format!("a value was read before it was written: {operation}; {write}"));
            }
            if *version_by_value.entry(value).or_insert(version) != version {
                violations.push(format!("a write has two log indexes: {write}; {operation}"));
            }
            let observed: &mut &ClientOperation =
                versions.entry((operation.key, version)).or_insert(write);
            if observed.value != value {
                violations.push(format!("two writes have the same log index: {observed}; {write}"));
            }
        }
        Self { writes: versions }
    }

    /// Returns the first known write to `key` after `version`.
    fn next_write(&self, key: u32, version: Revision) -> Option<(Revision, &'a ClientOperation)> {
        let mut later =
            self.writes.range((key, Revision(version.0 + 1))..=(key, Revision(u64::MAX)));
        later.next().map(|((_, version), write)| (*version, *write))
    }

    /// Checks that a read returned the key's value as of the log index that it reported.
    fn check_read(&self, read: &ClientOperation, violations: &mut Vec<String>) {
        let OperationResult::Read { index, version, .. } = read.result else { return };
        if index < version {
            violations.push(format!("a read returned a version beyond its index: {read}"));
        }
        if let Some((_, missed)) =
            self.next_write(read.key, version).filter(|(next, _)| *next <= index)
        {
            violations.push(format!("a read missed a write: {missed}; {read}"));
        }
    }

    /// Checks that a CAS write was applied if and only if its condition held.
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
                    .push(format!("a write was applied although its condition was not met: {cas}"));
            }
            OperationResult::CasMismatch
                if next.is_none_or(|(_, write)| cas.ended.sequence < write.started.sequence) =>
            {
                // The mismatch may still be correct: a write with an unknown outcome may have
                // changed the key's version without any client reading its value.
                let mut others = history.iter().filter(|other| {
                    (other.key, other.result) == (cas.key, OperationResult::Unknown)
                        && other.started.sequence < cas.ended.sequence
                });
                if others.next().is_none() {
                    violations.push(format!(
                        "a write was rejected although its condition was met: {cas}"
                    ));
                }
            }
            _ => {}
        }
    }
}

/// Reports each operation that has a lower Raft log index than one that completed before it
/// started.
fn check_indexes_never_decrease(history: &[ClientOperation], violations: &mut Vec<String>) {
    let mut observed = ObservedProgress::default();
    let mut by_server: BTreeMap<u8, ObservedProgress<'_>> = BTreeMap::new();
    let mut by_start: BTreeMap<(u8, Duration), ObservedProgress<'_>> = BTreeMap::new();
    for operation in history {
        let Some(index) = log_index(operation) else { continue };
        let server = by_server.entry(operation.server).or_default();
        let start = by_start.entry((operation.server, operation.server_started)).or_default();
        let (before, problem) = if operation.kind != KvRequestKind::Stale {
            (observed.highest_index_before(operation), "an operation missed another")
        } else if operation.started.time < operation.server_started + STARTUP_CATCH_UP
            && !operation.disk_had_failed
        {
            (
                server.highest_index_before(operation),
                "a server's index is lower than before its restart",
            )
        } else {
            (start.highest_index_before(operation), "a server's index decreased")
        };
        let is_write = operation.kind.is_write();
        if before.is_some_and(|(before, _)| index < before || (is_write && index == before)) {
            let before = before.map_or_default(|(_, other)| other.to_string());
            violations.push(format!("{problem}: {before}; {operation}"));
        }
        observed.record_if_highest_index(index, operation);
        // A server normally applies a write locally before acknowledging it, but stops waiting
        // after `LEADER_HOLD`. A write that took that long therefore does not prove that the server
        // has reached its index.
        let elapsed = operation.ended.time.saturating_sub(operation.started.time);
        if !is_write || elapsed < LEADER_HOLD {
            server.record_if_highest_index(index, operation);
            start.record_if_highest_index(index, operation);
        }
    }
}

/// Returns the log index of an operation, if it is known.
fn log_index(operation: &ClientOperation) -> Option<Revision> {
    match operation.result {
        OperationResult::Written(version) => Some(version),
        OperationResult::Read { index, .. } => Some(index),
        OperationResult::CasMismatch | OperationResult::NotApplied | OperationResult::Unknown => {
            None
        }
    }
}

/// Tracks the highest Raft log index that clients have seen over time. Lists each operation that
/// set a new maximum, with its index, in order of completion.
#[derive(Default)]
struct ObservedProgress<'a>(Vec<(Revision, &'a ClientOperation)>);

impl<'a> ObservedProgress<'a> {
    fn record_if_highest_index(&mut self, index: Revision, operation: &'a ClientOperation) {
        if self.0.last().is_none_or(|(last, _)| *last < index) {
            self.0.push((index, operation));
        }
    }

    /// Returns the highest log index observed before `operation` started, and the operation that
    /// observed it.
    fn highest_index_before(
        &self,
        operation: &ClientOperation,
    ) -> Option<(Revision, &'a ClientOperation)> {
        let end =
            self.0.partition_point(|(_, one)| one.ended.sequence < operation.started.sequence);
        self.0.get(end.checked_sub(1)?).copied()
    }
}

/// For this long after a restart, a server serves reads only once it has caught up with a leader.
/// Afterwards it may serve the data on its disk, which can be older than what it served before the
/// restart. A server whose disk has failed cannot catch up, so it serves that data at once.
const STARTUP_CATCH_UP: Duration = Duration::from_secs(3);
