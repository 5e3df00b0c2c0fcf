//! Monitors TLS certificate expiry, with a daily warning for expiring certificates and a gauge of
//! the remaining time.

use std::time::Duration;

use lictor_base::tls::AgentTls;
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;

use crate::clock;

/// Checks the certificates periodically until `stop` is cancelled.
pub(crate) async fn monitor_certificate_expiry(tls: AgentTls, stop: CancellationToken) {
    let mut ticks = interval(POLL_INTERVAL);
    let mut warned_at: Option<Instant> = None;
    let polling = async {
        loop {
            ticks.tick().await;
            if warned_at.is_none_or(|warned_at| WARN_INTERVAL <= warned_at.elapsed()) {
                warned_at = Some(Instant::now());
                warn_about_expiring_certificates(&tls);
            }
            #[expect(
                clippy::cast_precision_loss,
                reason = "an f64 represents a century in seconds exactly"
            )]
            if let Some(seconds) = tls.seconds_until_expiry(clock::now()) {
                // The metric has the same name and unit as in Consul.
                metrics::gauge!("consul.agent.tls.cert.expiry").set(seconds as f64);
            }
        }
    };
    stop.run_until_cancelled(polling).await;
}

/// Logs a warning for each certificate that has expired or expires soon.
pub(crate) fn warn_about_expiring_certificates(tls: &AgentTls) {
    for warning in tls.expiry_warnings(clock::now()) {
        tracing::warn!("{warning}");
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(60);

const WARN_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
