//! Target × what is known → Outcome: what the catalog, a zone or somebody else knows, and whether anything of the
//! catalog is healthy enough to be told. `dns/instances` picks what.
//!
//! Outcomes borrow: nothing of the catalog or of a zone is copied.

mod reverse_zone;

mod service;

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::{RData, RecordType};
use ipnet::IpNet;
use lictor_base::model::name::{NameError, NodeName, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::state::ServiceEntry;

pub(super) use self::service::is_told;
use self::service::{resolve_instance, resolve_service};
use crate::responder::Known;
use crate::responder::addresses::Addresses;
use crate::responder::outside::{Ask, Fetched, Lack};
use crate::responder::prepared::{Executed, resolve_query};
use crate::responder::qname::QName;
use crate::responder::question::{Asked, Question};
use crate::responder::reason::{Reason, Why};
use crate::responder::target::{self, Meaning, Target, Zone};
use crate::responder::wire::WireName;
use crate::responder::{browse, held};
use crate::zone::{End, StaticZone, ZoneAnswer};

/// What is known about a name.
#[derive(Clone, Debug)]
pub(super) enum Outcome<'k> {
    /// Nothing that may be told: ask again.
    NotReady(Why),
    /// The name is not ours, and others are not asked.
    Refused(Why),
    /// The name does not exist (NXDOMAIN).
    NoName(Reason),
    /// The name exists and has no data of any type.
    NoData,
    /// The suffix, with the machines that serve it.
    Apex(Vec<&'k Arc<Node>>),
    /// A reverse name that others may take for a zone.
    Network,
    /// The machines that serve the suffix.
    NameServers(Vec<&'k Arc<Node>>),
    /// A service of which at least one instance may be told.
    Instances(&'k ServiceEntry),
    /// What a prepared query means.
    Prepared(Box<Executed<'k>>),
    Node(&'k Arc<Node>),
    /// The addresses that the name spells.
    Addresses(Addresses),
    /// The machine that has the address.
    NodeAt(&'k Arc<Node>),
    /// The service that has the address.
    ServiceAt(&'k ServiceName),
    /// The names that DNS-SD lists there.
    Listed(Vec<WireName>),
    /// What a zone says.
    InZone(&'k StaticZone, ZoneAnswer<'k>),
    /// What somebody else says.
    Told(Fetched),
    /// What a server says that has the whole catalog.
    Served(Fetched),
    /// Somebody else has to be asked first.
    Missing(Lack),
}

/// What a client wants of others, should they have to be asked.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asker {
    /// That they are asked (RD).
    pub(super) recursion_desired: bool,
    /// DNSSEC records too (DO).
    pub(super) dnssec_ok: bool,
    /// What does not validate all the same (CD).
    pub(super) checking_disabled: bool,
    /// Whom the answer is for.
    pub(super) client: IpAddr,
}

impl Asker {
    pub(super) fn of(question: &Question<'_>) -> Self {
        Self {
            recursion_desired: question.head.recursion_desired,
            dnssec_ok: question.edns.is_some_and(|edns| edns.dnssec_ok),
            checking_disabled: question.head.checking_disabled,
            client: question.client,
        }
    }

    /// The question as others are asked.
    pub(super) fn ask(&self, asked: &Asked<'_>) -> Ask {
        Ask {
            name: asked.name.to_name(),
            kind: asked.kind,
            dnssec_ok: self.dnssec_ok,
            checking_disabled: self.checking_disabled,
        }
    }
}

impl Outcome<'_> {
    /// Whether it rests on something that is registered under the name.
    pub(super) fn is_in_catalog(&self) -> bool {
        match self {
            Self::Instances(_)
            | Self::Prepared(_)
            | Self::Node(_)
            | Self::NodeAt(_)
            | Self::Listed(_)
            | Self::ServiceAt(_) => true,
            Self::NotReady(_)
            | Self::Refused(_)
            | Self::NoName(_)
            | Self::NoData
            | Self::Apex(_)
            | Self::Network
            | Self::NameServers(_)
            | Self::Addresses(_)
            | Self::InZone(..)
            | Self::Told(_)
            | Self::Served(_)
            | Self::Missing(_) => false,
        }
    }
}

/// Looks a Target up.
pub(super) fn resolve<'k>(
    asked: &Asked<'_>,
    target: &Target<'k>,
    asker: Asker,
    known: &Known<'k>,
) -> Outcome<'k> {
    let outcome = resolve_in_place(asked, target, asker, known);
    match outcome {
        // RFC 8020: NXDOMAIN would deny the zone below as well.
        Outcome::NoName(_) if target::is_above_zone(&asked.name, known) => Outcome::NoData,
        outcome => outcome,
    }
}

fn resolve_in_place<'k>(
    asked: &Asked<'_>,
    target: &Target<'k>,
    asker: Asker,
    known: &Known<'k>,
) -> Outcome<'k> {
    if known.outside.visitor().is_some_and(|visitor| visitor.query.is_some()) {
        // Its name means something in the other datacenter only.
        return resolve_query(asked, "", asker, known);
    }
    match target.zone {
        Zone::Static(zone) => {
            let mut found = resolve_in_zone(zone, asked, known);
            if asker.dnssec_ok {
                found.proof = zone.prove(&found);
            }
            reverse_zone::add_catalog(zone, found, asked, asker, known)
        }
        Zone::Unloaded(_) if known.config.server_zones.is_empty() => {
            Outcome::NotReady(Why::NotReady)
        }
        Zone::Unloaded(_) => held::resolve_in_dynamic_zone(asked, asker, known),
        Zone::Outside if target.meaning == Meaning::Resolver => Outcome::NoData,
        Zone::Outside => resolve_outside(asked, asker, known),
        // Another datacenter knows its names, whatever is known here.
        Zone::Domain(_) if held::is_elsewhere(target, known) => {
            resolve_meaning(asked, target, asker, known)
        }
        // What is not known yet is never denied.
        Zone::Domain(_) | Zone::Reverse4 | Zone::Reverse6 if !known.view.is_ready() => {
            Outcome::NotReady(Why::NotReady)
        }
        Zone::Domain(_) | Zone::Reverse4 | Zone::Reverse6 if known.is_too_old() => {
            Outcome::NotReady(Why::TooOld(known.age))
        }
        Zone::Domain(_) if !known.view.is_complete() => held::missing(asked, target, asker, known)
            .unwrap_or_else(|| resolve_meaning(asked, target, asker, known)),
        Zone::Domain(_) => resolve_meaning(asked, target, asker, known),
        Zone::Reverse4 | Zone::Reverse6 if !known.view.is_complete() => {
            held::resolve_reverse(asked, asker, known)
        }
        Zone::Reverse4 | Zone::Reverse6 => {
            let outcome = resolve_meaning(asked, target, asker, known);
            // Most addresses are somebody else's.
            let may_ask = known.config.is_recursive && asker.recursion_desired;
            if may_ask && !outcome.is_in_catalog() && !is_own_zone(asked, target, known) {
                return resolve_outside(asked, asker, known);
            }
            outcome
        }
    }
}

/// Whether others are not to say what zone this is, or whether it is signed: it is the one that our answers about
/// addresses in it name.
fn is_own_zone(asked: &Asked<'_>, target: &Target<'_>, known: &Known<'_>) -> bool {
    let Meaning::Network(network) = target.meaning else { return false };
    let is_about_zone = matches!(asked.kind, RecordType::SOA | RecordType::DS);
    is_about_zone && is_somebody_in(known, network)
}

/// What a zone says, as far as its aliases lead through it alone: a domain of ours or another zone may stand below.
fn resolve_in_zone<'k>(
    zone: &'k StaticZone,
    asked: &Asked<'_>,
    known: &Known<'k>,
) -> ZoneAnswer<'k> {
    let name = asked.name.to_name();
    // RFC 8020: another zone makes its name be there, and RFC 4592 §2.2.1: no wildcard stands for what is there.
    if target::is_above_zone(&asked.name, known) && !zone.has(&name) {
        return ZoneAnswer::new(name, End::NoData);
    }
    let mut found = zone.lookup(&name, asked.kind);
    if !asked.follows_aliases() {
        return found;
    }
    let leaves = found.steps.iter().enumerate().find_map(|(at, step)| {
        let RData::CNAME(name) = &*step.data else { return None };
        let wire = WireName::from(&name.0);
        let next = Asked { name: QName::read(wire.bytes())?, ..*asked };
        let is_here = match target::locate(&next, known).zone {
            Zone::Static(other) => other.apex() == zone.apex(),
            // The zone itself says that it leads out.
            Zone::Outside => true,
            Zone::Unloaded(_) | Zone::Domain(_) | Zone::Reverse4 | Zone::Reverse6 => false,
        };
        (!is_here).then(|| (at, name.0.clone()))
    });
    if let Some((at, name)) = leaves {
        found.steps.truncate(at + 1);
        (found.name, found.end) = (name, End::Leaves);
    }
    found
}

fn resolve_meaning<'k>(
    asked: &Asked<'_>,
    target: &Target<'k>,
    asker: Asker,
    known: &Known<'k>,
) -> Outcome<'k> {
    let (view, acl) = (known.view, known.acl);
    match &target.meaning {
        Meaning::Elsewhere => Outcome::Refused(Why::Outside),
        Meaning::Apex => Outcome::Apex(servers(known)),
        Meaning::NameServer => Outcome::NameServers(servers(known)),
        Meaning::Network(_) | Meaning::Supernet => Outcome::Network,
        Meaning::Empty | Meaning::Resolver => Outcome::NoData,
        Meaning::Service { name, tag } => resolve_service(known, name, tag.as_deref()),
        Meaning::Instance { service, label } => resolve_instance(known, service, label),
        Meaning::ServiceTypes => Outcome::Listed(browse::service_types(&asked.name, known)),
        Meaning::BrowseDomain => Outcome::Listed(browse::domain(&asked.name).into_iter().collect()),
        Meaning::Node { name } => {
            match view.node(name).filter(|entry| acl.can_read_node(&entry.node.name)) {
                Some(entry) => Outcome::Node(&entry.node),
                None if is_hidden(acl, || NodeName::new(name), Authorizer::can_read_node) => {
                    Outcome::NoName(Reason::Hidden)
                }
                None => Outcome::NoName(Reason::UnknownNode),
            }
        }
        Meaning::Query { name } => resolve_query(asked, name, asker, known),
        Meaning::Addresses(ips) => Outcome::Addresses(*ips),
        Meaning::Reverse(ip) => resolve_reverse(known, *ip),
        Meaning::InDatacenter { name, otherwise } => {
            held::resolve_in_datacenter(asked, (name, *otherwise), asker, known)
        }
        Meaning::Absent(absence) => Outcome::NoName(Reason::Absent(*absence)),
    }
}

pub(super) fn resolve_outside<'k>(
    asked: &Asked<'_>,
    asker: Asker,
    known: &Known<'k>,
) -> Outcome<'k> {
    if !known.config.is_recursive {
        return Outcome::Refused(Why::Outside);
    }
    // RFC 6895 §3.1: other numbers of this range ask for something else than records.
    let is_meta = matches!(u16::from(asked.kind), 0 | 128..=255);
    if is_meta && asked.kind != RecordType::ANY {
        return Outcome::Refused(Why::Outside);
    }
    if !asker.recursion_desired {
        return Outcome::Refused(Why::NotAsked);
    }
    let ask = asker.ask(asked);
    match known.outside.look(&ask) {
        Some(fetched) => Outcome::Told(fetched),
        None => Outcome::Missing(Lack::Ask(ask)),
    }
}

/// Whether a name may not be seen, be it there or not: who asks must not find out which.
pub(super) fn is_hidden<N>(
    acl: &Authorizer,
    name: impl Fn() -> Result<N, NameError>,
    may_see: impl Fn(&Authorizer, &N) -> bool,
) -> bool {
    !acl.allows_all() && name().is_ok_and(|name| !may_see(acl, &name))
}

/// The machine wins over services; of several, the first by name, so that the answer stays the same.
fn resolve_reverse<'k>(known: &Known<'k>, ip: IpAddr) -> Outcome<'k> {
    let (view, acl) = (known.view, known.acl);
    if let Some(entry) = view.nodes_by_ip(ip).find(|entry| acl.can_read_node(&entry.node.name)) {
        return Outcome::NodeAt(&entry.node);
    }
    let is_seen = |(name, node): &(&ServiceName, &NodeName)| acl.can_read_instance(node, name);
    match view.services_by_ip(ip).find(is_seen) {
        Some((name, _)) => Outcome::ServiceAt(name),
        None => Outcome::NoName(Reason::UnknownAddress),
    }
}

/// Whether a machine or a service that may be seen has an address there.
fn is_somebody_in(known: &Known<'_>, network: IpNet) -> bool {
    let (view, acl) = (known.view, known.acl);
    view.nodes_in_network(network).any(|entry| acl.can_read_node(&entry.node.name))
        || view.services_in_network(network).any(|(name, node)| acl.can_read_instance(node, name))
}

/// The machines that run a healthy server; without one, the agent's own.
pub(super) fn servers<'k>(known: &Known<'k>) -> Vec<&'k Arc<Node>> {
    let Known { view, config, acl, .. } = known;
    // A name server must have a plain name and an address of its own (RFC 2181 §10.3: no alias).
    let is_usable = |node: &Node| node.name.is_host_label() && node.address.ip().is_some();
    let mut nodes: Vec<&Arc<Node>> = Vec::new();
    let instances = view.service(CONSUL_SERVICE).into_iter().flat_map(|s| s.instances.values());
    for instance in instances.filter(|instance| is_told(instance, known)) {
        let is_new = nodes.last().is_none_or(|last| last.name != instance.node.name);
        if is_new && is_usable(&instance.node) {
            nodes.push(&instance.node);
        }
    }
    if nodes.is_empty() {
        let own = view.node(config.node.folded()).map(|entry| &entry.node);
        nodes.extend(own.filter(|node| is_usable(node) && acl.can_read_node(&node.name)));
    }
    nodes
}

#[cfg(test)]
mod tests;
