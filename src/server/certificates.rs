//! The certificates in use → a line in the log each day for those that end soon, and a metric of the time that is left.

use std::time::Duration;

use lictor_base::tls::AgentTls;
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;

use crate::server::clock;

/// Looks at the certificates until the stop.
pub(in crate::server) async fn watch_expiry(tls: AgentTls, stop: CancellationToken) {
    let mut ticks = interval(POLL_INTERVAL);
    let mut warned_at: Option<Instant> = None;
    let polling = async {
        loop {
            ticks.tick().await;
            if warned_at.is_none_or(|warned_at| WARN_INTERVAL <= warned_at.elapsed()) {
                warned_at = Some(Instant::now());
                warn_if_expiring(&tls);
            }
            #[expect(clippy::cast_precision_loss, reason = "seconds of a century are exact")]
            if let Some(seconds) = tls.seconds_until_expiry(clock::now()) {
                // Consul's name and unit.
                metrics::gauge!("consul.agent.tls.cert.expiry").set(seconds as f64);
            }
        }
    };
    stop.run_until_cancelled(polling).await;
}

/// Says in the log which certificates have ended, or end soon.
pub(in crate::server) fn warn_if_expiring(tls: &AgentTls) {
    for warning in tls.expiry_warnings(clock::now()) {
        tracing::warn!("{warning}");
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(60);

const WARN_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
