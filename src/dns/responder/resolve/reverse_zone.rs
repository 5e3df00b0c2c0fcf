//! Answers from the catalog for addresses that a reverse zone covers but has no name for.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use ipnet::IpNet;

use crate::responder::outside::Fetched;
use crate::responder::question::Asked;
use crate::responder::reason::Why;
use crate::responder::resolve::{Asker, Outcome, is_somebody_in, resolve_reverse};
use crate::responder::{Known, held};
use crate::zone::{End, StaticZone, ZoneAnswer};

/// Completes the result of a lookup in any zone. The zone's own records take precedence over the catalog.
pub(super) fn add_catalog<'k>(
    zone: &'k StaticZone,
    found: ZoneAnswer<'k>,
    asked: &Asked<'_>,
    asker: Asker,
    known: &Known<'k>,
) -> Outcome<'k> {
    let wants_pointer = matches!(asked.kind, RecordType::PTR | RecordType::ANY);
    let is_missing = match found.end {
        End::NoName => true,
        // DHCP servers leave DHCID records behind.
        End::NoData => wants_pointer,
        _ => false,
    };
    // Validators would reject an unsigned record in a signed zone.
    let may_add = is_missing && found.steps.is_empty() && !zone.is_signed();
    let Some(network) = may_add.then(|| network_of(&found.name)).flatten() else {
        return Outcome::InZone(zone, found);
    };
    let wants_pointer = wants_pointer && network.prefix_len() == network.max_prefix_len();
    if !known.view.is_ready() {
        return Outcome::NotReady(Why::NotReady);
    }
    if known.is_too_old() {
        return Outcome::NotReady(Why::TooOld(known.age));
    }
    let exists = if known.view.is_complete() {
        let exists = is_somebody_in(known, network);
        if exists && wants_pointer {
            return resolve_reverse(known, network.addr());
        }
        exists
    } else {
        match held::ask_server(asked, asker, known) {
            Outcome::Served(Fetched::Told(reply)) if !wants_pointer || reply.answers.is_empty() => {
                reply.rcode == ResponseCode::NoError
            }
            outcome => return outcome,
        }
    };
    // RFC 8020: NXDOMAIN for a network would deny the addresses in it as well.
    Outcome::InZone(zone, if exists { ZoneAnswer::new(found.name, End::NoData) } else { found })
}

/// The address or network that a reverse name stands for.
fn network_of(name: &Name) -> Option<IpNet> {
    let network = name.parse_arpa_name().ok()?;
    // The parser also accepts `01` for `1`.
    Name::from(network.addr()).trim_to(name.iter().len()).eq(name).then_some(network)
}
