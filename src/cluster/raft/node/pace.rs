//! Round trips to the other servers, and the time that disks take → the times of heartbeats and elections.
//!
//! openraft reads its times when it starts, so another pace is another run of it, on the same log and state. All servers
//! go at the pace that the slowest voter needs, as they say in their reports.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lictor_base::model::lock::lock;
use lictor_base::supervise::in_process;
use tokio::time::{Instant, sleep};

use crate::raft::config::Pace;
use crate::raft::node::RaftNode;

/// The last round trips to each server.
#[derive(Default)]
pub(super) struct RoundTrips(Mutex<BTreeMap<u64, VecDeque<Duration>>>);

impl RoundTrips {
    pub(super) fn note(&self, server: u64, time: Duration) {
        let mut last = lock(&self.0);
        let last = last.entry(server).or_default();
        last.push_front(time);
        last.truncate(COUNT);
    }

    /// The way to the farthest of these servers. A server that answered one call quickly is near, and was busy at the
    /// others.
    fn longest(&self, servers: impl Iterator<Item = u64>) -> Duration {
        let last = lock(&self.0);
        let known = servers.filter_map(|server| last.get(&server));
        let shortest = known.filter(|times| 1 < times.len()).filter_map(|times| times.iter().min());
        shortest.max().copied().unwrap_or_default()
    }
}

impl RaftNode {
    /// The pace that this server needs.
    pub(super) fn own_pace(&self) -> Pace {
        let (inner, consensus) = (&self.inner, self.consensus());
        let voters = self.metrics().membership_config;
        let others = voters.voter_ids().filter(|voter| *voter != inner.id);
        let round_trip = inner.round_trips.longest(others);
        Pace::needed(round_trip, consensus.log.write_time()).max(inner.pace_min)
    }

    /// The pace that all voters need.
    fn common_pace(&self) -> Pace {
        let members = self.metrics().membership_config;
        let reports = lock(&self.inner.reports);
        let voters = reports.iter().map(|(report, _)| report);
        let voters = voters.filter(|report| members.voter_ids().any(|voter| voter == report.id));
        let others = voters.map(|report| Pace::new(report.pace)).max();
        self.own_pace().max(others.unwrap_or(self.inner.pace_min))
    }

    /// Changes the pace where the servers need a slower one, or did without it for a while: `calm_since`.
    pub(super) async fn follow_pace(&self, calm_since: &mut Option<Instant>) {
        let (now, needed) = (self.consensus().pace, self.common_pace());
        let members = self.metrics().membership_config;
        let is_alone = members.voter_ids().all(|voter| voter == self.inner.id);
        if is_alone || now == needed {
            *calm_since = None;
            return;
        }
        // Where nobody leads, a slow pace only delays the election.
        let has_leader = self.inner.leader_contact().has_leader;
        let calm = calm_since.get_or_insert_with(Instant::now).elapsed();
        if needed < now && has_leader && calm < CALM_MIN {
            return;
        }
        *calm_since = None;
        self.change_pace(needed).await;
    }

    async fn change_pace(&self, pace: Pace) {
        let inner = &self.inner;
        if self.consensus().leader().0 && inner.leader_contact().has_leader {
            // The others go first, so that one of them can take over. Where none can, there is an election.
            sleep(FOLLOWERS_FIRST).await;
            let _ = self.hand_over(None).await;
        }
        let _turn = inner.restarting.lock().await;
        let running = self.consensus();
        if inner.is_stopping() || inner.health.is_impaired() || running.ended.is_cancelled() {
            return;
        }
        tracing::info!(
            factor = pace.factor(),
            "heartbeats and elections take another time from now on, as round trips between servers and their disks do"
        );
        let (network, publisher) = (inner.network.clone(), Arc::clone(&inner.publisher));
        match running.run_again(inner.id, network, publisher, pace).await {
            Ok(next) => {
                inner.consensus.store(Arc::new(next));
                let shown = *running.shown.borrow();
                self.resume(shown).await;
            }
            // Whoever waits for the end of a run starts the next one from the disk.
            Err(fault) => tracing::error!(%fault, "the consensus does not start at another pace"),
        }
    }

    /// Takes part again. `shown` is the last entry that the published catalog contains.
    async fn resume(&self, shown: u64) {
        let running = self.consensus();
        // An error says that the consensus has ended; the next run opens the machine.
        if shown == 0 || running.open().await.is_err() {
            self.open_when_current();
        }
        running.take_part(&self.inner.changing);
        let node = self.clone();
        lock(&self.inner.tasks).spawn(in_process(async move {
            let (vote, heard) = (node.metrics().vote, node.inner.contact.heard());
            // Time for the others to be back, and for a leader to be heard.
            sleep(running.pace.heartbeat() * 2 + node.turn()).await;
            node.stand_for_election(vote, heard).await;
        }));
    }
}

/// Round trips that are remembered for each server.
const COUNT: usize = 3;

/// How much later than the others a leader changes its pace.
const FOLLOWERS_FIRST: Duration = Duration::from_secs(2);

/// How long the servers have to do without a slow pace before they leave it.
const CALM_MIN: Duration = Duration::from_secs(30);
