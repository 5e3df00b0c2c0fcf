//! Queues the checks of one lane (scripts or network probes), and shares its slots between the
//! sources of definitions.
//!
//! A run holds its slot until it ends, which can take as long as its timeout. Each source therefore
//! has a reserve that no other source may use, even while it has no checks. The other slots are
//! shared, and a free one is assigned to the source with the fewest runs in progress.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::definition::Probe;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;

use crate::DefinitionSource;

/// The kind of a check run, which selects its concurrency limit: it either spawns a process or uses
/// the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeLane {
    Script,
    Socket,
}

impl ProbeLane {
    pub(super) const ALL: [Self; 2] = [Self::Script, Self::Socket];

    /// Returns `Script` if `probe` spawns a process, and `Socket` otherwise.
    pub(crate) fn from_probe(probe: &Probe) -> Self {
        if probe.spawns_local_process() { Self::Script } else { Self::Socket }
    }
}

/// A class of checks that has its own reserve of slots.
pub(crate) trait SlotSource: Copy + Ord + 'static {
    fn all(lane: ProbeLane) -> &'static [Self];
}

impl SlotSource for DefinitionSource {
    fn all(lane: ProbeLane) -> &'static [Self] {
        // Labels cannot run programs.
        if lane == ProbeLane::Script { &[Self::File, Self::Http] } else { &Self::ALL }
    }
}

/// The scheduled checks of one lane, and the limit on their concurrent runs.
#[derive(Debug)]
pub(super) struct LaneQueues<S> {
    queues: BTreeMap<S, SourceQueue>,
    running_max: usize,
    /// The number of slots that are reserved for each source.
    reserve: usize,
}

#[derive(Debug, Default)]
pub(super) struct SourceQueue {
    /// The checks, ordered by the time of their next run.
    pub(super) due: BTreeSet<(Now, CheckId)>,
    pub(super) running: usize,
}

impl<S: SlotSource> LaneQueues<S> {
    pub(super) fn new(lane: ProbeLane, running_max: usize) -> Self {
        let sources = S::all(lane);
        Self {
            queues: sources.iter().map(|source| (*source, SourceQueue::default())).collect(),
            running_max,
            reserve: (running_max / RESERVE_DIVISOR).max(1).min(running_max / sources.len()),
        }
    }

    pub(super) fn queue_mut(&mut self, source: S) -> &mut SourceQueue {
        self.queues.entry(source).or_default()
    }

    /// Returns when the next check that has a free slot is due.
    pub(super) fn next_deadline(&self) -> Option<Now> {
        let ready = self.queues.values().filter(|queue| self.has_free_slot(queue));
        ready.filter_map(SourceQueue::next_due).min()
    }

    /// Removes and returns the most overdue check of the source that is next in turn.
    pub(super) fn pop_due(&mut self, now: Now) -> Option<(Now, CheckId)> {
        let ready = self.queues.iter().filter(|(_, queue)| {
            self.has_free_slot(queue) && queue.next_due().is_some_and(|due| due <= now)
        });
        let (source, _) = ready.min_by_key(|(_, queue)| (queue.running, queue.next_due()))?;
        self.queue_mut(*source).due.pop_first()
    }

    /// Returns the queues that cannot start another run.
    pub(super) fn blocked_queues(&self) -> impl Iterator<Item = (S, &SourceQueue)> {
        let blocked = self.queues.iter().filter(|(_, queue)| !self.has_free_slot(queue));
        blocked.map(|(source, queue)| (*source, queue))
    }

    fn has_free_slot(&self, queue: &SourceQueue) -> bool {
        let taken: usize = self.queues.values().map(|it| it.running.max(self.reserve)).sum();
        queue.running < self.reserve || taken < self.running_max
    }
}

impl SourceQueue {
    fn next_due(&self) -> Option<Now> {
        self.due.first().map(|(due, _)| *due)
    }
}

/// Each source's reserve is this fraction of a lane's slots.
const RESERVE_DIVISOR: usize = 8;
