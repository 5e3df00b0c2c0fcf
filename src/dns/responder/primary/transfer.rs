//! Builds the messages for zone transfers (AXFR, RFC 5936; IXFR, RFC 1995) and for NOTIFY (RFC
//! 1996).

use hickory_proto::op::{OpCode, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::is_newer_serial;

use crate::responder::answer::AnswerOrder;
use crate::responder::primary::live::LiveZone;
use crate::responder::primary::tsig::{VerifiedMessage, canonical_wire_name, sign_request};
use crate::responder::primary::{PrimaryError, PrimaryTask, ReplyBuilder};
use crate::responder::record::{OwnerName, ResourceRecord};
use crate::responder::target::MatchedZone;
use crate::responder::wire::cursor::MessageCursor;
use crate::responder::wire::encoder::{HEADER_BYTES, RecordEncoder};
use crate::responder::wire::message::FLAG_AA;
use crate::responder::wire::qname::QName;
use crate::responder::wire::question::{self, CLASS_IN, QuestionSection};
use crate::responder::{DnsTransport, IncomingQuery, QueryContext};
use crate::zone::{Rrset, StaticZone, folded_name, format_name, parse_zone_name, type_mnemonic};

/// The messages of a zone transfer, ready to be sent.
pub struct ZoneTransfer {
    pub zone: String,
    pub messages: Vec<Vec<u8>>,
    pub record_count: usize,
    /// Set if the zone is incomplete, or if some secondaries will reject it.
    pub warning: Option<String>,
}

/// The source of a zone's records: the catalog or a stored zone.
pub(super) enum ZoneSource<'k> {
    Live(LiveZone<'k>),
    Stored(&'k StaticZone),
}

impl<'k> ZoneSource<'k> {
    pub(super) fn for_apex(
        apex: &QName<'_>,
        context: &'k QueryContext<'k>,
    ) -> Result<Self, PrimaryError> {
        let zone = MatchedZone::longest_match(apex, apex.label_count(), context);
        let no_catalog =
            || PrimaryError::new(ResponseCode::ServFail, "this server has no current catalog");
        match Some(zone).filter(|zone| zone.label_count() == apex.label_count()) {
            _ if context.config.is_duplicate_cluster() => Err(no_catalog()),
            Some(MatchedZone::Static(zone)) => Ok(Self::Stored(zone)),
            Some(MatchedZone::Unloaded(_))
                if context.config.invalid_zones.contains(&folded_name(&apex.to_name())) =>
            {
                Err(PrimaryError::new(ResponseCode::ServFail, "the zone's file is invalid"))
            }
            Some(MatchedZone::Unloaded(_)) => Err(no_catalog()),
            _ if context.catalog_error().is_some() => Err(no_catalog()),
            Some(MatchedZone::Domain(domain)) => Ok(Self::Live(LiveZone { domain, context })),
            _ => Err(PrimaryError::new(
                ResponseCode::NotAuth,
                format!("`{}` is not a zone of this server", folded_name(&apex.to_name())),
            )),
        }
    }

    /// Finds the zone to transfer. For the catalog's domain, fails if the agent's ACL token cannot
    /// read any node. Otherwise a deleted or misconfigured token would make secondaries replace
    /// their records with an empty zone.
    fn for_transfer(apex: &QName<'_>, context: &'k QueryContext<'k>) -> Result<Self, PrimaryError> {
        let can_read_any_node =
            || context.view.nodes().any(|entry| context.acl.can_read_node(&entry.node.name));
        match Self::for_apex(apex, context)? {
            Self::Live(_) if !can_read_any_node() => Err(PrimaryError::new(
                ResponseCode::ServFail,
                "this server's DNS token cannot read any node, so the zone would be empty",
            )),
            source => Ok(source),
        }
    }

    fn serial(&self) -> Option<u32> {
        match self {
            Self::Live(zone) => Some(zone.context.view.dns_serial()),
            Self::Stored(zone) => match zone.soa().data() {
                [RData::SOA(soa)] => Some(soa.serial),
                _ => None,
            },
        }
    }
}

pub(super) fn authorize_transfer(
    question: &QuestionSection<'_>,
    signed: Option<&VerifiedMessage<'_>>,
    incoming: &IncomingQuery<'_>,
    context: &QueryContext<'_>,
) -> Result<PrimaryTask, PrimaryError> {
    ZoneSource::for_apex(&question.name, context)?;
    let zone = folded_name(&question.name.to_name());
    let client = incoming.source.ip().to_canonical();
    let mut secondaries = context.config.primary.secondaries.iter();
    let refused = |cause| Err(PrimaryError::new(ResponseCode::Refused, cause));
    match signed {
        Some(VerifiedMessage { key, key_name, .. }) if !key.transfer.contains(&zone) => {
            refused(format!("key `{key_name}` may not transfer `{zone}`"))
        }
        None if !secondaries
            .any(|(address, zones)| address.ip() == client && zones.contains(&zone)) =>
        {
            refused(format!("a transfer of `{zone}` needs a key, or an entry in `dns_secondaries`"))
        }
        // RFC 5936 §4.2: AXFR over UDP is not defined.
        _ if question.qtype == RecordType::AXFR && transport_allows_one_reply_only(incoming) => {
            Err(PrimaryError::new(ResponseCode::NotImp, "AXFR needs TCP"))
        }
        _ => Ok(PrimaryTask::Transfer),
    }
}

/// Builds all messages of an authorized zone transfer up front, so that a slow client does not keep
/// the `View` alive.
///
/// # Errors
/// Returns a `PrimaryError` if the zone no longer exists, or if a record does not fit into a
/// message.
pub fn build_transfer(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
    builder: &mut ReplyBuilder,
) -> Result<ZoneTransfer, PrimaryError> {
    let failed = |cause| PrimaryError::new(ResponseCode::ServFail, cause);
    let question = question::parse_query(incoming, true)
        .map_err(|_| failed("the request cannot be read"))?
        .section;
    let source = ZoneSource::for_transfer(&question.name, context)?;
    let soa = match &source {
        ZoneSource::Live(zone) => zone.soa_records(),
        ZoneSource::Stored(zone) => rrset_records(zone.apex(), zone.soa()),
    };
    let mut writer = TransferWriter::new(&question);
    writer.add_rrset(&soa);
    // RFC 1995 §2, §4: an IXFR reply with only the SOA means "up to date" or "retry over TCP".
    // Otherwise the full zone is a valid reply.
    let is_ixfr = question.qtype == RecordType::IXFR;
    let serials =
        if is_ixfr { source.serial().zip(ixfr_client_serial(incoming.bytes)) } else { None };
    if !transport_allows_one_reply_only(incoming)
        && serials.is_none_or(|(local, client_serial)| is_newer_serial(local, client_serial))
    {
        match &source {
            ZoneSource::Live(zone) => {
                if let Some(service) = zone.for_each_rrset(&mut |set| writer.add_rrset(&set)) {
                    writer.warning = Some(format!(
                        "the zone contains only some instances of `{service}`: BIND rejects record sets larger than 64 KiB"
                    ));
                }
            }
            ZoneSource::Stored(zone) => {
                let sets = zone
                    .rrsets()
                    .chain(zone.nsec_rrsets())
                    .filter(|(_, set)| set.record_type() != RecordType::SOA);
                sets.for_each(|(owner, set)| writer.add_rrset(&rrset_records(&owner, set)));
            }
        }
        writer.add_rrset(&soa);
    }
    let zone = folded_name(&question.name.to_name());
    writer
        .finish(zone, builder, context.now)
        .ok_or_else(|| failed("a record of the zone is too large for a DNS message"))
}

fn transport_allows_one_reply_only(incoming: &IncomingQuery<'_>) -> bool {
    matches!(incoming.transport, DnsTransport::Udp | DnsTransport::Https)
}

/// Returns the client's serial, from the SOA record that follows the question of an IXFR request.
fn ixfr_client_serial(bytes: &[u8]) -> Option<u32> {
    let mut cursor = MessageCursor { bytes, offset: HEADER_BYTES };
    let _question = (cursor.read_name()?, cursor.read_u32()?);
    let _owner = cursor.read_name()?;
    let record_type = cursor.read_u16()?;
    let _class_ttl_and_length = cursor.read_bytes(8)?;
    let _names = (cursor.read_name()?, cursor.read_name()?);
    if RecordType::from(record_type) == RecordType::SOA { cursor.read_u32() } else { None }
}

fn rrset_records(owner: &Name, set: &Rrset) -> Vec<ResourceRecord> {
    set.data()
        .iter()
        .map(|data| ResourceRecord {
            owner: OwnerName::Named(owner.into()),
            ttl: set.record_ttl(data),
            data: data.clone().into(),
        })
        .collect()
}

struct TransferWriter<'a> {
    encoder: RecordEncoder<'a>,
    /// The record count and the encoded records of each message.
    bodies: Vec<(u16, Vec<u8>)>,
    warning: Option<String>,
    has_failed: bool,
}

impl<'a> TransferWriter<'a> {
    fn new(question: &'a QuestionSection<'a>) -> Self {
        // Nothing is shuffled here. `Shuffled` only makes the encoder point to the question and
        // never to other records, so each record can be placed in any message of the transfer.
        let mut encoder = RecordEncoder::new(Some(question), true, AnswerOrder::Shuffled);
        encoder.is_case_preserved = true;
        Self { encoder, bodies: Vec::new(), warning: None, has_failed: false }
    }

    fn add_rrset(&mut self, set: &[ResourceRecord]) {
        if let (None, Some(ResourceRecord { owner: OwnerName::Named(name), data, .. })) =
            (&self.warning, set.get(BIND_RRSET_RECORDS_MAX))
        {
            let name = format_name(&name.to_name());
            let count = set.len();
            let record_type = type_mnemonic(data.to_rdata().record_type().into());
            self.warning = Some(format!(
                "`{name}` has {count} {record_type} records: BIND refuses the zone without `max-records-per-type 0;`"
            ));
        }
        for record in set {
            self.has_failed |= self.encoder.write_record(record).is_err()
                || RECORD_BYTES_MAX < self.encoder.bytes.len();
            match self
                .bodies
                .last_mut()
                .filter(|(_, body)| body.len() + self.encoder.bytes.len() <= BODY_BYTES)
            {
                Some((count, body)) => {
                    *count += 1;
                    body.append(&mut self.encoder.bytes);
                }
                None => self.bodies.push((1, std::mem::take(&mut self.encoder.bytes))),
            }
        }
    }

    fn finish(self, zone: String, builder: &mut ReplyBuilder, now: Now) -> Option<ZoneTransfer> {
        (!self.has_failed).then(|| ZoneTransfer {
            zone,
            record_count: self.bodies.iter().map(|(count, _)| usize::from(*count)).sum(),
            messages: self
                .bodies
                .into_iter()
                .map(|(count, body)| builder.build_transfer_message(count, &body, now))
                .collect(),
            warning: self.warning,
        })
    }
}

/// Returns the serial of the named zone, or `None` if the zone is not currently served.
#[must_use]
pub fn zone_serial(context: &QueryContext<'_>, zone: &str) -> Option<u32> {
    ZoneSource::for_apex(&QName::parse(&canonical_wire_name(&parse_zone_name(zone)?))?, context)
        .ok()?
        .serial()
}

/// Builds a NOTIFY message for a zone, signed if `key_name` is given.
#[must_use]
pub fn build_notify(
    context: &QueryContext<'_>,
    zone: &str,
    key_name: Option<&str>,
    id: u16,
) -> Option<Vec<u8>> {
    let header =
        [id, u16::from(u8::from(OpCode::Notify)) << 11 | FLAG_AA, 1, 0, 0, 0].map(u16::to_be_bytes);
    let tail = [RecordType::SOA.into(), CLASS_IN].map(u16::to_be_bytes);
    let message =
        [header.as_flattened(), &canonical_wire_name(&parse_zone_name(zone)?), tail.as_flattened()]
            .concat();
    match key_name {
        Some(name) => {
            sign_request(message, name, context.config.primary.keys.get(name)?, context.now)
        }
        None => Some(message),
    }
}

/// Maximum size of the records in one transfer message. A larger record gets a message of its own.
const BODY_BYTES: usize = 16 * 1024;

/// Size of the largest record that fits into a message with the longest question and signature.
const RECORD_BYTES_MAX: usize = 64_800;

/// The largest number of records in an RRset that a BIND secondary accepts by default
/// (`max-records-per-type`). A larger RRset causes a warning.
const BIND_RRSET_RECORDS_MAX: usize = 100;
