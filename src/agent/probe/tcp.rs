//! Runs TCP checks, which pass if the target accepts a connection and, with `tcp_use_tls`,
//! completes a TLS handshake.

use std::time::Duration;

use futures_util::FutureExt as _;
use lictor_base::model::definition::ProbeTls;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::time::GoDuration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use crate::probe::ProbeResult;
use crate::probe::connect::ProbeConnector;

/// Connects to `host:port` and closes the connection.
pub(super) async fn run(
    address: &str,
    tls: Option<&ProbeTls>,
    time_limit: Duration,
    connector: &ProbeConnector,
) -> ProbeResult {
    let protocol = if tls.is_some() { "TCP+TLS" } else { "TCP" };
    match timeout(time_limit, connector.connect(address, tls, &[])).await {
        Ok(Ok(mut stream)) => {
            // Sends TLS's close_notify, so that the target logs no error. The result does not
            // depend on it.
            let _ = stream.shutdown().now_or_never();
            let output = format!("{protocol} connect {address}: Success");
            ProbeResult { status: HealthStatus::Passing, output }
        }
        Ok(Err(error)) => ProbeResult::critical(error.to_check_output(address)),
        Err(_) => {
            let step = if tls.is_some() { "TCP+TLS connect" } else { "dial tcp" };
            let time_limit = GoDuration(time_limit);
            ProbeResult::critical(format!("{step} {address}: i/o timeout after {time_limit}"))
        }
    }
}
