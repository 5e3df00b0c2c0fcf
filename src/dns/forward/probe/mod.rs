//! Detects forwarding loops by sending each recursor a query for a unique name (a probe). If that
//! query arrives at this agent, the recursor forwards back to it.
//!
//! Marking queries with an EDNS option would be simpler, but resolvers do not forward options, and
//! middleboxes drop queries with unknown ones.
//!
//! Probe names are under `example.com`, which resolvers must treat like any other name (RFC 6761 §6.5).
//! `test`, `invalid` or `local` would hide a loop, because Unbound and others answer those locally.
//!
//! After the first probe, a validating resolver caches the proof that the probes' parent domain
//! does not exist (RFC 8020, RFC 8198), and answers later probes itself. That cannot hide a loop,
//! because a resolver that forwards to this agent never receives the proof.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::ProtoError;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::model::limits::RECURSORS_MAX;
use lictor_base::model::time::Now;

use crate::responder::upstream::UpstreamQuery;

/// The recently sent loop probes.
#[derive(Debug, Default)]
pub(in crate::forward) struct LoopProbes {
    sent: Vec<SentProbe>,
}

#[derive(Debug)]
struct SentProbe {
    /// The random number that makes the probe's name unique.
    nonce: u64,
    recursor: SocketAddr,
    sent_at: Now,
    status: ProbeStatus,
}

/// Whether a loop probe has come back to this agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum ProbeStatus {
    Outstanding,
    Returned,
}

impl LoopProbes {
    /// Records a sent probe and removes expired ones.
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

    /// Marks the probe with `nonce` as returned. Returns the recursor that it was sent to, or
    /// `None` if it is unknown or expired.
    pub(in crate::forward) fn mark_probe_as_looped_back(
        &mut self,
        nonce: u64,
        now: Now,
    ) -> Option<SocketAddr> {
        let mut recent =
            self.sent.iter_mut().filter(|sent| now.since(sent.sent_at) < PROBE_LIFETIME);
        let sent = recent.find(|sent| sent.nonce == nonce)?;
        sent.status = ProbeStatus::Returned;
        Some(sent.recursor)
    }

    pub(in crate::forward) fn status(&self, nonce: u64) -> ProbeStatus {
        let sent = self.sent.iter().find(|sent| sent.nonce == nonce);
        sent.map_or(ProbeStatus::Outstanding, |sent| sent.status)
    }
}

/// Builds the query for a loop probe.
///
/// # Errors
/// Does not fail in practice, because the name is always short enough.
pub(in crate::forward) fn build_probe_query(nonce: u64) -> Result<UpstreamQuery, ProtoError> {
    let first = format!("{nonce:0NONCE_CHARS$x}");
    let mut labels = vec![first.as_bytes()];
    labels.extend(PROBE_SUFFIX);
    let name = Name::from_labels(labels)?;
    Ok(UpstreamQuery { name, qtype: RecordType::TXT, dnssec_ok: false, checking_disabled: false })
}

/// Extracts the nonce if `name` is a probe name. Checks the label count first to reject most names
/// cheaply.
pub(in crate::forward) fn nonce_from_probe_name(name: &Name) -> Option<u64> {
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

/// The parent domain of all probe names.
const PROBE_SUFFIX: [&[u8]; 3] = [b"lictor-loop-probe", b"example", b"com"];

/// Number of hexadecimal digits in a probe's first label.
const NONCE_CHARS: usize = 16;

/// How long a sent probe is remembered; longer than any resolver keeps a query pending.
const PROBE_LIFETIME: Duration = Duration::from_secs(60);

/// Maximum number of probes remembered at a time.
const PROBES_MAX: usize = 8 * RECURSORS_MAX;

#[cfg(test)]
mod tests;
