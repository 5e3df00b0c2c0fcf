//! Builds the rcode and the record sections for a lookup outcome, before any size limit is applied.

pub(super) mod dns_sd;
pub(super) mod effective_address;
pub(super) mod forwarded;
pub(super) mod glue;
pub(super) mod hosts;
pub(super) mod identity;
pub(super) mod instances;
pub(super) mod non_catalog;

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{NS, SOA};
use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::node::Node;
use lictor_base::model::number::Ttl;
use smallvec::SmallVec;

use crate::responder::answer::effective_address::{EffectiveAddress, NetworkScope};
use crate::responder::answer::hosts::HostInstance;
use crate::responder::config::CatalogDomain;
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::record::{
    AdditionalSet, AnswerRecord, Glue, OwnerName, RecordData, cname_rdata, meta_to_txt, node_name,
    service_name,
};
use crate::responder::resolve::LookupOutcome;
use crate::responder::target::{MatchedZone, NameKind, Target};
use crate::responder::upstream::{PendingLookup, UpstreamResult};
use crate::responder::wire::name::WireName;
use crate::responder::wire::question::QuestionSection;
use crate::responder::{QueryContext, shuffle};

/// The rcode and all record sections of a response, before truncation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) rcode: ResponseCode,
    /// The AA flag.
    pub(super) is_authoritative: bool,
    /// Whether the records come from the service catalog. If so, the response is marked as stale
    /// while this agent's catalog data is out of date.
    pub(super) is_from_catalog: bool,
    pub(super) answers: Vec<AnswerRecord>,
    pub(super) order: AnswerOrder,
    /// The weight of each answer record in a shuffle; empty for a uniform shuffle.
    pub(super) weights: Vec<u32>,
    /// Maximum number of answer records to send. Records beyond it are dropped without setting TC.
    pub(super) answers_max: usize,
    /// Whether instances of a large service may be missing from `answers`, because building stopped
    /// once the records filled the largest DNS message. The included instances are a random subset
    /// or the nearest ones.
    pub(super) is_sampled: bool,
    pub(super) authorities: Vec<AnswerRecord>,
    /// The records for the additional section, grouped by owner name. A group is sent if its index
    /// is in `additionals`, or in the `Glue` of a record that is sent.
    pub(super) additional_sets: Vec<AdditionalSet>,
    /// Indexes of the `additional_sets` that are sent regardless of which answer records are sent.
    pub(super) additionals: Vec<usize>,
    /// Whether omitting an authority record or one of `additionals` sets TC. True for referral glue
    /// (RFC 9471 §3) and DNSSEC proofs (RFC 4035 §3.1.1).
    pub(super) requires_all_sections: bool,
    /// The target of a CNAME that has not been followed yet.
    pub(super) cname_target: Option<Name>,
    /// Whether this agent has looked up the target of a CNAME, so that the answer has several sources.
    pub(super) has_followed_cname: bool,
    /// The instances with host names whose addresses belong among `answers`.
    pub(super) hosts: Vec<HostInstance>,
    /// Whether the answer depends on the client's address.
    pub(super) is_client_specific: bool,
    /// Queries to recursors, lictor servers or other datacenters whose results are still missing.
    /// The answer cannot be sent until this is empty.
    pub(super) pending: Vec<PendingLookup>,
    /// The Extended DNS Error (RFC 8914) to send with the answer.
    pub(super) ede: Option<ExtendedErrorKind>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AnswerOrder {
    /// Shuffled for each response, to spread the load of clients that use the first record (RFC
    /// 1794).
    Shuffled,
    /// Sent in the given order, best first, for example nearest instance first. Unlike with
    /// `Fixed`, records are not compressed against each other, so omitting one cannot break
    /// another.
    Ranked,
    Fixed,
}

impl Answer {
    pub(super) fn empty(rcode: ResponseCode) -> Self {
        Self {
            rcode,
            is_authoritative: false,
            is_from_catalog: false,
            answers: Vec::new(),
            order: AnswerOrder::Fixed,
            weights: Vec::new(),
            answers_max: usize::MAX,
            is_sampled: false,
            authorities: Vec::new(),
            additional_sets: Vec::new(),
            additionals: Vec::new(),
            requires_all_sections: false,
            cname_target: None,
            has_followed_cname: false,
            hosts: Vec::new(),
            is_client_specific: false,
            pending: Vec::new(),
            ede: None,
        }
    }

    /// Shuffles the answer records if required, truncates them to `answers_max` and fixes their
    /// order. This normally happens for each response, but must be done before the records are
    /// joined into a CNAME chain.
    pub(super) fn shuffle_and_limit_records(&mut self, rng: &mut fastrand::Rng) {
        let weights = std::mem::take(&mut self.weights);
        match std::mem::replace(&mut self.order, AnswerOrder::Fixed) {
            AnswerOrder::Shuffled if weights.is_empty() => {
                rng.shuffle(&mut self.answers);
                self.answers.sort_by_key(|it| it.record.data.srv_priority());
            }
            AnswerOrder::Shuffled => {
                let mut order: Vec<u32> = (0..).take(weights.len()).collect();
                let positions = 0..self.answers_max.min(weights.len());
                let picked = positions.map(|position| {
                    shuffle::pick_next_shuffled_index(&mut order, position, &weights, rng)
                });
                self.answers =
                    picked.filter_map(|number| self.answers.get(number).cloned()).collect();
            }
            AnswerOrder::Ranked | AnswerOrder::Fixed => {}
        }
        self.answers.truncate(self.answers_max);
    }

    /// Shuffles each set of addresses within an answer whose order is otherwise fixed.
    fn with_shuffled_addresses(mut self, rng: &mut fastrand::Rng) -> Self {
        let is_ipv4 = |it: &AnswerRecord| it.record.data.ip().map(|ip| ip.is_ipv4());
        let is_same_set = |one: &AnswerRecord, next: &AnswerRecord| {
            is_ipv4(one).is_some()
                && is_ipv4(one) == is_ipv4(next)
                && one.record.owner == next.record.owner
        };
        if self.order == AnswerOrder::Fixed {
            self.answers.chunk_by_mut(is_same_set).for_each(|set| rng.shuffle(set));
        }
        self
    }

    /// Returns the index of the first SRV record of each priority except the lowest. Records are
    /// shuffled only within their priority, so that a truncated response omits standbys first.
    pub(super) fn priority_starts(&self) -> impl Iterator<Item = usize> {
        let priorities = self.answers.iter().map(|it| it.record.data.srv_priority());
        let pairs = priorities.clone().zip(priorities.skip(1));
        (1..).zip(pairs).filter(|(_, (before, at))| before != at).map(|(index, _)| index)
    }

    pub(super) fn authoritative(answers: Vec<AnswerRecord>) -> Self {
        Self { is_authoritative: true, answers, ..Self::empty(ResponseCode::NoError) }
    }
}

/// The inputs for building an `Answer` for one name.
#[derive(Clone, Copy)]
pub(super) struct AnswerContext<'a> {
    pub(super) question: &'a QuestionSection<'a>,
    pub(super) target: &'a Target<'a>,
    pub(super) context: &'a QueryContext<'a>,
}

/// Builds the answer for the result of a name lookup. `rng` chooses which lictor servers are listed
/// in NS records, and which instances are used if a service is too large for one message.
pub(super) fn build_answer(
    answer_context: &AnswerContext<'_>,
    outcome: &LookupOutcome<'_>,
    rng: &mut fastrand::Rng,
) -> Answer {
    let answer = match outcome {
        LookupOutcome::NotReady(ede) => {
            return Answer { ede: Some(*ede), ..Answer::empty(ResponseCode::ServFail) };
        }
        LookupOutcome::Refused(ede) => {
            return Answer { ede: Some(*ede), ..Answer::empty(ResponseCode::Refused) };
        }
        LookupOutcome::InZone(zone, found) => {
            return answer_context
                .answer_from_zone_lookup(zone, found)
                .with_shuffled_addresses(rng);
        }
        LookupOutcome::FromRecursor(result) => {
            return answer_context
                .answer_from_recursor_response(result)
                .with_shuffled_addresses(rng);
        }
        LookupOutcome::FromServer(result) => {
            let answer = answer_context.answer_from_server_response(result);
            // The server has ordered a fresh answer, and a prepared query may rank its instances.
            let is_cached =
                matches!(result, UpstreamResult::Answered(it) if it.stale_for.is_some());
            let is_query = matches!(answer_context.target.kind, NameKind::Query { .. });
            return if is_cached && !is_query {
                answer.with_shuffled_addresses(rng)
            } else {
                answer
            };
        }
        LookupOutcome::Pending(lookup) => {
            return Answer {
                pending: vec![lookup.clone()],
                ..Answer::empty(ResponseCode::ServFail)
            };
        }
        LookupOutcome::NxDomain(reason) => {
            let ede = Some(ExtendedErrorKind::NxDomain(*reason));
            return Answer {
                ede,
                ..answer_context.negative_answer(ResponseCode::NXDomain, Ttl(0))
            };
        }
        LookupOutcome::NoData if !answer_context.is_intermediate_name_with_soa() => {
            Answer::authoritative(Vec::new())
        }
        LookupOutcome::Apex(servers) => answer_context.apex_answer(servers, rng),
        // Return an SOA record for a name such as `service.consul` or a reverse network name, but
        // no NS records. A resolver that minimizes query names (RFC 9156) would mistake those for a
        // delegation.
        LookupOutcome::Network | LookupOutcome::NoData => {
            let soa = answer_context
                .qtype_matches(RecordType::SOA)
                .then(|| answer_context.soa_record(Ttl(0)));
            Answer::authoritative(soa.into_iter().collect())
        }
        LookupOutcome::NameServers(servers) => {
            Answer::authoritative(answer_context.name_server_addresses(servers, rng))
        }
        LookupOutcome::Instances(service) => answer_context.service_answer(service, rng),
        LookupOutcome::Prepared(executed) => answer_context.prepared_query_answer(executed, rng),
        LookupOutcome::Node(node) => answer_context.node_answer(node),
        LookupOutcome::Addresses(ips) => {
            Answer::authoritative(answer_context.address_records(ips.iter()))
        }
        LookupOutcome::NodeAt(node) => {
            answer_context.ptr_answer(node_name(&node.name, answer_context.domain()).as_slice())
        }
        LookupOutcome::ServiceAt(name) => {
            answer_context.ptr_answer(service_name(name, answer_context.domain()).as_slice())
        }
        LookupOutcome::DnsSdNames(names) => answer_context.ptr_answer(names),
    };
    if answer.answers.is_empty() {
        let ttl = answer_context.nodata_ttl_for_address_query(outcome);
        let negative = answer_context.negative_answer(ResponseCode::NoError, ttl);
        if answer.hosts.is_empty() {
            return negative;
        }
        return Answer { authorities: negative.authorities, is_from_catalog: true, ..answer };
    }
    let cname_target = answer_context.cname_to_follow(&answer);
    Answer { cname_target, is_from_catalog: true, ..answer }
}

impl AnswerContext<'_> {
    /// Returns the domain for the names that the answer generates, such as SRV targets. This is
    /// `alt_domain` if the query name belongs to it, and otherwise `domain`.
    pub(super) fn domain(&self) -> &CatalogDomain {
        match self.target.zone {
            MatchedZone::Domain(domain) => domain,
            MatchedZone::Static(_)
            | MatchedZone::Unloaded(_)
            | MatchedZone::Forwarded(_)
            | MatchedZone::Reverse4
            | MatchedZone::Reverse6
            | MatchedZone::Outside => self.context.config.main_domain(),
        }
    }

    pub(super) fn config(&self) -> &DnsConfig {
        self.context.config
    }

    pub(super) fn qtype(&self) -> RecordType {
        self.question.qtype
    }

    /// Returns the target of the answer's CNAME, if it should be followed.
    fn cname_to_follow(&self, answer: &Answer) -> Option<Name> {
        let target = answer.answers.first()?.record.data.cname_target()?;
        self.question.should_follow_cnames().then(|| target.clone())
    }

    /// Returns whether the query name is an intermediate name such as `service.consul` or
    /// `dc1.consul`. Such a name has its own SOA record, because resolvers may forward it as a
    /// separate zone.
    fn is_intermediate_name_with_soa(&self) -> bool {
        self.target.kind == NameKind::Empty
            && self.target.soa_labels == self.question.name.label_count()
    }

    /// Returns whether the query type is `record_type` or ANY.
    fn qtype_matches(&self, record_type: RecordType) -> bool {
        self.qtype() == record_type || self.qtype() == RecordType::ANY
    }

    /// Returns how long clients may cache the NODATA answer to an A query for an IPv6-only node or
    /// service, or to an AAAA query for an IPv4-only one.
    ///
    /// This is normally the TTL of its address records. It is 0 if a currently excluded instance,
    /// such as an unhealthy one, may have an address of the queried family, since that instance can
    /// return at any time.
    fn nodata_ttl_for_address_query(&self, outcome: &LookupOutcome<'_>) -> Ttl {
        let (service, settings) = match outcome {
            _ if !matches!(self.qtype(), RecordType::A | RecordType::AAAA) => return Ttl(0),
            LookupOutcome::Node(_) => return self.config().settings.node_ttl,
            LookupOutcome::Instances(service) => {
                (*service, self.selection_settings(service, &self.selection(service)))
            }
            LookupOutcome::Prepared(executed) => {
                (executed.service, self.prepared_query_settings(executed))
            }
            _ => return Ttl(0),
        };
        let mut addresses = service
            .instances
            .values()
            .map(|it| EffectiveAddress::for_instance(it, self.network_scope_for_client()));
        let may_have = |address: EffectiveAddress<'_>| {
            address.cname_target().is_some()
                || address.ips.iter().any(|ip| self.qtype_matches_address_family(ip))
        };
        if settings.ttl == Ttl(0) || addresses.any(may_have) { Ttl(0) } else { settings.ttl }
    }

    /// Builds an NXDOMAIN or NODATA answer. Its SOA sets the negative TTL to `ttl`, or to `min_ttl`
    /// if that is higher.
    pub(super) fn negative_answer(&self, rcode: ResponseCode, ttl: Ttl) -> Answer {
        // RFC 2308 §2.1, §2.2: both NXDOMAIN and NODATA carry the SOA.
        let authorities = vec![self.soa_record(ttl)];
        Answer { rcode, authorities, is_from_catalog: true, ..Answer::authoritative(Vec::new()) }
    }

    pub(super) fn soa_record(&self, ttl: Ttl) -> AnswerRecord {
        let domain = self.domain();
        let timers = &self.config().settings.soa;
        let ttl = ttl.max(Ttl(timers.min_ttl));
        let seconds = |seconds: u32| i32::try_from(seconds).unwrap_or(i32::MAX);
        let data = RData::SOA(SOA::new(
            domain.name_server.clone(),
            domain.hostmaster.clone(),
            self.context.view.dns_serial(),
            seconds(timers.refresh),
            seconds(timers.retry),
            seconds(timers.expire),
            ttl.0,
        ));
        // RFC 2308 §5: the negative TTL is the lower of the SOA's TTL and its MINIMUM field, so set
        // both to `ttl`.
        AnswerRecord::new(self.soa_owner(), ttl, data)
    }

    fn soa_owner(&self) -> OwnerName {
        OwnerName::Suffix(self.target.soa_labels)
    }

    /// Builds the SOA and NS records of the zone apex.
    fn apex_answer(&self, servers: &[&Arc<Node>], rng: &mut fastrand::Rng) -> Answer {
        let mut answer = Answer::authoritative(Vec::new());
        if self.qtype_matches(RecordType::SOA) {
            answer.answers.push(self.soa_record(Ttl(0)));
        }
        if self.qtype_matches(RecordType::NS) {
            let (servers, glue) = self.ns_records(servers, rng);
            answer.answers.extend(servers);
            answer.additional_sets = glue;
        } else if self.qtype() == RecordType::SOA {
            (answer.authorities, answer.additional_sets) = self.ns_records(servers, rng);
        }
        answer
    }

    /// Returns the NS records and their glue.
    fn ns_records(
        &self,
        servers: &[&Arc<Node>],
        rng: &mut fastrand::Rng,
    ) -> (Vec<AnswerRecord>, Vec<AdditionalSet>) {
        let domain = self.domain();
        let ttl = self.config().settings.node_ttl;
        let mut records = Vec::new();
        let mut glue = Vec::new();
        for node in choose_name_servers(servers, rng) {
            let Some(name) = node_name(&node.name, domain) else { continue };
            let name = name.to_name().to_lowercase();
            let owner = OwnerName::Named(WireName::from(&name));
            let mut record = AnswerRecord::new(self.soa_owner(), ttl, RData::NS(NS(name)));
            if let Some(ip) = node.address.dns_ip() {
                record.address_glue = Some(Glue { set_index: glue.len(), is_for_target: true });
                glue.push(AdditionalSet {
                    owner,
                    records: SmallVec::from([(ttl, RecordData::Address(ip))]),
                });
            }
            records.push(record);
        }
        if records.is_empty() {
            // A zone must have an NS record (RFC 1034 §4.2.1), even if no server address is known.
            let data = RData::NS(NS(domain.name_server.clone()));
            records.push(AnswerRecord::new(self.soa_owner(), ttl, data));
        }
        (records, glue)
    }

    /// Returns the address records for `ns.DOMAIN`, the MNAME of the SOA record.
    fn name_server_addresses(
        &self,
        servers: &[&Arc<Node>],
        rng: &mut fastrand::Rng,
    ) -> Vec<AnswerRecord> {
        self.address_records(
            choose_name_servers(servers, rng).into_iter().filter_map(|node| node.address.dns_ip()),
        )
    }

    /// Returns whether `ip` answers the query type: IPv4 for A, IPv6 for AAAA, and both for ANY.
    pub(super) fn qtype_matches_address_family(&self, ip: IpAddr) -> bool {
        match ip {
            IpAddr::V4(_) => self.qtype_matches(RecordType::A),
            IpAddr::V6(_) => self.qtype_matches(RecordType::AAAA),
        }
    }

    /// Returns whether the client gets LAN or WAN addresses.
    pub(super) fn network_scope_for_client(&self) -> NetworkScope {
        let caller = self.context.upstream.forwarding_datacenter_params();
        if caller.is_some_and(|caller| caller.wants_wan) {
            NetworkScope::Wan
        } else {
            NetworkScope::Lan
        }
    }

    pub(super) fn node_answer(&self, node: &Node) -> Answer {
        let ttl = self.config().settings.node_ttl;
        let address = EffectiveAddress::for_node(node, self.network_scope_for_client());
        if let Some(host) = address.cname_target() {
            // RFC 1034 §3.6.2: a name with a CNAME has no other records.
            let record =
                cname_rdata(host).map(|data| AnswerRecord::new(OwnerName::Question, ttl, data));
            return Answer::authoritative(record.into_iter().collect());
        }
        let mut answer = Answer::authoritative(self.address_records(address.ips.iter()));
        let txt_data = || meta_to_txt(&node.meta);
        if self.qtype_matches(RecordType::TXT) {
            answer
                .answers
                .extend(txt_data().map(|data| AnswerRecord::new(OwnerName::Question, ttl, data)));
        } else if self.config().settings.additional_node_meta_txt
            && let Some(record) = answer.answers.first_mut()
        {
            record.txt_glue = Some(Glue { set_index: 0, is_for_target: false });
            let records = txt_data().map(|data| (ttl, data.into())).collect();
            answer.additional_sets.push(AdditionalSet { owner: OwnerName::Question, records });
        }
        answer
    }

    /// Builds a record for each address that matches the query type.
    fn address_records(&self, ips: impl Iterator<Item = IpAddr>) -> Vec<AnswerRecord> {
        let ttl = self.config().settings.node_ttl;
        let ips = ips.filter(|ip| self.qtype_matches_address_family(*ip));
        ips.map(|ip| AnswerRecord::new(OwnerName::Question, ttl, RecordData::Address(ip))).collect()
    }

    fn ptr_answer(&self, names: &[WireName]) -> Answer {
        let names = names.iter().filter(|_| self.qtype_matches(RecordType::PTR));
        let ttl = self.config().settings.node_ttl;
        Answer::authoritative(names.map(|name| dns_sd::ptr_record(name, ttl)).collect())
    }
}

/// Picks up to `NAME_SERVERS_MAX` lictor servers at random, to list as the domain's name servers.
fn choose_name_servers<'n>(
    servers: &[&'n Arc<Node>],
    rng: &mut fastrand::Rng,
) -> Vec<&'n Arc<Node>> {
    let mut servers = servers.to_vec();
    rng.shuffle(&mut servers);
    servers.truncate(NAME_SERVERS_MAX);
    servers
}

/// Maximum number of NS records returned for the apex.
const NAME_SERVERS_MAX: usize = 3;
