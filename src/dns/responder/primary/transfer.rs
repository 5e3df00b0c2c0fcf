//! A zone → the messages of its transfer (AXFR, RFC 5936; IXFR, RFC 1995), and the message that announces it (RFC 1996).

use hickory_proto::op::{OpCode, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::is_newer_serial;

use crate::responder::answer::AnswerOrder;
use crate::responder::cursor::Cursor;
use crate::responder::fit::FLAG_AA;
use crate::responder::pen::{HEADER_BYTES, Pen};
use crate::responder::primary::live::LiveZone;
use crate::responder::primary::tsig::{Signed, canonical, sign_request};
use crate::responder::primary::{PrimaryTask, Refusal, Replier};
use crate::responder::qname::QName;
use crate::responder::question::{self, Asked, CLASS_IN};
use crate::responder::record::{Owner, Rr};
use crate::responder::target::Zone;
use crate::responder::{DnsTransport, Incoming, Known};
use crate::zone::{Set, StaticZone, folded_name, spell_name, type_word, zone_name};

/// A transfer that is ready to be sent.
pub struct Transfer {
    pub zone: String,
    pub messages: Vec<Vec<u8>>,
    pub records: usize,
    /// Why some secondaries will refuse it, or what it lacks.
    pub warning: Option<String>,
}

/// Where the records of a zone come from.
pub(super) enum ZoneSource<'k> {
    Live(LiveZone<'k>),
    Stored(&'k StaticZone),
}

impl<'k> ZoneSource<'k> {
    /// The zone that has this apex.
    pub(super) fn at(apex: &QName<'_>, known: &'k Known<'k>) -> Result<Self, Refusal> {
        let zone = Zone::longest(apex, apex.label_count(), known);
        let no_catalog =
            || Refusal::new(ResponseCode::ServFail, "this server has no current catalog");
        match Some(zone).filter(|zone| zone.label_count() == apex.label_count()) {
            Some(Zone::Static(zone)) => Ok(Self::Stored(zone)),
            Some(Zone::Unloaded(_)) => Err(no_catalog()),
            _ if !known.view.is_ready() || known.is_too_old() => Err(no_catalog()),
            Some(Zone::Domain(domain)) => Ok(Self::Live(LiveZone { domain, known })),
            _ => Err(Refusal::new(
                ResponseCode::NotAuth,
                format!("`{}` is no zone of this server", folded_name(&apex.to_name())),
            )),
        }
    }

    /// The same for a transfer. Secondaries would replace their copy by an empty zone where a token was lost.
    fn to_transfer(apex: &QName<'_>, known: &'k Known<'k>) -> Result<Self, Refusal> {
        let sees_a_node =
            || known.view.nodes().any(|entry| known.acl.can_read_node(&entry.node.name));
        match Self::at(apex, known)? {
            Self::Live(_) if !sees_a_node() => Err(Refusal::new(
                ResponseCode::ServFail,
                "this server's token for DNS sees no node, and the zone would be empty",
            )),
            source => Ok(source),
        }
    }

    fn serial(&self) -> Option<u32> {
        match self {
            Self::Live(zone) => Some(zone.known.view.dns_serial()),
            Self::Stored(zone) => match zone.soa().data() {
                [RData::SOA(soa)] => Some(soa.serial),
                _ => None,
            },
        }
    }
}

pub(super) fn admit(
    asked: &Asked<'_>,
    signed: Option<&Signed<'_>>,
    incoming: &Incoming<'_>,
    known: &Known<'_>,
) -> Result<PrimaryTask, Refusal> {
    ZoneSource::at(&asked.name, known)?;
    let (zone, client) = (folded_name(&asked.name.to_name()), incoming.source.ip().to_canonical());
    let mut secondaries = known.config.primary.secondaries.iter();
    let refused = |cause| Err(Refusal::new(ResponseCode::Refused, cause));
    match signed {
        Some(Signed { key, key_name, .. }) if !key.transfer.contains(&zone) => {
            refused(format!("key `{key_name}` may not transfer `{zone}`"))
        }
        None if !secondaries
            .any(|(address, zones)| address.ip() == client && zones.contains(&zone)) =>
        {
            refused(format!("a transfer of `{zone}` needs a key, or an entry in `dns_secondaries`"))
        }
        // RFC 5936 §4.2: AXFR over UDP is not defined.
        _ if asked.kind == RecordType::AXFR && has_one_reply(incoming) => {
            Err(Refusal::new(ResponseCode::NotImp, "AXFR needs TCP"))
        }
        _ => Ok(PrimaryTask::Transfer),
    }
}

/// Writes all messages for a request that was admitted, so that no slow reader holds on to the View.
///
/// # Errors
/// [`Refusal`], where the zone is gone meanwhile, or has a record that fits into no message.
pub fn transfer(
    known: &Known<'_>,
    incoming: &Incoming<'_>,
    replier: &mut Replier,
) -> Result<Transfer, Refusal> {
    let failed = |cause| Refusal::new(ResponseCode::ServFail, cause);
    let asked =
        question::read(incoming, true).map_err(|_| failed("the request cannot be read"))?.asked;
    let source = ZoneSource::to_transfer(&asked.name, known)?;
    let soa = match &source {
        ZoneSource::Live(zone) => zone.soa(),
        ZoneSource::Stored(zone) => records(zone.apex(), zone.soa()),
    };
    let mut writer = TransferWriter::new(&asked);
    writer.add(&soa);
    // RFC 1995 §2, §4: the SOA alone says "you are current" or "use TCP", and a whole zone is a legal answer otherwise.
    let serials = source
        .serial()
        .zip(serial_of_client(incoming.bytes).filter(|_| asked.kind == RecordType::IXFR));
    if !has_one_reply(incoming) && serials.is_none_or(|(own, theirs)| is_newer_serial(own, theirs))
    {
        match &source {
            ZoneSource::Live(zone) => {
                if let Some(service) = zone.each_set(&mut |set| writer.add(&set)) {
                    writer.warning = Some(format!(
                        "the zone has only a part of the instances of `{service}`: BIND takes no set beyond 64 KiB"
                    ));
                }
            }
            ZoneSource::Stored(zone) => {
                let sets = zone
                    .sets()
                    .chain(zone.denials())
                    .filter(|(_, set)| set.kind() != RecordType::SOA);
                sets.for_each(|(owner, set)| writer.add(&records(&owner, set)));
            }
        }
        writer.add(&soa);
    }
    let zone = folded_name(&asked.name.to_name());
    writer
        .finish(zone, replier, known.now)
        .ok_or_else(|| failed("a record of the zone fits into no message"))
}

fn has_one_reply(incoming: &Incoming<'_>) -> bool {
    matches!(incoming.transport, DnsTransport::Udp | DnsTransport::Https)
}

/// The serial in the SOA record that follows the question of an IXFR.
fn serial_of_client(bytes: &[u8]) -> Option<u32> {
    let mut cursor = Cursor { bytes, at: HEADER_BYTES };
    let _question = (cursor.name()?, cursor.u32()?);
    let (_owner, kind, _class_ttl_and_length) = (cursor.name()?, cursor.u16()?, cursor.take(8)?);
    let _names = (cursor.name()?, cursor.name()?);
    cursor.u32().filter(|_| RecordType::from(kind) == RecordType::SOA)
}

fn records(owner: &Name, set: &Set) -> Vec<Rr> {
    set.data()
        .iter()
        .map(|data| Rr {
            owner: Owner::Named(owner.into()),
            ttl: set.ttl(),
            data: data.clone().into(),
        })
        .collect()
}

struct TransferWriter<'a> {
    pen: Pen<'a>,
    /// For each message, the number of its records and their bytes.
    bodies: Vec<(u16, Vec<u8>)>,
    warning: Option<String>,
    is_broken: bool,
}

impl<'a> TransferWriter<'a> {
    fn new(asked: &'a Asked<'a>) -> Self {
        // In this order names point only at the question, so that a record may stand in any message.
        let mut pen = Pen::new(Some(asked), true, AnswerOrder::Shuffled);
        pen.is_case_preserved = true;
        Self { pen, bodies: Vec::new(), warning: None, is_broken: false }
    }

    fn add(&mut self, set: &[Rr]) {
        if let (None, Some(Rr { owner: Owner::Named(name), data, .. })) =
            (&self.warning, set.get(BIND_SET_RECORDS_MAX))
        {
            let (name, count, kind) = (
                spell_name(&name.to_name()),
                set.len(),
                type_word(data.to_rdata().record_type().into()),
            );
            self.warning = Some(format!(
                "`{name}` has {count} {kind} records: BIND refuses the zone without `max-records-per-type 0;`"
            ));
        }
        for record in set {
            self.is_broken |=
                self.pen.record(record).is_err() || RECORD_BYTES_MAX < self.pen.bytes.len();
            match self
                .bodies
                .last_mut()
                .filter(|(_, body)| body.len() + self.pen.bytes.len() <= BODY_BYTES)
            {
                Some((count, body)) => {
                    *count += 1;
                    body.append(&mut self.pen.bytes);
                }
                None => self.bodies.push((1, std::mem::take(&mut self.pen.bytes))),
            }
        }
    }

    fn finish(self, zone: String, replier: &mut Replier, now: Now) -> Option<Transfer> {
        (!self.is_broken).then(|| Transfer {
            zone,
            records: self.bodies.iter().map(|(count, _)| usize::from(*count)).sum(),
            messages: self
                .bodies
                .into_iter()
                .map(|(count, body)| replier.records(count, &body, now))
                .collect(),
            warning: self.warning,
        })
    }
}

/// The serial of a zone, by its name in the configuration; nothing while it is not served.
#[must_use]
pub fn serial_of(known: &Known<'_>, zone: &str) -> Option<u32> {
    ZoneSource::at(&QName::read(&canonical(&zone_name(zone)?))?, known).ok()?.serial()
}

/// A NOTIFY for a zone, signed if a key is named.
#[must_use]
pub fn notification(
    known: &Known<'_>,
    zone: &str,
    key_name: Option<&str>,
    id: u16,
) -> Option<Vec<u8>> {
    let header =
        [id, u16::from(u8::from(OpCode::Notify)) << 11 | FLAG_AA, 1, 0, 0, 0].map(u16::to_be_bytes);
    let tail = [RecordType::SOA.into(), CLASS_IN].map(u16::to_be_bytes);
    let message =
        [header.as_flattened(), &canonical(&zone_name(zone)?), tail.as_flattened()].concat();
    match key_name {
        Some(name) => sign_request(message, name, known.config.primary.keys.get(name)?, known.now),
        None => Some(message),
    }
}

/// The records of one message, unless a single one is longer.
const BODY_BYTES: usize = 16 * 1024;

/// What a message has room for beside the longest question and signature.
const RECORD_BYTES_MAX: usize = 64_800;

/// BIND's default for `max-records-per-type`.
const BIND_SET_RECORDS_MAX: usize = 100;
