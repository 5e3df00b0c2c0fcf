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

pub use self::import::{ZoneImport, ZoneImportError};
pub use self::reply::ReplyBuilder;
pub use self::served::{ServedZones, ServedZonesChange};
pub use self::transfer::{ZoneTransfer, build_notify, build_transfer, zone_serial};
pub use self::tsig::sign_request;
pub use self::update::outcome_to_rcode;
use crate::responder::{DnsTransport, IncomingQuery, QueryContext, question};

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
pub struct PrimaryError {
    pub rcode: ResponseCode,
    /// For the log.
    pub cause: String,
}

impl PrimaryError {
    pub fn new(rcode: ResponseCode, cause: impl Into<String>) -> Self {
        Self { rcode, cause: cause.into() }
    }
}

/// Checks a message of [`QueryDisposition::ForPrimary`](crate::responder::QueryDisposition::ForPrimary); nothing where it is none.
#[must_use]
pub fn admit_request(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
) -> Option<(ReplyBuilder, Result<PrimaryTask, PrimaryError>)> {
    let question = question::parse_query(incoming, true).ok()?;
    let mut builder = ReplyBuilder::new(&question, incoming, context);
    let mut check = || {
        let verify = |at| tsig::verify(incoming.bytes, at, context, &mut builder.signer);
        let signed = question.signature_at.map(verify).transpose()?;
        check_client(context, incoming)?;
        match signed {
            _ if question.header.opcode == OpCode::Update => {
                update::admit_update(&question.section, signed, context)
            }
            Some(signed) if !question.section.is_transfer() => {
                Ok(PrimaryTask::Query(signed.message))
            }
            _ => transfer::admit_transfer(&question.section, signed.as_ref(), incoming, context),
        }
    };
    let task = check();
    Some((builder, task))
}

/// Checks a message that a client agent is about to forward to a server. If this agent's access lists deny the sender,
/// returns the reason and a replier, which cannot sign: only servers have the keys.
#[must_use]
pub fn forwarding_refusal(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
) -> Option<(ReplyBuilder, PrimaryError)> {
    let error = check_client(context, incoming).err()?;
    Some((
        ReplyBuilder::new(&question::parse_query(incoming, true).ok()?, incoming, context),
        error,
    ))
}

fn check_client(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
) -> Result<(), PrimaryError> {
    if context.config.access.allows(incoming.source.ip()) {
        return Ok(());
    }
    let cause = "`allow_clients` or `deny_clients` keeps this client out";
    Err(PrimaryError::new(ResponseCode::Refused, cause))
}

/// Whether an identical earlier message may have been a different update, and not a retransmission or a replay.
///
/// Clients of HTTPS and QUIC use the id 0 (RFC 8484 §4.1, RFC 9250 §4.2.1), so equal updates within one second have equal
/// signatures. Encryption keeps others from capturing and replaying such a message.
#[must_use]
pub fn needs_nonce(incoming: &IncomingQuery<'_>) -> bool {
    let is_encrypted = match incoming.transport {
        DnsTransport::Udp | DnsTransport::Tcp => false,
        DnsTransport::Tls | DnsTransport::Https | DnsTransport::Quic => true,
    };
    let signed_id = || {
        tsig::original_id_at(
            incoming.bytes,
            question::parse_query(incoming, true).ok()?.signature_at?,
        )
    };
    is_encrypted && signed_id() == Some(0)
}

#[must_use]
pub fn is_signed_update(incoming: &IncomingQuery<'_>) -> bool {
    question::parse_query(incoming, true)
        .is_ok_and(|it| it.header.opcode == OpCode::Update && it.signature_at.is_some())
}

#[cfg(test)]
mod tests;
