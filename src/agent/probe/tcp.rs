//! TCP: passing if the target accepts the connection and, with `tcp_use_tls`, completes a TLS handshake.

use std::time::Duration;

use futures_util::FutureExt as _;
use lictor_base::model::definition::ProbeTls;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::time::GoDuration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use crate::probe::ProbeResult;
use crate::probe::connect::Connector;

/// Connects to `host:port` and closes the connection.
pub(super) async fn run(
    address: &str,
    tls: Option<&ProbeTls>,
    limit: Duration,
    connector: &Connector,
) -> ProbeResult {
    let protocol = if tls.is_some() { "TCP+TLS" } else { "TCP" };
    match timeout(limit, connector.connect(address, tls, &[])).await {
        Ok(Ok(mut stream)) => {
            // Sends TLS's close_notify, so that the target logs no error. The result does not depend on it.
            let _ = stream.shutdown().now_or_never();
            let output = format!("{protocol} connect {address}: Success");
            ProbeResult { status: HealthStatus::Passing, output }
        }
        Ok(Err(error)) => ProbeResult::critical(error.output(address)),
        Err(_) => {
            let step = if tls.is_some() { "TCP+TLS connect" } else { "dial tcp" };
            let limit = GoDuration(limit);
            ProbeResult::critical(format!("{step} {address}: i/o timeout after {limit}"))
        }
    }
}
