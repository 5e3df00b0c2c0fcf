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

use crate::responder::addresses::DualStackAddress;
use crate::responder::answer::{Answer, AnswerContext, AnswerOrder};
use crate::responder::effective_address::EffectiveAddress;
use crate::responder::eligibility::{Eligibility, evaluate_instance};
use crate::responder::qname::NAME_BYTES_MAX;
use crate::responder::record::{
    AdditionalSet, AnswerRecord, Glue, OwnerName, RecordData, address_name, cname_rdata,
    meta_to_txt, node_name, parse_host_name,
};
use crate::responder::small_map::SmallIndexMap;
use crate::responder::target::NameKind;
use crate::responder::wire_name::WireName;
use crate::responder::{dns_sd, glue};

/// What becomes of an instance that may be told.
#[derive(Clone, Copy, Debug)]
pub(super) enum InstanceOutcome {
    /// It is told by the record of this number.
    Included(usize),
    /// It is told by the alias of this number, unless any instance has an address.
    Cname(usize),
    /// The record of this number, an earlier instance's, says the same.
    Duplicate(usize),
    /// This address of it was not asked for.
    OtherFamily(IpAddr),
    /// DNS cannot spell where it is reached.
    Unrepresentable,
}

/// What the operator set for the answers about one service.
#[derive(Clone, Copy)]
pub(super) struct ServiceDnsSettings {
    pub(super) ttl: Ttl,
    /// How many addresses are drawn by weight; 0 for all, without a draw.
    pub(super) answers: u16,
}

impl AnswerContext<'_> {
    /// The instances of a service that may be told; which of them are is decided for each message anew.
    pub(super) fn service_answer(&self, service: &ServiceEntry, rng: &fastrand::Rng) -> Answer {
        let instances = sample_instances(service, rng)
            .into_iter()
            .filter(|instance| self.is_included(instance));
        self.instances_answer(instances, self.service_settings(service))
    }

    /// Whether an instance may be told to who asks for this name.
    pub(super) fn is_included(&self, instance: &Instance) -> bool {
        let tag = match &self.target.kind {
            NameKind::Service { tag, .. } => tag.as_deref(),
            _ => None,
        };
        self.matches_instance_label(instance)
            && evaluate_instance(instance, tag, self.config(), self.context.acl)
                == Eligibility::Eligible
    }

    pub(super) fn service_settings(&self, service: &ServiceEntry) -> ServiceDnsSettings {
        let (settings, name) = (&self.config().settings, service.name.folded());
        ServiceDnsSettings {
            ttl: settings.service_ttl.lookup(name),
            answers: settings.answers.lookup(name),
        }
    }

    /// The records of instances, until there are more than any message holds.
    pub(super) fn instances_answer<'i>(
        &self,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        dns_settings: ServiceDnsSettings,
    ) -> Answer {
        self.observed_instances_answer(instances, dns_settings, MESSAGE_BYTES_MAX, &mut |_, _| {})
    }

    /// The records of instances, until they have more than `bytes_max` bytes. `saw` hears what becomes of each
    /// instance: of an address each, where it has two.
    pub(super) fn observed_instances_answer<'i>(
        &self,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        dns_settings: ServiceDnsSettings,
        bytes_max: usize,
        observe: &mut impl FnMut(&Arc<Instance>, InstanceOutcome),
    ) -> Answer {
        if let Some(service_type) = self.browsed_service_type() {
            return self.instance_ptr_answer(&service_type, instances, dns_settings.ttl, observe);
        }
        match self.qtype() {
            RecordType::TXT if matches!(self.target.kind, NameKind::Instance { .. }) => {
                let text = |instance: &Arc<Instance>| {
                    observe(instance, InstanceOutcome::Included(0));
                    AnswerRecord::new(
                        OwnerName::Question,
                        dns_settings.ttl,
                        dns_sd::instance_txt(instance, self.config()),
                    )
                };
                Answer::authoritative(instances.take(1).map(text).collect())
            }
            RecordType::SRV => self.srv_answer(instances, dns_settings.ttl, bytes_max, observe),
            // Types that the name does not hold are asked of what it is an alias of.
            _ => self.address_answer(instances, dns_settings, bytes_max, observe),
        }
    }

    /// Where an instance is reached: at its own address, unless that is an alias of what was asked.
    fn instance_address<'i>(&self, instance: &'i Instance) -> EffectiveAddress<'i> {
        let address = EffectiveAddress::for_instance(instance, self.network_scope());
        match address.cname_target().and_then(parse_host_name) {
            Some(name) if self.is_question_name(&name) => {
                EffectiveAddress::for_node(&instance.node, self.network_scope())
            }
            Some(_) | None => address,
        }
    }

    fn is_question_name(&self, name: &WireName) -> bool {
        name.bytes().eq_ignore_ascii_case(self.question.name.original())
    }

    fn address_answer<'i>(
        &self,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        dns_settings: ServiceDnsSettings,
        bytes_max: usize,
        observe: &mut impl FnMut(&Arc<Instance>, InstanceOutcome),
    ) -> Answer {
        let mut seen = SmallIndexMap::new();
        let mut records = Vec::with_capacity(initial_capacity(&instances));
        let mut cnames: Vec<RData> = Vec::new();
        let mut weights: Vec<u32> = Vec::new();
        let mut has_address = false;
        let mut bytes = 0;
        for instance in instances {
            if bytes_max < bytes {
                break;
            }
            let address = self.instance_address(instance);
            if let Some(host) = address.cname_target() {
                let data = cname_rdata(host);
                let outcome = data.as_ref().map(|_| InstanceOutcome::Cname(cnames.len()));
                observe(instance, outcome.unwrap_or(InstanceOutcome::Unrepresentable));
                cnames.extend(data);
            } else if address.ips.is_empty() {
                // A registration may state no address, or what is none.
                observe(instance, InstanceOutcome::Unrepresentable);
            }
            for ip in address.ips.iter() {
                has_address = true;
                if !self.wants_address(ip) {
                    observe(instance, InstanceOutcome::OtherFamily(ip));
                    continue;
                }
                // RFC 2181 §5: a set holds each record once.
                if let Some(first) = seen.get(ip) {
                    if let Some(weight) = weights.get_mut(first) {
                        *weight = weight.saturating_add(instance.weight().into());
                    }
                    observe(instance, InstanceOutcome::Duplicate(first));
                    continue;
                }
                observe(instance, InstanceOutcome::Included(records.len()));
                seen.insert(ip, records.len());
                bytes += RECORD_BYTES_MIN + if ip.is_ipv4() { 4 } else { 16 };
                records.push(AnswerRecord::new(
                    OwnerName::Question,
                    dns_settings.ttl,
                    RecordData::Address(ip),
                ));
                weights.extend((0 < dns_settings.answers).then(|| u32::from(instance.weight())));
            }
        }
        if !has_address {
            // RFC 2181 §10.1: an alias stands alone, so that there is one and only without addresses.
            // The name has SRV records too, which nobody would ask for who remembers the alias.
            let cname = |data| AnswerRecord::new(OwnerName::Question, Ttl(0), data);
            records.extend(cnames.into_iter().map(cname));
            return Answer { answers_max: 1, ..shuffled_answer(records) };
        }
        let limits = [self.config().settings.a_record_limit, dns_settings.answers].into_iter();
        let answers_max = limits.filter(|limit| 0 < *limit).min().map_or(usize::MAX, usize::from);
        Answer { answers_max, weights, is_sampled: bytes_max < bytes, ..shuffled_answer(records) }
    }

    /// One SRV for each place (RFC 2782), with its addresses.
    pub(super) fn srv_answer<'i>(
        &self,
        mut instances: impl Iterator<Item = &'i Arc<Instance>>,
        ttl: Ttl,
        bytes_max: usize,
        observe: &mut impl FnMut(&Arc<Instance>, InstanceOutcome),
    ) -> Answer {
        let is_meta_txt_enabled = self.config().settings.additional_node_meta_txt;
        let mut seen = SmallIndexMap::new();
        let count = initial_capacity(&instances);
        let mut records: Vec<AnswerRecord> = Vec::with_capacity(count);
        let mut glue_builder = GlueBuilder::new(count, ttl);
        let mut bytes = 0;
        let candidates = std::iter::from_fn(|| {
            // In a short loop of its own, since instances lie all over the memory: while one of them is fetched,
            // the processor asks for the next ones.
            let mut candidates = Vec::with_capacity(count.min(SRV_BATCH_SIZE));
            let next = instances.by_ref().take(SRV_BATCH_SIZE);
            candidates.extend(next.map(|instance| self.srv_candidate(instance)));
            (!candidates.is_empty()).then_some(candidates)
        });
        for candidate in candidates.flatten() {
            if bytes_max < bytes {
                break;
            }
            let (instance, node) = (candidate.instance, &candidate.instance.node);
            let has_txt = is_meta_txt_enabled && glue::should_add_meta_txt(&node.meta);
            let is_named = has_txt || candidate.address.is_node_address;
            let node_name = is_named.then(|| node_name(&node.name, self.domain())).flatten();
            let Some(resolved) = self.srv_target(node, &candidate.address, node_name.as_ref())
            else {
                observe(instance, InstanceOutcome::Unrepresentable);
                continue;
            };
            // One place may be registered twice, under two ids or by two nodes.
            let (key, port) = (resolved.key, candidate.port);
            if let Some(first) = seen.get((key, port)) {
                observe(instance, InstanceOutcome::Duplicate(first));
                continue;
            }
            observe(instance, InstanceOutcome::Included(records.len()));
            seen.insert((key, port), records.len());
            bytes += RECORD_BYTES_MIN + SRV_FIXED_BYTES + resolved.name.bytes().len();
            let (weight, target) = (candidate.weight, resolved.name.clone());
            let data = RecordData::Srv { weight, port, target };
            let mut record = AnswerRecord::new(OwnerName::Question, ttl, data);
            // Under the machine's own name, even where the service has another address, as in Consul.
            if let Some(name) = node_name.filter(|_| has_txt) {
                record.txt_glue =
                    Some(glue_builder.txt_glue(node, name, matches!(key, SrvTargetKey::Node(_))));
            }
            record.address_glue = glue_builder.address_glue(resolved);
            records.push(record);
        }
        Answer {
            additional_sets: glue_builder.sets,
            is_sampled: bytes_max < bytes,
            ..shuffled_answer(records)
        }
    }

    fn srv_candidate<'i>(&self, instance: &'i Arc<Instance>) -> SrvCandidate<'i> {
        let service = &instance.service;
        let port =
            self.network_scope().tagged_port(&service.tagged_addresses).unwrap_or(service.port);
        let weight = instance.weight();
        SrvCandidate { instance, address: self.instance_address(instance), weight, port }
    }

    /// What an SRV record points at: the node's name, or one that spells the service's own addresses. Never
    /// an alias (RFC 2782): a host name is told as it is. Its addresses are those that A and AAAA tell.
    fn srv_target<'i>(
        &self,
        node: &'i Node,
        address: &EffectiveAddress<'i>,
        node_name: Option<&WireName>,
    ) -> Option<ResolvedSrvTarget<'i>> {
        if let Some(host) = address.cname_target() {
            let (key, name) = (SrvTargetKey::Host(host), parse_host_name(host)?);
            return Some(ResolvedSrvTarget { key, name, ips: DualStackAddress::default() });
        }
        let ips = address.ips;
        // DNS cannot spell every node's name, but every address.
        let (key, name) = match node_name {
            Some(name) if address.is_node_address => {
                (SrvTargetKey::Node(node.name.folded()), name.clone())
            }
            Some(_) | None => (SrvTargetKey::Addresses(ips), address_name(ips, self.domain())?),
        };
        Some(ResolvedSrvTarget { key, name, ips })
    }
}

/// The instances of a service, in a random order where a message may not have room for all.
pub(super) fn sample_instances<'i>(
    service: &'i ServiceEntry,
    rng: &fastrand::Rng,
) -> Vec<&'i Arc<Instance>> {
    let mut instances: Vec<_> = service.instances.values().collect();
    if MESSAGE_BYTES_MAX / SRV_RECORD_BYTES_MAX < instances.len() {
        // By a generator of its own: the message is made with the same numbers, be this Answer kept or made anew.
        rng.clone().fork().shuffle(&mut instances);
    }
    instances
}

/// How many records room is made for at first.
fn initial_capacity<'i>(instances: &impl Iterator<Item = &'i Arc<Instance>>) -> usize {
    instances.size_hint().1.unwrap_or_default().min(INITIAL_CAPACITY_MAX)
}

/// What an SRV record says of an instance.
struct SrvCandidate<'i> {
    instance: &'i Arc<Instance>,
    /// Where it is reached.
    address: EffectiveAddress<'i>,
    /// Its share of the traffic.
    weight: u16,
    port: u16,
}

/// An answer whose records have no order.
fn shuffled_answer(answers: Vec<AnswerRecord>) -> Answer {
    Answer { order: AnswerOrder::Shuffled, ..Answer::authoritative(answers) }
}

/// Additional records of locations, each set made once.
struct GlueBuilder<'i> {
    /// The TTL of them all.
    ttl: Ttl,
    sets: Vec<AdditionalSet>,
    /// Those with addresses, by what they are the addresses of.
    address_glue: SmallIndexMap<SrvTargetKey<'i>>,
    /// Those with texts, by folded node name.
    txt_glue: SmallIndexMap<&'i str>,
}

impl<'i> GlueBuilder<'i> {
    fn new(count: usize, ttl: Ttl) -> Self {
        let sets = Vec::with_capacity(count);
        Self { ttl, sets, address_glue: SmallIndexMap::new(), txt_glue: SmallIndexMap::new() }
    }

    /// The addresses of a location, if we know them.
    fn address_glue(&mut self, resolved: ResolvedSrvTarget<'i>) -> Option<Glue> {
        if resolved.ips.is_empty() {
            return None;
        }
        let set = self.address_glue.get(resolved.key).unwrap_or_else(|| {
            self.address_glue.insert(resolved.key, self.sets.len());
            let records = resolved.ips.iter().map(|ip| (self.ttl, RecordData::Address(ip)));
            push_additional_set(&mut self.sets, resolved.name, records)
        });
        Some(Glue { set_index: set, is_for_target: true })
    }

    /// What there is to say about a machine.
    fn txt_glue(&mut self, node: &'i Node, name: WireName, is_for_target: bool) -> Glue {
        let set = self.txt_glue.get(node.name.folded()).unwrap_or_else(|| {
            self.txt_glue.insert(node.name.folded(), self.sets.len());
            let records = meta_to_txt(&node.meta).map(|data| (self.ttl, data.into()));
            push_additional_set(&mut self.sets, name, records)
        });
        Glue { set_index: set, is_for_target: is_for_target }
    }
}

fn push_additional_set(
    sets: &mut Vec<AdditionalSet>,
    owner: WireName,
    records: impl Iterator<Item = (Ttl, RecordData)>,
) -> usize {
    sets.push(AdditionalSet {
        owner: OwnerName::Named(owner),
        records: records.collect::<SmallVec<_>>(),
    });
    sets.len() - 1
}

/// What an SRV record points at.
struct ResolvedSrvTarget<'i> {
    /// What the name stands for.
    key: SrvTargetKey<'i>,
    name: WireName,
    /// Its addresses, if we know them.
    ips: DualStackAddress,
}

/// What a location's name stands for; two are the same if their names are.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum SrvTargetKey<'i> {
    /// A machine, by folded name.
    Node(&'i str),
    Addresses(DualStackAddress),
    /// A host of somebody else's.
    Host(&'i str),
}

/// Longest message, in bytes (RFC 1035 §4.2.2).
const MESSAGE_BYTES_MAX: usize = u16::MAX as usize;

/// A record without its data, in bytes: a pointer to the question's name, type, class, TTL and length.
const RECORD_BYTES_MIN: usize = 12;

/// Priority, weight and port of an SRV record, in bytes.
const SRV_FIXED_BYTES: usize = 6;

/// Longest SRV record whose owner is a pointer, in bytes; addresses are shorter.
const SRV_RECORD_BYTES_MAX: usize = RECORD_BYTES_MIN + SRV_FIXED_BYTES + NAME_BYTES_MAX;

/// Records that room is made for at first, however many instances there are: about as many SRV records fit.
const INITIAL_CAPACITY_MAX: usize = 1_500;

/// Instances that are looked at before records are made of them.
const SRV_BATCH_SIZE: usize = 64;

#[cfg(test)]
mod tests;
