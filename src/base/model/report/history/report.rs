//! Merges the servers' extracts into the response of `/v1/catalog/history`.

use std::cmp::max_by_key;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::check::FIRST_RUN_MAX;
use crate::model::limits::HISTORY_EVENTS_MAX;
use crate::model::name::ServiceName;
use crate::model::report::history::{
    EventKind, EventPosition, HistoryExtract, InstanceCounts, ServiceEvent,
};
use crate::model::time::Now;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HistoryReport {
    pub from: String,
    pub until: String,
    /// The servers whose records are missing.
    pub unanswered: Vec<String>,
    pub is_truncated: bool,
    pub services: Vec<Availability>,
    pub events: Vec<ReportedEvent>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
}

/// A period in which no server was both recording and in contact with a leader.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Gap {
    pub from: String,
    pub seconds: f64,
    /// Whether a server was running without a leader. A cluster without a running server has no
    /// leader either, so this describes the whole gap. Only the report on all services sets it.
    pub is_leaderless: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Availability {
    pub service: String,
    /// The time without an instance in DNS, which includes `maintenance_seconds`.
    pub down_seconds: f64,
    pub maintenance_seconds: f64,
    pub unknown_seconds: f64,
    /// Contiguous, oldest first.
    pub periods: Vec<Period>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Period {
    pub from: String,
    pub seconds: f64,
    pub state: AvailabilityState,
    #[serde(flatten)]
    pub counts: InstanceCounts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AvailabilityState {
    Up,
    Degraded,
    Down,
    /// All instances are in maintenance.
    Maintenance,
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReportedEvent {
    pub time: String,
    pub kind: EventKind,
    pub node: String,
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(flatten)]
    pub counts: InstanceCounts,
    pub subject: String,
    pub cause: String,
    pub source: Option<String>,
    #[serde(rename = "AccessorID")]
    pub accessor: Option<String>,
}

type Steps = BTreeMap<EventPosition, InstanceCounts>;

impl HistoryReport {
    #[must_use]
    pub fn merge(extracts: Vec<HistoryExtract>, window: &Range<Now>) -> Self {
        let is_truncated = extracts.iter().any(|it| it.is_truncated);
        let mut coverage = Vec::new();
        let mut leaderless = Vec::new();
        let mut events = Vec::new();
        let mut steps = BTreeMap::<ServiceName, Steps>::new();
        for extract in extracts {
            coverage.extend(extract.coverage);
            leaderless.extend(extract.leaderless);
            events.extend(extract.events);
            for (service, more) in extract.steps {
                let steps = steps.entry(service).or_default();
                // An older server has the same step with fewer counts.
                for (at, counts) in more {
                    let known = steps.entry(at).or_insert(counts);
                    *known = max_by_key(*known, counts, |it| (it.starting, it.warning, it.failing));
                }
            }
        }
        coverage.sort_unstable();
        coverage.dedup_by(|next, kept| {
            let is_overlapping = next.0 <= kept.1;
            if is_overlapping {
                kept.1 = kept.1.max(next.1);
            }
            is_overlapping
        });
        let ends = coverage.iter().skip(1).map(|it| it.0).chain([window.end]);
        let gaps = coverage.iter().zip(ends).map(|(&(_, start), end)| Gap {
            from: start.max(window.start).to_string(),
            seconds: end.since(start.max(window.start)).as_secs_f64(),
            is_leaderless: leaderless.iter().any(|it| (start..end).contains(it)),
        });
        let mut older = merge_events(events, &steps);
        Self {
            from: window.start.to_string(),
            until: window.end.to_string(),
            unanswered: Vec::new(),
            gaps: gaps.filter(|it| GAP_SECONDS_MIN <= it.seconds).collect(),
            events: older.split_off(older.len().saturating_sub(HISTORY_EVENTS_MAX)),
            is_truncated: is_truncated || !older.is_empty(),
            services: steps
                .iter()
                .map(|(name, steps)| {
                    Availability::new(name, split_into_periods(steps, &coverage, window))
                })
                .collect(),
        }
    }
}

impl Availability {
    fn new(service: &ServiceName, periods: Vec<Period>) -> Self {
        let total = |states: &[AvailabilityState]| {
            let selected = periods.iter().filter(|it| states.contains(&it.state));
            selected.fold(0.0, |sum, it| sum + it.seconds * 1e3).round() / 1e3
        };
        Self {
            service: service.to_string(),
            down_seconds: total(&[AvailabilityState::Down, AvailabilityState::Maintenance]),
            maintenance_seconds: total(&[AvailabilityState::Maintenance]),
            unknown_seconds: total(&[AvailabilityState::Unknown]),
            periods,
        }
    }
}

impl InstanceCounts {
    pub(super) fn state(self) -> AvailabilityState {
        match (self.in_dns, self.in_dns.saturating_add(self.maintenance) < self.instances) {
            (0, false) if 0 < self.maintenance => AvailabilityState::Maintenance,
            (0, _) => AvailabilityState::Down,
            (_, false) if self.failing == 0 => AvailabilityState::Up,
            _ => AvailabilityState::Degraded,
        }
    }
}

/// Leaves out the events that repeat what another server has already reported.
fn merge_events(
    mut events: Vec<ServiceEvent>,
    steps: &BTreeMap<ServiceName, Steps>,
) -> Vec<ReportedEvent> {
    // An older server has the same event with fewer fields, and may give it a lower number.
    events.sort_by_key(|it| (it.at, it.eligibility.is_none()));
    let mut problems = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let reported = events.into_iter().filter_map(|event| {
        let steps = event.service.as_ref().and_then(|name| steps.get(name));
        let before = steps.and_then(|it| it.range(..event.at).next_back()).map(|(_, it)| *it);
        let is_repeated = match event.problem_key() {
            Some(key) => problems.insert(key, event.kind) == Some(event.kind),
            None if event.kind == EventKind::Observed
                && event.by.is_none()
                && event.counts == before =>
            {
                true
            }
            None => {
                let subject = event.node.clone().map(|it| (it, event.id.clone())).ok_or(event.kind);
                !seen.insert((event.at.time, event.at.revision, subject))
            }
        };
        (!is_repeated).then(|| ReportedEvent {
            time: event.at.time.to_string(),
            kind: event.kind,
            counts: event.counts.or(before).unwrap_or_default(),
            subject: event.describe_subject(),
            cause: event.describe_cause(),
            source: event.by.as_ref().map(|by| by.source.as_str().to_owned()),
            accessor: event.by.and_then(|by| Some(by.accessor?.to_string())),
            node: event.node.map_or_default(|it| it.to_string()),
            id: event.id,
        })
    });
    reported.collect()
}

/// `coverage` must be sorted and must not overlap.
fn split_into_periods(steps: &Steps, coverage: &[(Now, Now)], window: &Range<Now>) -> Vec<Period> {
    // The leader's clock may have been ahead, so the latest step applies by the end of the window.
    let latest = window.end.before(Duration::from_millis(1));
    let mut counts: BTreeMap<_, _> =
        steps.iter().map(|(at, counts)| (at.time.min(latest), *counts)).collect();
    // A service's availability begins with its first result, or when that is overdue.
    let overdue = counts.keys().next().map_or(latest, |first| first.after(FIRST_RUN_MAX));
    while let Some(first) = counts
        .first_entry()
        .filter(|it| *it.key() < overdue && it.get().starting == it.get().instances.max(1))
    {
        let starting = first.remove();
        if counts.range(..=overdue).next().is_none() {
            counts.insert(overdue, starting);
        }
    }
    let counts_at = |time| {
        let span = coverage.get(coverage.partition_point(|(_, end)| *end <= time))?;
        counts.range(..=time).next_back().filter(|_| span.0 <= time).map(|(_, it)| *it)
    };
    let times = coverage.iter().flat_map(|span| [span.0, span.1]).chain(counts.keys().copied());
    let times: BTreeSet<_> = times.filter(|it| window.contains(it)).chain([window.start]).collect();
    let mut starts: Vec<_> = times.into_iter().map(|time| (time, counts_at(time))).collect();
    starts.dedup_by_key(|(_, counts)| *counts);
    let ends = starts.iter().skip(1).map(|(time, _)| *time).chain([window.end]);
    let periods = starts.iter().zip(ends).map(|(&(start, counts), end)| Period {
        from: start.to_string(),
        seconds: end.since(start).as_secs_f64(),
        state: counts.map_or(AvailabilityState::Unknown, InstanceCounts::state),
        counts: counts.unwrap_or_default(),
    });
    periods.collect()
}

/// The coverage is sampled, so a shorter gap may be only an election.
const GAP_SECONDS_MIN: f64 = 4.0;
