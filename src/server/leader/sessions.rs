//! Destroys the sessions whose TTL has expired.
//!
//! The timers restart with the task, because clients may have been unable to renew their sessions.

use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use lictor_base::model::time::Now;
use lictor_cluster::leader::{SAMPLE_INTERVAL, SessionTimers};
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::{Proposer as _, ReadConsistency};
use tokio::time::sleep;

use crate::clock;
use crate::leader::{LeaderTask, LeaderTerm};

pub(super) struct SessionExpiry;

impl LeaderTask for SessionExpiry {
    const NAME: &'static str = "session expiry";

    async fn run(&self, term: &LeaderTerm) {
        let mut timers = SessionTimers::default();
        let renewals = term.raft.renewals();
        let mut changed = term.reader.register_waiter(vec![Topic::Sessions]);
        // The time is monotonic, so that a step of the wall clock cannot expire a session.
        let started = clock::monotonic();
        let now = || Now::default().after(clock::monotonic() - started);
        // After a restart, the catalog is complete only once the log has been applied.
        _ = term.raft.read_barrier(ReadConsistency::Lease).await;
        while term.is_current() {
            let commands =
                timers.poll(now(), &term.reader.load(), renewals.take_renewed_sessions());
            futures_util::stream::iter(commands)
                .for_each_concurrent(CONCURRENT_EXPIRIES_MAX, |it| term.propose(it).map(drop))
                .await;
            let count = u32::try_from(timers.count()).unwrap_or(u32::MAX);
            metrics::gauge!("consul.session_ttl.active").set(f64::from(count));
            let delay = timers.next_deadline().map(|next| next.since(now()) + TICK);
            tokio::select! {
                biased;
                () = changed.changed() => {}
                () = renewals.wait_for_renewal() => {}
                // The gauge must not expire while nothing changes.
                () = sleep(delay.unwrap_or(SAMPLE_INTERVAL).min(SAMPLE_INTERVAL)) => {}
            }
        }
    }
}

/// The resolution of `Now` timestamps.
const TICK: Duration = Duration::from_millis(1);

/// Maximum number of expired sessions that are destroyed concurrently.
const CONCURRENT_EXPIRIES_MAX: usize = 64;
