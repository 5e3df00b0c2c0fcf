//! Implements the functions of a primary name server: TSIG verification, zone transfers and dynamic
//! updates.
//!
//! `authorize_request` checks a message and returns a `ReplyBuilder` with a `PrimaryTask` or an
//! error. The caller performs the task, and uses the builder to produce the signed reply.
//!
//! # Invariants
//!
//! - No update is parsed and no zone is traversed until the key is known to be authorized.
//! - Every reply to a validly signed message is signed, including errors.
//! - A transfer is built from a single `View`.
//!
//! Incremental IXFR, catalog zones, SIG(0), GSS-TSIG and unsigned updates are deliberately not
//! supported.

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
use crate::responder::wire::question;
use crate::responder::{DnsTransport, IncomingQuery, QueryContext};
use crate::zone::folded_name;

/// The work that the caller must perform for a request that passed authentication and
/// authorization.
pub enum PrimaryTask {
    /// Answer this query, from which the TSIG record has been removed.
    Query(Vec<u8>),
    /// Perform a zone transfer by calling `build_transfer`, which may be slow for a large zone.
    Transfer,
    /// Replicate this update. The string is the name of the TSIG key that signed it.
    Update(String, Box<ZoneUpdate>),
}

/// The reason why a request was rejected or only partly applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrimaryError {
    pub rcode: ResponseCode,
    /// A human-readable explanation for the log.
    pub cause: String,
}

impl PrimaryError {
    pub fn new(rcode: ResponseCode, cause: impl Into<String>) -> Self {
        Self { rcode, cause: cause.into() }
    }
}

/// Authenticates and authorizes a message classified as
/// [`QueryDisposition::ForPrimary`](crate::responder::QueryDisposition::ForPrimary). Returns `None`
/// if it cannot be parsed.
#[must_use]
pub fn authorize_request(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
) -> Option<(ReplyBuilder, Result<PrimaryTask, PrimaryError>)> {
    let question = question::parse_query(incoming, true).ok()?;
    let mut builder = ReplyBuilder::new(&question, incoming, context);
    let mut check = || {
        let verify = |at| tsig::verify_signature(incoming.bytes, at, context, &mut builder.signer);
        let signed = question.signature_at.map(verify).transpose()?;
        check_client_allowed(context, incoming)?;
        match signed {
            _ if question.header.opcode == OpCode::Update => {
                update::authorize_update(&question.section, signed, context)
            }
            Some(signed) if !question.section.is_transfer() => {
                Ok(PrimaryTask::Query(signed.message))
            }
            _ => {
                transfer::authorize_transfer(&question.section, signed.as_ref(), incoming, context)
            }
        }
    };
    let task = check();
    Some((builder, task))
}

/// Checks the sender of a signed update against `allow_clients` and `deny_clients`, before a client
/// agent forwards the update to a server. If the sender is denied, returns the error and a builder
/// for the reply. The reply is unsigned, because only servers have the TSIG keys.
#[must_use]
pub fn refuse_if_client_denied(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
) -> Option<(ReplyBuilder, PrimaryError)> {
    let error = check_client_allowed(context, incoming).err()?;
    Some((
        ReplyBuilder::new(&question::parse_query(incoming, true).ok()?, incoming, context),
        error,
    ))
}

fn check_client_allowed(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
) -> Result<(), PrimaryError> {
    if context.config.access.allows(incoming.source.ip()) {
        return Ok(());
    }
    let cause = "`allow_clients` or `deny_clients` blocks this client";
    Err(PrimaryError::new(ResponseCode::Refused, cause))
}

/// Returns whether the agent must attach a random value to a signed update, so that it is not
/// mistaken for a retransmission. This applies to messages with the id 0 on an encrypted transport.
///
/// Retransmissions are recognized by their TSIG signature. DoH and DoQ clients always use the id 0
/// (RFC 8484 §4.1, RFC 9250 §4.2.1), so two separate but equal updates within one second have the
/// same signature. Skipping the check is safe here, because third parties cannot capture and replay
/// an encrypted message.
#[must_use]
pub fn update_needs_deduplication_nonce(incoming: &IncomingQuery<'_>) -> bool {
    let is_encrypted = match incoming.transport {
        DnsTransport::Udp | DnsTransport::Tcp => false,
        DnsTransport::Tls | DnsTransport::Https | DnsTransport::Quic => true,
    };
    let signed_id = || {
        tsig::read_tsig_original_id(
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

/// Returns the zone that a message asks to update, or `None` if it is not an update.
#[must_use]
pub fn find_updated_zone(incoming: &IncomingQuery<'_>) -> Option<String> {
    let question = question::parse_query(incoming, true).ok()?;
    (question.header.opcode == OpCode::Update)
        .then(|| folded_name(&question.section.name.to_name()))
}

#[cfg(test)]
mod tests;
