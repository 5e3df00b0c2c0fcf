//! Monitors TLS certificate expiry, with a problem for each expiring certificate and a gauge of
//! the remaining time.

use std::time::Duration;

use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::tls::AgentTls;
use tokio::time::interval;

use crate::clock;

/// Checks the certificates periodically.
pub(crate) async fn monitor_certificate_expiry(tls: AgentTls, problems: ProblemList) {
    let mut ticks = interval(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        report_expiring_certificates(&tls, &problems);
        #[expect(
            clippy::cast_precision_loss,
            reason = "an f64 represents a century in seconds exactly"
        )]
        if let Some(seconds) = tls.seconds_until_expiry(clock::now()) {
            // The metric has the same name and unit as in Consul.
            metrics::gauge!("consul.agent.tls.cert.expiry").set(seconds as f64);
        }
    }
}

/// Raises a problem for each certificate that has expired or expires soon. Its cause counts the
/// remaining days, so it is logged daily.
pub(crate) fn report_expiring_certificates(tls: &AgentTls, problems: &ProblemList) {
    problems.set(ProblemSource::CertificateFiles, tls.expiry_problems(clock::now()));
}

const POLL_INTERVAL: Duration = Duration::from_secs(60);
