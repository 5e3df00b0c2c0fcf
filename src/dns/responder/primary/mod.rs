//! What a primary name server does beyond answers: it checks signatures, transfers zones and takes updates.
//!
//! ```text
//!   bytes ─ admit ─► Replier, and a PrimaryTask or a Refusal ─ the shell does the task ─► Replier ─► signed bytes
//! ```
//! Invariants
//! - Nothing of an update is read, and no zone is walked, before the key is known to be allowed.
//! - The reply to a message with a good signature is signed, whatever it says.
//! - A transfer shows one View.
//!
//! Deliberately absent: differences for IXFR, catalog zones, SIG(0), GSS-TSIG, and updates without a key.

mod tsig;

mod reply;

mod transfer;

mod live;

mod update;

mod pattern;

mod served;

mod import;

use hickory_proto::op::{OpCode, ResponseCode};
use lictor_base::model::zone_update::ZoneUpdate;

pub use self::import::{ImportError, ZoneImport};
pub use self::reply::Replier;
pub use self::served::{ServedChange, ServedZones};
pub use self::transfer::{Transfer, notification, serial_of, transfer};
pub use self::tsig::sign_request;
pub use self::update::judge_outcome;
use crate::responder::{DnsTransport, Incoming, Known, question};

/// What a message that was admitted asks for.
pub enum PrimaryTask {
    /// Answer this query, which is the message without its signature.
    Query(Vec<u8>),
    /// Call [`transfer()`], which takes time.
    Transfer,
    /// Have the servers agree on an update by the key of this name.
    Update(String, Box<ZoneUpdate>),
}

/// Why a message is not carried out, or not all of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub rcode: ResponseCode,
    /// For the log.
    pub cause: String,
}

impl Refusal {
    pub fn new(rcode: ResponseCode, cause: impl Into<String>) -> Self {
        Self { rcode, cause: cause.into() }
    }
}

/// Checks a message of [`Outgoing::ForPrimary`](crate::responder::Outgoing::ForPrimary); nothing where it is none.
#[must_use]
pub fn admit(
    known: &Known<'_>,
    incoming: &Incoming<'_>,
) -> Option<(Replier, Result<PrimaryTask, Refusal>)> {
    let question = question::read(incoming, true).ok()?;
    let mut replier = Replier::new(&question, incoming, known);
    let mut check = || {
        let verify = |at| tsig::verify(incoming.bytes, at, known, &mut replier.signer);
        let signed = question.signature_at.map(verify).transpose()?;
        check_client(known, incoming)?;
        match signed {
            _ if question.head.opcode == OpCode::Update => {
                update::admit(&question.asked, signed, known)
            }
            Some(signed) if !question.asked.is_transfer() => Ok(PrimaryTask::Query(signed.message)),
            _ => transfer::admit(&question.asked, signed.as_ref(), incoming, known),
        }
    };
    let task = check();
    Some((replier, task))
}

/// Checks a message that a client agent is about to forward to a server. If this agent's access lists deny the sender,
/// returns the reason and a replier, which cannot sign: only servers have the keys.
#[must_use]
pub fn refuse_forwarding(known: &Known<'_>, incoming: &Incoming<'_>) -> Option<(Replier, Refusal)> {
    let refusal = check_client(known, incoming).err()?;
    Some((Replier::new(&question::read(incoming, true).ok()?, incoming, known), refusal))
}

fn check_client(known: &Known<'_>, incoming: &Incoming<'_>) -> Result<(), Refusal> {
    if known.config.access.allows(incoming.source.ip()) {
        return Ok(());
    }
    let cause = "`allow_clients` or `deny_clients` keeps this client out";
    Err(Refusal::new(ResponseCode::Refused, cause))
}

/// Whether an identical earlier message may have been a different update, and not a retransmission or a replay.
///
/// Clients of HTTPS and QUIC use the id 0 (RFC 8484 §4.1, RFC 9250 §4.2.1), so equal updates within one second have equal
/// signatures. Encryption keeps others from capturing and replaying such a message.
#[must_use]
pub fn needs_nonce(incoming: &Incoming<'_>) -> bool {
    let is_encrypted = match incoming.transport {
        DnsTransport::Udp | DnsTransport::Tcp => false,
        DnsTransport::Tls | DnsTransport::Https | DnsTransport::Quic => true,
    };
    let signed_id =
        || tsig::signed_id(incoming.bytes, question::read(incoming, true).ok()?.signature_at?);
    is_encrypted && signed_id() == Some(0)
}

#[must_use]
pub fn is_signed_update(incoming: &Incoming<'_>) -> bool {
    question::read(incoming, true)
        .is_ok_and(|it| it.head.opcode == OpCode::Update && it.signature_at.is_some())
}

#[cfg(test)]
mod tests;
