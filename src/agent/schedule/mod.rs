//! When which check runs. Polled: `poll(now)` says what is due, `next()` when to ask again.
//!
//! A check's first run falls somewhere in its first interval, by a hash of seed and id, and the later ones
//! keep that phase: a thousand checks of one interval are spread over all of it and stay so. A check that
//! still runs when it would be due again is left out that time.
//! Programs and the others run in lanes of their own, so that hung ones of one kind take no place from the
//! other. At most [`CheckConcurrency`] run at one time.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::time::Duration;

use lictor_base::model::definition::Probe;
use lictor_base::model::limits::CHECK_INTERVAL_MIN_MS;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;

use crate::CheckConcurrency;

/// The schedule of all checks that run by the clock.
#[derive(Debug)]
pub(crate) struct CheckSchedule {
    seed: u64,
    entries: BTreeMap<CheckId, ScheduleEntry>,
    /// Those that run a program.
    scripts: LaneQueue,
    /// Those that talk to somebody.
    sockets: LaneQueue,
    /// What runs, by the ticket of the run.
    running: BTreeMap<CheckId, (RunId, ProbeLane)>,
    last_run_id: RunId,
}

/// The number of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunId(u64);

/// What a run takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeLane {
    Script,
    Socket,
}

impl ProbeLane {
    /// What runs of a probe take.
    pub(crate) fn from_probe(probe: &Probe) -> Self {
        if probe.starts_process() { Self::Script } else { Self::Socket }
    }
}

/// The checks of one lane.
#[derive(Debug)]
struct LaneQueue {
    /// By when they are due.
    due: BTreeSet<(Now, CheckId)>,
    running: usize,
    running_max: usize,
}

impl LaneQueue {
    fn new(running_max: usize) -> Self {
        Self { due: BTreeSet::new(), running: 0, running_max }
    }

    fn has_capacity(&self) -> bool {
        self.running < self.running_max
    }

    /// When it is to be polled again, if that is known.
    fn next_deadline(&self) -> Option<Now> {
        self.due.first().map(|(due, _)| *due).filter(|_| self.has_capacity())
    }
}

#[derive(Clone, Copy, Debug)]
struct ScheduleEntry {
    /// From one run to the next.
    interval: Duration,
    /// When it is due.
    due: Now,
    lane: ProbeLane,
    /// Runs up to this one were of another definition: their results count no more.
    last_stale_run: RunId,
}

/// A run that must start now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DueRun {
    pub(crate) id: CheckId,
    /// To be handed back when it ended.
    pub(crate) run_id: RunId,
}

impl CheckSchedule {
    /// An empty one that starts at most so many runs at one time.
    pub(crate) fn new(seed: u64, running_max: CheckConcurrency) -> Self {
        Self {
            seed,
            entries: BTreeMap::new(),
            scripts: LaneQueue::new(running_max.scripts_max),
            sockets: LaneQueue::new(running_max.sockets_max),
            running: BTreeMap::new(),
            last_run_id: RunId::default(),
        }
    }

    /// Schedules a check that is new or was defined anew. Its first run is within one interval.
    pub(crate) fn insert(&mut self, id: &CheckId, interval: Duration, lane: ProbeLane, now: Now) {
        self.remove(id);
        let interval = interval.max(Duration::from_millis(CHECK_INTERVAL_MIN_MS));
        let due = now.after(self.phase_offset(id, interval));
        self.queue_mut(lane).due.insert((due, id.clone()));
        self.entries.insert(
            id.clone(),
            ScheduleEntry { interval, due, lane, last_stale_run: self.last_run_id },
        );
    }

    /// Forgets a check. A run that is under way still has to be [finished](Self::finish).
    pub(crate) fn remove(&mut self, id: &CheckId) {
        if let Some(entry) = self.entries.remove(id) {
            self.queue_mut(entry.lane).due.remove(&(entry.due, id.clone()));
        }
    }

    /// Takes what is due, longest overdue first, as long as there is room for another run.
    pub(crate) fn poll(&mut self, now: Now) -> Vec<DueRun> {
        let mut runs = Vec::new();
        for lane in [ProbeLane::Script, ProbeLane::Socket] {
            self.poll_lane(lane, now, &mut runs);
        }
        runs
    }

    fn poll_lane(&mut self, lane: ProbeLane, now: Now, runs: &mut Vec<DueRun>) {
        while self.queue_mut(lane).next_deadline().is_some_and(|due| due <= now) {
            let Some((due, id)) = self.queue_mut(lane).due.pop_first() else { break };
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            entry.due = next_in_phase(due, entry.interval, now);
            let next = (entry.due, id.clone());
            self.queue_mut(lane).due.insert(next);
            if self.running.contains_key(&id) {
                continue;
            }
            self.last_run_id = RunId(self.last_run_id.0 + 1);
            self.running.insert(id.clone(), (self.last_run_id, lane));
            self.queue_mut(lane).running += 1;
            runs.push(DueRun { id, run_id: self.last_run_id });
        }
    }

    /// Notes that a run ended; whether its result still counts.
    pub(crate) fn finish_run(&mut self, run: &DueRun) -> bool {
        let Some((run_id, lane)) = self.running.get(&run.id).copied() else { return false };
        if run_id != run.run_id {
            return false;
        }
        self.running.remove(&run.id);
        let queue = self.queue_mut(lane);
        queue.running = queue.running.saturating_sub(1);
        self.entries.get(&run.id).is_some_and(|entry| entry.last_stale_run < run.run_id)
    }

    /// When to poll again; `None` while that is known only when a run ends.
    pub(crate) fn next_deadline(&self) -> Option<Now> {
        [self.scripts.next_deadline(), self.sockets.next_deadline()].into_iter().flatten().min()
    }

    fn queue_mut(&mut self, lane: ProbeLane) -> &mut LaneQueue {
        match lane {
            ProbeLane::Script => &mut self.scripts,
            ProbeLane::Socket => &mut self.sockets,
        }
    }

    /// Where in its interval a check runs.
    fn phase_offset(&self, id: &CheckId, interval: Duration) -> Duration {
        // Not a security hash: FNV and a mixing step, the same on every machine and in every build.
        let mut hash = FnvHasher(0xcbf2_9ce4_8422_2325 ^ self.seed);
        hash.write(id.folded().as_bytes());
        let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1);
        Duration::from_millis(fastrand::Rng::with_seed(hash.finish()).u64(..interval_ms))
    }
}

/// The first moment after `now` that is whole intervals after `due`.
fn next_in_phase(due: Now, interval: Duration, now: Now) -> Now {
    let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1);
    let late_ms = now.0.saturating_sub(due.0);
    let intervals = late_ms / interval_ms + 1;
    Now(due.0.saturating_add(intervals.saturating_mul(interval_ms)))
}

/// FNV-1a, 64 bits.
struct FnvHasher(u64);

impl Hasher for FnvHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests;
