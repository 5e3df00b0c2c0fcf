//! Target × a View that does not have it → what somebody else is asked, and what they say: servers, at an agent that is
//! none, and the servers of other datacenters.
//!
//! An agent that is no server holds the services and nodes that it was asked for (`remote`). It never denies a name because it does
//! not hold it.

use hickory_proto::op::ResponseCode;
use lictor_base::model::dns_config::STALE_AGE_MIN;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_state::catalog::ExcerptKey;

use crate::responder::Known;
use crate::responder::outside::{Fetched, Lack, NoExcerpt};
use crate::responder::question::Asked;
use crate::responder::reason::{Reason, Why};
use crate::responder::resolve::{self, Asker, Outcome};
use crate::responder::target::{Absence, Meaning, Target};

/// What stands against an answer from the View; nothing where the View has all that it takes.
pub(super) fn missing<'k>(
    asked: &Asked<'_>,
    target: &Target<'k>,
    asker: Asker,
    known: &Known<'k>,
) -> Option<Outcome<'k>> {
    let view = known.view;
    let is_covered = match &target.meaning {
        Meaning::Apex | Meaning::NameServer => view.covers_service(CONSUL_SERVICE),
        Meaning::Service { name, .. } | Meaning::Instance { service: name, .. } => {
            view.covers_service(name)
        }
        Meaning::Node { name } => view.covers_node(name),
        Meaning::Query { .. } | Meaning::ServiceTypes => {
            return Some(ask_server(asked, asker, known));
        }
        Meaning::Network(_)
        | Meaning::Supernet
        | Meaning::Empty
        | Meaning::BrowseDomain
        | Meaning::Resolver
        | Meaning::Addresses(_)
        | Meaning::Reverse(_)
        | Meaning::InDatacenter { .. }
        | Meaning::Absent(_)
        | Meaning::Elsewhere => true,
    };
    if is_covered {
        return None;
    }
    // Nobody can register another name, so that the View's "no" is right.
    let key = key(target)?;
    match known.outside.excerpt(&key) {
        None => Some(Outcome::Missing(Lack::Excerpt(key))),
        Some(NoExcerpt::Absent) => None,
        Some(NoExcerpt::TooLarge) => Some(ask_server(asked, asker, known)),
        Some(NoExcerpt::Failed) => Some(Outcome::NotReady(Why::NoServer)),
    }
}

/// The part of the catalog that a name is about.
fn key(target: &Target<'_>) -> Option<ExcerptKey> {
    match &target.meaning {
        Meaning::Node { name } => NodeName::new(name).ok().map(ExcerptKey::Node),
        Meaning::Service { name, .. } | Meaning::Instance { service: name, .. } => {
            ServiceName::new(name).ok().map(ExcerptKey::Service)
        }
        _ => ServiceName::new(CONSUL_SERVICE).ok().map(ExcerptKey::Service),
    }
}

/// Looks up who has an address: a server says it, or else recursors, since most addresses are somebody else's.
pub(super) fn resolve_reverse<'k>(
    asked: &Asked<'_>,
    asker: Asker,
    known: &Known<'k>,
) -> Outcome<'k> {
    let served = ask_server(asked, asker, known);
    let (is_found, is_failed) = match &served {
        Outcome::Served(Fetched::Told(told)) => (!told.answers.is_empty(), told.stale.is_some()),
        Outcome::Served(Fetched::Failed(_)) => (false, true),
        _ => (true, false),
    };
    if is_found || !known.config.is_recursive || !asker.recursion_desired {
        return served;
    }
    match resolve::resolve_outside(asked, asker, known) {
        // The address may be one of ours, which others do not know.
        Outcome::Told(Fetched::Told(told)) if is_failed && told.answers.is_empty() => served,
        outcome => outcome,
    }
}

/// Looks up a name of a dynamic zone. Where no server says it, recursors may have it from a secondary; their "no" does
/// not count.
pub(super) fn resolve_in_dynamic_zone<'k>(
    asked: &Asked<'_>,
    asker: Asker,
    known: &Known<'k>,
) -> Outcome<'k> {
    let served = ask_server(asked, asker, known);
    if !matches!(served, Outcome::Served(Fetched::Failed(_))) {
        return served;
    }
    let outside = resolve::resolve_outside(asked, asker, known);
    match &outside {
        Outcome::Told(Fetched::Told(told)) if told.rcode == ResponseCode::NoError => outside,
        Outcome::Missing(_) => outside,
        _ => served,
    }
}

/// Whether another datacenter is to be asked about a name of its own.
pub(super) fn is_elsewhere(target: &Target<'_>, known: &Known<'_>) -> bool {
    match &target.meaning {
        Meaning::InDatacenter { name, otherwise } => is_reached(name, *otherwise, known),
        _ => false,
    }
}

fn is_reached(datacenter: &str, otherwise: Absence, known: &Known<'_>) -> bool {
    // `host.consul` is hardly ever a datacenter, but what resolvers make of `host`. While no server can be asked, they
    // must not wait for that.
    let is_cut_off = !known.view.is_complete() && STALE_AGE_MIN <= known.age;
    known.outside.reaches(datacenter) && !(otherwise == Absence::Form && is_cut_off)
}

/// What a datacenter says of its own name. If there is no such datacenter, the name cannot exist.
pub(super) fn resolve_in_datacenter<'k>(
    asked: &Asked<'_>,
    (datacenter, otherwise): (&str, Absence),
    asker: Asker,
    known: &Known<'k>,
) -> Outcome<'k> {
    if !is_reached(datacenter, otherwise, known) {
        return Outcome::NoName(Reason::Absent(otherwise));
    }
    let ask = asker.ask(asked);
    match known.outside.look_at_server(&ask) {
        Some(fetched) => Outcome::Served(fetched),
        None => Outcome::Missing(Lack::Datacenter(datacenter.to_owned(), ask)),
    }
}

pub(super) fn ask_server<'k>(asked: &Asked<'_>, asker: Asker, known: &Known<'k>) -> Outcome<'k> {
    let ask = asker.ask(asked);
    match known.outside.look_at_server(&ask) {
        Some(fetched) => Outcome::Served(fetched),
        None => Outcome::Missing(Lack::Server(ask)),
    }
}
