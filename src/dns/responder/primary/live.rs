//! The catalog → the records of its domain as a zone. They are made by the station that makes answers, but each set is
//! whole, up to the size that BIND takes: no setting limits it, and nothing is drawn.
//!
//! Left out is what no zone can hold or list: prepared queries, other datacenters, and `addr` names that nobody points at.
//! So are the names of DNS-SD, whose list of all services would have BIND refuse most zones.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use hickory_proto::rr::rdata::NS;
use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::limits::TRANSFER_RRSET_BYTES_MAX;
use lictor_base::model::name::ServiceName;
use lictor_base::model::node::Node;
use lictor_base::model::number::Ttl;
use lictor_state::catalog::Instance;
use lictor_state::catalog::state::ServiceEntry;

use crate::responder::answer::{Answer, Scene};
use crate::responder::qname::QName;
use crate::responder::question::{Asked, CLASS_IN};
use crate::responder::record::{Data, Owner, Rr, node_name};
use crate::responder::setup::Domain;
use crate::responder::target::{self, Meaning, Zone};
use crate::responder::wire::WireName;
use crate::responder::{Known, resolve};
use crate::zone::read_data;

pub(super) struct LiveZone<'k> {
    pub(super) domain: &'k Domain,
    pub(super) known: &'k Known<'k>,
}

impl LiveZone<'_> {
    pub(super) fn soa(&self) -> Vec<Rr> {
        let answer = |scene: &Scene<'_>| Answer::positive(vec![scene.soa(Ttl(0))]);
        self.answer(&self.domain.apex, RecordType::SOA, &Meaning::Apex, answer)
            .map(records)
            .unwrap_or_default()
    }

    /// Shows every set but the SOA; some are empty. Returns a service whose sets were cut, if there is one.
    pub(super) fn each_set(&self, see: &mut impl FnMut(Vec<Rr>)) -> Option<&ServiceName> {
        let Known { view, acl, config, .. } = self.known;
        self.name_servers(see);
        // The other spellings of names would make the zone three times as large.
        let here = config.datacenter.folded();
        let aliases: [(&[&str], &[&str]); _] = [
            (&["service", here], &["service"]),
            (&[here, "dc"], &[here]),
            (&["addr"], &["addr", here]),
            (&["_tcp"], &["_tcp", "service"]),
        ];
        let is_usable = |(name, _): &(&[&str], _)| self.has_long_names() || !name.contains(&here);
        for (name, target) in aliases.into_iter().filter(is_usable) {
            let data = self
                .name(target)
                .and_then(|target| read_data(RecordType::DNAME.into(), target.bytes()));
            see(self
                .name(name)
                .zip(data)
                .map(|(name, data)| self.record(name, data.into()))
                .into_iter()
                .collect());
        }
        for entry in view.nodes().filter(|entry| acl.can_read_node(&entry.node.name)) {
            self.node(&entry.node, see);
        }
        let (mut spelled, mut cut) = (HashSet::new(), None);
        for service in view.services() {
            if self.service(service, &mut spelled, see) {
                cut = Some(&service.name);
            }
        }
        cut
    }

    /// Whether names can state the datacenter: not where it is called `service`, or like another word of their grammar.
    fn has_long_names(&self) -> bool {
        !target::is_keyword(self.known.config.datacenter.folded())
    }

    fn name_servers(&self, see: &mut impl FnMut(Vec<Rr>)) {
        let (domain, servers) = (self.domain, resolve::servers(self.known));
        let mut names: Vec<_> = servers
            .iter()
            .filter(|_| self.has_long_names())
            .filter_map(|node| Some(node_name(&node.name, domain)?.to_name()))
            .collect();
        names.extend(names.is_empty().then(|| domain.name_server.clone()));
        see(names
            .into_iter()
            .map(|name| self.record(domain.apex.clone(), RData::NS(NS(name)).into()))
            .collect());
        let ips: BTreeSet<_> = servers.iter().filter_map(|node| node.address.ip()).collect();
        see(ips
            .into_iter()
            .map(|ip| self.record((&domain.name_server).into(), Data::Address(ip)))
            .collect());
    }

    /// Under both names, since SRV and NS records point at the long one, which must not be an alias.
    fn node(&self, node: &Node, see: &mut impl FnMut(Vec<Rr>)) {
        let meaning = Meaning::Node { name: node.name.folded().into() };
        let short: Vec<_> = node.name.folded().split('.').chain(["node"]).collect();
        for name in [self.name(&short), node_name(&node.name, self.domain)].into_iter().flatten() {
            see(self
                .answer(&name, RecordType::ANY, &meaning, |scene| scene.node(node))
                .map(records)
                .unwrap_or_default());
        }
    }

    /// `spelled` has the `addr` names that were shown already. Returns whether a set was cut.
    fn service(
        &self,
        service: &ServiceEntry,
        spelled: &mut HashSet<Vec<u8>>,
        see: &mut impl FnMut(Vec<Rr>),
    ) -> bool {
        let (name, mut is_cut) = (service.name.folded(), false);
        for (tag, instances) in self.by_tag(service) {
            let meaning = Meaning::Service { name: name.into(), tag: tag.map(Into::into) };
            let whole = |scene: &Scene<'_>| {
                scene.answer_seen(
                    instances.iter().copied(),
                    scene.terms(service),
                    TRANSFER_RRSET_BYTES_MAX,
                    &mut |_, _| {},
                )
            };
            let plain: Vec<_> =
                tag.iter().flat_map(|tag| tag.split('.')).chain([name, "service"]).collect();
            let rfc2782 =
                self.name(&[&format!("_{name}"), &format!("_{}", tag.unwrap_or("tcp")), "service"]);
            let names: [(_, &[_]); _] = [
                (self.name(&plain), &[RecordType::A, RecordType::AAAA, RecordType::SRV]),
                (rfc2782, &[RecordType::SRV]),
            ];
            for (name, kinds) in names {
                for mut answer in kinds
                    .iter()
                    .filter_map(|kind| self.answer(name.as_ref()?, *kind, &meaning, whole))
                {
                    is_cut |= answer.is_drawn;
                    self.spelled_addresses(&answer, spelled, see);
                    // Instances at host names: a CNAME stands alone, and their SRV records have the other name.
                    if answer
                        .answers
                        .first()
                        .is_some_and(|first| first.record.data.alias().is_some())
                    {
                        answer.answers.truncate(1);
                        see(records(answer));
                        break;
                    }
                    see(records(answer));
                }
            }
        }
        is_cut
    }

    /// The instances that may be told: all of them, and those of each tag.
    fn by_tag<'s>(
        &self,
        service: &'s ServiceEntry,
    ) -> BTreeMap<Option<&'s str>, Vec<&'s Arc<Instance>>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for instance in service.instances.values().filter(|it| resolve::is_told(it, self.known)) {
            for tag in instance.service.tags.iter().map(|tag| Some(tag.folded())).chain([None]) {
                groups.entry(tag).or_default().push(instance);
            }
        }
        groups
    }

    fn spelled_addresses(
        &self,
        answer: &Answer,
        spelled: &mut HashSet<Vec<u8>>,
        see: &mut impl FnMut(Vec<Rr>),
    ) {
        for set in &answer.sets {
            if let Owner::Named(name) = &set.owner
                && name.bytes().ends_with(self.domain.addresses.bytes())
                && spelled.insert(name.bytes().to_vec())
            {
                see(set
                    .records
                    .iter()
                    .map(|(_, data)| self.record(name.clone(), data.clone()))
                    .collect());
            }
        }
    }

    /// Has a name answered, unless a question for it would mean something else: the tag `tcp` does in `_web._tcp`.
    fn answer(
        &self,
        name: &WireName,
        kind: RecordType,
        meaning: &Meaning<'_>,
        make: impl Fn(&Scene<'_>) -> Answer,
    ) -> Option<Answer> {
        let asked = Asked { name: QName::read(name.bytes())?, kind, class: CLASS_IN };
        let target = target::locate(&asked, self.known);
        // In a zone, a tag `*` would stand for all tags.
        if !matches!(target.zone, Zone::Domain(_))
            || target.meaning != *meaning
            || name.labels().any(|label| label == b"*")
        {
            return None;
        }
        let mut answer = make(&Scene { asked: &asked, target: &target, known: self.known });
        for offer in &mut answer.answers {
            offer.record.owner = Owner::Named(name.clone());
        }
        Some(answer)
    }

    fn name(&self, labels: &[&str]) -> Option<WireName> {
        self.domain.apex.below(labels.iter().map(|label| label.as_bytes()))
    }

    fn record(&self, owner: WireName, data: Data) -> Rr {
        Rr { owner: Owner::Named(owner), ttl: self.known.config.settings.node_ttl, data }
    }
}

fn records(answer: Answer) -> Vec<Rr> {
    answer.answers.into_iter().map(|offer| offer.record).collect()
}
