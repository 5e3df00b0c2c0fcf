//! Probes recursors for loops, and for whether they are back: at the start, after each configuration, every few minutes,
//! when one fails or asks what it is asked, and every few seconds from then on until it does neither.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::model::lock::lock;
use tokio::time::{sleep, timeout};

use crate::forward::choice::{FIRST_FORM, Path};
use crate::forward::exchange::exchange;
use crate::forward::flight::{Circle, secret};
use crate::forward::forwarder::ForwarderInner;
use crate::forward::probe::{self, Fate};
use crate::forward::question::{self, Echo, Verdict};

/// Probes again and again.
pub(in crate::forward) async fn patrol(shared: Arc<ForwarderInner>) {
    let mut pause = PAUSE_MIN;
    loop {
        round(Arc::clone(&shared)).await;
        sleep(pause).await;
        let is_any_in_trouble = shared.circle.load().is_any_in_trouble();
        let every = if is_any_in_trouble { PAUSE_IN_TROUBLE } else { shared.terms.probe_every };
        // There is a reason, or the time is over: either way it is time.
        let is_suspected = timeout(every, shared.suspicion.notified()).await.is_ok();
        pause = next_pause(pause, is_suspected);
        shared.look_up().await;
    }
}

/// How soon after a probe the next one may follow, where there is a reason: ever later, since a recursor that is silent
/// for long is just gone.
fn next_pause(pause: Duration, is_suspected: bool) -> Duration {
    if is_suspected { (pause * 2).min(PAUSE_MAX) } else { PAUSE_MIN }
}

/// Probes each recursor once.
pub(in crate::forward) async fn round(shared: Arc<ForwarderInner>) {
    let circle = shared.circle.load_full();
    join_all(circle.addresses().iter().map(|recursor| probe(&shared, &circle, *recursor))).await;
}

/// Probes one recursor. Where the probe comes back to us, [`Forwarder::sees`] notes it; here it is noted where
/// one did not, though it was answered.
///
/// [`Forwarder::sees`]: crate::forward::Forwarder::sees
async fn probe(shared: &ForwarderInner, circle: &Circle, recursor: SocketAddr) {
    let nonce = rand::random();
    let asked = probe::ask(nonce).and_then(|ask| question::write(&ask, FIRST_FORM, secret()));
    let Ok(asked) = asked else { return };
    lock(&shared.probes).begin(nonce, recursor, shared.clock.now());
    let said = exchange(recursor, &asked, FIRST_FORM.by, circle.config.timeout).await;
    let verdict = said.ok().filter(|verdict| !matches!(verdict, Verdict::Wrong(_)));
    let Some(verdict) = verdict else {
        lock(&circle.choice).missed_probe(recursor);
        return;
    };
    if lock(&shared.probes).fate(nonce) == Fate::Returned {
        return;
    }
    let is_understood = matches!(verdict, Verdict::Told(_, Echo::Exact));
    if lock(&circle.choice).answered_probe(recursor, is_understood) {
        circle.cache.note_recovery(shared.clock.now());
        tracing::info!(%recursor, "the recursor answers again");
    }
    if lock(&circle.choice).leads(recursor, Path::Onward) {
        tracing::info!(%recursor, "the recursor does not forward to this agent any more");
    }
}

/// The least pause between two probes of a recursor.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The longest one, as long as there is a reason for the next.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// How long to wait for a reason while a recursor is in trouble.
const PAUSE_IN_TROUBLE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_silence_is_asked_about_ever_less_often() {
        let mut pause = PAUSE_MIN;
        let mut seconds = Vec::new();
        for is_suspected in [true, true, true, true, true, false, true] {
            pause = next_pause(pause, is_suspected);
            seconds.push(pause.as_secs());
        }
        assert_eq!(seconds, [2, 4, 8, 10, 10, 1, 2]);
    }
}
