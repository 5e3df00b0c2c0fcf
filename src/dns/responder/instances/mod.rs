//! Instances → records: which instances an answer names, in which order, and where each is reached.
//!
//! Of a large service only as many records are made as the largest message holds, so that the first answer after a
//! change costs the same for 2,000 instances and for 100,000. Chance draws them, and after [`DNS_SAMPLE_AGE_MAX`] it
//! draws anew.
//!
//! [`DNS_SAMPLE_AGE_MAX`]: lictor_base::model::limits::DNS_DRAW_TIME_MAX

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::node::Node;
use lictor_base::model::number::Ttl;
use lictor_state::catalog::Instance;
use lictor_state::catalog::state::ServiceEntry;
use smallvec::SmallVec;

use crate::responder::addresses::Addresses;
use crate::responder::answer::{Answer, AnswerOrder, Scene};
use crate::responder::numbered::Numbered;
use crate::responder::qname::NAME_BYTES_MAX;
use crate::responder::reach::Reach;
use crate::responder::record::{
    Data, Help, Offer, Owner, Set, address_name, alias_data, host_name, meta_data, node_name,
};
use crate::responder::target::Meaning;
use crate::responder::verdict::{Verdict, judge};
use crate::responder::wire::WireName;
use crate::responder::{browse, glue};

/// What becomes of an instance that may be told.
#[derive(Clone, Copy, Debug)]
pub(super) enum InstanceFate {
    /// It is told by the record of this number.
    Offered(usize),
    /// It is told by the alias of this number, unless any instance has an address.
    Alias(usize),
    /// The record of this number, an earlier instance's, says the same.
    Duplicate(usize),
    /// This address of it was not asked for.
    OtherType(IpAddr),
    /// DNS cannot spell where it is reached.
    Unspellable,
}

/// What the operator set for the answers about one service.
#[derive(Clone, Copy)]
pub(super) struct ServiceTerms {
    pub(super) ttl: Ttl,
    /// How many addresses are drawn by weight; 0 for all, without a draw.
    pub(super) answers: u16,
}

impl Scene<'_> {
    /// The instances of a service that may be told; which of them are is decided for each message anew.
    pub(super) fn instances(&self, service: &ServiceEntry, rng: &fastrand::Rng) -> Answer {
        let instances = draw(service, rng).into_iter().filter(|instance| self.is_told(instance));
        self.answer_from(instances, self.terms(service))
    }

    /// Whether an instance may be told to who asks for this name.
    pub(super) fn is_told(&self, instance: &Instance) -> bool {
        let tag = match &self.target.meaning {
            Meaning::Service { tag, .. } => tag.as_deref(),
            _ => None,
        };
        self.is_meant(instance)
            && judge(instance, tag, self.config(), self.known.acl) == Verdict::Kept
    }

    pub(super) fn terms(&self, service: &ServiceEntry) -> ServiceTerms {
        let (settings, name) = (&self.config().settings, service.name.folded());
        ServiceTerms {
            ttl: settings.service_ttl.lookup(name),
            answers: settings.answers.lookup(name),
        }
    }

    /// The records of instances, until there are more than any message holds.
    pub(super) fn answer_from<'i>(
        &self,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        terms: ServiceTerms,
    ) -> Answer {
        self.answer_seen(instances, terms, MESSAGE_BYTES_MAX, &mut |_, _| {})
    }

    /// The records of instances, until they have more than `bytes_max` bytes. `saw` hears what becomes of each
    /// instance: of an address each, where it has two.
    pub(super) fn answer_seen<'i>(
        &self,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        terms: ServiceTerms,
        bytes_max: usize,
        saw: &mut impl FnMut(&Arc<Instance>, InstanceFate),
    ) -> Answer {
        if let Some(kind) = self.browsed_type() {
            return self.instance_pointers(&kind, instances, terms.ttl, saw);
        }
        match self.kind() {
            RecordType::TXT if matches!(self.target.meaning, Meaning::Instance { .. }) => {
                let text = |instance: &Arc<Instance>| {
                    saw(instance, InstanceFate::Offered(0));
                    Offer::alone(Owner::Question, terms.ttl, browse::text(instance, self.config()))
                };
                Answer::positive(instances.take(1).map(text).collect())
            }
            RecordType::SRV => self.locations(instances, terms.ttl, bytes_max, saw),
            // Types that the name does not hold are asked of what it is an alias of.
            _ => self.instance_addresses(instances, terms, bytes_max, saw),
        }
    }

    /// Where an instance is reached: at its own address, unless that is an alias of what was asked.
    fn reach<'i>(&self, instance: &'i Instance) -> Reach<'i> {
        let reach = Reach::of_instance(instance, self.side());
        match reach.alias().and_then(host_name) {
            Some(name) if self.is_asked(&name) => Reach::of_node(&instance.node, self.side()),
            Some(_) | None => reach,
        }
    }

    fn is_asked(&self, name: &WireName) -> bool {
        name.bytes().eq_ignore_ascii_case(self.asked.name.spelled())
    }

    fn instance_addresses<'i>(
        &self,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        terms: ServiceTerms,
        bytes_max: usize,
        saw: &mut impl FnMut(&Arc<Instance>, InstanceFate),
    ) -> Answer {
        let mut seen = Numbered::new();
        let mut offers = Vec::with_capacity(expected(&instances));
        let mut aliases: Vec<RData> = Vec::new();
        let mut weights: Vec<u32> = Vec::new();
        let mut has_address = false;
        let mut bytes = 0;
        for instance in instances {
            if bytes_max < bytes {
                break;
            }
            let reach = self.reach(instance);
            if let Some(host) = reach.alias() {
                let data = alias_data(host);
                let fate = data.as_ref().map(|_| InstanceFate::Alias(aliases.len()));
                saw(instance, fate.unwrap_or(InstanceFate::Unspellable));
                aliases.extend(data);
            } else if reach.ips.is_empty() {
                // A registration may state no address, or what is none.
                saw(instance, InstanceFate::Unspellable);
            }
            for ip in reach.ips.iter() {
                has_address = true;
                if !self.wants_address(ip) {
                    saw(instance, InstanceFate::OtherType(ip));
                    continue;
                }
                // RFC 2181 §5: a set holds each record once.
                if let Some(first) = seen.find(ip) {
                    if let Some(weight) = weights.get_mut(first) {
                        *weight = weight.saturating_add(instance.weight().into());
                    }
                    saw(instance, InstanceFate::Duplicate(first));
                    continue;
                }
                saw(instance, InstanceFate::Offered(offers.len()));
                seen.add(ip, offers.len());
                bytes += RECORD_BYTES_MIN + if ip.is_ipv4() { 4 } else { 16 };
                offers.push(Offer::alone(Owner::Question, terms.ttl, Data::Address(ip)));
                weights.extend((0 < terms.answers).then(|| u32::from(instance.weight())));
            }
        }
        if !has_address {
            // RFC 2181 §10.1: an alias stands alone, so that there is one and only without addresses.
            // The name has SRV records too, which nobody would ask for who remembers the alias.
            let alias = |data| Offer::alone(Owner::Question, Ttl(0), data);
            offers.extend(aliases.into_iter().map(alias));
            return Answer { told_max: 1, ..shuffled(offers) };
        }
        let limits = [self.config().settings.a_record_limit, terms.answers].into_iter();
        let told_max = limits.filter(|limit| 0 < *limit).min().map_or(usize::MAX, usize::from);
        Answer { told_max, weights, is_drawn: bytes_max < bytes, ..shuffled(offers) }
    }

    /// One SRV for each place (RFC 2782), with its addresses.
    pub(super) fn locations<'i>(
        &self,
        mut instances: impl Iterator<Item = &'i Arc<Instance>>,
        ttl: Ttl,
        bytes_max: usize,
        saw: &mut impl FnMut(&Arc<Instance>, InstanceFate),
    ) -> Answer {
        let tells_texts = self.config().settings.additional_node_meta_txt;
        let mut seen = Numbered::new();
        let count = expected(&instances);
        let mut offers: Vec<Offer> = Vec::with_capacity(count);
        let mut helpers = Helpers::new(count, ttl);
        let mut bytes = 0;
        let places = std::iter::from_fn(|| {
            // In a short loop of its own, since instances lie all over the memory: while one of them is fetched,
            // the processor asks for the next ones.
            let mut places = Vec::with_capacity(count.min(PLACES_AT_ONCE));
            let next = instances.by_ref().take(PLACES_AT_ONCE);
            places.extend(next.map(|instance| self.place(instance)));
            (!places.is_empty()).then_some(places)
        });
        for place in places.flatten() {
            if bytes_max < bytes {
                break;
            }
            let (instance, node) = (place.instance, &place.instance.node);
            let has_texts = tells_texts && glue::has_texts(&node.meta);
            let is_named = has_texts || place.reach.is_nodes;
            let node_name = is_named.then(|| node_name(&node.name, self.domain())).flatten();
            let Some(location) = self.location(node, &place.reach, node_name.as_ref()) else {
                saw(instance, InstanceFate::Unspellable);
                continue;
            };
            // One place may be registered twice, under two ids or by two nodes.
            let (spot, port) = (location.spot, place.port);
            if let Some(first) = seen.find((spot, port)) {
                saw(instance, InstanceFate::Duplicate(first));
                continue;
            }
            saw(instance, InstanceFate::Offered(offers.len()));
            seen.add((spot, port), offers.len());
            bytes += RECORD_BYTES_MIN + LOCATION_BYTES_MIN + location.name.bytes().len();
            let (weight, target) = (place.weight, location.name.clone());
            let data = Data::Location { weight, port, target };
            let mut offer = Offer::alone(Owner::Question, ttl, data);
            // Under the machine's own name, even where the service has another address, as in Consul.
            if let Some(name) = node_name.filter(|_| has_texts) {
                offer.texts = Some(helpers.texts(node, name, matches!(spot, Spot::Node(_))));
            }
            offer.addresses = helpers.addresses(location);
            offers.push(offer);
        }
        Answer { sets: helpers.sets, is_drawn: bytes_max < bytes, ..shuffled(offers) }
    }

    fn place<'i>(&self, instance: &'i Arc<Instance>) -> SrvTarget<'i> {
        let service = &instance.service;
        let port = self.side().port(&service.tagged_addresses).unwrap_or(service.port);
        let weight = instance.weight();
        SrvTarget { instance, reach: self.reach(instance), weight, port }
    }

    /// What an SRV record points at: the node's name, or one that spells the service's own addresses. Never
    /// an alias (RFC 2782): a host name is told as it is. Its addresses are those that A and AAAA tell.
    fn location<'i>(
        &self,
        node: &'i Node,
        reach: &Reach<'i>,
        node_name: Option<&WireName>,
    ) -> Option<Location<'i>> {
        if let Some(host) = reach.alias() {
            let (spot, name) = (Spot::Host(host), host_name(host)?);
            return Some(Location { spot, name, ips: Addresses::default() });
        }
        let ips = reach.ips;
        // DNS cannot spell every node's name, but every address.
        let (spot, name) = match node_name {
            Some(name) if reach.is_nodes => (Spot::Node(node.name.folded()), name.clone()),
            Some(_) | None => (Spot::Addresses(ips), address_name(ips, self.domain())?),
        };
        Some(Location { spot, name, ips })
    }
}

/// The instances of a service, in a random order where a message may not have room for all.
pub(super) fn draw<'i>(service: &'i ServiceEntry, rng: &fastrand::Rng) -> Vec<&'i Arc<Instance>> {
    let mut instances: Vec<_> = service.instances.values().collect();
    if MESSAGE_BYTES_MAX / LOCATION_BYTES_MAX < instances.len() {
        // By a generator of its own: the message is made with the same numbers, be this Answer kept or made anew.
        rng.clone().fork().shuffle(&mut instances);
    }
    instances
}

/// How many records room is made for at first.
fn expected<'i>(instances: &impl Iterator<Item = &'i Arc<Instance>>) -> usize {
    instances.size_hint().1.unwrap_or_default().min(RECORDS_EXPECTED_MAX)
}

/// What an SRV record says of an instance.
struct SrvTarget<'i> {
    instance: &'i Arc<Instance>,
    /// Where it is reached.
    reach: Reach<'i>,
    /// Its share of the traffic.
    weight: u16,
    port: u16,
}

/// An answer whose records have no order.
fn shuffled(answers: Vec<Offer>) -> Answer {
    Answer { order: AnswerOrder::Shuffled, ..Answer::positive(answers) }
}

/// Additional records of locations, each set made once.
struct Helpers<'i> {
    /// The TTL of them all.
    ttl: Ttl,
    sets: Vec<Set>,
    /// Those with addresses, by what they are the addresses of.
    addresses: Numbered<Spot<'i>>,
    /// Those with texts, by folded node name.
    texts: Numbered<&'i str>,
}

impl<'i> Helpers<'i> {
    fn new(count: usize, ttl: Ttl) -> Self {
        let sets = Vec::with_capacity(count);
        Self { ttl, sets, addresses: Numbered::new(), texts: Numbered::new() }
    }

    /// The addresses of a location, if we know them.
    fn addresses(&mut self, location: Location<'i>) -> Option<Help> {
        if location.ips.is_empty() {
            return None;
        }
        let set = self.addresses.find(location.spot).unwrap_or_else(|| {
            self.addresses.add(location.spot, self.sets.len());
            let records = location.ips.iter().map(|ip| (self.ttl, Data::Address(ip)));
            push(&mut self.sets, location.name, records)
        });
        Some(Help { set, is_about_target: true })
    }

    /// What there is to say about a machine.
    fn texts(&mut self, node: &'i Node, name: WireName, is_about: bool) -> Help {
        let set = self.texts.find(node.name.folded()).unwrap_or_else(|| {
            self.texts.add(node.name.folded(), self.sets.len());
            let records = meta_data(&node.meta).map(|data| (self.ttl, data.into()));
            push(&mut self.sets, name, records)
        });
        Help { set, is_about_target: is_about }
    }
}

fn push(sets: &mut Vec<Set>, owner: WireName, records: impl Iterator<Item = (Ttl, Data)>) -> usize {
    sets.push(Set { owner: Owner::Named(owner), records: records.collect::<SmallVec<_>>() });
    sets.len() - 1
}

/// What an SRV record points at.
struct Location<'i> {
    /// What the name stands for.
    spot: Spot<'i>,
    name: WireName,
    /// Its addresses, if we know them.
    ips: Addresses,
}

/// What a location's name stands for; two are the same if their names are.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Spot<'i> {
    /// A machine, by folded name.
    Node(&'i str),
    Addresses(Addresses),
    /// A host of somebody else's.
    Host(&'i str),
}

/// Longest message, in bytes (RFC 1035 §4.2.2).
const MESSAGE_BYTES_MAX: usize = u16::MAX as usize;

/// A record without its data, in bytes: a pointer to the question's name, type, class, TTL and length.
const RECORD_BYTES_MIN: usize = 12;

/// Priority, weight and port of an SRV record, in bytes.
const LOCATION_BYTES_MIN: usize = 6;

/// Longest SRV record whose owner is a pointer, in bytes; addresses are shorter.
const LOCATION_BYTES_MAX: usize = RECORD_BYTES_MIN + LOCATION_BYTES_MIN + NAME_BYTES_MAX;

/// Records that room is made for at first, however many instances there are: about as many SRV records fit.
const RECORDS_EXPECTED_MAX: usize = 1_500;

/// Instances that are looked at before records are made of them.
const PLACES_AT_ONCE: usize = 64;

#[cfg(test)]
mod tests;
