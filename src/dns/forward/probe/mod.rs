//! Loop detection: a question with a name that nobody else asks goes to each recursor; where somebody asks us
//! that very question, the recursor forwards to us.
//!
//! A mark inside the query (an EDNS option) would be simpler, but resolvers do not pass options on, and boxes in
//! between drop queries that have unknown ones.
//!
//! The names stand below `example.com`, of which RFC 6761 §6.5 says that resolvers treat it like any name.
//! `test`, `invalid` or `local` would not do: unbound and others answer these themselves, and a loop would go
//! unseen. A resolver that validates remembers that nothing is below (RFC 8020, RFC 8198) and burdens nobody
//! with the next probe; in a loop there is nobody who could have told it so.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::ProtoError;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::model::limits::RECURSORS_MAX;
use lictor_base::model::time::Now;

use crate::responder::upstream::UpstreamQuery;

/// The probes that were sent a moment ago.
#[derive(Debug, Default)]
pub(in crate::forward) struct LoopProbes {
    sent: Vec<SentProbe>,
}

#[derive(Debug)]
struct SentProbe {
    /// What makes its name one of a kind.
    nonce: u64,
    /// Whom it went to.
    recursor: SocketAddr,
    sent_at: Now,
    /// Whether it came back to us.
    status: ProbeStatus,
}

/// What became of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum ProbeStatus {
    /// Nobody asked us for it.
    Outstanding,
    Returned,
}

impl LoopProbes {
    /// Begins a probe, and forgets those whose time is over.
    pub(in crate::forward) fn record_sent(&mut self, nonce: u64, recursor: SocketAddr, now: Now) {
        self.sent.retain(|sent| now.since(sent.sent_at) < PROBE_LIFETIME);
        if PROBES_MAX <= self.sent.len() {
            self.sent.remove(0);
        }
        self.sent.push(SentProbe {
            nonce,
            recursor,
            sent_at: now,
            status: ProbeStatus::Outstanding,
        });
    }

    /// Takes note of a question that came in. Where it is a probe of ours, who was sent it.
    pub(in crate::forward) fn mark_returned(&mut self, nonce: u64, now: Now) -> Option<SocketAddr> {
        let mut recent =
            self.sent.iter_mut().filter(|sent| now.since(sent.sent_at) < PROBE_LIFETIME);
        let sent = recent.find(|sent| sent.nonce == nonce)?;
        sent.status = ProbeStatus::Returned;
        Some(sent.recursor)
    }

    /// What became of a probe.
    pub(in crate::forward) fn status(&self, nonce: u64) -> ProbeStatus {
        let sent = self.sent.iter().find(|sent| sent.nonce == nonce);
        sent.map_or(ProbeStatus::Outstanding, |sent| sent.status)
    }
}

/// The question of a probe.
///
/// # Errors
/// Never, as long as the name is short.
pub(in crate::forward) fn probe_query(nonce: u64) -> Result<UpstreamQuery, ProtoError> {
    let first = format!("{nonce:0NONCE_CHARS$x}");
    let mut labels = vec![first.as_bytes()];
    labels.extend(PROBE_SUFFIX);
    let name = Name::from_labels(labels)?;
    Ok(UpstreamQuery { name, qtype: RecordType::TXT, dnssec_ok: false, checking_disabled: false })
}

/// The number in a probe's name, where a name is one; a look at the number of labels spares most the rest.
pub(in crate::forward) fn parse_nonce(name: &Name) -> Option<u64> {
    if usize::from(name.num_labels()) != 1 + PROBE_SUFFIX.len() {
        return None;
    }
    let mut labels = name.iter();
    let first = labels.next()?;
    if !labels.zip(PROBE_SUFFIX).all(|(label, expected)| label.eq_ignore_ascii_case(expected)) {
        return None;
    }
    if first.len() != NONCE_CHARS || !first.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    u64::from_str_radix(std::str::from_utf8(first).ok()?, 16).ok()
}

/// The labels below which probes stand.
const PROBE_SUFFIX: [&[u8]; 3] = [b"lictor-loop-probe", b"example", b"com"];

/// Hexadecimal digits of a probe's first label.
const NONCE_CHARS: usize = 16;

/// For how long a probe is known as ours: longer than any resolver holds a question.
const PROBE_LIFETIME: Duration = Duration::from_secs(60);

/// Probes that are known at one time.
const PROBES_MAX: usize = 8 * RECURSORS_MAX;

#[cfg(test)]
mod tests;
