//! Limits the gossip traffic of one agent, and slows the agent down while its own probes fail.
//!
//! On a congested link, probes fail, each failure causes suspicions, and checking and refuting those
//! keeps the link full. All of that traffic therefore shares one token bucket:
//!
//! | event | rate of the bucket | regular probes |
//! |---|---|---|
//! | a further probe fails in succession | halves | slow down after the sixth |
//! | a late ack follows three failures, which shows congestion | drops to the minimum | slow down |
//! | a late ack follows a slow success and a failure | halves; a quarter of the maximum shows congestion | unchanged |
//! | a probe fails after eight delayed successes, which shows congestion | halves | as in the next row |
//! | a success is delayed during congestion, soon after a failure | grows slowly | slow down at a quarter of the maximum |
//! | a probe succeeds in time | doubles, or grows by a quarter after congestion | return to normal |
//!
//! Regular probes and all replies are always sent, if necessary without their piggybacked updates.

use std::time::Duration;

use lictor_base::model::limits::{GOSSIP_BYTES_PER_SECOND_MAX, GOSSIP_BYTES_PER_SECOND_MIN};
use lictor_base::model::time::Now;

pub(super) struct TrafficBudget {
    /// Bytes per second. The bucket holds the bytes of one second.
    rate: u64,
    /// The bytes that were sent and not yet replenished at `updated_at`.
    used: u64,
    updated_at: Now,
    probe_period: Duration,
    /// When the latest regular probe was sent, unless it has succeeded.
    probe_sent_at: Option<Now>,
    failed_probes: u32,
    successes_since_failure: u32,
    /// The round-trip time of the latest probe that succeeded.
    latest_rtt: Duration,
    shortest_rtt: Duration,
    /// The number of successive successes that took much longer than `shortest_rtt`.
    delayed_successes: u32,
    /// Whether members have answered late, and the rate has not recovered since.
    is_congested: bool,
}

/// The importance of a message. The value is the percentage of the bucket that it may use.
#[derive(Clone, Copy)]
pub(super) enum Urgency {
    /// A probe of a suspect beyond those that a verdict needs.
    Repetition = 50,
    Normal = 100,
    /// A probe without which a suspect cannot be declared dead.
    Evidence = 200,
}

impl TrafficBudget {
    pub(super) fn new(probe_period: Duration, now: Now) -> Self {
        Self {
            rate: GOSSIP_BYTES_PER_SECOND_MAX,
            used: 0,
            updated_at: now,
            probe_period,
            probe_sent_at: None,
            failed_probes: 0,
            successes_since_failure: 0,
            latest_rtt: Duration::ZERO,
            shortest_rtt: Duration::MAX,
            delayed_successes: 0,
            is_congested: false,
        }
    }

    pub(super) fn allows(&self, urgency: Urgency, now: Now) -> bool {
        self.used_at(now) * 100 < self.rate * urgency as u64
    }

    pub(super) fn charge(&mut self, bytes: usize, now: Now) {
        self.used = (self.used_at(now) + bytes as u64).min(DEBT_SECONDS_MAX * self.rate);
        self.updated_at = now;
    }

    pub(super) fn is_congested(&self) -> bool {
        self.is_congested
    }

    /// Returns the factor for the period and the timeout of regular probes.
    pub(super) fn probe_slowdown(&self) -> u32 {
        let failures_min =
            if self.is_congested { CONGESTION_FAILURES_MIN } else { SLOWDOWN_FAILURES_MIN };
        let is_queue_full =
            self.has_standing_queue() && self.rate <= GOSSIP_BYTES_PER_SECOND_MAX / 4;
        if is_queue_full || failures_min <= self.failed_probes { SLOWDOWN } else { 1 }
    }

    pub(super) fn record_probe(&mut self, now: Now) {
        if self.probe_sent_at.replace(now).is_some() {
            self.successes_since_failure = 0;
            self.failed_probes = self.failed_probes.saturating_add(1);
            if 1 < self.failed_probes || self.has_standing_queue() {
                self.set_rate(self.rate / 2, now);
            }
            self.is_congested |= self.has_standing_queue();
        }
    }

    /// Records the ack of a regular probe. Returns whether it came within the normal probe period.
    pub(super) fn record_ack(&mut self, is_for_latest_probe: bool, now: Now) -> bool {
        let is_timely =
            |sent: &mut Now| is_for_latest_probe && now.since(*sent) <= self.probe_period;
        if let Some(sent) = self.probe_sent_at.take_if(is_timely) {
            (self.failed_probes, self.latest_rtt) = (0, now.since(sent));
            self.successes_since_failure = self.successes_since_failure.saturating_add(1);
            self.shortest_rtt = self.shortest_rtt.min(self.latest_rtt);
            let is_delayed = self.shortest_rtt + self.probe_period / 4 < self.latest_rtt;
            self.delayed_successes =
                if is_delayed { self.delayed_successes.saturating_add(1) } else { 0 };
            let divisor = match (self.is_congested, self.has_standing_queue()) {
                (true, true) => 64,
                (true, false) => 4,
                (false, _) => 1,
            };
            self.set_rate(self.rate + self.rate / divisor, now);
            self.is_congested &= self.rate < GOSSIP_BYTES_PER_SECOND_MAX;
            return true;
        }
        if CONGESTION_FAILURES_MIN <= self.failed_probes {
            self.is_congested = true;
            self.set_rate(GOSSIP_BYTES_PER_SECOND_MIN, now);
        } else if 0 < self.failed_probes && self.probe_period / 4 < self.latest_rtt {
            // Behind a short queue, some probes still succeed. The queue delays those too, whereas
            // a few distant members leave most of them fast.
            self.set_rate(self.rate / 2, now);
            self.is_congested |= self.rate <= GOSSIP_BYTES_PER_SECOND_MAX / 4;
        }
        false
    }

    /// Ends the effect of probes that have failed because of a partition, which is now over.
    pub(super) fn record_reconnection(&mut self, now: Now) {
        if !self.is_congested {
            (self.probe_sent_at, self.failed_probes) = (None, 0);
            self.set_rate(GOSSIP_BYTES_PER_SECOND_MAX, now);
        }
    }

    /// A full queue that is shorter than half of the probe period delays every ack, but makes none late.
    fn has_standing_queue(&self) -> bool {
        let successes_min = if self.is_congested { 1 } else { DELAYED_SUCCESSES_MIN };
        successes_min <= self.delayed_successes
            && self.successes_since_failure < LOSSLESS_PROBES_MIN
    }

    fn set_rate(&mut self, rate: u64, now: Now) {
        (self.used, self.updated_at) = (self.used_at(now), now);
        self.rate = rate.clamp(GOSSIP_BYTES_PER_SECOND_MIN, GOSSIP_BYTES_PER_SECOND_MAX);
    }

    fn used_at(&self, now: Now) -> u64 {
        self.used.saturating_sub(
            now.0.saturating_sub(self.updated_at.0).saturating_mul(self.rate) / 1_000,
        )
    }
}

/// The estimated traffic of a connection attempt.
pub(super) const CONNECT_BYTES: usize = 150;

/// The estimated traffic of an established connection, beside its datagrams or records.
pub(super) const STREAM_BYTES: usize = 700;

/// The estimated size of a member's record with its tags.
pub(super) const RECORD_BYTES: usize = 250;

/// The estimated traffic of a probe through one witness.
pub(super) const INDIRECT_PROBE_BYTES: usize = 450;

/// Keeps a large member list from silencing the agent for long.
const DEBT_SECONDS_MAX: u64 = 4;

/// Fewer failures in succession also result from a few distant members.
const CONGESTION_FAILURES_MIN: u32 = 3;

/// So many failures in succession are rare even if half of the members have died.
const SLOWDOWN_FAILURES_MIN: u32 = 6;

/// So many in succession are rare even if half of the members are distant.
const DELAYED_SUCCESSES_MIN: u32 = 8;

/// A full queue drops packets, so a delay that lasts for so many successes is that of a longer route.
const LOSSLESS_PROBES_MIN: u32 = 8;

const SLOWDOWN: u32 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_and_pace_follow_the_probes() {
        // A probe succeeds quickly (`+`) or slowly (`s`), fails (`-`), or fails while an earlier one
        // gets its ack (`L`).
        for (probes, rate, slowdown) in [
            ("+-+L+LL+", 48_000, 1),
            ("ss-ss", 48_000, 1),
            ("ssssssss-s", 48_000, 1),
            ("+ssssssss-s", 24_375, 1),
            ("+ssssssss-++++", 48_000, 1),
            ("+ssssssss-s-s-s", 6_284, 4),
            ("+ssssssss--------ssssssssssssssssssss", 48_000, 1),
            ("sLLLs", 3_750, 1),
            ("----", 12_000, 1),
            ("-------", 3_000, 4),
            ("-------++++", 48_000, 1),
            ("---L", 3_000, 4),
            ("+---Ls", 3_046, 4),
            ("---L+", 3_750, 1),
            ("---L+++++++++++++", 48_000, 1),
        ] {
            let mut budget = TrafficBudget::new(Duration::from_millis(500), Now(0));
            for (time, probe) in (0..).step_by(500).zip(probes.chars()) {
                budget.record_probe(Now(time));
                if probe != '-' {
                    budget.record_ack(probe != 'L', Now(time + if probe == 's' { 400 } else { 1 }));
                }
            }
            assert_eq!((budget.rate, budget.probe_slowdown()), (rate, slowdown), "{probes}");
        }
    }
}
