//! Outcome → Answer: the code and the sections, in the order in which they are told, before anybody asks
//! whether they fit.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{NS, SOA};
use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::dns_config::DnsConfig;
use lictor_base::model::node::Node;
use lictor_base::model::number::Ttl;
use smallvec::smallvec;

use crate::responder::outside::Lack;
use crate::responder::question::Asked;
use crate::responder::reach::{Reach, Side};
use crate::responder::reason::Why;
use crate::responder::record::{
    Data, Help, Offer, Owner, Set, alias_data, meta_data, node_name, service_name,
};
use crate::responder::resolve::Outcome;
use crate::responder::setup::Domain;
use crate::responder::target::{Meaning, Target, Zone};
use crate::responder::wire::WireName;
use crate::responder::{Known, browse, lot};

/// A code with its sections, in which nothing is left out yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) rcode: ResponseCode,
    /// Whether we are the authority for it (AA).
    pub(super) is_authoritative: bool,
    /// Whether it is told from the catalog, and so as old as that.
    pub(super) is_from_catalog: bool,
    /// What was asked for.
    pub(super) answers: Vec<Offer>,
    /// In which order it is told.
    pub(super) order: AnswerOrder,
    /// The chance of each answer in a shuffle; empty where all have the same.
    pub(super) weights: Vec<u32>,
    /// How many answers are told at most, and nobody is told that there are more.
    pub(super) told_max: usize,
    /// Whether these are as many answers as the largest message holds, drawn by chance or the nearest: there may be
    /// more.
    pub(super) is_drawn: bool,
    pub(super) authorities: Vec<Offer>,
    /// Additional records that offers name as their help.
    pub(super) sets: Vec<Set>,
    /// Those of the sets that are told whatever offers name.
    pub(super) additionals: Vec<usize>,
    /// Whether these and the authorities have to be told, so that their lack sets TC: addresses of servers
    /// (RFC 9471 §3), and proofs (RFC 4035 §3.1.1).
    pub(super) is_rest_required: bool,
    /// What the name is an alias of, where that was not looked up yet.
    pub(super) leads_to: Option<Name>,
    /// Whether clients at other addresses are told otherwise.
    pub(super) is_for_client: bool,
    /// What others have to be asked before this is an answer.
    pub(super) missing: Vec<Lack>,
    /// Why it is so, for people.
    pub(super) why: Option<Why>,
}

/// The order of an answer section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AnswerOrder {
    /// Each answer's own random one, so that clients who take the first record spread (RFC 1794).
    Shuffled,
    /// As it stands, since one is better than the next; each is told for itself.
    Ranked,
    Fixed,
}

impl Answer {
    /// A code with nothing in its sections.
    pub(super) fn bare(rcode: ResponseCode) -> Self {
        Self {
            rcode,
            is_authoritative: false,
            is_from_catalog: false,
            answers: Vec::new(),
            order: AnswerOrder::Fixed,
            weights: Vec::new(),
            told_max: usize::MAX,
            is_drawn: false,
            authorities: Vec::new(),
            sets: Vec::new(),
            additionals: Vec::new(),
            is_rest_required: false,
            leads_to: None,
            is_for_client: false,
            missing: Vec::new(),
            why: None,
        }
    }

    /// Decides now which answers are told and in which order, so that other records can stand among them.
    pub(super) fn fix_order(&mut self, rng: &mut fastrand::Rng) {
        let weights = std::mem::take(&mut self.weights);
        match std::mem::replace(&mut self.order, AnswerOrder::Fixed) {
            AnswerOrder::Shuffled if weights.is_empty() => rng.shuffle(&mut self.answers),
            AnswerOrder::Shuffled => {
                let mut order: Vec<u32> = (0..).take(weights.len()).collect();
                let places = 0..self.told_max.min(weights.len());
                let drawn = places.map(|place| lot::next(&mut order, place, &weights, rng));
                self.answers =
                    drawn.filter_map(|number| self.answers.get(number).cloned()).collect();
            }
            AnswerOrder::Ranked | AnswerOrder::Fixed => {}
        }
        self.answers.truncate(self.told_max);
    }

    /// What we know to be so.
    pub(super) fn positive(answers: Vec<Offer>) -> Self {
        Self { is_authoritative: true, answers, ..Self::bare(ResponseCode::NoError) }
    }
}

/// What an Answer is made for.
#[derive(Clone, Copy)]
pub(super) struct Scene<'a> {
    pub(super) asked: &'a Asked<'a>,
    pub(super) target: &'a Target<'a>,
    /// What answers are made of.
    pub(super) known: &'a Known<'a>,
}

/// Makes the Answer. The generator decides which servers the apex names.
pub(super) fn answer(scene: &Scene<'_>, outcome: &Outcome<'_>, rng: &mut fastrand::Rng) -> Answer {
    let answer = match outcome {
        Outcome::NotReady(why) => {
            return Answer { why: Some(*why), ..Answer::bare(ResponseCode::ServFail) };
        }
        Outcome::Refused(why) => {
            return Answer { why: Some(*why), ..Answer::bare(ResponseCode::Refused) };
        }
        Outcome::InZone(zone, found) => return scene.in_zone(zone, found),
        Outcome::Told(fetched) => return scene.told(fetched),
        Outcome::Served(fetched) => return scene.served(fetched),
        Outcome::Missing(lack) => {
            return Answer { missing: vec![lack.clone()], ..Answer::bare(ResponseCode::ServFail) };
        }
        Outcome::NoName(reason) => {
            let why = Some(Why::Reason(*reason));
            return Answer { why, ..scene.negative(ResponseCode::NXDomain, Ttl(0)) };
        }
        Outcome::NoData if !scene.is_subzone_apex() => Answer::positive(Vec::new()),
        Outcome::Apex(servers) => scene.apex(servers, rng),
        // No NS: a resolver that minimises names asks for them, and would take them for a delegation.
        Outcome::Network | Outcome::NoData => {
            let soa = scene.wants(RecordType::SOA).then(|| scene.soa(Ttl(0)));
            Answer::positive(soa.into_iter().collect())
        }
        Outcome::NameServers(servers) => Answer::positive(scene.server_addresses(servers, rng)),
        Outcome::Instances(service) => scene.instances(service, rng),
        Outcome::Prepared(executed) => scene.prepared(executed, rng),
        Outcome::Node(node) => scene.node(node),
        Outcome::Addresses(ips) => Answer::positive(scene.addresses(ips.iter())),
        Outcome::NodeAt(node) => scene.pointers(node_name(&node.name, scene.domain()).as_slice()),
        Outcome::ServiceAt(name) => scene.pointers(service_name(name, scene.domain()).as_slice()),
        Outcome::Listed(names) => scene.pointers(names),
    };
    if answer.answers.is_empty() {
        return scene.negative(ResponseCode::NoError, scene.no_family_ttl(outcome));
    }
    let leads_to = scene.alias(&answer);
    Answer { leads_to, is_from_catalog: true, ..answer }
}

impl Scene<'_> {
    /// Where names that we make stand: in the domain that was asked.
    pub(super) fn domain(&self) -> &Domain {
        match self.target.zone {
            Zone::Domain(domain) => domain,
            Zone::Static(_)
            | Zone::Unloaded(_)
            | Zone::Reverse4
            | Zone::Reverse6
            | Zone::Outside => self.known.config.main_domain(),
        }
    }

    pub(super) fn config(&self) -> &DnsConfig {
        self.known.config
    }

    pub(super) fn kind(&self) -> RecordType {
        self.asked.kind
    }

    /// What the name is an alias of, if that is to be looked up.
    fn alias(&self, answer: &Answer) -> Option<Name> {
        answer
            .answers
            .first()?
            .record
            .data
            .alias()
            .filter(|_| self.asked.follows_aliases())
            .cloned()
    }

    /// Whether the name owns the SOA record of the names below it, as `service.consul` does.
    fn is_subzone_apex(&self) -> bool {
        self.target.meaning == Meaning::Empty
            && self.target.soa_labels == self.asked.name.label_count()
    }

    /// Whether records of this type were asked for.
    fn wants(&self, kind: RecordType) -> bool {
        self.kind() == kind || self.kind() == RecordType::ANY
    }

    /// How long "no address of this family" may be kept: as long as the addresses, unless an instance that is only
    /// left out for now has one.
    fn no_family_ttl(&self, outcome: &Outcome<'_>) -> Ttl {
        let (service, terms) = match outcome {
            _ if !matches!(self.kind(), RecordType::A | RecordType::AAAA) => return Ttl(0),
            Outcome::Node(_) => return self.config().settings.node_ttl,
            Outcome::Instances(service) => (*service, self.terms(service)),
            Outcome::Prepared(executed) => (executed.service, self.prepared_terms(executed)),
            _ => return Ttl(0),
        };
        let mut reaches = service.instances.values().map(|it| Reach::of_instance(it, self.side()));
        let may_have = |reach: Reach<'_>| {
            reach.alias().is_some() || reach.ips.iter().any(|ip| self.wants_address(ip))
        };
        if terms.ttl == Ttl(0) || reaches.any(may_have) { Ttl(0) } else { terms.ttl }
    }

    /// A "no" with the SOA that says how long it may be kept: for `ttl`, and for `min_ttl` at least.
    pub(super) fn negative(&self, rcode: ResponseCode, ttl: Ttl) -> Answer {
        // RFC 2308 §2.1, §2.2: both NXDOMAIN and NODATA carry the SOA.
        let authorities = vec![self.soa(ttl)];
        Answer { rcode, authorities, is_from_catalog: true, ..Answer::positive(Vec::new()) }
    }

    pub(super) fn soa(&self, ttl: Ttl) -> Offer {
        let domain = self.domain();
        let timers = &self.config().settings.soa;
        let ttl = ttl.max(Ttl(timers.min_ttl));
        let seconds = |seconds: u32| i32::try_from(seconds).unwrap_or(i32::MAX);
        let data = RData::SOA(SOA::new(
            domain.name_server.clone(),
            domain.hostmaster.clone(),
            self.known.view.dns_serial(),
            seconds(timers.refresh),
            seconds(timers.retry),
            seconds(timers.expire),
            ttl.0,
        ));
        // RFC 2308 §5: the lower of the record's own TTL and its last field; ours are the same.
        Offer::alone(self.suffix_owner(), ttl, data)
    }

    fn suffix_owner(&self) -> Owner {
        Owner::Suffix(self.target.soa_labels)
    }

    /// The suffix itself: its authority and its servers.
    fn apex(&self, servers: &[&Arc<Node>], rng: &mut fastrand::Rng) -> Answer {
        let mut answer = Answer::positive(Vec::new());
        if self.wants(RecordType::SOA) {
            answer.answers.push(self.soa(Ttl(0)));
        }
        if self.wants(RecordType::NS) {
            let (servers, glue) = self.name_servers(servers, rng);
            answer.answers.extend(servers);
            answer.sets = glue;
        } else if self.kind() == RecordType::SOA {
            (answer.authorities, answer.sets) = self.name_servers(servers, rng);
        }
        answer
    }

    /// NS records, and the addresses of what they name.
    fn name_servers(
        &self,
        servers: &[&Arc<Node>],
        rng: &mut fastrand::Rng,
    ) -> (Vec<Offer>, Vec<Set>) {
        let domain = self.domain();
        let ttl = self.config().settings.node_ttl;
        let (mut offers, mut glue) = (Vec::new(), Vec::new());
        for node in choose(servers, rng) {
            let Some(name) = node_name(&node.name, domain) else { continue };
            let name = name.to_name().to_lowercase();
            let owner = Owner::Named(WireName::from(&name));
            let mut offer = Offer::alone(self.suffix_owner(), ttl, RData::NS(NS(name)));
            if let Some(ip) = node.address.ip() {
                offer.addresses = Some(Help { set: glue.len(), is_about_target: true });
                glue.push(Set { owner, records: smallvec![(ttl, Data::Address(ip))] });
            }
            offers.push(offer);
        }
        if offers.is_empty() {
            // A zone has a name server (RFC 1034 §4.2.1), even one whose address nobody knows.
            let data = RData::NS(NS(domain.name_server.clone()));
            offers.push(Offer::alone(self.suffix_owner(), ttl, data));
        }
        (offers, glue)
    }

    /// The addresses behind the SOA's first name.
    fn server_addresses(&self, servers: &[&Arc<Node>], rng: &mut fastrand::Rng) -> Vec<Offer> {
        self.addresses(choose(servers, rng).into_iter().filter_map(|node| node.address.ip()))
    }

    /// Whether addresses of its family were asked for.
    pub(super) fn wants_address(&self, ip: IpAddr) -> bool {
        match ip {
            IpAddr::V4(_) => self.wants(RecordType::A),
            IpAddr::V6(_) => self.wants(RecordType::AAAA),
        }
    }

    /// From where the client reaches what it is told.
    pub(super) fn side(&self) -> Side {
        let visitor = self.known.outside.visitor();
        if visitor.is_some_and(|visitor| visitor.wants_wan) { Side::Wan } else { Side::Lan }
    }

    pub(super) fn node(&self, node: &Node) -> Answer {
        let ttl = self.config().settings.node_ttl;
        let reach = Reach::of_node(node, self.side());
        if let Some(host) = reach.alias() {
            // RFC 1034 §3.6.2: an alias stands alone.
            let offer = alias_data(host).map(|data| Offer::alone(Owner::Question, ttl, data));
            return Answer::positive(offer.into_iter().collect());
        }
        let mut answer = Answer::positive(self.addresses(reach.ips.iter()));
        let texts = || meta_data(&node.meta);
        if self.wants(RecordType::TXT) {
            answer.answers.extend(texts().map(|data| Offer::alone(Owner::Question, ttl, data)));
        } else if self.config().settings.additional_node_meta_txt
            && let Some(offer) = answer.answers.first_mut()
        {
            offer.texts = Some(Help { set: 0, is_about_target: false });
            let records = texts().map(|data| (ttl, data.into())).collect();
            answer.sets.push(Set { owner: Owner::Question, records });
        }
        answer
    }

    /// Those of a machine's addresses that were asked for.
    fn addresses(&self, ips: impl Iterator<Item = IpAddr>) -> Vec<Offer> {
        let ttl = self.config().settings.node_ttl;
        let ips = ips.filter(|ip| self.wants_address(*ip));
        ips.map(|ip| Offer::alone(Owner::Question, ttl, Data::Address(ip))).collect()
    }

    fn pointers(&self, names: &[WireName]) -> Answer {
        let names = names.iter().filter(|_| self.wants(RecordType::PTR));
        let ttl = self.config().settings.node_ttl;
        Answer::positive(names.map(|name| browse::pointer(name, ttl)).collect())
    }
}

/// A few servers, by chance.
fn choose<'n>(servers: &[&'n Arc<Node>], rng: &mut fastrand::Rng) -> Vec<&'n Arc<Node>> {
    let mut servers = servers.to_vec();
    rng.shuffle(&mut servers);
    servers.truncate(NAME_SERVERS_MAX);
    servers
}

/// Name servers told of the apex.
const NAME_SERVERS_MAX: usize = 3;
