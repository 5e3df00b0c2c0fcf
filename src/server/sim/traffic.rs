//! Checks that the traffic on a narrow link returns to normal after a disturbance.

use std::time::Duration;

use tokio::time::sleep;

use crate::sim::network::{LinkCapacity, SimNetwork};

/// The traffic of a cluster before its first fault, in kbit/s.
pub(super) struct TrafficAtRest {
    rate: u64,
    /// How many periods the recovery may take.
    periods_max: usize,
}

impl TrafficAtRest {
    /// Waits until the agents have joined, and then narrows the link.
    pub(super) async fn measure(net: &SimNetwork, capacity: LinkCapacity) -> Self {
        sleep(JOIN_TIME).await;
        net.limit_bandwidth(capacity);
        // Agents recognize congestion by late acks. A short queue drops the packets instead.
        let is_lossy = capacity.queue < SHORT_QUEUE;
        let periods_max = if is_lossy { LOSSY_RECOVERY_PERIODS } else { RECOVERY_PERIODS };
        Self { rate: measure_rate(net).await, periods_max }
    }

    /// Must be called when the last fault ends.
    pub(super) async fn check_recovery(&self, net: &SimNetwork) -> Result<(), String> {
        let (rest, mut rates, mut last) = (self.rate, Vec::new(), measure_rate(net).await);
        while rates.len() < RECOVERY_PERIODS || (2 * rest < last && rates.len() < self.periods_max)
        {
            rates.push(last);
            last = measure_rate(net).await;
        }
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

const LOSSY_RECOVERY_PERIODS: usize = 12;

const SHORT_QUEUE: Duration = Duration::from_millis(500);
