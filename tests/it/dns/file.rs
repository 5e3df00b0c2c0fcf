//! Parses a `.dns` conformance file into steps, without running them.

use lictor_base::model::locality::Locality;
use lictor_base::model::named_port::{NamedPort, NamedPorts};
use lictor_base::model::number::Priority;
use std::collections::BTreeSet;
use std::sync::Arc;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, Record, RecordType};
use lictor_dns::responder::upstream::UpstreamQuery;
use lictor_dns::responder::{DnsTransport, QueryOptions, build_query};
use lictor_dns::zone::{NoIncludes, Rrset, ZoneOutcome, parse_zone_file, parse_zone_name};

pub(super) struct ConformanceFile {
    /// The steps, each with its 1-based line number.
    pub(super) steps: Vec<(usize, ConformanceStep)>,
    /// The expected response to each question, as normalized text.
    pub(super) expected: Vec<String>,
}

#[derive(Debug)]
pub(super) enum ConformanceStep {
    Config {
        key: String,
        value: String,
    },
    Zone {
        apex: String,
        text: String,
    },
    /// A forwarded zone, by its apex with a trailing dot.
    Forward(String),
    Recursor(ScriptedAnswer),
    /// The staleness of the catalog, in seconds.
    Age(u64),
    Node {
        name: String,
        address: String,
        meta: KeyValuePairs,
        tagged: KeyValuePairs,
        locality: Option<Arc<Locality>>,
    },
    Service(Box<ServiceLine>),
    Check {
        id: String,
        node: String,
        service: Option<String>,
        status: String,
    },
    PreparedQuery(Box<PreparedQueryLine>),
    Question(QuestionLine),
}

pub(super) type KeyValuePairs = Vec<(String, String)>;

/// The fake recursor's response to one question.
#[derive(Clone, Debug)]
pub(super) struct ScriptedAnswer {
    pub(super) name: Name,
    pub(super) qtype: RecordType,
    /// Whether this response is only for queries with the DO bit set.
    pub(super) dnssec_ok: bool,
    /// The response code, or `None` if the recursor never responds.
    pub(super) rcode: Option<ResponseCode>,
    /// The answer, authority and additional sections.
    pub(super) sections: [Vec<Record>; 3],
}

impl ScriptedAnswer {
    pub(super) fn is_in_any(&self, zones: &BTreeSet<String>) -> bool {
        zones.iter().any(|apex| Name::from_ascii(apex).unwrap().zone_of(&self.name))
    }

    /// Finds the scripted response to `query`. `None` means that the recursor responds with
    /// SERVFAIL.
    pub(super) fn find<'s>(scripts: &'s [Self], query: &UpstreamQuery) -> Option<&'s Self> {
        let is_match = |script: &&Self| script.name == query.name && script.qtype == query.qtype;
        let mut candidates = scripts.iter().filter(is_match);
        let exact = candidates.clone().find(|script| script.dnssec_ok == query.dnssec_ok);
        exact.or_else(|| candidates.find(|script| !script.dnssec_ok))
    }
}

#[derive(Debug, Default)]
pub(super) struct ServiceLine {
    pub(super) name: String,
    pub(super) node: String,
    /// The service ID; defaults to the service name.
    pub(super) id: Option<String>,
    /// The service port, or 0 if it has none.
    pub(super) port: u16,
    pub(super) address: Option<String>,
    pub(super) tags: Vec<String>,
    pub(super) tagged_addresses: KeyValuePairs,
    pub(super) weights: Option<(u16, u16)>,
    pub(super) priority: Priority,
    pub(super) locality: Option<Arc<Locality>>,
    pub(super) ports: NamedPorts,
    pub(super) meta: KeyValuePairs,
}

#[derive(Debug, Default)]
pub(super) struct PreparedQueryLine {
    pub(super) name: String,
    pub(super) service: String,
    pub(super) is_template: bool,
    pub(super) regexp: String,
    pub(super) ttl: String,
    pub(super) tags: Vec<String>,
    /// The node to sort instances by distance from.
    pub(super) near: String,
    pub(super) node_meta: KeyValuePairs,
    pub(super) ignored_checks: Vec<String>,
    /// Whether instances with a warning status are excluded.
    pub(super) is_only_passing: bool,
    /// Whether the query selects service mesh proxies.
    pub(super) is_mesh: bool,
}

/// A DNS query to send, parsed from a `?` line.
#[derive(Debug)]
pub(super) struct QuestionLine {
    pub(super) bytes: Vec<u8>,
    pub(super) transport: DnsTransport,
    /// Whether the response contains a random subset of the records (`+some`).
    pub(super) is_random_subset: bool,
}

impl ConformanceFile {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut file = Self { steps: Vec::new(), expected: Vec::new() };
        let lines =
            text.lines().enumerate().map(|(line_number, line)| (line_number + 1, line.trim_end()));
        let mut lines = lines.peekable();
        while let Some((line_number, line)) = lines.next() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut step = parse_step(line).map_err(|error| format!("{line_number}: {error}"))?;
            let is_first = file.steps.iter().all(|(_, step)| is_startup_step(step));
            if is_startup_step(&step) && !is_first {
                let word = line.split(' ').next().unwrap_or_default();
                return Err(format!("{line_number}: `{word}` must come before all other lines"));
            }
            while let Some((line_number, line)) =
                lines.next_if(|(_, line)| line.starts_with(INDENT))
            {
                let line = line.strip_prefix(INDENT).unwrap_or(line);
                step.add_indented_line(line).map_err(|error| format!("{line_number}: {error}"))?;
            }
            if matches!(step, ConformanceStep::Question(_)) {
                let block =
                    lines.by_ref().map(|(_, line)| line).take_while(|line| !line.is_empty());
                file.expected.push(block.fold(String::new(), |text, line| text + line + "\n"));
            }
            file.steps.push((line_number, step));
        }
        if file.expected.is_empty() {
            return Err("0: the file has no questions".to_owned());
        }
        Ok(file)
    }
}

/// Returns whether `step` is configuration that a real agent needs at startup.
fn is_startup_step(step: &ConformanceStep) -> bool {
    matches!(
        step,
        ConformanceStep::Config { .. }
            | ConformanceStep::Zone { .. }
            | ConformanceStep::Forward(_)
            | ConformanceStep::Recursor(_)
    )
}

impl ConformanceStep {
    /// Adds an indented record line to a `zone` or `recursor` step.
    fn add_indented_line(&mut self, line: &str) -> Result<(), String> {
        match self {
            Self::Zone { text, .. } => {
                text.extend([line, "\n"]);
                Ok(())
            }
            Self::Recursor(script) => {
                let (word, record) = line.split_once(' ').unwrap_or((line, ""));
                let position = SECTIONS.iter().position(|section| *section == word);
                let section = position.ok_or(format!("unknown section `{word}`"))?;
                script.sections[section].push(parse_record(record)?);
                Ok(())
            }
            _ => Err("only the records of a zone or recursor may be indented".to_owned()),
        }
    }
}

/// Parses a record of the form `OWNER TTL IN TYPE DATA…`. All names must be fully qualified.
fn parse_record(line: &str) -> Result<Record, String> {
    let mut words = line.split(' ');
    let owner = words.next().unwrap_or_default();
    let ttl = words.next().unwrap_or_default();
    let name = parse_zone_name(owner).ok_or(format!("invalid name `{owner}`"))?;
    let ttl: u32 = parse_number("TTL", ttl)?;
    // Wrap the record in a minimal valid zone, so that the zone file parser accepts it.
    let qtype = words.nth(1);
    let text = match qtype {
        Some("SOA") => format!("{line}\n{owner} {ttl} IN NS ns.invalid.\n"),
        Some("NS") if owner == "." => format!(". 1 IN SOA . . 1 1 1 1 1\n{line}\n"),
        _ => format!(". 1 IN SOA . . 1 1 1 1 1\n. 1 IN NS ns.invalid.\n{line}\n"),
    };
    let parsed = parse_zone_file("record", text.as_bytes(), None, &mut NoIncludes);
    let zone = parsed
        .map_err(|parse_error| format!("invalid record `{line}`: {}", parse_error.errors[0]))?;
    let data = |set: &Rrset| set.data().first().cloned();
    let data = match zone.zone.lookup(&name, RecordType::ANY).outcome {
        _ if qtype == Some("SOA") => data(zone.zone.soa()),
        ZoneOutcome::Data(set) => data(set),
        ZoneOutcome::Referral(referral) => data(referral.ns),
        _ => None,
    };
    let data = data.ok_or(format!("invalid record `{line}`"))?;
    Ok(Record::from_rdata(name, ttl, data))
}

fn parse_step(line: &str) -> Result<ConformanceStep, String> {
    let words = split_words(line)?;
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["config", key @ .., "=", value] => {
            Ok(ConformanceStep::Config { key: key.join(" "), value: (*value).to_owned() })
        }
        ["config", ..] => Err("a setting needs `KEY = VALUE`".to_owned()),
        ["zone", apex] => {
            Ok(ConformanceStep::Zone { apex: (*apex).to_owned(), text: String::new() })
        }
        ["zone", ..] => {
            Err("a zone needs a name, with its records on the following lines".to_owned())
        }
        ["forward", apex] => Ok(ConformanceStep::Forward(format!("{apex}."))),
        ["recursor", name, qtype, rest @ ..] => parse_recursor(name, qtype, rest),
        ["recursor", ..] => Err("a recursor needs a query name and type".to_owned()),
        ["age", seconds] => Ok(ConformanceStep::Age(parse_number("age", seconds)?)),
        ["node", name, address, pairs @ ..] => Ok(ConformanceStep::Node {
            name: (*name).to_owned(),
            address: (*address).to_owned(),
            meta: parse_pairs("meta", pairs)?,
            tagged: parse_pairs("tagged", pairs)?,
            locality: match pairs.chunks(2).find(|pair| pair.first() == Some(&"locality")) {
                Some([_, text]) => parse_locality(text)?,
                _ => None,
            },
        }),
        ["node", ..] => Err("a node needs a name and an address".to_owned()),
        ["service", name, "on", node, rest @ ..] => parse_service(name, node, rest),
        ["service", ..] => Err("a service needs `NAME on NODE`".to_owned()),
        ["check", id, "on", node, rest @ .., status] => parse_check(id, node, rest, status),
        ["check", ..] => Err("a check needs `ID on NODE [service=ID] STATUS`".to_owned()),
        ["query", name, "for", service, rest @ ..] => parse_prepared_query(name, service, rest),
        ["query", ..] => Err("a query needs `NAME for SERVICE`".to_owned()),
        ["?", "raw", rest @ ..] => parse_raw(rest),
        ["?", name, qtype, options @ ..] => parse_question(name, qtype, options),
        ["?", ..] => Err("a question needs a name and a type".to_owned()),
        [first, ..] => Err(format!("unknown keyword `{first}`; expected one of `{KEYWORDS}`")),
        [] => Err("an empty line".to_owned()),
    }
}

/// Splits `line` at spaces outside double quotes.
fn split_words(line: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut is_quoted = false;
    for character in line.chars() {
        match character {
            '"' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
    }
    words.push(word);
    if is_quoted {
        return Err("unterminated quote".to_owned());
    }
    words.retain(|word| !word.is_empty());
    Ok(words)
}

/// Returns the `KEY=VALUE` pairs that follow `keyword`, which is `meta` or `tagged`.
fn parse_pairs(keyword: &str, words: &[&str]) -> Result<KeyValuePairs, String> {
    let mut pairs = Vec::new();
    for pair in words.chunks(2).filter(|pair| !matches!(pair, ["locality", _])) {
        let [word @ ("meta" | "tagged"), entry] = pair else {
            return Err(
                "a node's address can only be followed by `meta KEY=VALUE` or `tagged KEY=ADDRESS`"
                    .to_owned(),
            );
        };
        let (key, value) =
            entry.split_once('=').ok_or(format!("expected `KEY=VALUE`, found `{entry}`"))?;
        if *word == keyword {
            pairs.push((key.to_owned(), value.to_owned()));
        }
    }
    Ok(pairs)
}

/// Parses `REGION` or `REGION/ZONE`.
pub(super) fn parse_locality(text: &str) -> Result<Option<Arc<Locality>>, String> {
    let (region, zone) = text.split_once('/').unwrap_or((text, ""));
    Locality::new(region, zone).map_err(|error| error.to_string())
}

/// Parses `NAME:PORT,…`. The first port is the default.
fn parse_named_ports(text: &str) -> Result<NamedPorts, String> {
    let mut ports = Vec::new();
    for entry in text.split(',') {
        let (name, port) = entry.split_once(':').ok_or("expected `NAME:PORT`")?;
        let name = name.to_owned();
        let port = parse_number("ports", port)?;
        ports.push(NamedPort { name, port, is_default: ports.is_empty() });
    }
    NamedPorts::new(ports, 0).map_err(|error| error.to_string())
}

fn parse_recursor(name: &str, qtype: &str, words: &[&str]) -> Result<ConformanceStep, String> {
    let candidates = build_query(name, qtype, &QueryOptions::default(), QUERY_ID);
    let candidates = candidates.map_err(|error| error.to_string())?;
    let candidates =
        hickory_proto::op::Message::from_vec(&candidates).map_err(|error| error.to_string())?;
    let question = candidates.queries.first().ok_or("no question")?;
    let name = question.name().clone();
    let qtype = question.query_type();
    let sections = [const { Vec::new() }; 3];
    let rcode = Some(ResponseCode::NoError);
    let mut script = ScriptedAnswer { name, qtype, dnssec_ok: false, rcode, sections };
    for word in words {
        match *word {
            "+do" => script.dnssec_ok = true,
            "silent" => script.rcode = None,
            "NXDOMAIN" => script.rcode = Some(ResponseCode::NXDomain),
            "SERVFAIL" => script.rcode = Some(ResponseCode::ServFail),
            "REFUSED" => script.rcode = Some(ResponseCode::Refused),
            _ => return Err(format!("unknown recursor option `{word}`")),
        }
    }
    Ok(ConformanceStep::Recursor(script))
}

fn parse_service(name: &str, node: &str, rest: &[&str]) -> Result<ConformanceStep, String> {
    let mut service =
        ServiceLine { name: name.to_owned(), node: node.to_owned(), ..ServiceLine::default() };
    for word in rest {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        match key {
            "id" => service.id = Some(value.to_owned()),
            "port" => service.port = parse_number(key, value)?,
            "ports" => {
                service.ports = parse_named_ports(value)?;
                service.port = service.ports.default_port().unwrap_or(0);
            }
            "priority" => service.priority = Priority(parse_number(key, value)?),
            "locality" => service.locality = parse_locality(value)?,
            "addr" => service.address = Some(value.to_owned()),
            "tags" => service.tags = value.split(',').map(str::to_owned).collect(),
            "tagged" | "meta" => {
                let (name, text) = value
                    .split_once('=')
                    .ok_or(format!("expected `KEY=VALUE`, found `{value}`"))?;
                let pairs =
                    if key == "meta" { &mut service.meta } else { &mut service.tagged_addresses };
                pairs.push((name.to_owned(), text.to_owned()));
            }
            "weight" => {
                let (passing, warning) = value.split_once('/').unwrap_or((value, "1"));
                service.weights = Some((parse_number(key, passing)?, parse_number(key, warning)?));
            }
            _ => return Err(format!("unknown service option `{key}`")),
        }
    }
    Ok(ConformanceStep::Service(Box::new(service)))
}

fn parse_check(
    id: &str,
    node: &str,
    rest: &[&str],
    status: &str,
) -> Result<ConformanceStep, String> {
    let service = match rest {
        [] => None,
        [word] => {
            Some(word.strip_prefix("service=").ok_or(format!("unknown check option `{word}`"))?)
        }
        _ => return Err("a check needs `ID on NODE [service=ID] STATUS`".to_owned()),
    };
    if lictor_base::model::health::HealthStatus::parse(status).is_none() {
        return Err(format!("unknown status `{status}`"));
    }
    Ok(ConformanceStep::Check {
        id: id.to_owned(),
        node: node.to_owned(),
        service: service.map(str::to_owned),
        status: status.to_owned(),
    })
}

fn parse_prepared_query(
    name: &str,
    service: &str,
    rest: &[&str],
) -> Result<ConformanceStep, String> {
    let name = if name == "-" { "" } else { name };
    let name = name.to_owned();
    let service = service.to_owned();
    let mut query = PreparedQueryLine { name, service, ..PreparedQueryLine::default() };
    for word in rest {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        match key {
            "template" => query.is_template = true,
            "regexp" => value.clone_into(&mut query.regexp),
            "ttl" => value.clone_into(&mut query.ttl),
            "tags" => query.tags = value.split(',').map(str::to_owned).collect(),
            "near" => value.clone_into(&mut query.near),
            "nodemeta" => {
                let (key, value) = value
                    .split_once('=')
                    .ok_or(format!("expected `KEY=VALUE`, found `{value}`"))?;
                query.node_meta.push((key.to_owned(), value.to_owned()));
            }
            "ignore" => query.ignored_checks.push(value.to_owned()),
            "passing" => query.is_only_passing = true,
            "connect" => query.is_mesh = true,
            _ => return Err(format!("unknown query option `{key}`")),
        }
    }
    Ok(ConformanceStep::PreparedQuery(Box::new(query)))
}

fn parse_raw(words: &[&str]) -> Result<ConformanceStep, String> {
    let mut transport = DnsTransport::Udp;
    let mut bytes = Vec::new();
    for word in words {
        match *word {
            "+tcp" => transport = DnsTransport::Tcp,
            hex => bytes.extend(parse_hex(hex)?),
        }
    }
    Ok(ConformanceStep::Question(QuestionLine { bytes, transport, is_random_subset: false }))
}

fn parse_hex(hex: &str) -> Result<Vec<u8>, String> {
    let error = || format!("invalid hex string `{hex}`");
    let pairs = hex.as_bytes().chunks(2);
    let byte = |pair: &[u8]| {
        let text = std::str::from_utf8(pair).ok().filter(|text| text.len() == 2)?;
        u8::from_str_radix(text, 16).ok()
    };
    pairs.map(|pair| byte(pair).ok_or_else(error)).collect()
}

fn parse_question(name: &str, qtype: &str, words: &[&str]) -> Result<ConformanceStep, String> {
    let mut options = QueryOptions::default();
    let mut transport = DnsTransport::Udp;
    let mut is_random_subset = false;
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        let edns = options.edns.clone().unwrap_or_default();
        match key {
            "+tcp" => transport = DnsTransport::Tcp,
            "+some" => is_random_subset = true,
            "+norec" => options.recursion_desired = false,
            "+cd" => options.checking_disabled = true,
            "+ad" => options.authentic_data = true,
            "+zflag" => options.reserved = true,
            "+opcode" => options.opcode = parse_number(key, value)?,
            "+class" => options.class = parse_number(key, value)?,
            "+noedns" => options.edns = None,
            "+do" | "+edns" | "+ednsversion" | "+ednsflags" | "+ednsopt" => {
                let edns = options.edns.insert(edns);
                match key {
                    "+do" => edns.dnssec_ok = true,
                    "+edns" => edns.udp_size = parse_number(key, value)?,
                    "+ednsversion" => edns.version = parse_number(key, value)?,
                    "+ednsflags" => edns.flags = parse_flags(value)?,
                    _ => {
                        let (code, hex) = value.split_once(':').unwrap_or((value, ""));
                        edns.options.push((parse_number(key, code)?, parse_hex(hex)?));
                    }
                }
            }
            _ => return Err(format!("unknown option `{key}`")),
        }
    }
    let bytes = build_query(name, qtype, &options, QUERY_ID).map_err(|error| error.to_string())?;
    Ok(ConformanceStep::Question(QuestionLine { bytes, transport, is_random_subset }))
}

fn parse_number<N: std::str::FromStr>(key: &str, value: &str) -> Result<N, String> {
    value.parse().map_err(|_| format!("invalid number `{value}` for `{key}`"))
}

fn parse_flags(value: &str) -> Result<u16, String> {
    let digits = value.strip_prefix("0x").unwrap_or(value);
    u16::from_str_radix(digits, 16).map_err(|_| format!("invalid hex number `{value}`"))
}

/// The prefix of the record lines that follow a `zone` or `recursor` line.
const INDENT: &str = "  ";

/// The section names with which a recursor's record lines start.
const SECTIONS: [&str; 3] = ["answer", "authority", "additional"];

/// The keywords that can start a line, for error messages.
const KEYWORDS: &str = "config zone forward recursor age node service check query ?";

const QUERY_ID: u16 = 0x1c70;
