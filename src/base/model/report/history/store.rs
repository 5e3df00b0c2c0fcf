//! Holds one server's events within a limit on their size and age.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::model::check::FIRST_RUN_MAX;
use crate::model::limits::{HISTORY_EVENTS_MAX, HISTORY_STEPS_MAX};
use crate::model::name::ServiceName;
use crate::model::report::history::trim::select_events;
use crate::model::report::history::{EventKind, HistoryExtract, HistoryQuery, ServiceEvent};
use crate::model::time::Now;

#[derive(Default)]
pub struct HistoryStore {
    histories: BTreeMap<Option<ServiceName>, ServiceHistory>,
    /// The end of each period of recording, by its start.
    pub coverage: BTreeMap<Now, Now>,
    bytes: usize,
    bytes_max: usize,
}

/// The events of one service in the order of recording, each with its encoded size.
#[derive(Default)]
struct ServiceHistory(VecDeque<(Arc<ServiceEvent>, usize)>);

impl HistoryStore {
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub fn insert(&mut self, event: Arc<ServiceEvent>, bytes: usize) {
        self.histories.entry(event.service.clone()).or_default().0.push_back((event, bytes));
        self.bytes += bytes;
        if self.bytes_max < self.bytes {
            // Eviction visits every event, so make room for many.
            self.evict(self.bytes_max / 4 * 3);
        }
    }

    pub fn events(&self) -> impl Iterator<Item = &Arc<ServiceEvent>> {
        self.histories.values().flat_map(ServiceHistory::events)
    }

    pub fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.histories.keys().flatten()
    }

    /// Returns the service's latest event that has counts.
    #[must_use]
    pub fn latest_step(&self, service: &ServiceName) -> Option<&ServiceEvent> {
        self.histories.get(&Some(service.clone()))?.latest_step()
    }

    /// Returns the removal of the service's last instance, unless it has returned or was dismissed.
    #[must_use]
    pub fn find_vanishing(&self, service: &ServiceName) -> Option<&ServiceEvent> {
        self.latest_step_or_dismissal(service).filter(|it| is_removal(it))
    }

    /// Returns the dismissal of a service that has not returned since.
    #[must_use]
    pub fn find_dismissal(&self, service: &ServiceName) -> Option<&ServiceEvent> {
        self.latest_step_or_dismissal(service).filter(|it| it.kind == EventKind::Dismissed)
    }

    /// Returns whether the service's instances have together been out of DNS for longer than one
    /// may take to start. A short absence from the catalog, as in a restart loop, only pauses the
    /// count.
    #[must_use]
    pub fn has_lasting_outage(&self, service: &ServiceName, now: Now) -> bool {
        let events = self.histories.get(&Some(service.clone())).into_iter();
        let events = events.flat_map(ServiceHistory::events).rev().take(HISTORY_EVENTS_MAX);
        let mut end = now;
        let mut outage = Duration::ZERO;
        for (start, counts) in events.filter_map(|it| Some((it.at.time, it.counts?))) {
            let length = std::mem::replace(&mut end, start).since(start);
            if counts.in_dns == 0 && counts.maintenance < counts.instances {
                outage += length;
            } else if counts.instances != 0 || RESTART_DELAY_MAX < length {
                break;
            }
        }
        FIRST_RUN_MAX <= outage
    }

    fn latest_step_or_dismissal(&self, service: &ServiceName) -> Option<&ServiceEvent> {
        let mut events = self.histories.get(&Some(service.clone()))?.events();
        events.rfind(|it| it.counts.is_some() || it.kind == EventKind::Dismissed).map(AsRef::as_ref)
    }

    /// Removes what happened before `cutoff`, except for the event that gives an existing service's
    /// counts at that time. Returns whether it removed any event.
    pub fn expire(&mut self, cutoff: Now) -> bool {
        self.coverage.retain(|_, end| cutoff < *end);
        for ServiceHistory(events) in self.histories.values_mut() {
            let old = events.iter().take_while(|(it, _)| it.at.time < cutoff).count();
            let anchor = events.drain(..old).rfind(|(it, _)| it.counts.is_some());
            if let Some(anchor) = anchor.filter(|(it, _)| !is_removal(it)) {
                events.push_front(anchor);
            }
        }
        let before = self.bytes;
        self.release_unused_memory();
        self.bytes < before
    }

    /// Makes a period unknown.
    pub fn remove_coverage(&mut self, gap: &Range<Now>) {
        let parts = self
            .coverage
            .iter()
            .flat_map(|(&start, &end)| [(start, end.min(gap.start)), (start.max(gap.end), end)]);
        self.coverage = parts.filter(|(start, end)| start < end).collect();
    }

    /// `is_listed` selects the services of a query that names none.
    pub fn extract(
        &self,
        query: &HistoryQuery,
        is_listed: impl Fn(&ServiceName) -> bool,
    ) -> HistoryExtract {
        let events =
            self.histories.get(&query.service).into_iter().flat_map(ServiceHistory::events);
        let (leaderless, events): (Vec<_>, Vec<_>) = events.partition(|it| it.is_leader_loss());
        let events = events.into_iter().filter(|it| query.from <= it.at.time);
        let (events, is_truncated) = limit_count(events, HISTORY_EVENTS_MAX);
        let mut extract = HistoryExtract {
            coverage: self.coverage.clone().into_iter().collect(),
            leaderless: leaderless.iter().map(|it| it.at.time).collect(),
            steps: BTreeMap::new(),
            events: events.into_iter().cloned().collect(),
            is_truncated,
        };
        let selected = self.histories.iter().filter_map(|(name, history)| {
            let name = name.as_ref()?;
            let is_selected = match &query.service {
                Some(only) => only == name,
                None => {
                    is_listed(name)
                        || ((!history.is_finished_job() || history.has_outage())
                            && query.from <= history.latest_step()?.at.time)
                }
            };
            is_selected.then_some((name, history))
        });
        let mut selected: Vec<_> = selected.collect();
        selected.sort_by_key(|(_, history)| history.0.len());
        let mut remaining = HISTORY_STEPS_MAX;
        for (waiting, (name, history)) in (1..=selected.len()).rev().zip(selected) {
            let steps: Vec<_> = history.events().filter(|it| it.counts.is_some()).collect();
            // One earlier step gives the counts at the start of the period.
            let first = steps.iter().rposition(|it| it.at.time <= query.from).unwrap_or(0);
            let (steps, is_truncated) =
                limit_count(steps.into_iter().skip(first), remaining.div_ceil(waiting));
            let steps: Vec<_> = steps.iter().filter_map(|it| Some((it.at, it.counts?))).collect();
            remaining -= steps.len();
            extract.is_truncated |= is_truncated;
            extract.steps.extend((!steps.is_empty()).then(|| (name.clone(), steps)));
        }
        extract
    }

    /// Divides `remaining` bytes with max-min fairness, so that only the largest histories lose
    /// events. Finished jobs have one share together, because each may have a new name.
    fn evict(&mut self, mut remaining: usize) {
        let (mut jobs, others): (Vec<_>, Vec<_>) =
            self.histories.values_mut().partition(|it| it.is_finished_job());
        jobs.sort_by_cached_key(|it| it.latest_step().map(|last| last.at));
        let mut groups: Vec<_> = others.into_iter().map(|it| vec![it]).chain([jobs]).collect();
        let size_of =
            |group: &[&mut ServiceHistory]| group.iter().map(|it| it.bytes()).sum::<usize>();
        groups.sort_by_cached_key(|group| size_of(group));
        for (waiting, group) in (1..=groups.len()).rev().zip(groups) {
            let mut size = size_of(&group);
            for history in group {
                size -= history.bytes();
                history.trim((remaining / waiting).saturating_sub(size));
                size += history.bytes();
            }
            remaining -= size;
        }
        self.release_unused_memory();
    }

    fn release_unused_memory(&mut self) {
        self.histories.retain(|_, ServiceHistory(events)| {
            events.shrink_to(events.len() * 2);
            !events.is_empty()
        });
        self.bytes = self.histories.values().map(ServiceHistory::bytes).sum();
    }
}

impl ServiceHistory {
    fn events(&self) -> impl DoubleEndedIterator<Item = &Arc<ServiceEvent>> {
        self.0.iter().map(|(event, _)| event)
    }

    fn latest_step(&self) -> Option<&ServiceEvent> {
        self.events().rfind(|it| it.counts.is_some()).map(AsRef::as_ref)
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(|(_, bytes)| bytes).sum()
    }

    fn trim(&mut self, bytes_max: usize) {
        let events: Vec<_> = self.0.iter().map(|(event, bytes)| (&**event, *bytes)).collect();
        let mut selected = select_events(&events, bytes_max).into_iter();
        self.0.retain(|_| selected.next().unwrap_or_default());
    }

    fn has_outage(&self) -> bool {
        let steps = || self.events().filter_map(|it| Some((it.at.time, it.counts?)));
        // The reader's `only_passing` may exclude the instances that warn.
        let down = steps()
            .zip(steps().skip(1))
            .filter(|((_, it), _)| it.in_dns + it.starting == it.warning && 0 < it.instances);
        OUTAGE_MIN <= down.map(|((start, _), (end, _))| end.since(start)).sum::<Duration>()
    }

    fn is_finished_job(&self) -> bool {
        let is_routine = |it: &Arc<ServiceEvent>| {
            matches!(it.kind, EventKind::Entered | EventKind::Left | EventKind::Changed)
        };
        self.0.len() <= JOB_EVENTS_MAX
            && self.events().all(is_routine)
            && self.events().next().zip(self.latest_step()).is_some_and(|(first, last)| {
                is_removal(last) && last.at.time.since(first.at.time) < JOB_LIFETIME_MAX
            })
    }
}

/// Returns at most `count_max` of the events, newest first, and whether that has omitted any.
fn limit_count<'a>(
    events: impl Iterator<Item = &'a Arc<ServiceEvent>>,
    count_max: usize,
) -> (Vec<&'a ServiceEvent>, bool) {
    let events: Vec<_> = events.map(|it| (&**it, 1)).collect();
    let selected = events.iter().zip(select_events(&events, count_max)).rev();
    let selected = selected.filter_map(|((event, _), is_selected)| is_selected.then_some(*event));
    (selected.collect(), count_max < events.len())
}

fn is_removal(event: &ServiceEvent) -> bool {
    event.counts.is_some_and(|it| it.instances == 0)
}

/// The longest backoff of common supervisors.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(300);

/// The list of outages omits a service that was down for less time.
pub const OUTAGE_MIN: Duration = Duration::from_secs(10);

const JOB_LIFETIME_MAX: Duration = Duration::from_secs(3_600);

/// A name with more events has its own share, so that it cannot evict those of jobs.
const JOB_EVENTS_MAX: usize = 100;
