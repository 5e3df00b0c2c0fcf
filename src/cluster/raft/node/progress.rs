//! Finds the voters that cannot store writes or have stopped following the leader.
//!
//! It judges the status reports that the servers exchange anyway, and the writes that clients send.
//! Every server does so, so that an election restarts no timer, but only the leader's findings are
//! shown. They do not affect autopilot.
//!
//! A test write would prove more, but would keep an idle site's disks busy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use lictor_base::model::time::{GoDuration, Now};
use lictor_state::cluster::{ClusterStatus, PeerReport, ProposeError};
use tokio::time::Instant;

use crate::raft::health::FREE_BYTES_MIN;
use crate::raft::node::leader_request::LeaderResponse;

/// Tracks for how long each voter has had a symptom.
#[derive(Default)]
pub(super) struct ProgressTracker {
    voters: BTreeMap<u64, VoterProgress>,
    writes: WriteCounts,
    /// The first and the last sample at which writes waited or failed, since the last commit.
    stall: Option<(Instant, Instant)>,
    problems: BTreeMap<u64, AgentProblem>,
    /// The voters whose problem explains why another voter cannot reach them.
    faulty: BTreeSet<u64>,
}

/// What a server knows at one instant.
pub(super) struct ProgressSample<'a> {
    pub(super) cluster: &'a ClusterStatus,
    pub(super) own: &'a PeerReport,
    pub(super) writes: WriteCounts,
    pub(super) at: Instant,
    pub(super) now: Now,
}

#[derive(Default)]
struct VoterProgress {
    /// The applied index, and the most chunks of a snapshot that have arrived at that index. A
    /// transfer that keeps starting over is thus no progress.
    position: (u64, u64),
    symptom: Option<(Symptom, Instant)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Symptom {
    DiskFull,
    Unsound,
    Silent,
    Behind,
    /// The voter gets no response from this other voter, which responds to the leader.
    Unconnected(u64),
    /// The leader commits nothing, although writes are waiting or failing.
    Stalled,
}

impl ProgressTracker {
    /// Returns the problem of each voter that has one, by Raft ID.
    pub(super) fn problems(&self) -> &BTreeMap<u64, AgentProblem> {
        &self.problems
    }

    pub(super) fn observe(&mut self, sample: &ProgressSample<'_>) {
        let ProgressSample { cluster, own, at, now, .. } = *sample;
        let is_stalled = self.observe_own_writes(sample);
        let mut voters = std::mem::take(&mut self.voters);
        let problems = std::mem::take(&mut self.problems);
        let faulty = std::mem::take(&mut self.faulty);
        for peer in cluster.peers.iter().filter(|it| it.is_voter) {
            let report = cluster.reports.iter().chain([own]).find(|it| it.id == peer.id);
            let mut voter = voters.remove(&peer.id).unwrap_or_default();
            let lasting = voter.observe(report, cluster, &faulty, at);
            self.voters.insert(peer.id, voter);
            let stall = (is_stalled && peer.id == own.id).then_some(Symptom::Stalled);
            let Some(symptom) = lasting.or(stall) else { continue };
            if !matches!(symptom, Symptom::Unconnected(_)) {
                self.faulty.insert(peer.id);
            }
            let before = problems.get(&peer.id);
            let problem = AgentProblem {
                since: before.map_or(now, |it| it.since),
                ..symptom.describe(cluster, cluster.leader == Some(peer.id))
            };
            if cluster.is_leader && before != Some(&problem) {
                tracing::warn!(server = peer.node.as_str(), "{problem}");
            }
            self.problems.insert(peer.id, problem);
        }
    }

    /// Returns whether this server leads, and has long failed to commit for an unknown reason.
    fn observe_own_writes(&mut self, sample: &ProgressSample<'_>) -> bool {
        let ProgressSample { cluster, own, writes, at, .. } = *sample;
        let before = std::mem::replace(&mut self.writes, writes);
        let has_backlog = cluster.applied_index < cluster.last_log;
        let has_progress = self.voters.get(&own.id).is_none_or(|it| it.position.0 != own.applied)
            || (!has_backlog && writes.answered != before.answered);
        let is_explained = own.is_disk_full || !own.is_sound;
        self.stall.take_if(|(_, last)| {
            has_progress || is_explained || !cluster.is_leader || FAILURE_VALIDITY <= at - *last
        });
        if has_backlog || 0 < writes.pending || writes.failed != before.failed {
            self.stall.get_or_insert((at, at)).1 = at;
        }
        self.stall.is_some_and(|(first, last)| Symptom::Stalled.time_to_report() <= last - first)
    }
}

impl VoterProgress {
    /// Returns the voter's symptom, if it has lasted long enough to be reported.
    fn observe(
        &mut self,
        report: Option<&PeerReport>,
        cluster: &ClusterStatus,
        faulty: &BTreeSet<u64>,
        at: Instant,
    ) -> Option<Symptom> {
        let position = report.map(|it| (it.applied, it.snapshot_chunks));
        let progress = position.filter(|it| it.0 != self.position.0 || self.position.1 < it.1);
        self.position = progress.unwrap_or(self.position);
        // Both ends see a broken link, and the one with the lower ID reports it.
        let is_reported_by = |other: u64, id: u64| {
            let mut reports = cluster.reports.iter();
            other < id && reports.any(|it| it.id == other && it.findings.contains_key(&id))
        };
        let current = match report {
            Some(report) if report.is_disk_full => Some(Symptom::DiskFull),
            Some(report) if !report.is_sound => Some(Symptom::Unsound),
            _ if cluster.leader.is_none() => None,
            None => Some(Symptom::Silent),
            Some(report) if progress.is_none() && report.applied < cluster.commit_index => {
                Some(Symptom::Behind)
            }
            Some(report) if cluster.leader == Some(report.id) => None,
            // All servers see the other symptoms alike.
            Some(report) => (report.findings.keys())
                .find(|id| cluster.is_leader && **id != report.id && !faulty.contains(id))
                .filter(|id| !is_reported_by(**id, report.id))
                .map(|id| Symptom::Unconnected(*id)),
        };
        let continued = self.symptom.filter(|(before, _)| Some(*before) == current);
        self.symptom = continued.or(current.map(|it| (it, at)));
        self.symptom.filter(|(it, since)| it.time_to_report() <= at - *since).map(|it| it.0)
    }
}

impl Symptom {
    fn time_to_report(self) -> Duration {
        Duration::from_secs(match self {
            // A leader with such a disk first transfers its leadership.
            Self::DiskFull | Self::Unsound => 5,
            // The voter itself has already waited as long as for `Silent`.
            Self::Unconnected(_) => 10,
            Self::Stalled => 15,
            Self::Silent | Self::Behind => 30,
        })
    }

    fn describe(self, cluster: &ClusterStatus, is_leader: bool) -> AgentProblem {
        let time = GoDuration(self.time_to_report());
        let effect = if is_leader {
            "the leader rejects all writes"
        } else {
            "this server would reject writes as the leader"
        };
        let cause = match self {
            Self::DiskFull => format!("{effect}, because its disk is full"),
            Self::Unsound => format!("{effect}, because its disk or its Raft node does not work"),
            Self::Stalled => format!("the leader has failed to commit any write for {time}"),
            Self::Silent => format!("this server has not responded to the leader for {time}"),
            Self::Behind => format!("this server is behind, and has made no progress for {time}"),
            Self::Unconnected(id) => {
                let other = cluster.peers.iter().find(|it| it.id == id);
                let other = other.map_or("another voter", |it| it.node.as_str());
                format!("this server cannot reach {other}, so the next election may fail")
            }
        };
        let next_step = match self {
            Self::DiskFull => format!("make at least {} MiB available", FREE_BYTES_MIN >> 20),
            Self::Unsound => "see its log".to_owned(),
            Self::Silent | Self::Unconnected(_) => {
                "check the RPC port between the servers".to_owned()
            }
            Self::Stalled | Self::Behind => "see the logs of all servers".to_owned(),
        };
        if is_leader && matches!(self, Self::DiskFull | Self::Unsound | Self::Stalled) {
            let problem = AgentProblem::critical("writes", &cause, &next_step)
                .caused_by(Condition::WritesFail);
            AgentProblem { is_cluster_wide: true, ..problem }
        } else if let Self::Unconnected(_) = self {
            AgentProblem::warning("connection", &cause, &next_step)
                .caused_by(Condition::VoterUnreachable)
        } else {
            AgentProblem::warning("replication", &cause, &next_step)
                .caused_by(Condition::NotReplicating)
        }
    }
}

/// Counts the writes that this server executes as the leader.
#[derive(Default)]
pub(super) struct WriteCounters {
    pending: AtomicU64,
    answered: AtomicU64,
    failed: AtomicU64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct WriteCounts {
    pending: u64,
    /// The writes that were committed or denied.
    answered: u64,
    failed: u64,
}

/// Counts a write as pending until it is dropped.
pub(super) struct PendingWrite<'a>(&'a WriteCounters);

impl WriteCounters {
    pub(super) fn begin(&self) -> PendingWrite<'_> {
        self.pending.fetch_add(1, Relaxed);
        PendingWrite(self)
    }

    pub(super) fn read(&self) -> WriteCounts {
        WriteCounts {
            pending: self.pending.load(Relaxed),
            answered: self.answered.load(Relaxed),
            failed: self.failed.load(Relaxed),
        }
    }
}

impl PendingWrite<'_> {
    pub(super) fn finish<T>(self, result: &Result<LeaderResponse<T>, ProposeError>) {
        let is_answered =
            matches!(result, Ok(LeaderResponse::Done { .. }) | Err(ProposeError::Unauthorized(_)));
        let counter = if is_answered { &self.0.answered } else { &self.0.failed };
        counter.fetch_add(1, Relaxed);
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        self.0.pending.fetch_sub(1, Relaxed);
    }
}

/// How long a failed write counts as evidence, unless a later one succeeds.
const FAILURE_VALIDITY: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use lictor_base::model::name::NodeName;
    use lictor_state::cluster::RaftPeer;

    use super::*;

    /// The leader's status, with the report of its only follower, and the leader's writes.
    struct State {
        cluster: ClusterStatus,
        writes: WriteCounts,
    }

    impl State {
        fn follower(&mut self) -> &mut PeerReport {
            &mut self.cluster.reports[0]
        }

        fn commit(&mut self, index: u64) {
            let ClusterStatus { last_log, commit_index, applied_index, .. } = &mut self.cluster;
            *last_log = index;
            *commit_index = index;
            *applied_index = index;
        }
    }

    /// Returns the status at the leader `n1`, which has the follower `n2`.
    fn healthy_cluster() -> ClusterStatus {
        let peer = |id| RaftPeer {
            id,
            node: NodeName::new(&format!("n{id}")).unwrap(),
            address: ([127, 0, 0, 1], 8300).into(),
            is_voter: true,
        };
        let mut cluster = ClusterStatus {
            peers: vec![peer(1), peer(2)],
            leader: Some(1),
            is_leader: true,
            is_sound: true,
            ..ClusterStatus::default()
        };
        cluster.reports.push(cluster.build_own_status_report(2));
        cluster
    }

    /// Takes 100 samples, a second apart, of a healthy cluster that `change` has modified. Asserts
    /// the seconds at which the list of problems changes.
    #[track_caller]
    fn check(change: impl Fn(&mut State, u64), expected: &[(u64, &str)]) {
        let mut tracker = ProgressTracker::default();
        let start = Instant::now();
        let mut changes = Vec::new();
        let mut shown = String::new();
        for second in 0..100 {
            let mut state = State { cluster: healthy_cluster(), writes: WriteCounts::default() };
            change(&mut state, second);
            let State { cluster, writes } = state;
            let own = cluster.build_own_status_report(1);
            let at = Duration::from_secs(second);
            let at = start + at;
            tracker.observe(&ProgressSample {
                cluster: &cluster,
                own: &own,
                writes,
                at,
                now: Now(1),
            });
            let problems = tracker.problems().values().map(|it| it.cause.as_str());
            let current = problems.collect::<Vec<_>>().join("; ");
            if std::mem::replace(&mut shown, current) != shown {
                changes.push((second, shown.clone()));
            }
        }
        let changes: Vec<_> = changes.iter().map(|(second, text)| (*second, &**text)).collect();
        assert_eq!(changes, expected);
    }

    const STALLED: &str = "the leader has failed to commit any write for 15s";
    const BEHIND: &str = "this server is behind, and has made no progress for 30s";

    #[test]
    fn leader_is_stalled_while_writes_wait_or_fail() {
        check(|it, _| it.cluster.last_log = 1, &[(15, STALLED)]);
        check(|it, _| it.writes.pending = 1, &[(15, STALLED)]);
        let fail_until_20 = |it: &mut State, second: u64| it.writes.failed = second.min(20) / 4 + 1;
        check(fail_until_20, &[(16, STALLED), (50, "")]);
        let commit_at_25 = |it: &mut State, second| {
            fail_until_20(it, second);
            it.commit(u64::from(25 <= second));
            it.follower().applied = 1;
        };
        check(commit_at_25, &[(16, STALLED), (25, "")]);
    }

    #[test]
    fn single_failures_and_denials_are_no_stall() {
        check(|it, second| it.writes.failed = second / 40 + 1, &[]);
        check(|it, answered| it.writes = WriteCounts { pending: 9, answered, failed: 0 }, &[]);
    }

    #[test]
    fn alarm_for_a_full_disk_ends_with_its_cause() {
        let full_until_20 = |it: &mut State, second: u64| {
            it.cluster.is_disk_full = second < 20;
            it.writes.failed = second.min(19);
        };
        let cause = "the leader rejects all writes, because its disk is full";
        check(full_until_20, &[(5, cause), (20, "")]);
    }

    #[test]
    fn follower_is_behind_only_without_progress() {
        let behind = |change: fn(&mut PeerReport, u64)| {
            move |it: &mut State, second| {
                it.commit(1_000);
                change(it.follower(), second);
            }
        };
        check(behind(|it, second| it.last_log = second), &[(30, BEHIND)]);
        check(behind(|it, second| it.snapshot_chunks = second % 10), &[(40, BEHIND)]);
        check(behind(|it, second| it.snapshot_chunks = second / 20), &[]);
        check(behind(|it, second| it.applied = second / 20), &[]);
    }

    #[test]
    fn follower_that_cannot_reach_a_voter_is_reported() {
        let finding = AgentProblem::default();
        let cause = "this server cannot reach n1, so the next election may fail";
        check(|it, _| it.follower().findings = [(1, finding.clone())].into(), &[(10, cause)]);
    }

    #[test]
    fn restart_of_a_follower_starts_the_time_again() {
        let away_until_25 = |it: &mut State, second| {
            it.commit(u64::from(second < 50));
            it.cluster.reports.retain(|_| 25 <= second);
        };
        check(away_until_25, &[]);
    }
}
