//! Holds a server's history in memory, together with the lines that its file still lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::report::history::{
    EventKind, EventPosition, HistoryStore, ProblemKey, ServiceEvent,
};
use lictor_base::model::report::recent_changes::RecentChange;
use lictor_base::model::time::Now;
use lictor_state::catalog::history::{CatalogVersion, EventDeriver};

use crate::diagnostics::history::file::{HistoryRecord, read_records};

#[derive(Default)]
pub(super) struct RecorderState {
    pub(super) store: HistoryStore,
    pub(super) unsaved: Vec<u8>,
    pub(super) needs_rewrite: bool,
    /// The bytes that may be appended to the file before it must be compacted.
    pub(super) room: usize,
    /// Why the file could not be read. It must then not be replaced.
    pub(super) read_error: Option<String>,
    pub(super) deriver: EventDeriver,
    /// The last event that an earlier process has recorded, until the Raft log is replayed up to it.
    replay_until: Option<EventPosition>,
    /// The start and the end of the current period of recording.
    period: Option<(Now, Now)>,
    /// The time up to which the file covers that period.
    saved_until: Now,
    /// Since when the server has had no leader, and whether an event says so.
    leaderless: Option<(Now, bool)>,
    /// The events that started the current problems.
    problems: BTreeMap<ProblemKey, Arc<ServiceEvent>>,
}

impl RecorderState {
    /// Also returns the saved changes of the catalog and of the members.
    pub(super) fn load(path: Option<&Path>, bytes_max: usize) -> (Self, [Vec<RecentChange>; 2]) {
        let mut state =
            Self { store: HistoryStore::new(bytes_max), needs_rewrite: true, ..Self::default() };
        let mut catalog = Vec::new();
        let mut members = Vec::new();
        // The file is in chronological order, so intact lines enclose the time of a damaged one.
        let mut latest = Now(0);
        let mut is_damaged = false;
        let mut gaps = Vec::new();
        let visit = |record, bytes| {
            let time = match record {
                Some(HistoryRecord::Event(event)) => {
                    let time = event.at.time;
                    state.insert(event, bytes);
                    time
                }
                Some(HistoryRecord::Coverage(start, end)) => {
                    state.store.coverage.insert(start, end);
                    end
                }
                Some(HistoryRecord::Catalog(entry)) => return catalog.push(entry),
                Some(HistoryRecord::Member(entry)) => return members.push(entry),
                None => {
                    is_damaged = true;
                    return;
                }
            };
            gaps.extend(std::mem::take(&mut is_damaged).then_some(latest..time));
            latest = time;
        };
        if let Some(Err(error)) = path.map(|path| read_records(path, visit)) {
            state.read_error = Some(error.to_string());
        } else if is_damaged
            && latest == Now(0)
            && let Some(path) = path
        {
            let mut aside = path.with_extension("damaged");
            let mut copies = 1;
            while aside.exists() {
                copies += 1;
                aside = path.with_extension(format!("damaged.{copies}"));
            }
            tracing::warn!(to = %aside.display(), "moving the history of services, which has no readable line");
            state.read_error = fs_err::rename(path, aside).err().map(|error| error.to_string());
        } else if is_damaged || !gaps.is_empty() {
            tracing::warn!("skipped damaged lines in the history of services");
        }
        for gap in gaps {
            state.store.remove_coverage(&gap);
        }
        let last = state.store.events().map(|it| it.at).max_by_key(|at| at.revision);
        state.replay_until = Some(last.unwrap_or_default());
        (state, [catalog, members])
    }

    pub(super) fn record(&mut self, event: ServiceEvent) {
        let event = Arc::new(event);
        let bytes = self.save(&HistoryRecord::Event(Arc::clone(&event)));
        self.insert(event, bytes);
    }

    /// Queues a line for the file, and returns its length.
    pub(super) fn save(&mut self, record: &HistoryRecord) -> usize {
        let bytes = record.encode(&mut self.unsaved);
        self.room = self.room.saturating_sub(bytes);
        self.needs_rewrite |= self.room == 0;
        if self.needs_rewrite {
            self.unsaved.clear();
        }
        bytes
    }

    pub(super) fn record_version(&mut self, version: &CatalogVersion) {
        let mut events = self.deriver.advance(version);
        if let Some(last) = self.replay_until {
            // A newer command can have a lower revision if a recovery has lost the end of the log.
            if version.at.revision < last.revision && version.at.time <= last.time {
                return;
            }
            self.replay_until = None;
            let services: BTreeSet<_> =
                self.deriver.services().chain(self.store.services()).collect();
            let observed = services.into_iter().filter_map(|name| {
                let recorded = self.store.latest_step(name).and_then(|it| it.counts);
                Some(self.deriver.observe(name))
                    .filter(|it| it.counts != Some(recorded.unwrap_or_default()))
            });
            events = observed.collect();
        }
        for mut event in events {
            // Keep the events in order although a new leader's clock may be behind.
            if let Some(previous) = event.service.as_ref().and_then(|it| self.store.latest_step(it))
                && previous.at.time.since(event.at.time) < CLOCK_SKEW_MAX
            {
                event.at.time = event.at.time.max(previous.at.time);
            }
            self.record(event);
        }
    }

    /// Extends the period of recording while there is a leader, and ends it when that is lost.
    pub(super) fn record_leadership(&mut self, has_leader: bool, now: Now) {
        if !has_leader {
            let (since, is_recorded) = self.leaderless.get_or_insert((now, false));
            if !*is_recorded && ELECTION_TIME_MAX <= now.since(*since) {
                *is_recorded = true;
                let at = EventPosition { time: now, ..EventPosition::default() };
                self.save_coverage(Duration::ZERO);
                let action = "no leader".to_owned();
                self.record(ServiceEvent { at, action, ..ServiceEvent::default() });
                self.period = None;
            }
            return;
        }
        self.leaderless = None;
        let current = self.period.filter(|(start, end)| *start <= now && now.since(*end) < GAP_MIN);
        if current.is_none() {
            self.save_coverage(Duration::ZERO);
        }
        self.period = Some((current.map_or(now, |(start, _)| start), now));
        self.store.coverage.extend(self.period);
    }

    /// Queues the current period for the file if it has grown by more than `growth_min`.
    pub(super) fn save_coverage(&mut self, growth_min: Duration) {
        if let Some((start, end)) =
            self.period.filter(|(_, end)| growth_min < end.since(self.saved_until))
        {
            self.saved_until = end;
            self.save(&HistoryRecord::Coverage(start, end));
        }
    }

    /// Records the start of each new problem, and the end of each that is missing from `current`.
    pub(super) fn record_problems(&mut self, current: Vec<ServiceEvent>, now: Now) {
        let at = EventPosition { time: now, ..EventPosition::default() };
        let mut ended = self.problems.clone();
        for event in current {
            let Some(key) = event.problem_key() else { continue };
            if ended.remove(&key).is_none() && !self.problems.contains_key(&key) {
                self.record(ServiceEvent { at, ..event });
            }
        }
        let since = self.period.map_or(now, |(start, _)| start);
        for start in ended
            .into_values()
            .filter(|it| since <= it.at.time || REPORT_DELAY_MAX < now.since(since))
        {
            self.record(ServiceEvent {
                at,
                kind: EventKind::Resolved,
                ..Arc::unwrap_or_clone(start)
            });
        }
    }

    fn insert(&mut self, event: Arc<ServiceEvent>, bytes: usize) {
        match event.problem_key() {
            Some(key) if event.kind == EventKind::Resolved => self.problems.remove(&key),
            Some(key) => self.problems.insert(key, Arc::clone(&event)),
            None => None,
        };
        self.store.insert(event, bytes);
    }
}

/// A shorter time without a leader does not interrupt a period of recording.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(2);

/// A longer pause of the process does.
const GAP_MIN: Duration = Duration::from_secs(12);

const _: () = assert!(super::problems::POLL_INTERVAL.as_millis() < GAP_MIN.as_millis());

const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3_600);

/// The time in which a restarted server learns again of the problems that have not ended.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(60);
