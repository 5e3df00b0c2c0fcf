//! Checks that the traffic on a narrow link returns to normal after a disturbance.

use std::time::Duration;

use tokio::time::sleep;

use crate::sim::network::{LinkCapacity, SimNetwork};

/// The traffic to which a cluster must return, derived from that before its first fault.
pub(super) struct TrafficAtRest {
    kbit_per_second_max: u64,
    /// Agents recognize congestion by late acks. A short queue drops the packets instead.
    is_lossy: bool,
}

impl TrafficAtRest {
    /// Waits until the agents have joined, and then narrows the link.
    pub(super) async fn measure(net: &SimNetwork, capacity: LinkCapacity) -> Self {
        sleep(JOIN_TIME).await;
        net.limit_bandwidth(capacity);
        // The gossip about the joins may still be spreading, and a full link must not count as rest.
        let kbit_per_second_max = (2 * measure_rate(net).await).min(capacity.kbit_per_second / 2);
        Self { kbit_per_second_max, is_lossy: capacity.queue < SHORT_QUEUE }
    }

    /// Must be called when the last fault ends.
    pub(super) async fn check_recovery(&self, net: &SimNetwork) -> Result<(), String> {
        let limit = self.kbit_per_second_max;
        let mut rates = Vec::new();
        let mut last = measure_rate(net).await;
        while rates.len() < RECOVERY_PERIODS || (limit < last && self.may_take_longer(&rates, last))
        {
            rates.push(last);
            last = measure_rate(net).await;
        }
        let summary = format!(
            "the traffic is {rates:?} kbit/s after the faults, and then {last}; the limit is {limit}"
        );
        tracing::info!("{summary}");
        if last <= limit { Ok(()) } else { Err(summary) }
    }

    /// Returns whether the recovery gets another period. On a link with a queue, the traffic must
    /// have fallen in every period so far.
    fn may_take_longer(&self, rates: &[u64], last: u64) -> bool {
        let is_falling = rates.iter().chain([&last]).is_sorted_by(|earlier, later| later < earlier);
        rates.len() < RECOVERY_PERIODS_MAX && (self.is_lossy || is_falling)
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

const RECOVERY_PERIODS_MAX: usize = 12;

const SHORT_QUEUE: Duration = Duration::from_millis(500);
