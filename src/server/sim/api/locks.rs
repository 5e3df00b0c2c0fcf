//! Simulates clients that compete for a lock through random agents, and checks mutual exclusion.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::View;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use crate::sim::api::{Shared, sleep_randomly};
use crate::sim::dns_monitor::EXTERNAL_NODE;

/// The periods in which a client was certain to hold the lock.
#[derive(Default)]
pub(super) struct LockHistory(Vec<Tenure>);

/// A period in which one session held the lock, relative to the start of the run.
#[derive(Clone, Copy)]
struct Tenure {
    from: Duration,
    until: Duration,
}

impl LockHistory {
    /// Describes the first two tenures that overlap.
    pub(super) fn find_overlap(&mut self) -> Option<String> {
        self.0.sort_by_key(|tenure| tenure.from);
        let pair = self.0.windows(2).find(|pair| pair[1].from < pair[0].until)?;
        let [since, until, other] = [pair[0].from, pair[0].until, pair[1].from].map(GoDuration);
        Some(format!("a lock has two holders: one from {since} to {until}, and one from {other}"))
    }
}

/// Acquires and releases the lock, each time with a new session, until the faults end.
pub(super) async fn run_contender(shared: Arc<Shared>, mut rng: Rng) {
    while !shared.quiet.is_cancelled() {
        sleep_randomly(&mut rng, PAUSE_MS_MAX).await;
        hold_lock(&shared, &mut rng).await;
    }
}

async fn hold_lock(shared: &Shared, rng: &mut Rng) -> Option<()> {
    let agent = shared.hosts.random_agent(rng)?;
    // A session on the agent's own node ends early if that node fails. One on a node without checks
    // lasts for at least its TTL.
    let is_on_own_node = rng.bool();
    let mut session = json!({"TTL": GoDuration(SESSION_TTL).to_string(), "LockDelay": "1ms"});
    if !is_on_own_node {
        (session["Node"], session["Checks"]) = (json!(EXTERNAL_NODE), json!([]));
    }
    let started = Instant::now();
    let expiry = shared.recorder.now().time + SESSION_TTL;
    let id = agent.put("/v1/session/create", &session).await?["ID"].as_str()?.to_owned();
    let update = async |verb| agent.put(&format!("/v1/kv/{KEY}?{verb}={id}"), &Value::Null).await;
    update("acquire").await.filter(|it| *it == true)?;
    let from = shared.recorder.now().time;
    // Some holders never release the lock, as if they had crashed.
    let is_abandoned = rng.u8(0..5) == 0;
    if is_abandoned {
        sleep_until(started + SESSION_TTL).await;
    } else {
        sleep_randomly(rng, PAUSE_MS_MAX).await;
    }
    let finished = shared.recorder.now().time;
    // Only the holder can release a lock, so a successful release proves the whole tenure.
    let is_released = !is_abandoned && update("release").await == Some(json!(true));
    let until = match (is_released, is_on_own_node) {
        (true, _) => finished,
        (false, false) => finished.min(expiry),
        (false, true) => from,
    };
    if from < until {
        shared.locks.lock().0.push(Tenure { from, until });
    }
    shared.record(
        started,
        &format!("a lock is held through {}, released: {is_released}", agent.name()),
    );
    Some(())
}

/// Reports if the lock is still held, long after the last session should have expired.
pub(super) fn find_abandoned_lock(catalog: &View) -> Option<String> {
    let is_held = catalog.kv_pair(KEY).is_some_and(|pair| pair.session.is_some());
    is_held.then(|| "a lock is still held, although no client has renewed its session".to_owned())
}

const KEY: &str = "lock";

const SESSION_TTL: Duration = Duration::from_secs(1);

/// Maximum pause between two attempts, and maximum time for which a client uses the lock.
const PAUSE_MS_MAX: u64 = 900;

#[test]
fn oracle_detects_two_holders() {
    let overlaps = |tenures: &[(u64, u64)]| {
        let tenure = |&(from, until): &(u64, u64)| Tenure {
            from: Duration::from_secs(from),
            until: Duration::from_secs(until),
        };
        LockHistory(tenures.iter().map(tenure).collect()).find_overlap().is_some()
    };
    assert!(!overlaps(&[(3, 4), (1, 2), (2, 3)]));
    assert!(overlaps(&[(2, 3), (5, 6), (1, 4)]));
}
