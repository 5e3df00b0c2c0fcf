//! What a cluster's DNS says → facts. It is asked over TCP, since an answer over UDP has only some of the instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::{fmt, io};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_dns::responder::query::{QueryOptions, build_query};
use serde_json::{Number, Value};

use crate::cli::api::agent::AgentSelf;
use crate::cli::client::{AgentClient, Request};
use crate::cli::dig::{self, server};
use crate::cli::fault::Fault;
use crate::cli::moving::compare::{Facts, OWN_SERVERS, Survey};
use crate::cli::moving::dump::Dump;
use crate::cli::moving::{items, text};

pub(super) struct NameQuestion {
    name: String,
    kind: RecordType,
    /// The service that it asks for, in lower case; empty for a node.
    service: String,
    is_about_servers: bool,
}

impl fmt::Display for NameQuestion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.name, self.kind)
    }
}

/// A, AAAA and SRV of every service, tag and node that either cluster has, as far as DNS can spell them.
pub(super) fn questions(dumps: [&Dump; 2], only: Option<&str>, domain: &str) -> Vec<NameQuestion> {
    let (mut names, mut servers) = (BTreeMap::new(), BTreeSet::new());
    for (key, node) in dumps.into_iter().flat_map(|dump| &dump.0) {
        let name = format!("{key}.node.{domain}");
        servers.extend(node.is_server.then(|| name.clone()));
        names.insert(name, String::new());
        for instance in node.services.values() {
            let service = text(instance, "Service").to_lowercase();
            for tag in items(instance, "Tags").iter().filter_map(Value::as_str) {
                names.insert(
                    format!("{}.{service}.service.{domain}", tag.to_lowercase()),
                    service.clone(),
                );
            }
            names.insert(format!("{service}.service.{domain}"), service);
        }
    }
    names.retain(|name, service| is_host_name(name) && only.is_none_or(|only| only == service));
    let each = names.into_iter().flat_map(|(name, service)| {
        let is_about_servers = service == CONSUL_SERVICE || servers.contains(&name);
        let kinds = [RecordType::A, RecordType::AAAA, RecordType::SRV];
        kinds.map(|kind| NameQuestion {
            name: name.clone(),
            kind,
            service: service.clone(),
            is_about_servers,
        })
    });
    each.collect()
}

/// RFC 1035 §2.3.4, and the letters that people use in names.
fn is_host_name(name: &str) -> bool {
    name.len() <= 253
        && name.split('.').all(|label| (1..=63).contains(&label.len()))
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// The DNS of an agent.
pub(super) struct NameServer {
    pub(super) address: SocketAddr,
    pub(super) domain: String,
    /// From how many addresses on an answer has only some of them.
    addresses_max: usize,
    /// Kept open: a connection for each question would use up the ports of this machine.
    stream: Option<TcpStream>,
}

impl NameServer {
    pub(super) fn find(client: &AgentClient, stated: Option<&str>) -> Result<Self, Fault> {
        let address = match stated.filter(|text| !text.is_empty()) {
            Some(text) => server::resolve(text, server::DNS_PORT)?,
            None => server::of_agent(client)?,
        };
        // A token that may not read the agent gets the defaults.
        let agent: AgentSelf =
            client.ask_json(&Request::get("", "/v1/agent/self")).unwrap_or_default();
        let domain = agent.debug_config.dns_domain.as_deref().unwrap_or("consul");
        let limit = agent.debug_config.a_record_limit.as_ref().and_then(Number::as_u64);
        let limit = limit.and_then(|limit| usize::try_from(limit).ok()).filter(|limit| 0 < *limit);
        let domain = domain.trim_matches('.').to_owned();
        Ok(Self { address, domain, addresses_max: limit.unwrap_or(RECORDS_MAX), stream: None })
    }

    /// The SRV records of the service `consul` and their addresses; `None` if the query fails or ACLs hide the service.
    pub(super) fn servers(&mut self) -> Option<BTreeSet<String>> {
        let question = NameQuestion {
            name: format!("{CONSUL_SERVICE}.service.{}", self.domain),
            kind: RecordType::SRV,
            service: CONSUL_SERVICE.to_owned(),
            is_about_servers: true,
        };
        let (message, _) = self.ask(&question).ok()?;
        let records = message.answers.iter().chain(&message.additionals);
        (!message.answers.is_empty()).then(|| records.map(|record| host(&record.data)).collect())
    }

    pub(super) fn ask_all(
        &mut self,
        questions: &[NameQuestion],
        survey: &mut Survey,
        doing: &str,
    ) -> Result<(), Fault> {
        let owners = owners(&survey.dump);
        for question in questions {
            // A server closes a connection after some questions.
            let asked = self.ask(question).or_else(|_| self.ask(question));
            let (message, bytes) = asked.map_err(|fault| Fault::Unreachable {
                doing: format!("{doing} for {question}"),
                address: self.address.to_string(),
                reason: fault.to_string(),
                hint: "`-old-dns` and `-dns-addr` say where the two clusters answer DNS over TCP",
            })?;
            let records_max =
                if question.kind == RecordType::SRV { RECORDS_MAX } else { self.addresses_max };
            let is_cut = NEARLY_FULL_BYTES < bytes || records_max <= message.answers.len();
            let answer = survey.answer(question.to_string());
            let cut = (is_cut && !question.service.is_empty())
                .then_some("the answer has a random part of the instances");
            answer.excuse = question.is_about_servers.then_some(OWN_SERVERS).or(cut);
            read(question, &message, &owners, answer);
        }
        Ok(())
    }

    /// The answer, and its size in bytes.
    fn ask(&mut self, question: &NameQuestion) -> io::Result<(Message, usize)> {
        let query = build_query(&question.name, question.kind.into(), &QueryOptions::default(), 1);
        let mut stream = self.stream.take().map_or_else(|| dig::connect(self.address), Ok)?;
        let answer = dig::exchange(&mut stream, &query.map_err(io::Error::other)?)?;
        self.stream = Some(stream);
        Ok((Message::from_vec(&answer).map_err(io::Error::other)?, answer.len()))
    }
}

/// The id and the node of an instance, by `SERVICE ADDRESS:PORT`.
fn owners(dump: &Dump) -> BTreeMap<String, (String, String)> {
    let mut owners = BTreeMap::new();
    for (key, node) in &dump.0 {
        for service in node.services.values() {
            let address = text(
                if service.get("Address").is_some() { service } else { &node.machine },
                "Address",
            );
            let address =
                address.parse::<IpAddr>().map_or_else(|_| host(&address), |ip| ip.to_string());
            let port = service.get("Port").and_then(Value::as_u64).unwrap_or(0);
            let place = format!("{} {address}:{port}", text(service, "Service").to_lowercase());
            owners.insert(place, (text(service, "ID").to_owned(), key.clone()));
        }
    }
    owners
}

fn read(
    question: &NameQuestion,
    message: &Message,
    owners: &BTreeMap<String, (String, String)>,
    answer: &mut Facts,
) {
    match message.metadata.response_code {
        ResponseCode::NoError => {}
        ResponseCode::NXDomain => {
            answer.add("NXDOMAIN".to_owned()).excuse =
                Some("NODATA and NXDOMAIN both say that there is no record");
        }
        other => {
            answer.add(other.to_string());
        }
    }
    let addresses =
        message.additionals.iter().filter_map(|it| Some((&it.name, it.data.ip_addr()?)));
    let addresses: BTreeMap<_, _> = addresses.collect();
    for record in message.answers.iter().filter(|record| host(&record.name) == question.name) {
        match &record.data {
            RData::SRV(srv) => {
                // The names that stand for addresses differ between versions; any other name counts as it is.
                let target = host(&srv.target);
                let is_ours = target.contains(".node.") || target.contains(".addr.");
                let address = addresses
                    .get(&srv.target)
                    .filter(|_| is_ours)
                    .map_or(target, IpAddr::to_string);
                let place = format!("{address}:{}", srv.port);
                let owner = owners.get(&format!("{} {place}", question.service));
                let who = owner.map(|(id, node)| format!("{id} on {node} ")).unwrap_or_default();
                answer.add(format!("{who}({place}, weight {})", srv.weight)).node =
                    owner.map(|(_, node)| node.clone());
            }
            // Of several instances with host names, an answer has one at random.
            RData::CNAME(_) if !question.service.is_empty() => {
                answer.add("a CNAME".to_owned());
            }
            data => {
                let is_asked = record.record_type() == question.kind
                    || (record.record_type() == RecordType::CNAME
                        && question.kind != RecordType::SRV);
                answer.add(host(data)).excuse =
                    (!is_asked).then_some("the record is of another type than was asked for");
            }
        }
    }
}

/// A name in lower case and without its last dot.
fn host(name: &impl ToString) -> String {
    name.to_string().trim_end_matches('.').to_lowercase()
}

/// Consul cuts an answer to so many SRV records, and to 64 KiB, mostly without saying so.
const RECORDS_MAX: usize = 1_024;
const NEARLY_FULL_BYTES: usize = 60_000;
