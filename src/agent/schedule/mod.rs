//! Schedules periodic checks. `start_due_runs` returns the runs that are due, and `next_deadline`
//! returns when to call it again.
//!
//! A check's first run is due at once. A hash of the seed and the check ID places the second within
//! the first interval, and later runs keep that offset. Checks with the same interval therefore stay
//! spread across it. A run is skipped if the previous one is still in progress.
//!
//! Checks that spawn a process and checks that probe over the network have separate limits
//! (`ProbeLane`), so that hung checks of one kind cannot block the other kind. `lane` shares each
//! limit between the sources of definitions, and `late` reports the checks that wait too long.

mod lane;

mod late;

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::time::Duration;

use lictor_base::model::limits::CHECK_INTERVAL_MIN_MS;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;

use self::lane::{LaneQueues, SourceQueue};
pub(crate) use self::lane::{ProbeLane, SlotSource};
pub(crate) use self::late::LATE_DELAY_MIN;
pub use self::late::LateChecks;
use crate::{CheckConcurrency, DefinitionSource};

/// The schedule of all periodic checks.
#[derive(Debug)]
pub(crate) struct CheckSchedule<S = DefinitionSource> {
    seed: u64,
    entries: BTreeMap<CheckId, ScheduleEntry<S>>,
    /// The checks that spawn a process.
    scripts: LaneQueues<S>,
    /// The checks that probe over the network.
    sockets: LaneQueues<S>,
    running: BTreeMap<CheckId, ActiveRun<S>>,
    /// Since when each check has been unable to start its host name lookup.
    postponed: BTreeMap<CheckId, Now>,
    last_run_id: RunId,
}

/// A sequence number that identifies one run of a check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunId(u64);

/// Identifies the queue in which a check waits for a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueId<S = DefinitionSource> {
    pub(crate) lane: ProbeLane,
    pub(crate) source: S,
}

/// A run in progress.
#[derive(Clone, Copy, Debug)]
struct ActiveRun<S> {
    id: RunId,
    /// The queue whose slot the run holds, even if the check is redefined meanwhile.
    queue: QueueId<S>,
    started: Now,
}

#[derive(Clone, Copy, Debug)]
struct ScheduleEntry<S> {
    interval: Duration,
    /// When the first run was due.
    inserted: Now,
    /// The time of the first regular run. The others follow at multiples of `interval`.
    phase: Now,
    /// The time of the next run.
    due: Now,
    queue: QueueId<S>,
    /// Runs with an ID up to this one started before the check was last redefined, so their results
    /// are discarded.
    last_stale_run: RunId,
}

/// A check run that the caller must start now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DueRun {
    pub(crate) id: CheckId,
    /// Identifies the run when the caller passes it to `finish_run`.
    pub(crate) run_id: RunId,
    pub(crate) started: Now,
}

impl<S: SlotSource> CheckSchedule<S> {
    /// Creates an empty schedule with the given concurrency limits.
    pub(crate) fn new(seed: u64, running_max: CheckConcurrency) -> Self {
        Self {
            seed,
            entries: BTreeMap::new(),
            scripts: LaneQueues::new(ProbeLane::Script, running_max.scripts_max),
            sockets: LaneQueues::new(ProbeLane::Socket, running_max.sockets_max),
            running: BTreeMap::new(),
            postponed: BTreeMap::new(),
            last_run_id: RunId::default(),
        }
    }

    /// Schedules a new or redefined check. Its first run is due at once.
    pub(crate) fn insert(&mut self, id: &CheckId, interval: Duration, queue: QueueId<S>, now: Now) {
        self.remove(id);
        let interval = interval.max(Duration::from_millis(CHECK_INTERVAL_MIN_MS));
        let phase = self.choose_phase(id, interval, now);
        self.queue_mut(queue).due.insert((now, id.clone()));
        self.entries.insert(
            id.clone(),
            ScheduleEntry {
                interval,
                inserted: now,
                phase,
                due: now,
                queue,
                last_stale_run: self.last_run_id,
            },
        );
    }

    /// Makes a scheduled check due now, and discards the result of a run in progress.
    pub(crate) fn restart(&mut self, id: &CheckId, now: Now) {
        if let Some(entry) = self.entries.get(id).copied() {
            self.insert(id, entry.interval, entry.queue, now);
        }
    }

    /// Adds a run at `due`, unless the next one is earlier.
    pub(crate) fn run_by(&mut self, id: &CheckId, due: Now) {
        if self.entries.get(id).is_some_and(|entry| due < entry.due) {
            self.set_due(id, due);
        }
    }

    /// Omits the immediate run of a check that has just been inserted.
    pub(crate) fn skip_first_run(&mut self, id: &CheckId) {
        if let Some(entry) = self.entries.get(id) {
            self.set_due(id, entry.phase);
        }
    }

    fn set_due(&mut self, id: &CheckId, due: Now) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let before = std::mem::replace(&mut entry.due, due);
        let queue = entry.queue;
        let queue = &mut self.queue_mut(queue).due;
        queue.remove(&(before, id.clone()));
        queue.insert((due, id.clone()));
    }

    /// Records which source now defines a check, without changing its next run.
    pub(crate) fn set_source(&mut self, id: &CheckId, source: S) {
        let Some(entry) = self.entries.get_mut(id).filter(|it| it.queue.source != source) else {
            return;
        };
        let before = entry.queue;
        let key = (entry.due, id.clone());
        entry.queue.source = source;
        self.queue_mut(before).due.remove(&key);
        self.queue_mut(QueueId { source, ..before }).due.insert(key);
    }

    /// Unschedules a check. The caller must still call `finish_run` for a run in progress.
    pub(crate) fn remove(&mut self, id: &CheckId) {
        self.postponed.remove(id);
        if let Some(entry) = self.entries.remove(id) {
            self.queue_mut(entry.queue).due.remove(&(entry.due, id.clone()));
        }
    }

    /// Returns the runs that are due and have a free slot.
    pub(crate) fn start_due_runs(&mut self, now: Now) -> Vec<DueRun> {
        let mut runs = Vec::new();
        for lane in ProbeLane::ALL {
            self.collect_due_runs(lane, now, &mut runs);
        }
        runs
    }

    fn collect_due_runs(&mut self, lane: ProbeLane, now: Now, runs: &mut Vec<DueRun>) {
        while let Some((_, id)) = self.lane_mut(lane).pop_due(now) {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            entry.due = if now < entry.phase {
                entry.phase
            } else {
                next_aligned_run_time(entry.phase, entry.interval, now)
            };
            let next = (entry.due, id.clone());
            let queue = entry.queue;
            self.queue_mut(queue).due.insert(next);
            if self.running.contains_key(&id) {
                continue;
            }
            self.last_run_id = RunId(self.last_run_id.0 + 1);
            self.running
                .insert(id.clone(), ActiveRun { id: self.last_run_id, queue, started: now });
            self.queue_mut(queue).running += 1;
            runs.push(DueRun { id, run_id: self.last_run_id, started: now });
        }
    }

    /// Records that a run has finished. Returns `false` if its result must be discarded because the
    /// check was removed or redefined.
    pub(crate) fn finish_run(&mut self, run: &DueRun) -> bool {
        let Some(active) = self.running.get(&run.id).copied() else { return false };
        if active.id != run.run_id {
            return false;
        }
        self.running.remove(&run.id);
        let queue = self.queue_mut(active.queue);
        queue.running = queue.running.saturating_sub(1);
        let Some(entry) = self.entries.get(&run.id) else { return false };
        let is_current = entry.last_stale_run < run.run_id;
        if !is_current {
            // The check's first run may have been skipped because this one was in progress.
            self.set_due(&run.id, entry.inserted);
        }
        is_current
    }

    /// Returns when to call `start_due_runs` next. `None` means that no run can start until one
    /// finishes or a check is added.
    pub(crate) fn next_deadline(&self) -> Option<Now> {
        [self.scripts.next_deadline(), self.sockets.next_deadline()].into_iter().flatten().min()
    }

    fn queue_mut(&mut self, queue: QueueId<S>) -> &mut SourceQueue {
        self.lane_mut(queue.lane).queue_mut(queue.source)
    }

    fn lane(&self, lane: ProbeLane) -> &LaneQueues<S> {
        match lane {
            ProbeLane::Script => &self.scripts,
            ProbeLane::Socket => &self.sockets,
        }
    }

    fn lane_mut(&mut self, lane: ProbeLane) -> &mut LaneQueues<S> {
        match lane {
            ProbeLane::Script => &mut self.scripts,
            ProbeLane::Socket => &mut self.sockets,
        }
    }

    /// Returns the time of the check's first regular run, within one interval from `now`. It follows
    /// from a hash of the check ID, so that checks with the same interval do not all run at once.
    fn choose_phase(&self, id: &CheckId, interval: Duration, now: Now) -> Now {
        // FNV plus a mixing step is not cryptographic, but gives the same result on every host and
        // in every build.
        let mut hash = FnvHasher(0xcbf2_9ce4_8422_2325 ^ self.seed);
        hash.write(id.folded().as_bytes());
        let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1);
        let tick_ms = if interval_ms >= TICKS_MIN * TICK_MS { TICK_MS } else { 1 };
        let tick = fastrand::Rng::with_seed(hash.finish()).u64(..interval_ms / tick_ms);
        Now((now.0 + 1).next_multiple_of(tick_ms).saturating_add(tick * tick_ms))
    }
}

/// Returns the first time after `now` that is a whole number of intervals after `due`.
fn next_aligned_run_time(due: Now, interval: Duration, now: Now) -> Now {
    let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1);
    let late_ms = now.0.saturating_sub(due.0);
    let intervals = late_ms / interval_ms + 1;
    Now(due.0.saturating_add(intervals.saturating_mul(interval_ms)))
}

/// The 64-bit FNV-1a hash.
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

/// Regular runs start at multiples of this time, because waking the agent costs about as much as a run.
const TICK_MS: u64 = 250;

/// A check with fewer ticks in its interval may start at any time.
const TICKS_MIN: u64 = 4;

#[cfg(test)]
mod tests;
