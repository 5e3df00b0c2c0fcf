//! Exports the catalog's domain as a zone, for zone transfers.
//!
//! The records are built by the same code as query answers, but answer limits and sampling do not
//! apply: each RRset is complete, up to the size that BIND accepts.
//!
//! The zone omits names that cannot be enumerated: prepared queries, other datacenters, and `addr`
//! names that no record refers to. It also omits DNS-SD names, because the list of all services
//! would make BIND reject most zones. `prefer` does not apply, because a secondary serves clients
//! in any location.

use std::collections::{BTreeSet, HashSet};

use hickory_proto::rr::rdata::NS;
use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::config::dns::{PerService, SelectionPolicy};
use lictor_base::model::limits::TRANSFER_RRSET_BYTES_MAX;
use lictor_base::model::name::ServiceName;
use lictor_base::model::node::Node;
use lictor_base::model::number::Ttl;
use lictor_state::catalog::selection::{InstanceCriteria, NameFilters, Selection};
use lictor_state::catalog::state::ServiceEntry;

use crate::responder::answer::{Answer, AnswerContext};
use crate::responder::config::CatalogDomain;
use crate::responder::record::{OwnerName, RecordData, ResourceRecord, node_name};
use crate::responder::target::{self, MatchedZone, NameKind, ServiceLookup};
use crate::responder::wire::name::WireName;
use crate::responder::wire::qname::QName;
use crate::responder::wire::question::{CLASS_IN, QuestionSection};
use crate::responder::{QueryContext, resolve};
use crate::zone::decode_rdata;

pub(super) struct LiveZone<'k> {
    pub(super) domain: &'k CatalogDomain,
    pub(super) context: &'k QueryContext<'k>,
}

impl LiveZone<'_> {
    pub(super) fn soa_records(&self) -> Vec<ResourceRecord> {
        let answer = |answer_context: &AnswerContext<'_>| {
            Answer::authoritative(vec![answer_context.soa_record(Ttl(0))])
        };
        self.answer_for_name(&self.domain.apex, RecordType::SOA, &NameKind::Apex, answer)
            .map_or_default(into_records)
    }

    /// Calls `visit` with every RRset except the SOA; some may be empty. Returns the name of a
    /// service whose RRsets were truncated, if any.
    pub(super) fn for_each_rrset(
        &self,
        visit: &mut impl FnMut(Vec<ResourceRecord>),
    ) -> Option<&ServiceName> {
        let QueryContext { view, acl, config, .. } = self.context;
        self.visit_apex_ns_rrset(visit);
        // Use DNAME records for equivalent name forms, such as `service.DC.DOMAIN` for
        // `service.DOMAIN`. Listing every name in each form would triple the size of the zone.
        let datacenter = config.datacenter.folded();
        let dnames: [(&[&str], &[&str]); _] = [
            (&["service", datacenter], &["service"]),
            (&[datacenter, "dc"], &[datacenter]),
            (&["addr"], &["addr", datacenter]),
            (&["_tcp"], &["_tcp", "service"]),
        ];
        let is_usable = |(name, _): &(&[&str], _)| {
            self.can_use_datacenter_in_names() || !name.contains(&datacenter)
        };
        for (name, target) in dnames.into_iter().filter(is_usable) {
            let data = self
                .name_in_domain(target)
                .and_then(|target| decode_rdata(RecordType::DNAME.into(), target.bytes()));
            visit(
                self.name_in_domain(name)
                    .zip(data)
                    .map(|(name, data)| self.build_record(name, data.into()))
                    .into_iter()
                    .collect(),
            );
        }
        for entry in view.nodes().filter(|entry| acl.can_read_node(&entry.node.name)) {
            self.visit_node(&entry.node, visit);
        }
        let mut visited_addr_names = HashSet::new();
        let mut truncated = None;
        let policy = SelectionPolicy {
            prefer: PerService::default(),
            ..(*config.settings.selection).clone()
        };
        for service in view.services() {
            if self.visit_service(service, &policy, &mut visited_addr_names, visit) {
                truncated = Some(&service.name);
            }
        }
        truncated
    }

    /// Returns whether names such as `NODE.node.DC.DOMAIN` can be exported. They cannot if the
    /// datacenter is named like a lookup keyword, such as `service`, because they would be parsed
    /// differently.
    fn can_use_datacenter_in_names(&self) -> bool {
        !target::is_lookup_keyword(self.context.config.datacenter.folded())
    }

    fn visit_apex_ns_rrset(&self, visit: &mut impl FnMut(Vec<ResourceRecord>)) {
        let domain = self.domain;
        let servers = resolve::name_server_nodes(self.context);
        let mut names: Vec<_> = servers
            .iter()
            .filter(|_| self.can_use_datacenter_in_names())
            .filter_map(|node| Some(node_name(&node.name, domain)?.to_name()))
            .collect();
        names.extend(names.is_empty().then(|| domain.name_server.clone()));
        visit(
            names
                .into_iter()
                .map(|name| self.build_record(domain.apex.clone(), RData::NS(NS(name)).into()))
                .collect(),
        );
        let ips: BTreeSet<_> = servers.iter().filter_map(|node| node.address.dns_ip()).collect();
        visit(
            ips.into_iter()
                .map(|ip| self.build_record((&domain.name_server).into(), RecordData::Address(ip)))
                .collect(),
        );
    }

    /// Visits a node's records under both `NODE.node.DOMAIN` and `NODE.node.DC.DOMAIN`. SRV and NS
    /// records target the second form, so it needs its own records instead of a DNAME.
    fn visit_node(&self, node: &Node, visit: &mut impl FnMut(Vec<ResourceRecord>)) {
        let name_kind = NameKind::Node { name: node.name.folded().into() };
        let short: Vec<_> = node.name.folded().split('.').chain(["node"]).collect();
        for name in
            [self.name_in_domain(&short), node_name(&node.name, self.domain)].into_iter().flatten()
        {
            visit(
                self.answer_for_name(&name, RecordType::ANY, &name_kind, |answer_context| {
                    answer_context.node_answer(node)
                })
                .map_or_default(into_records),
            );
        }
    }

    /// Calls `visit` with each RRset of a service, and returns whether any had to be truncated.
    /// `visited_addr_names` holds the SRV targets of the form `HEX.addr.DC.DOMAIN` that were
    /// already exported, so that each appears once.
    fn visit_service(
        &self,
        service: &ServiceEntry,
        policy: &SelectionPolicy,
        visited_addr_names: &mut HashSet<Vec<u8>>,
        visit: &mut impl FnMut(Vec<ResourceRecord>),
    ) -> bool {
        let name = service.name.folded();
        let mut is_truncated = false;
        for (NameFilters { tag, port_name }, instances) in service.instances_by_name() {
            let port_name = port_name.as_deref();
            let criteria =
                InstanceCriteria { tag, port_name, policy, ..self.context.instance_criteria() };
            let selection = Selection::among(&service.name, instances.iter().copied(), criteria);
            let name_kind = NameKind::Service(ServiceLookup {
                name: name.into(),
                tag: tag.map(Into::into),
                port_name: port_name.map(Into::into),
            });
            let build_full = |answer_context: &AnswerContext<'_>| {
                answer_context.build_answer_reporting_outcomes(
                    instances
                        .iter()
                        .copied()
                        .filter(|it| answer_context.is_selected(&selection, it)),
                    answer_context.selection_settings(service, &selection),
                    TRANSFER_RRSET_BYTES_MAX,
                    &mut |_, _| {},
                )
            };
            let port_labels = port_name.into_iter().flat_map(|name| [name, "port"]);
            let suffix: Vec<_> = ["service"].into_iter().chain(port_labels).collect();
            let tag_labels = tag.iter().flat_map(|tag| tag.split('.'));
            let plain: Vec<_> = tag_labels.chain([name]).chain(suffix.iter().copied()).collect();
            let service_label = format!("_{name}");
            let protocol = format!("_{}", tag.unwrap_or("tcp"));
            let rfc2782 = self.name_in_domain(&[&[&*service_label, &*protocol], &*suffix].concat());
            let names: [(_, &[_]); _] = [
                (self.name_in_domain(&plain), &[RecordType::A, RecordType::AAAA, RecordType::SRV]),
                (rfc2782, &[RecordType::SRV]),
            ];
            for (name, qtypes) in names {
                for mut answer in qtypes.iter().filter_map(|qtype| {
                    self.answer_for_name(name.as_ref()?, *qtype, &name_kind, build_full)
                }) {
                    is_truncated |= answer.is_sampled;
                    self.visit_srv_target_addresses(&answer, visited_addr_names, visit);
                    // A CNAME cannot coexist with other records, so export no other types for this
                    // name. The service's SRV records are still exported under
                    // `_SERVICE._TAG.service.DOMAIN`.
                    if answer
                        .answers
                        .first()
                        .is_some_and(|first| first.record.data.cname_target().is_some())
                    {
                        answer.answers.truncate(1);
                        visit(into_records(answer));
                        break;
                    }
                    visit(into_records(answer));
                }
            }
        }
        is_truncated
    }

    fn visit_srv_target_addresses(
        &self,
        answer: &Answer,
        visited_addr_names: &mut HashSet<Vec<u8>>,
        visit: &mut impl FnMut(Vec<ResourceRecord>),
    ) {
        for set in &answer.additional_sets {
            if let OwnerName::Named(name) = &set.owner
                && name.bytes().ends_with(self.domain.addresses.bytes())
                && visited_addr_names.insert(name.bytes().to_vec())
            {
                visit(
                    set.records
                        .iter()
                        .map(|(_, data)| self.build_record(name.clone(), data.clone()))
                        .collect(),
                );
            }
        }
    }

    /// Builds the records to export for `name`. Returns `None` if a query for `name` would mean
    /// something other than `name_kind`. For example, the name for the tag `tcp` would be
    /// `_web._tcp`, but a query for that returns all instances of `web`.
    fn answer_for_name(
        &self,
        name: &WireName,
        qtype: RecordType,
        name_kind: &NameKind<'_>,
        build: impl Fn(&AnswerContext<'_>) -> Answer,
    ) -> Option<Answer> {
        let question =
            QuestionSection { name: QName::parse(name.bytes())?, qtype, class: CLASS_IN };
        let target = target::classify_name(&question, self.context);
        // Also skip names with a `*` label, such as from a tag `*`, because secondaries would treat
        // them as wildcards.
        if !matches!(target.zone, MatchedZone::Domain(_))
            || target.kind != *name_kind
            || name.labels().any(|label| label == b"*")
        {
            return None;
        }
        let mut answer =
            build(&AnswerContext { question: &question, target: &target, context: self.context });
        for record in &mut answer.answers {
            record.record.owner = OwnerName::Named(name.clone());
        }
        Some(answer)
    }

    fn name_in_domain(&self, labels: &[&str]) -> Option<WireName> {
        self.domain.apex.prepend_labels(labels.iter().map(|label| label.as_bytes()))
    }

    fn build_record(&self, owner: WireName, data: RecordData) -> ResourceRecord {
        ResourceRecord {
            owner: OwnerName::Named(owner),
            ttl: self.context.config.settings.node_ttl,
            data,
        }
    }
}

fn into_records(answer: Answer) -> Vec<ResourceRecord> {
    answer.answers.into_iter().map(|record| record.record).collect()
}
