//! Answers reverse lookups from the catalog if a reverse zone covers the address but has no record
//! for it.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use ipnet::IpNet;

use crate::responder::resolve::{
    DnsClient, LookupOutcome, has_visible_address_in, resolve_ip_in_catalog,
};
use crate::responder::upstream::UpstreamResult;
use crate::responder::wire::question::QuestionSection;
use crate::responder::{QueryContext, remote};
use crate::zone::{StaticZone, ZoneAnswer, ZoneOutcome};

/// Falls back to the catalog if a zone lookup found no record for a reverse name. The zone's own
/// records take precedence.
pub(super) fn fall_back_to_catalog_ptr<'k>(
    zone: &'k StaticZone,
    found: ZoneAnswer<'k>,
    question: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let wants_ptr = matches!(question.qtype, RecordType::PTR | RecordType::ANY);
    let is_missing = match found.outcome {
        ZoneOutcome::NxDomain => true,
        // The name may exist without a PTR record, because DHCP servers leave DHCID records behind.
        ZoneOutcome::NoData => wants_ptr,
        _ => false,
    };
    // Use the catalog only if the zone is unsigned: a PTR record from the catalog has no RRSIG, so
    // DNSSEC validators would reject it.
    let may_add = is_missing && found.cname_chain.is_empty() && !zone.is_signed();
    let Some(network) = may_add.then(|| parse_reverse_name(&found.name)).flatten() else {
        return LookupOutcome::InZone(zone, found);
    };
    let wants_ptr = wants_ptr && network.prefix_len() == network.max_prefix_len();
    if let Some(error) = context.catalog_error() {
        return LookupOutcome::NotReady(error);
    }
    let exists = if context.view.has_entire_catalog() {
        let exists = has_visible_address_in(context, network);
        if exists && wants_ptr {
            return resolve_ip_in_catalog(context, network.addr());
        }
        exists
    } else {
        match remote::server_result_or_pending(question, client, context) {
            LookupOutcome::FromServer(UpstreamResult::Answered(reply))
                if !wants_ptr || reply.answers.is_empty() =>
            {
                reply.rcode == ResponseCode::NoError
            }
            outcome => return outcome,
        }
    };
    // If the catalog has an address at or below this reverse name, answer NODATA. NXDOMAIN would
    // mean that no name below it exists either (RFC 8020).
    LookupOutcome::InZone(
        zone,
        if exists { ZoneAnswer::new(found.name, ZoneOutcome::NoData) } else { found },
    )
}

/// Parses a reverse name into the address or network that it represents.
fn parse_reverse_name(name: &Name) -> Option<IpNet> {
    let network = name.parse_arpa_name().ok()?;
    // Reject non-canonical names: hickory's parser also accepts `01` for `1`.
    Name::from(network.addr()).trim_to(name.iter().len()).eq(name).then_some(network)
}
