//! Defines the intervals and timeouts of the gossip protocol.

use std::time::Duration;

/// The intervals and timeouts of a pool. The defaults suit a LAN of up to a few thousand agents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipTiming {
    /// Interval between this agent's probes. Each probe targets a different member.
    pub probe_period: Duration,
    /// Time to wait for an ack before probing indirectly through other members. Must be less than
    /// half of `probe_period`.
    pub probe_timeout: Duration,
    /// Time that a suspected member has to refute the suspicion.
    pub suspicion_timeout: Duration,
    /// Interval between gossip rounds, which propagate updates.
    pub gossip_period: Duration,
    /// Base interval between full state syncs with a random member. The actual interval grows with
    /// the pool size.
    pub sync_period: Duration,
    /// Interval between attempts to reach failed members.
    pub reconnect_period: Duration,
    /// How long failed members are retained and retried (Consul's `reconnect_timeout`).
    pub failed_retention: Duration,
    /// How long members that have left are retained.
    pub left_retention: Duration,
}

impl Default for GossipTiming {
    fn default() -> Self {
        Self {
            probe_period: Duration::from_millis(500),
            probe_timeout: Duration::from_millis(200),
            suspicion_timeout: Duration::from_secs(3),
            gossip_period: Duration::from_millis(200),
            sync_period: Duration::from_secs(30),
            reconnect_period: Duration::from_secs(1),
            failed_retention: Duration::from_hours(72),
            left_retention: Duration::from_hours(24),
        }
    }
}

impl GossipTiming {
    /// Returns the timing for the WAN pool, which has higher latency.
    #[must_use]
    pub fn wan() -> Self {
        Self {
            probe_period: Duration::from_secs(2),
            probe_timeout: Duration::from_millis(900),
            suspicion_timeout: Duration::from_secs(6),
            gossip_period: Duration::from_millis(500),
            ..Self::default()
        }
    }
}

/// Returns how long a task pauses after it has visited all `members`, so that it needs the same share
/// of a core in a pool of any size. A small pool needs no pause.
#[must_use]
pub fn pause_after_pass(members: usize) -> Duration {
    if members < LARGE_POOL_MIN {
        return Duration::ZERO;
    }
    (PAUSE_PER_MEMBER * u32::try_from(members).unwrap_or(u32::MAX)).min(PAUSE_MAX)
}

/// From this size on, agents avoid work that involves the whole member list.
pub const LARGE_POOL_MIN: usize = 128;

const PAUSE_PER_MEMBER: Duration = Duration::from_micros(40);

/// The leader takes a much longer gap between its passes for a pause of its process.
const PAUSE_MAX: Duration = Duration::from_millis(500);
