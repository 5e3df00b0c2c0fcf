//! Stores the latest lookup of each name by each consumer, and evicts the oldest at its limits.

use std::collections::BTreeMap;

use crate::model::limits::SERVICE_CONSUMERS_MAX;
use crate::model::report::consumers::{Consumer, ConsumerOrigin, ConsumerRecord, LookupName};
use crate::model::time::Now;

pub(super) struct ConsumerTable {
    /// Each list is sorted by consumer.
    names: BTreeMap<LookupName, Vec<ConsumerEntry>>,
    count: usize,
    count_max: usize,
}

struct ConsumerEntry {
    consumer: Consumer,
    last_seen: Now,
    /// The number of blocking queries in progress.
    watches: u32,
}

impl ConsumerEntry {
    /// Entries with a lower rank are evicted first. Addresses precede nodes, because they can be
    /// forged.
    fn rank(&self) -> (bool, bool, Now) {
        (0 < self.watches, matches!(self.consumer.origin, ConsumerOrigin::Node(_)), self.last_seen)
    }
}

impl ConsumerTable {
    pub(super) fn new(count_max: usize) -> Self {
        Self { names: BTreeMap::new(), count: 0, count_max }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.count_max);
    }

    /// Returns whether other entries were evicted.
    pub(super) fn record(
        &mut self,
        name: &LookupName,
        consumer: &Consumer,
        time: Now,
        watches: i32,
    ) -> bool {
        let entries = self.names.entry(name.clone()).or_insert_with(|| Vec::with_capacity(1));
        let position =
            entries.binary_search_by(|it| it.consumer.cmp(consumer)).unwrap_or_else(|position| {
                entries.insert(
                    position,
                    ConsumerEntry { consumer: consumer.clone(), last_seen: time, watches: 0 },
                );
                self.count += 1;
                position
            });
        if let Some(entry) = entries.get_mut(position) {
            entry.last_seen = entry.last_seen.max(time);
            entry.watches = entry.watches.saturating_add_signed(watches);
        }
        if SERVICE_CONSUMERS_MAX < entries.len() {
            self.count -= evict_quarter(&mut [entries]);
        } else if self.count_max < self.count {
            self.count -= evict_quarter(&mut self.names.values_mut().collect::<Vec<_>>());
            self.names.retain(|_, entries| !entries.is_empty());
        } else {
            return false;
        }
        true
    }

    pub(super) fn list(
        &self,
        is_selected: impl Fn(&LookupName) -> bool,
        now: Now,
    ) -> Vec<ConsumerRecord> {
        let selected = self.names.iter().filter(|(name, _)| is_selected(name));
        let records = selected.flat_map(|(name, entries)| {
            entries.iter().map(|it| ConsumerRecord {
                name: name.clone(),
                consumer: it.consumer.clone(),
                age: (it.watches == 0).then(|| now.since(it.last_seen)),
            })
        });
        records.collect()
    }
}

/// Evicts many entries at once, so that the cost per insertion is constant. Returns their number.
fn evict_quarter(lists: &mut [&mut Vec<ConsumerEntry>]) -> usize {
    let entries = lists.iter().flat_map(|list| list.iter());
    let mut ranks: Vec<_> = entries.map(ConsumerEntry::rank).zip(0_usize..).collect();
    let count = ranks.len() / 4;
    let cutoff = *ranks.select_nth_unstable(count).1;
    let mut position = 0;
    for list in lists {
        list.retain(|entry| {
            position += 1;
            cutoff <= (entry.rank(), position - 1)
        });
        list.shrink_to_fit();
    }
    count
}
