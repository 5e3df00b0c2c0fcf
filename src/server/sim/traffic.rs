//! Checks that the traffic on a narrow link returns to normal after a disturbance.

use std::time::Duration;

use tokio::time::sleep;

use crate::sim::network::{LinkCapacity, SimNetwork};

/// The traffic of a cluster before its first fault, in kbit/s.
pub(super) struct TrafficAtRest(u64);

impl TrafficAtRest {
    /// Waits until the agents have joined, and then narrows the link.
    pub(super) async fn measure(net: &SimNetwork, capacity: LinkCapacity) -> Self {
        sleep(JOIN_TIME).await;
        net.limit_bandwidth(capacity);
        Self(measure_rate(net).await)
    }

    /// Must be called when the last fault ends.
    pub(super) async fn check_recovery(&self, net: &SimNetwork) -> Result<(), String> {
        let mut rates = Vec::new();
        for _ in 0..RECOVERY_PERIODS {
            rates.push(measure_rate(net).await);
        }
        let (rest, last) = (self.0, measure_rate(net).await);
        let summary = format!(
            "the traffic is {rest} kbit/s at rest, {rates:?} after the faults, and then {last}"
        );
        tracing::info!("{summary}");
        if last <= 2 * rest { Ok(()) } else { Err(summary) }
    }
}

async fn measure_rate(net: &SimNetwork) -> u64 {
    let before = net.offered_bytes();
    sleep(Duration::from_millis(PERIOD_MS)).await;
    (net.offered_bytes() - before) * 8 / PERIOD_MS
}

const JOIN_TIME: Duration = Duration::from_secs(8);

const PERIOD_MS: u64 = 5_000;

const RECOVERY_PERIODS: usize = 4;
