//! Probes recursors for loops, and for whether they are back: at the start, after each configuration, every few minutes,
//! when one fails or asks what it is asked, and every few seconds from then on until it does neither.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::model::lock::lock;
use tokio::time::{sleep, timeout};

use crate::forward::exchange::exchange;
use crate::forward::forwarder::ForwarderInner;
use crate::forward::probe::{self, ProbeStatus};
use crate::forward::selector::{ForwardingPath, INITIAL_FORMAT};
use crate::forward::upstreams::{Upstreams, random_entropy};
use crate::forward::wire::{self, CaseEcho, ReplyVerdict};

/// Probes again and again.
pub(in crate::forward) async fn run_prober(shared: Arc<ForwarderInner>) {
    let mut pause = PAUSE_MIN;
    loop {
        probe_all(Arc::clone(&shared)).await;
        sleep(pause).await;
        let is_any_unhealthy = shared.upstreams.load().is_any_unhealthy();
        let interval =
            if is_any_unhealthy { PAUSE_UNHEALTHY } else { shared.options.probe_interval };
        // There is a reason, or the time is over: either way it is time.
        let is_triggered = timeout(interval, shared.probe_trigger.notified()).await.is_ok();
        pause = next_pause(pause, is_triggered);
        shared.refresh_hosts().await;
    }
}

/// How soon after a probe the next one may follow, where there is a reason: ever later, since a recursor that is silent
/// for long is just gone.
fn next_pause(pause: Duration, is_triggered: bool) -> Duration {
    if is_triggered { (pause * 2).min(PAUSE_MAX) } else { PAUSE_MIN }
}

/// Probes each recursor once.
pub(in crate::forward) async fn probe_all(shared: Arc<ForwarderInner>) {
    let upstreams = shared.upstreams.load_full();
    join_all(
        upstreams.addresses().iter().map(|recursor| probe_recursor(&shared, &upstreams, *recursor)),
    )
    .await;
}

/// Probes one recursor. Where the probe comes back to us, [`Forwarder::sees`] notes it; here it is noted where
/// one did not, though it was answered.
///
/// [`Forwarder::sees`]: crate::forward::Forwarder::sees
async fn probe_recursor(shared: &ForwarderInner, upstreams: &Upstreams, recursor: SocketAddr) {
    let nonce = rand::random();
    let sent_query = probe::probe_query(nonce)
        .and_then(|query| wire::encode_query(&query, INITIAL_FORMAT, random_entropy()));
    let Ok(sent_query) = sent_query else { return };
    lock(&shared.probes).record_sent(nonce, recursor, shared.clock.now());
    let result =
        exchange(recursor, &sent_query, INITIAL_FORMAT.transport, upstreams.config.timeout).await;
    let verdict = result.ok().filter(|verdict| !matches!(verdict, ReplyVerdict::Wrong(_)));
    let Some(verdict) = verdict else {
        lock(&upstreams.selector).record_missed_probe(recursor);
        return;
    };
    if lock(&shared.probes).status(nonce) == ProbeStatus::Returned {
        return;
    }
    let is_understood = matches!(verdict, ReplyVerdict::Answer(_, CaseEcho::Exact));
    if lock(&upstreams.selector).record_probe_response(recursor, is_understood) {
        upstreams.cache.record_recovery(shared.clock.now());
        tracing::info!(%recursor, "the recursor answers again");
    }
    if lock(&upstreams.selector).set_path(recursor, ForwardingPath::Onward) {
        tracing::info!(%recursor, "the recursor does not forward to this agent any more");
    }
}

/// The least pause between two probes of a recursor.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The longest one, as long as there is a reason for the next.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// How long to wait for a reason while a recursor is in trouble.
const PAUSE_UNHEALTHY: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_interval_backs_off() {
        let mut pause = PAUSE_MIN;
        let mut seconds = Vec::new();
        for is_triggered in [true, true, true, true, true, false, true] {
            pause = next_pause(pause, is_triggered);
            seconds.push(pause.as_secs());
        }
        assert_eq!(seconds, [2, 4, 8, 10, 10, 1, 2]);
    }
}
