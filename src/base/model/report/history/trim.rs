//! Selects the events of one service that remain when they do not all fit into the store or a response.

use std::collections::BTreeMap;

use crate::model::report::history::report::AvailabilityState;
use crate::model::report::history::store::OUTAGE_MIN;
use crate::model::report::history::{EventKind, InstanceCounts, ServiceEvent};
use crate::model::report::recent_changes::is_flapping;

/// The order in which older events remain.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Importance {
    Outage,
    /// A problem, or a change of an instance that flaps.
    Symptom,
    Routine,
}

/// Takes events with their sizes, oldest first, and returns for each whether it remains.
///
/// The newest events get half of `budget`, so that the present is always complete.
pub(super) fn select_events(events: &[(&ServiceEvent, usize)], budget: usize) -> Vec<bool> {
    if events.iter().map(|(_, size)| size).sum::<usize>() <= budget {
        return vec![true; events.len()];
    }
    let ranks = rank_events(events);
    let mut selected = vec![false; events.len()];
    let mut used = 0;
    let newest_bytes = events.last().map_or(0, |(_, size)| *size).max(budget / 2).min(budget);
    for (limit, least) in [
        (newest_bytes, Importance::Routine),
        (budget, Importance::Outage),
        (budget, Importance::Symptom),
        (budget, Importance::Routine),
    ] {
        for (((_, size), rank), is_selected) in events.iter().zip(&ranks).zip(&mut selected).rev() {
            if *is_selected || least < *rank {
                continue;
            }
            if limit < used + size {
                break;
            }
            *is_selected = true;
            used += size;
        }
    }
    selected
}

fn rank_events(events: &[(&ServiceEvent, usize)]) -> Vec<Importance> {
    let mut failures = BTreeMap::<_, Vec<_>>::new();
    for (event, _) in events.iter().filter(|(it, _)| it.kind == EventKind::Left) {
        failures.entry((&event.node, &event.id)).or_default().push(event.at.time);
    }
    failures.retain(|_, times| is_flapping(times));
    // A step's state lasts until the next one that remains. Each change of the state after an
    // important step is therefore as important, until the service is up again.
    let mut inherited = Importance::Routine;
    let mut previous = None;
    let rank = |(index, (event, _)): (usize, &(&ServiceEvent, usize))| {
        let Some(counts) = event.counts else { return Importance::Symptom };
        let state = (counts.state(), counts.is_down());
        let before = previous.replace(state);
        let is_new_outage = counts.is_down() && before.is_none_or(|(_, was_down)| !was_down);
        let own = if is_new_outage && is_lasting(event, events.get(index..).unwrap_or_default()) {
            Importance::Outage
        } else if failures.contains_key(&(&event.node, &event.id)) {
            Importance::Symptom
        } else {
            Importance::Routine
        };
        let rank = if before == Some(state) { own } else { own.min(inherited) };
        let is_up = state == (AvailabilityState::Up, false);
        inherited = if is_up { Importance::Routine } else { inherited.min(own) };
        rank
    };
    events.iter().enumerate().map(rank).collect()
}

fn is_lasting(start: &ServiceEvent, later: &[(&ServiceEvent, usize)]) -> bool {
    let end = later.iter().find(|(it, _)| it.counts.is_some_and(|it| !it.is_down()));
    end.is_none_or(|(end, _)| OUTAGE_MIN <= end.at.time.since(start.at.time))
}

impl InstanceCounts {
    /// The reader's `only_passing` may exclude the instances that warn.
    fn is_down(self) -> bool {
        self.in_dns <= self.warning
    }
}
