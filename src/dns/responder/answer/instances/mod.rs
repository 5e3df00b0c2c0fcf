//! Builds the address, CNAME and SRV records for the instances of a service.
//!
//! For a large service, only as many records are built as fit into the largest message, so the
//! first answer after a change costs the same for 2,000 instances as for 100,000. The instances are
//! sampled at random, and resampled after `DNS_SAMPLE_AGE_MAX`.

use std::hint::black_box;
use std::mem::discriminant;
use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::DNS_GLUE_HOSTS_MAX;
use lictor_base::model::node::Node;
use lictor_base::model::number::{Priority, Ttl};
use lictor_state::catalog::Instance;
use lictor_state::catalog::selection::{FailOpenCounts, Selection, Verdict};
use lictor_state::catalog::state::ServiceEntry;
use smallvec::SmallVec;

use crate::responder::addresses::DualStackAddress;
use crate::responder::answer::effective_address::{EffectiveAddress, NetworkScope};
use crate::responder::answer::hosts::HostInstance;
use crate::responder::answer::{Answer, AnswerContext, AnswerOrder, dns_sd, glue};
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::record::{
    AdditionalSet, AnswerRecord, Glue, OwnerName, RecordData, cname_rdata, hex_addr_dns_name,
    meta_to_txt, node_name, parse_host_name,
};
use crate::responder::small_map::SmallIndexMap;
use crate::responder::target::NameKind;
use crate::responder::wire::name::WireName;
use crate::responder::wire::qname::NAME_BYTES_MAX;

/// What a selected instance contributed to the answer.
#[derive(Clone, Copy, Debug)]
pub(in crate::responder) enum InstanceOutcome {
    /// The instance produced the answer record at this index.
    Included(usize),
    /// The instance produced the CNAME at this index, which is only used if no instance has an IP
    /// address.
    Cname(usize),
    /// An earlier instance produced an identical record, at this index.
    Duplicate(usize),
    /// This address of the instance does not match the query type.
    OtherFamily(IpAddr),
    /// The address of the instance cannot be represented in DNS.
    Unrepresentable,
}

#[derive(Clone, Copy)]
pub(in crate::responder) struct ServiceDnsSettings {
    pub(in crate::responder) ttl: Ttl,
    /// Number of addresses per response, chosen at random by instance weight. 0 means all
    /// addresses, ignoring weights.
    pub(in crate::responder) answers: u16,
    /// Set if the answer may contain failing instances.
    pub(in crate::responder) failing_open: Option<FailOpenCounts>,
}

impl ServiceDnsSettings {
    /// Returns the instance's weight. When failing open, a critical instance has its passing
    /// weight, because clients would never choose an instance with weight 0.
    fn weight(self, instance: &Instance) -> u16 {
        match self.failing_open {
            Some(_) if instance.status() == HealthStatus::Critical => {
                instance.service.weights.passing
            }
            Some(_) | None => instance.weight(),
        }
    }
}

impl AnswerContext<'_> {
    /// Builds an answer with records for the selected instances of a service. Shuffling and record
    /// limits are applied later, separately for each response.
    pub(in crate::responder) fn service_answer(
        &self,
        service: &ServiceEntry,
        rng: &fastrand::Rng,
    ) -> Answer {
        let selection = self.selection(service);
        let mut instances = instances_shuffled_if_many(service, rng);
        service.sort_by_priority(&mut instances);
        prefetch_instances(&instances);
        let selected = instances.into_iter().filter(|it| self.is_selected(&selection, it));
        self.build_answer_from_instances(selected, self.selection_settings(service, &selection))
    }

    /// Prepares the selection rules for the query name.
    pub(in crate::responder) fn selection(&self, service: &ServiceEntry) -> Selection<'_> {
        Selection::new(service, self.target.kind.instance_criteria(self.context))
    }

    /// Returns whether the answer includes an instance.
    pub(in crate::responder) fn is_selected(
        &self,
        selection: &Selection<'_>,
        instance: &Instance,
    ) -> bool {
        self.matches_instance_label(instance)
            && match selection.verdict(instance) {
                Verdict::Preferred => true,
                // The instance may have a usable WAN address.
                Verdict::BadAddress => self.network_scope_for_client() == NetworkScope::Wan,
                verdict => verdict.is_available() && self.lists_all_priorities(),
            }
    }

    /// Returns whether the answer includes standbys and distant instances. It does if the client
    /// sees their priorities, or asks for one instance by name.
    pub(in crate::responder) fn lists_all_priorities(&self) -> bool {
        self.qtype() == RecordType::SRV
            || matches!(self.target.kind, NameKind::Instance { .. })
            || self.browsed_service_type().is_some()
    }

    pub(in crate::responder) fn service_settings(
        &self,
        service: &ServiceEntry,
    ) -> ServiceDnsSettings {
        let settings = &self.config().settings;
        let name = service.name.folded();
        ServiceDnsSettings {
            ttl: settings.service_ttl.lookup(name),
            answers: settings.answers.lookup(name),
            failing_open: None,
        }
    }

    /// Like `service_settings`, but with TTL 0 while the service fails open, so that resolvers drop
    /// the failing instances as soon as others recover.
    pub(in crate::responder) fn selection_settings(
        &self,
        service: &ServiceEntry,
        selection: &Selection<'_>,
    ) -> ServiceDnsSettings {
        let settings = self.service_settings(service);
        let failing_open = selection.failing_open;
        let ttl = if failing_open.is_some() { Ttl(0) } else { settings.ttl };
        ServiceDnsSettings { ttl, failing_open, ..settings }
    }

    /// Builds records for `instances`, stopping once they exceed the maximum message size.
    pub(in crate::responder) fn build_answer_from_instances<'i>(
        &self,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        dns_settings: ServiceDnsSettings,
    ) -> Answer {
        let answer = self.build_answer_reporting_outcomes(
            instances,
            dns_settings,
            MESSAGE_BYTES_MAX,
            &mut |_, _| {},
        );
        Answer { ede: dns_settings.failing_open.map(ExtendedErrorKind::FailingOpen), ..answer }
    }

    /// Builds records for `instances`, stopping once they exceed `bytes_max`. Calls `observe` with
    /// the outcome for each instance, or for each address of a dual-stack instance.
    pub(in crate::responder) fn build_answer_reporting_outcomes<'i>(
        &self,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        dns_settings: ServiceDnsSettings,
        bytes_max: usize,
        observe: &mut impl FnMut(&Arc<Instance>, InstanceOutcome),
    ) -> Answer {
        if let Some(service_type) = self.browsed_service_type() {
            return self.instance_ptr_answer(&service_type, instances, dns_settings, observe);
        }
        match self.qtype() {
            RecordType::TXT if matches!(self.target.kind, NameKind::Instance { .. }) => {
                let text = |instance: &Arc<Instance>| {
                    observe(instance, InstanceOutcome::Included(0));
                    AnswerRecord::new(
                        OwnerName::Question,
                        dns_settings.ttl,
                        dns_sd::build_instance_txt_rdata(instance, self.config()),
                    )
                };
                Answer::authoritative(instances.take(1).map(text).collect())
            }
            RecordType::SRV => self.srv_answer(instances, dns_settings, bytes_max, observe),
            // Other query types are handled here too, because a CNAME applies to every type.
            _ => self.address_answer(instances, dns_settings, bytes_max, observe),
        }
    }

    /// Returns the address to use for an instance. If the instance is registered with a host name
    /// that equals the query name, the CNAME would point to itself, so the node's address is used
    /// instead.
    fn instance_address<'i>(&self, instance: &'i Instance) -> EffectiveAddress<'i> {
        let address = EffectiveAddress::for_instance(instance, self.network_scope_for_client());
        match address.cname_target().and_then(parse_host_name) {
            Some(name) if self.is_question_name(&name) => {
                EffectiveAddress::for_node(&instance.node, self.network_scope_for_client())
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
        let mut cnames: Vec<(RData, u32)> = Vec::new();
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
                cnames.extend(data.map(|data| (data, dns_settings.weight(instance).into())));
            } else if address.ips.is_empty() {
                // The instance was registered with an empty or invalid address.
                observe(instance, InstanceOutcome::Unrepresentable);
            }
            for ip in address.ips.iter() {
                has_address = true;
                if !self.qtype_matches_address_family(ip) {
                    observe(instance, InstanceOutcome::OtherFamily(ip));
                    continue;
                }
                // RFC 2181 §5: an RRset must not contain duplicate records.
                if let Some(first) = seen.get(ip) {
                    if let Some(weight) = weights.get_mut(first) {
                        *weight = weight.saturating_add(dns_settings.weight(instance).into());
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
                weights.extend(
                    (0 < dns_settings.answers).then(|| u32::from(dns_settings.weight(instance))),
                );
            }
        }
        if !has_address {
            return cname_answer(cnames);
        }
        let limits = [self.config().settings.a_record_limit, dns_settings.answers].into_iter();
        let answers_max = limits.filter(|limit| 0 < *limit).min().map_or(usize::MAX, usize::from);
        let hosts = self.hosts_to_resolve(cnames, dns_settings);
        Answer {
            answers_max,
            weights,
            hosts,
            is_sampled: bytes_max < bytes,
            ..shuffled_answer(records)
        }
    }

    fn hosts_to_resolve(
        &self,
        cnames: Vec<(RData, u32)>,
        settings: ServiceDnsSettings,
    ) -> Vec<HostInstance> {
        if !self.config().settings.resolve_host_names || !self.qtype().is_ip_addr() {
            return Vec::new();
        }
        let hosts = cnames.into_iter().take(DNS_GLUE_HOSTS_MAX).map(|(cname, weight)| {
            let weight = (0 < settings.answers).then_some(weight);
            HostInstance { cname, ttl: settings.ttl, weight, addresses: Vec::new() }
        });
        hosts.collect()
    }

    /// Builds one SRV record (RFC 2782) for each distinct target and port, with address glue.
    /// `instances` must be sorted by priority.
    pub(in crate::responder) fn srv_answer<'i>(
        &self,
        mut instances: impl Iterator<Item = &'i Arc<Instance>>,
        dns_settings: ServiceDnsSettings,
        bytes_max: usize,
        observe: &mut impl FnMut(&Arc<Instance>, InstanceOutcome),
    ) -> Answer {
        let ttl = dns_settings.ttl;
        let is_meta_txt_enabled = self.config().settings.additional_node_meta_txt;
        let mut seen = SmallIndexMap::new();
        let count = initial_capacity(&instances);
        let mut records: Vec<AnswerRecord> = Vec::with_capacity(count);
        let mut glue_builder = GlueBuilder::new(count, ttl);
        let mut bytes = 0;
        let candidates = std::iter::from_fn(|| {
            // Read the instances' addresses and ports in batches before building their records. The
            // instances are scattered in memory, and a tight loop lets the CPU overlap the cache
            // misses.
            let mut candidates = Vec::with_capacity(count.min(SRV_BATCH_SIZE));
            let next = instances.by_ref().take(SRV_BATCH_SIZE);
            candidates.extend(next.map(|instance| self.collect_srv_fields(instance, dns_settings)));
            (!candidates.is_empty()).then_some(candidates)
        });
        for candidate in candidates.flatten() {
            if bytes_max < bytes {
                break;
            }
            let instance = candidate.instance;
            let node = &candidate.instance.node;
            let has_txt = is_meta_txt_enabled && glue::node_meta_fits_srv_answer(&node.meta);
            let is_named = has_txt || candidate.address.is_node_address;
            let node_name = is_named.then(|| node_name(&node.name, self.domain())).flatten();
            let Some(resolved) = self.srv_target(node, &candidate.address, node_name.as_ref())
            else {
                observe(instance, InstanceOutcome::Unrepresentable);
                continue;
            };
            // The same target and port may be registered twice, under two ids or on two nodes.
            let key = resolved.key;
            let port = candidate.port;
            if let Some(first) = seen.get((key, port)) {
                observe(instance, InstanceOutcome::Duplicate(first));
                continue;
            }
            observe(instance, InstanceOutcome::Included(records.len()));
            seen.insert((key, port), records.len());
            bytes += RECORD_BYTES_MIN + SRV_FIXED_BYTES + resolved.name.bytes().len();
            let SrvCandidate { priority, weight, .. } = candidate;
            let data = RecordData::Srv { priority, weight, port, target: resolved.name.clone() };
            let mut record = AnswerRecord::new(OwnerName::Question, ttl, data);
            // As in Consul, the TXT records are owned by the node name, even if the service has a
            // different address.
            if has_txt && let Some(name) = node_name {
                record.txt_glue = Some(glue_builder.add_txt_glue(
                    node,
                    name,
                    matches!(key, SrvTargetKey::Node(_)),
                ));
            }
            record.address_glue = glue_builder.add_address_glue(resolved);
            records.push(record);
        }
        Answer {
            additional_sets: glue_builder.sets,
            is_sampled: bytes_max < bytes,
            ..shuffled_answer(records)
        }
    }

    fn collect_srv_fields<'i>(
        &self,
        instance: &'i Arc<Instance>,
        dns_settings: ServiceDnsSettings,
    ) -> SrvCandidate<'i> {
        let service = &instance.service;
        let port = self
            .requested_port(instance)
            .or_else(|| self.network_scope_for_client().tagged_port(&service.tagged_addresses))
            .unwrap_or(service.port);
        let priority = service.priority;
        let weight = dns_settings.weight(instance);
        SrvCandidate { instance, address: self.instance_address(instance), priority, weight, port }
    }

    /// Returns the instance's port with the name that the query name requests, if any.
    pub(in crate::responder) fn requested_port(&self, instance: &Instance) -> Option<u16> {
        let NameKind::Service(lookup) = &self.target.kind else { return None };
        instance.service.ports.find(lookup.port_name.as_ref()?)
    }

    /// Returns the SRV target: the node name, or an `addr` name that encodes the service's
    /// addresses.
    ///
    /// A host name is used directly, since the target must not be a CNAME (RFC 2782). The target's
    /// addresses are those that A and AAAA queries return.
    fn srv_target<'i>(
        &self,
        node: &'i Node,
        address: &EffectiveAddress<'i>,
        node_name: Option<&WireName>,
    ) -> Option<ResolvedSrvTarget<'i>> {
        if let Some(host) = address.cname_target() {
            let key = SrvTargetKey::Host(host);
            let name = parse_host_name(host)?;
            return Some(ResolvedSrvTarget { key, name, ips: DualStackAddress::default() });
        }
        let ips = address.ips;
        // Use `HEX.addr.DOMAIN` as the SRV target if the service has its own address, or if the
        // node name is not a valid host name. Go's resolver fails the whole lookup for one such target.
        let (key, name) = match node_name {
            Some(name) if address.is_node_address && node.name.is_host_name() => {
                (SrvTargetKey::Node(node.name.folded()), name.clone())
            }
            Some(_) | None => {
                (SrvTargetKey::Addresses(ips), hex_addr_dns_name(ips, self.domain())?)
            }
        };
        Some(ResolvedSrvTarget { key, name, ips })
    }
}

/// Returns the instances of a service, shuffled if they might not all fit into one message.
pub(in crate::responder) fn instances_shuffled_if_many<'i>(
    service: &'i ServiceEntry,
    rng: &fastrand::Rng,
) -> Vec<&'i Arc<Instance>> {
    let mut instances: Vec<_> = service.instances.values().collect();
    if MESSAGE_BYTES_MAX / SRV_RECORD_BYTES_MAX < instances.len() {
        // Shuffle with a copy of `rng`, so that the original does not advance. A cache hit skips
        // this code, and must still produce the same response as a cache miss.
        rng.clone().fork().shuffle(&mut instances);
    }
    instances
}

/// Loads the fields that an answer reads into the CPU's cache. The instances are scattered in memory,
/// and a loop without branches lets the CPU wait for all of them at once.
fn prefetch_instances(instances: &[&Arc<Instance>]) {
    for instance in instances.iter().take(INITIAL_CAPACITY_MAX) {
        let Instance { node, service, node_checks, .. } = &***instance;
        black_box((service.address.is_some(), service.tagged_addresses.len(), service.priority));
        black_box((discriminant(&node.address), node.tagged_addresses.len(), node_checks.len()));
    }
}

/// Returns the number of records to preallocate.
fn initial_capacity<'i>(instances: &impl Iterator<Item = &'i Arc<Instance>>) -> usize {
    instances.size_hint().1.unwrap_or_default().min(INITIAL_CAPACITY_MAX)
}

/// The data of an instance that its SRV record needs.
struct SrvCandidate<'i> {
    instance: &'i Arc<Instance>,
    address: EffectiveAddress<'i>,
    priority: Priority,
    weight: u16,
    port: u16,
}

/// Builds the answer for instances that all have host names. A CNAME cannot coexist with other
/// records (RFC 2181 §10.1), so each response has one, chosen by weight. Its TTL is 0, because a
/// resolver that cached it would also follow it for SRV queries, and miss this name's SRV records.
fn cname_answer(cnames: Vec<(RData, u32)>) -> Answer {
    let record = |(data, weight)| (AnswerRecord::new(OwnerName::Question, Ttl(0), data), weight);
    let (records, mut weights): (_, Vec<u32>) = cnames.into_iter().map(record).unzip();
    if weights.iter().min() == weights.iter().max() {
        weights.clear();
    }
    Answer { answers_max: 1, weights, ..shuffled_answer(records) }
}

fn shuffled_answer(answers: Vec<AnswerRecord>) -> Answer {
    Answer { order: AnswerOrder::Shuffled, ..Answer::authoritative(answers) }
}

/// Builds the additional records for SRV targets, without duplicate sets.
struct GlueBuilder<'i> {
    ttl: Ttl,
    sets: Vec<AdditionalSet>,
    /// Maps an SRV target to the index of its address records in `sets`.
    address_glue: SmallIndexMap<SrvTargetKey<'i>>,
    /// Maps a lowercase node name to the index of its TXT records in `sets`.
    txt_glue: SmallIndexMap<&'i str>,
}

impl<'i> GlueBuilder<'i> {
    fn new(count: usize, ttl: Ttl) -> Self {
        let sets = Vec::with_capacity(count);
        Self { ttl, sets, address_glue: SmallIndexMap::new(), txt_glue: SmallIndexMap::new() }
    }

    /// Adds the address records of an SRV target if necessary, and returns a link to them. Returns
    /// `None` if the target has no known addresses.
    fn add_address_glue(&mut self, resolved: ResolvedSrvTarget<'i>) -> Option<Glue> {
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

    /// Adds the TXT records for a node's metadata if necessary, and returns a link to them.
    fn add_txt_glue(&mut self, node: &'i Node, name: WireName, is_for_target: bool) -> Glue {
        let set = self.txt_glue.get(node.name.folded()).unwrap_or_else(|| {
            self.txt_glue.insert(node.name.folded(), self.sets.len());
            let records = meta_to_txt(&node.meta).map(|data| (self.ttl, data.into()));
            push_additional_set(&mut self.sets, name, records)
        });
        Glue { set_index: set, is_for_target }
    }
}

fn push_additional_set(
    sets: &mut Vec<AdditionalSet>,
    owner: WireName,
    records: impl Iterator<Item = (Ttl, RecordData)>,
) -> usize {
    sets.push(AdditionalSet {
        owner: OwnerName::Named(owner),
        records: records.collect::<SmallVec<_, _>>(),
    });
    sets.len() - 1
}

struct ResolvedSrvTarget<'i> {
    key: SrvTargetKey<'i>,
    name: WireName,
    /// The target's IP addresses, for the additional section. Empty if the target is a host name
    /// outside the catalog.
    ips: DualStackAddress,
}

/// Identifies an SRV target, for deduplication. Equal keys mean equal target names.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum SrvTargetKey<'i> {
    /// A node, by its lowercase name.
    Node(&'i str),
    Addresses(DualStackAddress),
    /// An external host name.
    Host(&'i str),
}

/// Maximum size of a DNS message (RFC 1035 §4.2.2).
const MESSAGE_BYTES_MAX: usize = u16::MAX as usize;

/// Size of a record without RDATA: a pointer to the query name, type, class, TTL and RDLENGTH.
const RECORD_BYTES_MIN: usize = 12;

/// Size of the priority, weight and port fields of an SRV record.
const SRV_FIXED_BYTES: usize = 6;

/// Maximum size of an SRV record with a compressed owner. Address records are smaller.
const SRV_RECORD_BYTES_MAX: usize = RECORD_BYTES_MIN + SRV_FIXED_BYTES + NAME_BYTES_MAX;

/// Maximum number of records to preallocate: about as many SRV records as fit into one message.
const INITIAL_CAPACITY_MAX: usize = 1_500;

/// Number of instances to load at a time when building SRV records.
const SRV_BATCH_SIZE: usize = 64;

#[cfg(test)]
mod tests;
