//! Queries a cluster's DNS for `lictor compare`, and reduces each answer to a set of comparable
//! strings ("facts").
//!
//! Queries use TCP, because a UDP answer contains only some of the instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::{fmt, io};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_dns::responder::query::{EdnsOptions, QueryOptions, build_query};
use serde_json::{Number, Value};

use crate::api::agent::AgentSelf;
use crate::client::{AgentClient, ApiRequest};
use crate::cluster::migration::compare::{AnswerFacts, ClusterAnswers, SERVERS_EXEMPTION};
use crate::cluster::migration::dump::CatalogDump;
use crate::cluster::migration::{array_field, str_field};
use crate::dns::dig::{self, server};
use crate::error::CliError;

pub(super) struct ComparisonQuestion {
    name: String,
    qtype: RecordType,
    /// Lowercase name of the queried service; empty for a node query.
    service: String,
    is_about_servers: bool,
}

impl fmt::Display for ComparisonQuestion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.name, self.qtype)
    }
}

/// Builds A, AAAA and SRV questions for every service, tag and node in either cluster that forms a
/// valid host name.
pub(super) fn build_dns_questions(
    dumps: [&CatalogDump; 2],
    service_filter: Option<&str>,
    domain: &str,
) -> Vec<ComparisonQuestion> {
    let mut names = BTreeMap::new();
    let mut servers = BTreeSet::new();
    for (key, node) in dumps.into_iter().flat_map(|dump| &dump.0) {
        let name = format!("{key}.node.{domain}");
        servers.extend(node.is_server.then(|| name.clone()));
        names.insert(name, String::new());
        for instance in node.services.values() {
            let service = str_field(instance, "Service").to_lowercase();
            for tag in array_field(instance, "Tags").iter().filter_map(Value::as_str) {
                names.insert(
                    format!("{}.{service}.service.{domain}", tag.to_lowercase()),
                    service.clone(),
                );
            }
            names.insert(format!("{service}.service.{domain}"), service);
        }
    }
    names.retain(|name, service| {
        is_host_name(name) && service_filter.is_none_or(|service_filter| service_filter == service)
    });
    let questions = names.into_iter().flat_map(|(name, service)| {
        let is_about_servers = service == CONSUL_SERVICE || servers.contains(&name);
        let qtypes = [RecordType::A, RecordType::AAAA, RecordType::SRV];
        qtypes.map(|qtype| ComparisonQuestion {
            name: name.clone(),
            qtype,
            service: service.clone(),
            is_about_servers,
        })
    });
    questions.collect()
}

/// Returns whether a name is within the limits of RFC 1035 §2.3.4 and has only the usual host name
/// characters.
fn is_host_name(name: &str) -> bool {
    name.len() <= 253
        && name.split('.').all(|label| (1..=63).contains(&label.len()))
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// A DNS client for one cluster's agent.
pub(super) struct ClusterDns {
    pub(super) address: SocketAddr,
    pub(super) domain: String,
    /// The agent's limit for A or AAAA records per answer (`a_record_limit`, or else
    /// `RECORDS_MAX`). An answer that reaches it may omit instances.
    addresses_max: usize,
    /// The TCP connection to the DNS server. It is reused for all queries, because one connection
    /// per query would exhaust the local ports.
    stream: Option<TcpStream>,
}

impl ClusterDns {
    pub(super) fn discover(
        client: &AgentClient,
        configured: Option<&str>,
    ) -> Result<Self, CliError> {
        let address = match configured.filter(|text| !text.is_empty()) {
            Some(text) => server::resolve_address(text, server::DNS_PORT)?,
            None => server::discover_agent_dns_address(client)?,
        };
        // Fall back to the defaults if the token cannot read the agent's configuration.
        let agent: AgentSelf =
            client.fetch_json(&ApiRequest::get("", "/v1/agent/self")).unwrap_or_default();
        let domain = agent.debug_config.dns_domain.as_deref().unwrap_or("consul");
        let limit = agent.debug_config.a_record_limit.as_ref().and_then(Number::as_u64);
        let limit = limit.and_then(|limit| usize::try_from(limit).ok()).filter(|limit| 0 < *limit);
        let domain = domain.trim_matches('.').to_owned();
        Ok(Self { address, domain, addresses_max: limit.unwrap_or(RECORDS_MAX), stream: None })
    }

    /// Queries the SRV records of the service `consul` and their addresses. Returns `None` if the
    /// query fails or ACLs hide the service.
    pub(super) fn query_consul_service_records(&mut self) -> Option<BTreeSet<String>> {
        let question = ComparisonQuestion {
            name: format!("{CONSUL_SERVICE}.service.{}", self.domain),
            qtype: RecordType::SRV,
            service: CONSUL_SERVICE.to_owned(),
            is_about_servers: true,
        };
        let (message, _) = self.send_query(&question).ok()?;
        let records = message.answers.iter().chain(&message.additionals);
        (!message.answers.is_empty())
            .then(|| records.map(|record| normalize_name(&record.data)).collect())
    }

    pub(super) fn query_and_collect_answers(
        &mut self,
        questions: &[ComparisonQuestion],
        answers: &mut ClusterAnswers,
        context: &str,
    ) -> Result<(), CliError> {
        let instances = instances_by_endpoint(&answers.dump);
        for question in questions {
            // Retry once on a new connection, because a DNS server closes a TCP connection after a
            // number of queries.
            let result = self.send_query(question).or_else(|_| self.send_query(question));
            let (message, bytes) = result.map_err(|error| CliError::Unreachable {
                context: format!("{context} for {question}"),
                address: self.address.to_string(),
                reason: error.to_string(),
                hint: "`-old-dns` and `-dns-addr` set the addresses at which the two clusters serve DNS over TCP",
            })?;
            let records_max =
                if question.qtype == RecordType::SRV { RECORDS_MAX } else { self.addresses_max };
            let is_truncated = NEARLY_FULL_BYTES < bytes || records_max <= message.answers.len();
            let answer = answers.get_or_insert_answer(question.to_string());
            let truncation_exemption = (is_truncated && !question.service.is_empty())
                .then_some("the answer contains a random subset of the instances");
            answer.exemption =
                question.is_about_servers.then_some(SERVERS_EXEMPTION).or(truncation_exemption);
            collect_comparable_records(question, &message, &instances, answer);
        }
        Ok(())
    }

    /// Sends a query, and returns the response and its size in bytes.
    fn send_query(&mut self, question: &ComparisonQuestion) -> io::Result<(Message, usize)> {
        let options =
            QueryOptions { edns: Some(EdnsOptions::for_tool()), ..QueryOptions::default() };
        let query = build_query(&question.name, question.qtype.into(), &options, 1);
        let mut stream = self.stream.take().map_or_else(|| dig::connect_tcp(self.address), Ok)?;
        let answer = dig::exchange_tcp(&mut stream, &query.map_err(io::Error::other)?)?;
        self.stream = Some(stream);
        Ok((Message::from_vec(&answer).map_err(io::Error::other)?, answer.len()))
    }
}

/// Maps `SERVICE ADDRESS:PORT` to the ID and node of each instance.
fn instances_by_endpoint(dump: &CatalogDump) -> BTreeMap<String, (String, String)> {
    let mut instances = BTreeMap::new();
    for (key, node) in &dump.0 {
        for service in node.services.values() {
            let address = str_field(
                if service.get("Address").is_some() { service } else { &node.attributes },
                "Address",
            );
            let address = address
                .parse::<IpAddr>()
                .map_or_else(|_| normalize_name(&address), |ip| ip.to_string());
            let port = service.get("Port").and_then(Value::as_u64).unwrap_or(0);
            let endpoint =
                format!("{} {address}:{port}", str_field(service, "Service").to_lowercase());
            instances.insert(endpoint, (str_field(service, "ID").to_owned(), key.clone()));
        }
    }
    instances
}

fn collect_comparable_records(
    question: &ComparisonQuestion,
    message: &Message,
    instances: &BTreeMap<String, (String, String)>,
    answer: &mut AnswerFacts,
) {
    match message.metadata.response_code {
        ResponseCode::NoError => {}
        ResponseCode::NXDomain => {
            answer.add("NXDOMAIN".to_owned()).exemption =
                Some("NODATA and NXDOMAIN both mean that there is no record");
        }
        other => {
            answer.add(other.to_string());
        }
    }
    let addresses =
        message.additionals.iter().filter_map(|it| Some((&it.name, it.data.ip_addr()?)));
    let addresses: BTreeMap<_, _> = addresses.collect();
    for record in
        message.answers.iter().filter(|record| normalize_name(&record.name) == question.name)
    {
        match &record.data {
            RData::SRV(srv) => {
                // SRV targets under `.node.` or `.addr.` are generated by the agent and differ
                // between versions, so compare the IP address that they resolve to. Compare any
                // other target by name.
                let target = normalize_name(&srv.target);
                let is_catalog_name = target.contains(".node.") || target.contains(".addr.");
                let address = match addresses.get(&srv.target) {
                    Some(ip) if is_catalog_name => ip.to_string(),
                    _ => target,
                };
                let endpoint = format!("{address}:{}", srv.port);
                let instance = instances.get(&format!("{} {endpoint}", question.service));
                let label = instance.map_or_default(|(id, node)| format!("{id} on {node} "));
                answer.add(format!("{label}({endpoint}, weight {})", srv.weight)).node =
                    instance.map(|(_, node)| node.clone());
            }
            // If several instances of a service have a host name as their address, the agent picks
            // one at random for the CNAME. Compare only whether a CNAME is present.
            RData::CNAME(_) if !question.service.is_empty() => {
                answer.add("a CNAME".to_owned());
            }
            data => {
                let matches_qtype = record.record_type() == question.qtype
                    || (record.record_type() == RecordType::CNAME
                        && question.qtype != RecordType::SRV);
                answer.add(normalize_name(data)).exemption =
                    (!matches_qtype).then_some("the record type differs from the query type");
            }
        }
    }
}

/// Lowercases a name and removes its trailing dot.
fn normalize_name(name: &impl ToString) -> String {
    name.to_string().trim_end_matches('.').to_lowercase()
}

/// Consul truncates an answer to this many SRV records, and to 64 KiB, usually without indicating
/// it.
const RECORDS_MAX: usize = 1_024;
const NEARLY_FULL_BYTES: usize = 60_000;
