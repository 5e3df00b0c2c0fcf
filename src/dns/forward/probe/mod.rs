//! Detects forwarding loops by sending each recursor a query for a unique name (a probe). If that
//! query arrives at this agent, the recursor forwards back to it.
//!
//! Marking queries with an EDNS option would be simpler, but resolvers do not forward options, and
//! middleboxes drop queries with unknown ones.
//!
//! The probes of a forwarded zone are inside that zone. Those of recursors are under `example.com`,
//! which resolvers must treat like any other name (RFC 6761 §6.5).
//! `test`, `invalid` or `local` would hide a loop, because Unbound and others answer those locally.
//!
//! After the first probe, a validating resolver caches the proof that the probes' parent domain
//! does not exist (RFC 8020, RFC 8198), and answers later probes itself. That cannot hide a loop,
//! because a resolver that forwards to this agent never receives the proof.

use std::collections::BTreeMap;

use hickory_proto::ProtoError;
use hickory_proto::rr::{Name, RecordType};
use parking_lot::Mutex;

use crate::responder::upstream::UpstreamQuery;

/// The loop probes in flight. Each nonce maps to whether its probe has come back to this agent.
#[derive(Debug, Default)]
pub(in crate::forward) struct LoopProbes(Mutex<BTreeMap<u64, bool>>);

/// A probe, which counts as in flight until it is dropped.
pub(in crate::forward) struct LoopProbe<'a> {
    probes: &'a LoopProbes,
    nonce: u64,
}

impl LoopProbes {
    /// Starts a probe. `nonce` is the random number that makes its name unique.
    pub(in crate::forward) fn start(&self, nonce: u64) -> LoopProbe<'_> {
        self.0.lock().insert(nonce, false);
        LoopProbe { probes: self, nonce }
    }

    /// Returns whether `name` is that of a probe in flight, and records that it has come back.
    pub(in crate::forward) fn intercept(&self, name: &Name) -> bool {
        let Some(nonce) = nonce_from_probe_name(name) else { return false };
        self.0.lock().get_mut(&nonce).map(|has_returned| *has_returned = true).is_some()
    }
}

impl LoopProbe<'_> {
    /// Builds the query for a server of the forwarded zone at `apex`, or else for a recursor. It has
    /// the type of most client queries, because some servers treat other types differently.
    ///
    /// # Errors
    /// Returns an error if `apex` is too long.
    pub(in crate::forward) fn to_query(
        &self,
        apex: Option<&Name>,
    ) -> Result<UpstreamQuery, ProtoError> {
        let first = format!("{:0NONCE_CHARS$x}", self.nonce);
        let mut labels = vec![first.as_bytes(), PROBE_LABEL];
        match apex {
            Some(apex) => labels.extend(apex),
            None => labels.extend(RECURSOR_PROBE_DOMAIN),
        }
        Ok(UpstreamQuery::new(Name::from_labels(labels)?, RecordType::A))
    }

    pub(in crate::forward) fn has_returned(&self) -> bool {
        self.probes.0.lock().get(&self.nonce) == Some(&true)
    }
}

impl Drop for LoopProbe<'_> {
    fn drop(&mut self) {
        self.probes.0.lock().remove(&self.nonce);
    }
}

/// Extracts the nonce if `name` is a probe name.
pub(in crate::forward) fn nonce_from_probe_name(name: &Name) -> Option<u64> {
    let mut labels = name.iter();
    let first = labels.next().filter(|it| it.len() == NONCE_CHARS)?;
    if !labels.next()?.eq_ignore_ascii_case(PROBE_LABEL) || !first.iter().all(u8::is_ascii_hexdigit)
    {
        return None;
    }
    u64::from_str_radix(std::str::from_utf8(first).ok()?, 16).ok()
}

/// The label that follows the nonce.
const PROBE_LABEL: &[u8] = b"lictor-loop-probe";

const RECURSOR_PROBE_DOMAIN: [&[u8]; 2] = [b"example", b"com"];

/// Number of hexadecimal digits in a probe's first label.
const NONCE_CHARS: usize = 16;

#[cfg(test)]
mod tests;
