//! Runs UDP checks.
//!
//! Most services do not reply to the probe, so a check is critical only if the port is refused or
//! unreachable.

use std::time::Duration;

use lictor_base::model::address::wildcard_bind_address;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::time::GoDuration;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::probe::ProbeResult;
use crate::probe::resolver::ProbeResolver;

/// Sends a datagram to `host:port`, and waits briefly for an ICMP error.
pub(super) async fn run(
    address: &str,
    time_limit: Duration,
    resolver: &ProbeResolver,
) -> ProbeResult {
    match timeout(
        time_limit,
        send_and_await_icmp_error(address, time_limit.min(REFUSAL_WAIT_MAX), resolver),
    )
    .await
    {
        Ok(Ok(())) => ProbeResult {
            status: HealthStatus::Passing,
            output: format!("UDP connect {address}: Success"),
        },
        Ok(Err(error)) => ProbeResult::critical(format!("dial udp {address}: {error}")),
        // Waiting for an ICMP error always ends before `time_limit`, so this timeout means that
        // resolving the hostname took too long.
        Err(_) => {
            let time_limit = GoDuration(time_limit);
            ProbeResult::critical(format!(
                "dial udp {address}: no address found within {time_limit}"
            ))
        }
    }
}

async fn send_and_await_icmp_error(
    address: &str,
    wait: Duration,
    resolver: &ProbeResolver,
) -> std::io::Result<()> {
    let target = resolver.resolve_address(address).await?.into_iter().next();
    let target = target.ok_or_else(|| std::io::Error::other("the host has no address"))?;
    let socket = UdpSocket::bind(wildcard_bind_address(target)).await?;
    socket.connect(target).await?;
    socket.send(PAYLOAD).await?;
    // On a connected UDP socket, an ICMP "port unreachable" message (RFC 1122 §4.1.3.3) makes the
    // next `recv` fail.
    match timeout(wait.mul_f32(0.9), socket.recv(&mut [0; 1])).await {
        Ok(Err(error)) => Err(error),
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

/// The probe datagram. It is short and recognizable in the target's log.
const PAYLOAD: &[u8] = b"health check\n";

/// How long to wait for an ICMP error. This exceeds any terrestrial round-trip time.
const REFUSAL_WAIT_MAX: Duration = Duration::from_secs(1);
