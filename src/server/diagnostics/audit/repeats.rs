//! Counts the repeats of recent audit records, so that they share one line.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use lictor_base::model::report::audit::AuditRecord;
use lictor_base::model::time::Rfc3339Time;

/// Maps each recent record, without its time, to its repeats.
#[derive(Default)]
pub(super) struct RepeatCounter(HashMap<AuditRecord, Repeats, RandomState>);

struct Repeats {
    unwritten: Option<AuditRecord>,
    /// Whether the record has occurred since the last call of `forget_idle`.
    is_active: bool,
}

impl RepeatCounter {
    /// Returns a record that is to be written at once, because it is not a repeat.
    pub(super) fn add(&mut self, mut record: AuditRecord) -> Option<AuditRecord> {
        let time = std::mem::take(&mut record.time);
        let Some(repeats) = self.0.get_mut(&record) else {
            if self.0.len() < RECENT_RECORDS_MAX {
                self.0.insert(record.clone(), Repeats { unwritten: None, is_active: false });
            }
            return Some(AuditRecord { time, ..record });
        };
        let record = AuditRecord { time, ..record };
        repeats.is_active = true;
        match &mut repeats.unwritten {
            Some(earlier) => earlier.add_repeat(&record),
            None => repeats.unwritten = Some(record),
        }
        None
    }

    /// Returns one record for the repeats of each change, oldest first.
    pub(super) fn take_repeats(&mut self) -> Vec<AuditRecord> {
        let mut all: Vec<_> = self.0.values_mut().filter_map(|it| it.unwritten.take()).collect();
        all.sort_by_cached_key(|it| -> (Rfc3339Time, String) { (it.time, it.change.to_string()) });
        all
    }

    pub(super) fn forget_idle(&mut self) {
        self.0.retain(|_, repeats| std::mem::take(&mut repeats.is_active));
        self.0.shrink_to_fit();
    }
}

/// The repeats of further records get their own lines.
const RECENT_RECORDS_MAX: usize = 2_048;
