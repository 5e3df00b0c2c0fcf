//! How often agents speak to each other, and how long they wait.

use std::time::Duration;

/// The rhythm of a pool. The default suits one network of up to some thousand agents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipTiming {
    /// Time between two probes of this agent; each goes to another member.
    pub probe_period: Duration,
    /// How long a probe waits until other members are asked to try. Less than half of `probe_period`.
    pub probe_timeout: Duration,
    /// How long a member that does not answer may prove that it is alive.
    pub suspicion_timeout: Duration,
    /// Time between two rounds in which news is passed on.
    pub gossip_period: Duration,
    /// Time between two exchanges of all that is known with any member. It grows with the pool.
    pub sync_period: Duration,
    /// Time between two attempts to reach failed members again.
    pub reconnect_period: Duration,
    /// How long failed members are kept and tried again (Consul's `reconnect_timeout`).
    pub failed_retention: Duration,
    /// How long members that left are kept.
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
            failed_retention: Duration::from_secs(72 * 3_600),
            left_retention: Duration::from_secs(24 * 3_600),
        }
    }
}

impl GossipTiming {
    /// The rhythm between datacenters, where answers take longer.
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
