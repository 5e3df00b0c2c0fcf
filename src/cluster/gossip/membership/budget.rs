//! Limits the gossip traffic of one agent, and slows the agent down while its own probes fail.
//!
//! On a congested link, probes fail, each failure causes suspicions, and checking and refuting those
//! keeps the link full. All of that traffic therefore shares one token bucket, with two rules:
//!
//! - A failed probe halves the rate if it follows another failure, or if there is a queue.
//! - A successful probe doubles the rate, or raises it only by an eighth if there is a queue.
//!
//! There is a queue if most recent acks took much longer than usual for their member, so distant
//! members do not look like one. Regular probes slow down after many failures, and while a queue keeps
//! the rate low. They and all replies are always sent, if necessary without their piggybacked updates.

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
    /// Rises with each delayed ack, and falls with each other one.
    delay_score: u8,
}

/// The shortest recent round-trip time to one member. It starts at zero, because most members are near,
/// and the first probe of each takes minutes in a large pool.
#[derive(Clone, Copy, Default)]
pub(super) struct ShortestRtt {
    rtt: Duration,
    expires_at: Now,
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
            delay_score: 0,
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
        self.has_queue() && self.rate <= CONGESTED_RATE_MAX
    }

    /// Returns the factor for the period and the timeout of regular probes.
    pub(super) fn probe_slowdown(&self) -> u32 {
        if self.is_congested() || SLOWDOWN_FAILURES_MIN <= self.failed_probes {
            SLOWDOWN
        } else {
            1
        }
    }

    pub(super) fn record_probe(&mut self, now: Now) {
        if self.probe_sent_at.replace(now).is_some() {
            self.failed_probes = self.failed_probes.saturating_add(1);
            if 1 < self.failed_probes || self.has_queue() {
                self.set_rate(self.rate / 2, now);
            }
        }
    }

    /// Records the ack of a regular probe. Returns whether it came within the normal probe period.
    pub(super) fn record_ack(
        &mut self,
        shortest: Option<&mut ShortestRtt>,
        is_for_latest_probe: bool,
        now: Now,
    ) -> bool {
        let period = self.probe_period;
        let sent = self.probe_sent_at.take_if(|it| is_for_latest_probe && now.since(*it) <= period);
        // The time of an earlier probe is not known, so all late acks count alike.
        let rtt = sent.map_or(period, |it| now.since(it));
        self.delay_score = if shortest.is_some_and(|it| period / 4 < it.record(rtt, now)) {
            DELAY_SCORE_MAX.min(self.delay_score + 1)
        } else {
            self.delay_score.saturating_sub(1)
        };
        if sent.is_some() {
            self.failed_probes = 0;
            let divisor = if self.has_queue() { SLOW_GROWTH_DIVISOR } else { 1 };
            self.set_rate(self.rate + self.rate / divisor, now);
        }
        sent.is_some()
    }

    /// Ends the effect of probes that have failed because of a partition, which is now over.
    pub(super) fn record_reconnection(&mut self, now: Now) {
        if !self.has_queue() {
            self.probe_sent_at = None;
            self.failed_probes = 0;
            self.set_rate(GOSSIP_BYTES_PER_SECOND_MAX, now);
        }
    }

    fn has_queue(&self) -> bool {
        QUEUE_SCORE_MIN <= self.delay_score
    }

    fn set_rate(&mut self, rate: u64, now: Now) {
        self.used = self.used_at(now);
        self.updated_at = now;
        self.rate = rate.clamp(GOSSIP_BYTES_PER_SECOND_MIN, GOSSIP_BYTES_PER_SECOND_MAX);
    }

    fn used_at(&self, now: Now) -> u64 {
        self.used.saturating_sub(
            now.0.saturating_sub(self.updated_at.0).saturating_mul(self.rate) / 1_000,
        )
    }
}

impl ShortestRtt {
    /// Returns by how much `rtt` exceeds the earlier minimum.
    fn record(&mut self, rtt: Duration, now: Now) -> Duration {
        let delay = rtt.saturating_sub(self.rtt);
        if delay.is_zero() || self.expires_at <= now {
            *self = Self { rtt, expires_at: now.after(SHORTEST_RTT_LIFETIME) };
        }
        delay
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

/// So many failures in succession are rare even if half of the members have died.
const SLOWDOWN_FAILURES_MIN: u32 = 6;

/// A congested link must lose fewer than one probe in seven for the rate to recover.
const SLOW_GROWTH_DIVISOR: u64 = 8;

/// This outlasts congestion. Until it has passed, a route that has become longer looks like a queue.
const SHORTEST_RTT_LIFETIME: Duration = Duration::from_secs(300);

/// This score is rare even if a fifth of the members are slow.
const QUEUE_SCORE_MIN: u8 = 3;

/// A full queue lets an occasional probe pass quickly, so six such acks are needed to end it.
const DELAY_SCORE_MAX: u8 = 8;

const CONGESTED_RATE_MAX: u64 = GOSSIP_BYTES_PER_SECOND_MAX / 4;

const SLOWDOWN: u32 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_and_pace_follow_the_probes() {
        // A probe of a near member succeeds quickly (`+`) or slowly (`s`), fails (`-`), or fails while an
        // earlier one gets its ack (`L`). One distant member is always slow (`d`), and another late (`D`).
        for (probes, rate, slowdown) in [
            ("+-+-+--+", 48_000, 1),
            ("+ssssssss", 48_000, 1),
            ("+s-+s--+s-+", 48_000, 1),
            ("d+d-d-d-d-d", 48_000, 1),
            ("D+D+D+DD+", 48_000, 1),
            ("+sss-s", 27_000, 1),
            ("+ssssssss-s-s-s", 8_542, 4),
            ("+ssssssss-s-s-s+", 9_609, 4),
            ("+ssssssss-s-s-s+++++++", 48_000, 1),
            ("+ssss--------sssssssssssss", 13_856, 1),
            ("----", 12_000, 1),
            ("-------", 3_000, 4),
            ("-------++++", 48_000, 1),
            ("+LLLL", 12_000, 4),
            ("+LLLL++++", 48_000, 1),
        ] {
            let mut budget = TrafficBudget::new(Duration::from_millis(500), Now(0));
            let mut members = [ShortestRtt::default(); 3];
            for (time, probe) in (0..).step_by(500).zip(probes.chars()) {
                budget.record_probe(Now(time));
                let member = &mut members["dD".find(probe).unwrap_or(2)];
                let acked = Now(time + if "sd".contains(probe) { 400 } else { 1 });
                if probe != '-' {
                    budget.record_ack(Some(member), probe.is_lowercase() || probe == '+', acked);
                }
            }
            assert_eq!((budget.rate, budget.probe_slowdown()), (rate, slowdown), "{probes}");
        }
    }

    #[test]
    fn longer_route_stops_counting_as_a_delay() {
        let mut shortest = ShortestRtt::default();
        let delays = [(0, 10), (1, 300), (299, 300), (300, 300), (301, 300)]
            .map(|(second, rtt)| shortest.record(Duration::from_millis(rtt), Now(second * 1_000)));
        assert_eq!(delays.map(|it| it.as_millis()), [10, 290, 290, 290, 0]);
    }
}
