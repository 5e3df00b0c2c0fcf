//! Runs the steps of a `.dns` file against an in-process catalog and DNS responder.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::address::Address;
use lictor_base::model::config::dns::{DnsConfig, Proximity, STALE_AGE_MIN, TruncationPolicy};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{
    CheckId, Datacenter, NameError, NodeName, ServiceId, ServiceName, Tag,
};
use lictor_base::model::number::{Revision, Ttl, Weights};
use lictor_base::model::prepared_query::{
    PreparedQuery, PreparedQueryId, QueryTemplate, ServiceQuery, TemplateKind,
};
use lictor_base::model::service::{Service, TaggedAddress};
use lictor_base::model::time::Now;
use lictor_dns::responder::upstream::{
    PendingLookup, UpstreamAnswer, UpstreamError, UpstreamQuery, UpstreamResult, UpstreamSource,
};
use lictor_dns::responder::{
    CookieSecret, DnsTransport, DnsWorker, IncomingQuery, QueryContext, QueryDisposition,
    ResponderConfig, respond, text,
};
use lictor_dns::zone::{
    NoIncludes, StaticZone, ZoneParseError, ZoneSet, parse_zone_file, parse_zone_name,
    type_mnemonic,
};
use lictor_state::acl::{AclsDisabled, Authorizer};
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{CheckRegistration, NodeAttributes, Registration};
use lictor_state::catalog::prepared::validate_template;
use lictor_state::catalog::{Catalog, Command, View};

use super::client_agent::query_client_agent;
use super::file::{
    ConformanceStep, KeyValuePairs, PreparedQueryLine, QuestionLine, ScriptedAnswer, ServiceLine,
    parse_locality,
};

/// A catalog and DNS responder without any I/O, which answers the queries of a conformance file.
pub(super) struct InProcessServer {
    catalog: Catalog,
    /// The number of commands applied so far.
    revision: u64,
    config: DnsConfig,
    /// Derived from `config`; rebuilt whenever it changes.
    responder_config: Arc<ResponderConfig>,
    zones: Arc<ZoneSet>,
    scripts: Vec<ScriptedAnswer>,
    /// The staleness of the catalog.
    age: Duration,
    /// Reused across queries, so that its answer cache is exercised.
    worker: DnsWorker,
}

impl InProcessServer {
    /// Creates a server named `agent` in `dc1`, with an empty catalog.
    pub(super) fn new() -> Result<Self, NameError> {
        let mut config = DnsConfig::new(Datacenter::new("dc1")?, NodeName::new("agent")?);
        Arc::make_mut(&mut config.settings.selection).node = Some(config.node.clone());
        let worker = DnsWorker::new(fastrand::Rng::with_seed(0));
        Ok(Self {
            catalog: Catalog::default(),
            revision: 0,
            responder_config: Arc::new(ResponderConfig::new(config.clone())),
            config,
            zones: Arc::default(),
            scripts: Vec::new(),
            age: Duration::ZERO,
            worker,
        })
    }

    /// Registers the agent's own node and the `consul` service, as a real agent does at startup.
    pub(super) fn register_local_agent(&mut self) -> Result<(), String> {
        let attributes = NodeAttributes {
            id: String::new(),
            address: Address::new("127.0.0.1").map_err(|error| error.to_string())?,
            tagged_addresses: BTreeMap::new(),
            meta: BTreeMap::from([
                ("consul-network-segment".to_owned(), String::new()),
                ("consul-version".to_owned(), "1.8.7".to_owned()),
            ]),
            locality: None,
        };
        let line = ServiceLine {
            name: "consul".to_owned(),
            node: "agent".to_owned(),
            ..ServiceLine::default()
        };
        self.register("agent", Some(attributes), Some(build_service(&line)?), Vec::new())
    }

    /// Runs one step. Returns the formatted response if the step is a question.
    pub(super) fn run_step(&mut self, step: &ConformanceStep) -> Result<Option<String>, String> {
        match step {
            ConformanceStep::Config { key, value } => {
                self.apply_setting(key, value)?;
                self.responder_config = Arc::new(ResponderConfig::new(self.config.clone()));
            }
            ConformanceStep::Zone { apex, text } => self.add_zone(apex, text)?,
            ConformanceStep::Recursor(script) => {
                self.config.is_recursive |= !script.is_in_any(&self.config.forwarded_zones);
                self.responder_config = Arc::new(ResponderConfig::new(self.config.clone()));
                self.scripts.push(script.clone());
            }
            ConformanceStep::Forward(apex) => {
                self.config.forwarded_zones.insert(apex.clone());
                self.responder_config = Arc::new(ResponderConfig::new(self.config.clone()));
            }
            ConformanceStep::Age(seconds) => self.age = Duration::from_secs(*seconds),
            ConformanceStep::Node { name, address, meta, tagged, locality } => {
                let attributes = NodeAttributes {
                    id: String::new(),
                    address: Address::new(address).map_err(|error| error.to_string())?,
                    tagged_addresses: tagged.iter().cloned().collect(),
                    meta: meta.iter().cloned().collect(),
                    locality: locality.clone(),
                };
                self.register(name, Some(attributes), None, Vec::new())?;
            }
            ConformanceStep::Service(line) => {
                self.register(&line.node, None, Some(build_service(line)?), Vec::new())?;
            }
            ConformanceStep::Check { id, node, service, status } => {
                let check = CheckRegistration {
                    name: id.clone(),
                    service_id: service
                        .as_deref()
                        .map(ServiceId::new)
                        .transpose()
                        .map_err(|error| error.to_string())?,
                    ..CheckRegistration::new(
                        CheckId::new(id).map_err(|error| error.to_string())?,
                        HealthStatus::parse(status).ok_or("invalid status")?,
                    )
                };
                self.register(node, None, None, vec![check])?;
            }
            ConformanceStep::PreparedQuery(line) => self.store_prepared_query(line)?,
            ConformanceStep::Question(question) => return Ok(Some(self.query(question))),
        }
        Ok(None)
    }

    fn add_zone(&mut self, apex: &str, text: &str) -> Result<(), String> {
        let format_errors = |parse_error: ZoneParseError| {
            parse_error.errors.iter().map(|error| format!("{error}\n")).collect::<String>()
        };
        let file = format!("{apex}.zone");
        let origin = parse_zone_name(apex);
        let parsed = parse_zone_file(&file, text.as_bytes(), origin.as_ref(), &mut NoIncludes)
            .map_err(format_errors)?;
        let added = Arc::new(parsed.zone);
        let zones = self.zones.iter().cloned().chain([added]).collect::<Vec<Arc<StaticZone>>>();
        self.zones = Arc::new(ZoneSet::new(zones));
        Ok(())
    }

    fn register(
        &mut self,
        node: &str,
        attributes: Option<NodeAttributes>,
        service: Option<Service>,
        checks: Vec<CheckRegistration>,
    ) -> Result<(), String> {
        let node = NodeName::new(node).map_err(|error| error.to_string())?;
        let registration = Registration { node, node_info: attributes, service, checks };
        let mut command = Command::Register(Box::new(registration));
        command.track_check_history();
        self.apply(&command)
    }

    /// Validates and stores a prepared query, with an ID derived from the current revision.
    fn store_prepared_query(&mut self, line: &PreparedQueryLine) -> Result<(), String> {
        let id = format!("{:08}-0000-0000-0000-000000000000", self.revision);
        let kind =
            if line.is_template { TemplateKind::NamePrefixMatch } else { TemplateKind::None };
        let query = PreparedQuery {
            id: PreparedQueryId::new(&id).map_err(|error| error.to_string())?,
            name: line.name.clone(),
            session: None,
            token: String::new(),
            template: QueryTemplate { kind, regexp: line.regexp.clone(), remove_empty_tags: false },
            service: ServiceQuery {
                service: line.service.clone(),
                only_passing: line.is_only_passing,
                ignore_check_ids: line.ignored_checks.clone(),
                near: line.near.clone(),
                tags: line.tags.clone(),
                node_meta: line.node_meta.iter().cloned().collect(),
                connect: line.is_mesh,
                ..ServiceQuery::default()
            },
            dns_ttl: line.ttl.clone(),
            create_revision: Revision(0),
            modify_revision: Revision(0),
        };
        query.validate().map_err(|error| error.to_string())?;
        validate_template(&query).map_err(|error| error.to_string())?;
        self.apply(&Command::PreparedQueryCreate(Box::new(query)))
    }

    fn apply(&mut self, command: &Command) -> Result<(), String> {
        self.revision += 1;
        let (reply, _) = apply(&mut self.catalog, Revision(self.revision), Now(0), command);
        match reply.into_result() {
            Ok(true) => Ok(()),
            Ok(false) => Err("unexpected CAS or lock failure".to_owned()),
            Err(rejection) => Err(rejection.to_string()),
        }
    }

    /// Answers `question` over the transport that it specifies.
    fn query(&mut self, question: &QuestionLine) -> String {
        self.query_over(question, question.transport)
    }

    /// Answers `question` over `transport` and returns the normalized response.
    ///
    /// Asserts that workers with and without a cache produce identical bytes, and that a client
    /// agent gives the same answer.
    pub(super) fn query_over(
        &mut self,
        question: &QuestionLine,
        transport: DnsTransport,
    ) -> String {
        let source = SocketAddr::from(([192, 0, 2, 254], 5353));
        let incoming = IncomingQuery { bytes: &question.bytes, transport, source };
        let view = View::new(self.catalog.clone());
        let upstream = ScriptedUpstream { scripts: &self.scripts, fetched: RefCell::default() };
        let context = QueryContext {
            view: &view,
            acl: &Authorizer::allow_all(),
            is_token_resolved: true,
            tokens: &AclsDisabled,
            config: &Arc::clone(&self.responder_config),
            now: Now(0),
            age: self.age,
            cookie_secret: CookieSecret([0; 16]),
            zones: &self.zones,
            upstream: &upstream,
        };
        // Reseed for each question, so that adding a question does not change the answers to
        // others.
        let rng = fastrand::Rng::with_seed(1);
        let mut uncached_worker = DnsWorker::without_cache(rng.clone());
        let mut bytes = Vec::new();
        let mut cached_bytes = Vec::new();
        let disposition = upstream.respond(&context, &incoming, &mut uncached_worker, &mut bytes);
        let server_queries = upstream.fetched.take();
        for _ in 0..2 {
            self.worker.rng = rng.clone();
            let _ = upstream.respond(&context, &incoming, &mut self.worker, &mut cached_bytes);
            assert_eq!(
                cached_bytes,
                bytes,
                "with the cache\n{}",
                text::format_message(&cached_bytes)
            );
            assert_eq!(upstream.fetched.take(), server_queries, "with the cache");
        }
        let fetch = |query| upstream.fetched.borrow_mut().push(query);
        let (client_answer, is_from_server) = query_client_agent(&context, &incoming, &rng, fetch);
        let answer = text::normalize_for_comparison(&text::format_message(&bytes));
        // TODO(dns): a client agent cannot determine whether a network contains any catalog
        // address, so it sends these reverse queries to the recursors.
        let is_network =
            [".arpa. IN DS\n", ".arpa. IN SOA\n"].iter().any(|end| answer.contains(end));
        if !matches!(disposition, QueryDisposition::Ignore) && !is_network {
            // The server encodes and shuffles a forwarded answer separately, so compare only
            // summaries.
            let summarize =
                |text: &str| if is_from_server { summarize_answer(text) } else { text.to_owned() };
            assert_eq!(
                summarize(&client_answer),
                summarize(&answer),
                "client agent:\n{client_answer}\nserver:\n{answer}"
            );
        }
        let client_queries = upstream.fetched.take();
        assert!(
            is_from_server || client_queries == server_queries,
            "the client agent sent different upstream queries"
        );
        match disposition {
            QueryDisposition::ForPrimary => panic!("this agent has no keys"),
            QueryDisposition::Ignore => "ignored\n".to_owned(),
            QueryDisposition::Fetch(queries) => panic!("unresolved lookups: {queries:?}"),
            QueryDisposition::Reply(_) => {
                assert_eq!(
                    bytes.get(..2),
                    question.bytes.get(..2),
                    "the response echoes the query ID"
                );
                format_upstream_queries(&server_queries)
                    + &text::normalize_for_comparison(&text::format_message(&bytes))
            }
        }
    }

    fn apply_setting(&mut self, key: &str, value: &str) -> Result<(), String> {
        let error = || format!("invalid value `{value}` for `{key}`");
        let config = &mut self.config;
        let ttl = || value.parse().map(Ttl).map_err(|_| error());
        let flag = || value.parse::<bool>().map_err(|_| error());
        match key.split_once(' ').unwrap_or((key, "")) {
            ("domain", "") => value.clone_into(&mut config.domain),
            ("alt_domain", "") => config.alt_domain = Some(value.to_owned()),
            ("node_ttl", "") => config.settings.node_ttl = ttl()?,
            ("service_ttl", name) => config.settings.service_ttl.insert(name, ttl()?),
            ("answers", name) => {
                config.settings.answers.insert(name, value.parse().map_err(|_| error())?);
            }
            ("locality", "") => {
                Arc::make_mut(&mut config.settings.selection).locality = parse_locality(value)?;
            }
            ("prefer", name) => {
                Arc::make_mut(&mut config.settings.selection)
                    .prefer
                    .insert(name, Proximity::parse(value).ok_or_else(error)?);
            }
            ("fail_open", name) => {
                Arc::make_mut(&mut config.settings.selection)
                    .fail_open
                    .insert(name, Some(value.parse().map_err(|_| error())?));
            }
            ("enable_identity", "") => config.settings.enable_identity = flag()?,
            ("enable_browsing", "") => config.settings.enable_browsing = flag()?,
            ("browsing_meta", "") => {
                config.settings.browsing_meta = value.split(',').map(str::to_owned).collect();
            }
            ("allow_clients", "") => config.access.allowed = parse_networks(value)?,
            ("deny_clients", "") => config.access.denied = parse_networks(value)?,
            ("max_stale", "") => {
                config.settings.stale_age_max = parse_seconds(value).ok_or_else(error)?;
            }
            ("allow_stale", "") if !flag()? => config.settings.stale_age_max = STALE_AGE_MIN,
            ("only_passing", "") => config.settings.only_passing = flag()?,
            ("enable_truncate", "") => {
                config.settings.truncation =
                    if flag()? { TruncationPolicy::Always } else { TruncationPolicy::Never };
            }
            ("max_udp_size", "") => {
                config.settings.max_udp_size = value.parse().map_err(|_| error())?;
            }
            ("resolve_host_names", "") => config.settings.resolve_host_names = flag()?,
            ("disable_compression", "") => config.settings.disable_compression = flag()?,
            ("enable_additional_node_meta_txt", "") => {
                config.settings.additional_node_meta_txt = flag()?;
            }
            ("udp_answer_limit", "") => {
                config.settings.udp_answer_limit = value.parse().map_err(|_| error())?;
            }
            ("a_record_limit", "") => {
                config.settings.a_record_limit = value.parse().map_err(|_| error())?;
            }
            ("soa", timer) => {
                let seconds = value.parse().map_err(|_| error())?;
                match timer {
                    "refresh" => config.settings.soa.refresh = seconds,
                    "retry" => config.settings.soa.retry = seconds,
                    "expire" => config.settings.soa.expire = seconds,
                    "min_ttl" => config.settings.soa.min_ttl = seconds,
                    _ => return Err(format!("there is no setting `{key}`")),
                }
            }
            _ => return Err(format!("there is no setting `{key}`")),
        }
        Ok(())
    }
}

/// An `UpstreamSource` that returns the file's scripted recursor responses, once they have been
/// fetched.
struct ScriptedUpstream<'s> {
    scripts: &'s [ScriptedAnswer],
    /// The upstream queries fetched for the current client query, in order.
    fetched: RefCell<Vec<UpstreamQuery>>,
}

impl ScriptedUpstream<'_> {
    /// Runs the responder, fetching the recursor results that it requests, as the real server does.
    fn respond(
        &self,
        context: &QueryContext<'_>,
        incoming: &IncomingQuery<'_>,
        worker: &mut DnsWorker,
        out: &mut Vec<u8>,
    ) -> QueryDisposition {
        loop {
            let disposition = respond(context, incoming, worker, out);
            let QueryDisposition::Fetch(lookups) = disposition else { return disposition };
            let query = |lookup| match lookup {
                PendingLookup::Recursor(query) => query,
                lookup => panic!("unexpected lookup on a server: {lookup:?}"),
            };
            let queries: Vec<UpstreamQuery> = lookups.into_iter().map(query).collect();
            let mut fetched = self.fetched.borrow_mut();
            assert!(
                !queries.is_empty() && queries.iter().all(|query| !fetched.contains(query)),
                "{queries:?}"
            );
            fetched.extend(queries);
        }
    }
}

impl UpstreamSource for ScriptedUpstream<'_> {
    fn recursor_result(&self, query: &UpstreamQuery) -> Option<UpstreamResult> {
        if !self.fetched.borrow().contains(query) {
            return None;
        }
        let Some(script) = ScriptedAnswer::find(self.scripts, query) else {
            return Some(UpstreamResult::Failed(UpstreamError::Useless));
        };
        let Some(rcode) = script.rcode else {
            return Some(UpstreamResult::Failed(UpstreamError::Unreachable));
        };
        let [answers, authorities, additionals] = script.sections.clone();
        let answer =
            UpstreamAnswer { answers, authorities, additionals, ..UpstreamAnswer::empty(rcode) };
        if answer.is_error() && answer.answers.is_empty() {
            return Some(UpstreamResult::Failed(UpstreamError::Useless));
        }
        Some(UpstreamResult::Answered(Arc::new(answer)))
    }
}

/// Reduces a formatted response to its rcode and its number of answer records.
fn summarize_answer(text: &str) -> String {
    let code = text.split([' ', ',']).nth(1).unwrap_or_default();
    format!("{code} {}", text.lines().filter(|line| line.starts_with("answer ")).count())
}

/// Formats each upstream query as an `ask NAME TYPE [do] [cd]` line.
fn format_upstream_queries(queries: &[UpstreamQuery]) -> String {
    queries.iter().fold(String::new(), |mut text, query| {
        let flag = |is_set, word| if is_set { word } else { "" };
        let do_flag = flag(query.dnssec_ok, " do");
        let checks = flag(query.checking_disabled, " cd");
        let kind = type_mnemonic(query.qtype.into());
        let _ = writeln!(text, "ask {} {kind}{do_flag}{checks}", query.name);
        text
    })
}

fn parse_seconds(value: &str) -> Option<Duration> {
    value.parse().ok().map(Duration::from_secs)
}

/// Parses a comma-separated list of networks.
fn parse_networks<N: std::str::FromStr>(value: &str) -> Result<Vec<N>, String> {
    let net = |text: &str| text.parse().map_err(|_| format!("invalid network `{text}`"));
    value.split(',').map(net).collect()
}

fn build_tagged_addresses(pairs: &KeyValuePairs, port: u16) -> BTreeMap<String, TaggedAddress> {
    let tagged = |address: &String| TaggedAddress { address: address.clone(), port };
    pairs.iter().map(|(tag, address)| (tag.clone(), tagged(address))).collect()
}

fn build_service(line: &ServiceLine) -> Result<Service, String> {
    let error = |error: NameError| error.to_string();
    let address = line.address.as_deref().map(Address::new).transpose();
    let (passing, warning) = line.weights.unwrap_or((1, 1));
    Ok(Service {
        tags: line.tags.iter().map(|tag| Tag::new(tag)).collect::<Result<_, _>>().map_err(error)?,
        address: address.map_err(|error| error.to_string())?,
        tagged_addresses: build_tagged_addresses(&line.tagged_addresses, line.port),
        meta: Arc::new(line.meta.iter().cloned().collect()),
        port: line.port,
        weights: Weights { passing, warning },
        priority: line.priority,
        locality: line.locality.clone(),
        ports: line.ports.clone(),
        ..Service::new(
            ServiceId::new(line.id.as_deref().unwrap_or(&line.name)).map_err(error)?,
            ServiceName::new(&line.name).map_err(error)?,
        )
    })
}
