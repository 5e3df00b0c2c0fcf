//! Runs the `.dns` files against a real agent, registering over HTTP and querying over UDP and TCP.
//!
//! Responses are compared with those of an [`InProcessServer`] that also has the entries that a
//! real agent registers itself: its node and the `consul` service. The files' own expectations do
//! not include these entries, and are only checked in-process.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use lictor_dns::responder::{DnsTransport, text};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::file::{
    ConformanceFile, ConformanceStep, KeyValuePairs, PreparedQueryLine, QuestionLine, ServiceLine,
};
use super::in_process::InProcessServer;
use super::recursor::FakeRecursor;
use crate::harness::TestAgent;

/// Runs `file` against a real agent and returns each difference from the in-process reference
/// server.
pub(super) fn compare_with_live_agent(file: &ConformanceFile) -> Vec<String> {
    let LiveAgent { agent, upstreams, _zones } = start_live_agent(file);
    let mut reference = InProcessServer::new().unwrap();
    reference.register_local_agent().unwrap();
    let mut differences = Vec::new();
    for (line, step) in &file.steps {
        if let Some((method, path, body)) = registration_request(step) {
            agent.http_ok(method, path, &body.to_string());
        }
        // Skip `age` steps: a single server's catalog is never stale.
        if !matches!(step, ConformanceStep::Age(_)) {
            reference.run_step(step).unwrap();
        }
        let ConformanceStep::Question(question) = step else { continue };
        for transport in [DnsTransport::Udp, DnsTransport::Tcp] {
            let expected = reference.query_over(question, transport);
            let actual = match transport {
                // A recursive answer may arrive after the probe's, so `query_udp` would consider it
                // ignored.
                DnsTransport::Udp if !upstreams.is_empty() && expected != "ignored\n" => {
                    Some(query_udp_and_wait(agent.dns, &question.bytes))
                }
                DnsTransport::Udp => query_udp(agent.dns, &question.bytes),
                _ => query_tcp(agent.dns, &question.bytes),
            };
            let actual = actual.map_or_else(
                || "ignored\n".to_owned(),
                |b| text::normalize_for_comparison(&text::format_message(&b)),
            );
            let mask = |text: &str| match upstreams.first() {
                Some(_) => mask_ttls(&mask_nondeterminism(text, question)),
                None => mask_nondeterminism(text, question),
            };
            if mask(&actual) != mask(&expected) {
                differences.push(format!(
                    "{line}: over {transport:?}\n--- in-process\n{expected}--- real agent\n{actual}"
                ));
            }
        }
    }
    differences
}

/// A real agent, with the fake recursor and the zones directory that it uses.
struct LiveAgent {
    agent: TestAgent,
    /// The recursor and the server of the forwarded zones, as far as the file has them.
    upstreams: Vec<FakeRecursor>,
    _zones: TempDir,
}

/// Starts an agent with the file's settings, zones and recursor.
fn start_live_agent(file: &ConformanceFile) -> LiveAgent {
    let mut config = json!({ "dns_config": {} });
    let zones = tempfile::tempdir().unwrap();
    let mut scripts = Vec::new();
    let mut forwarded_zones = BTreeSet::new();
    for (_, step) in &file.steps {
        match step {
            ConformanceStep::Config { key, value } => apply_setting(&mut config, key, value),
            ConformanceStep::Zone { apex, text } => {
                // The file name sets the zone's origin. Call the root zone `root`, since `..zone`
                // would be a hidden file.
                let file = if apex == "." { "root" } else { apex };
                let text = format!("$ORIGIN {apex}{}\n{text}", if apex == "." { "" } else { "." });
                fs_err::write(zones.path().join(format!("{file}.zone")), text).unwrap();
                config["zones_dir"] = json!(zones.path());
            }
            ConformanceStep::Forward(apex) => _ = forwarded_zones.insert(apex.clone()),
            ConformanceStep::Recursor(script) => scripts.push(script.clone()),
            _ => {}
        }
    }
    let (in_zones, outside): (Vec<_>, Vec<_>) =
        scripts.into_iter().partition(|it| it.is_in_any(&forwarded_zones));
    let mut upstreams = Vec::new();
    if !outside.is_empty() {
        let recursor = FakeRecursor::scripted(outside);
        config["recursors"] = json!([recursor.address]);
        upstreams.push(recursor);
    }
    if !forwarded_zones.is_empty() {
        let server = FakeRecursor::scripted(in_zones);
        for apex in forwarded_zones {
            config["dns_config"]["forward_zones"][apex] = json!([server.address]);
        }
        upstreams.push(server);
    }
    if !upstreams.is_empty() {
        // Use a short timeout, because `silent` recursors never respond.
        config["dns_config"]["recursor_timeout"] = json!("1s");
    }
    // Use the reference server's node name. The last `-node` flag takes precedence.
    let agent = TestAgent::dev().args(["-node", "agent", "-hcl", &config.to_string()]).start();
    LiveAgent { agent, upstreams, _zones: zones }
}

fn apply_setting(config: &mut Value, key: &str, value: &str) {
    let value: Value = serde_json::from_str(value).unwrap_or_else(|_| json!(value));
    match key.split_once(' ').unwrap_or((key, "")) {
        (key @ ("domain" | "alt_domain"), _) => config[key] = value,
        ("service_ttl", name) => {
            config["dns_config"]["service_ttl"][name] = json!(format!("{value}s"));
        }
        (key @ ("node_ttl" | "max_stale"), _) => {
            config["dns_config"][key] = json!(format!("{value}s"));
        }
        (key @ ("soa" | "answers" | "prefer" | "fail_open"), name) => {
            config["dns_config"][key][name] = value;
        }
        ("locality", _) => {
            let (region, zone) = value.as_str().unwrap().split_once('/').unwrap();
            config["locality"] = json!({ "region": region, "zone": zone });
        }
        (key @ ("allow_clients" | "deny_clients" | "browsing_meta"), _) => {
            config["dns_config"][key] = value.as_str().unwrap().split(',').collect();
        }
        (key, _) => config["dns_config"][key] = value,
    }
}

/// Returns the method, path and body of the HTTP request for `step`, or `None` if the step
/// registers nothing.
fn registration_request(step: &ConformanceStep) -> Option<(&'static str, &'static str, Value)> {
    let put = "PUT";
    let path = "/v1/catalog/register";
    match step {
        ConformanceStep::Config { .. }
        | ConformanceStep::Zone { .. }
        | ConformanceStep::Forward(_)
        | ConformanceStep::Recursor(_)
        | ConformanceStep::Age(_)
        | ConformanceStep::Question(_) => None,
        ConformanceStep::Node { name, address, meta, tagged, locality } => Some((
            put,
            path,
            json!({
                "Node": name, "Address": address, "Locality": locality,
                "NodeMeta": pairs_to_json(meta), "TaggedAddresses": pairs_to_json(tagged),
            }),
        )),
        ConformanceStep::Service(line) => Some((
            put,
            path,
            json!({
                "Node": line.node, "SkipNodeUpdate": true, "Service": service_json(line),
            }),
        )),
        ConformanceStep::PreparedQuery(line) => {
            Some(("POST", "/v1/query", prepared_query_json(line)))
        }
        ConformanceStep::Check { id, node, service, status } => Some((
            put,
            path,
            json!({
                "Node": node, "SkipNodeUpdate": true,
                "Check": { "CheckID": id, "Name": id, "ServiceID": service, "Status": status },
            }),
        )),
    }
}

fn prepared_query_json(line: &PreparedQueryLine) -> Value {
    let kind = if line.is_template { "name_prefix_match" } else { "" };
    json!({
        "Name": line.name,
        "Template": { "Type": kind, "Regexp": line.regexp },
        "Service": {
            "Service": line.service, "OnlyPassing": line.is_only_passing, "Near": line.near,
            "IgnoreCheckIDs": line.ignored_checks, "Tags": line.tags, "Connect": line.is_mesh,
            "NodeMeta": pairs_to_json(&line.node_meta),
        },
        "DNS": { "TTL": line.ttl },
    })
}

fn pairs_to_json(pairs: &KeyValuePairs) -> Value {
    pairs.iter().map(|(key, value)| (key.clone(), json!(value))).collect()
}

fn service_json(line: &ServiceLine) -> Value {
    let (passing, warning) = line.weights.unwrap_or((1, 1));
    let tagged = line
        .tagged_addresses
        .iter()
        .map(|(tag, address)| (tag.clone(), json!({ "Address": address, "Port": line.port })));
    let tagged: Value = tagged.collect();
    let ports = line.ports.iter();
    let ports: Value = ports
        .map(|it| json!({ "Name": it.name, "Port": it.port, "Default": it.is_default }))
        .collect();
    json!({
        "TaggedAddresses": tagged, "Meta": pairs_to_json(&line.meta),
        "ID": line.id, "Service": line.name, "Port": line.port, "Address": line.address,
        "Tags": line.tags, "Weights": { "Passing": passing, "Warning": warning },
        "Priority": line.priority, "Locality": line.locality, "Ports": ports,
    })
}

/// Masks the parts of a formatted response that differ between runs.
fn mask_nondeterminism(text: &str, question: &QuestionLine) -> String {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    for line in &mut lines {
        // Drop the server cookie, which depends on the time and a secret.
        if line.starts_with("option 10 ") && line.len() == "option 10 ".len() + 48 {
            line.truncate("option 10 ".len() + 16);
        }
    }
    let is_truncated = |line: &String| line.starts_with("status ") && line.contains(" tc ");
    if question.is_random_subset || lines.iter().any(is_truncated) {
        // The choice of records is random, so compare only how many of each type each section has.
        for line in &mut lines {
            let words: Vec<&str> = line.split(' ').collect();
            if let [section @ ("answer" | "authority" | "additional"), _, _, _, kind, ..] =
                words.as_slice()
            {
                *line = format!("{section} {kind}");
            }
        }
        lines.sort();
    }
    lines.join("\n")
}

/// Masks TTLs, which count down while an answer is cached, and removes the `ask` lines.
fn mask_ttls(text: &str) -> String {
    let hide = |line: &str| {
        let mut words: Vec<&str> = line.split(' ').collect();
        if let [part, _, ttl, "IN", _, ..] = words.as_mut_slice()
            && *part != "question"
        {
            *ttl = "TTL";
        }
        words.join(" ")
    };
    let lines = text.lines().filter(|line| !line.starts_with("ask "));
    lines.map(hide).collect::<Vec<_>>().join("\n")
}

/// Sends `query` over UDP. Returns `None` if the agent ignores it.
pub(crate) fn query_udp(address: SocketAddr, query: &[u8]) -> Option<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(address).unwrap();
    socket.send(query).unwrap();
    // To distinguish an ignored query from a slow one, follow it with a probe that is always
    // answered.
    let probe = [0xff, 0xff, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 1];
    socket.send(&probe).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let mut buffer = vec![0; 65_535];
    let mut answer = None;
    let mut is_probed = false;
    while !is_probed {
        let length = socket.recv(&mut buffer).expect("the probe is answered");
        is_probed = buffer[..2] == probe[..2];
        if !is_probed {
            answer = Some(buffer[..length].to_vec());
        }
    }
    answer
}

/// Sends `query` over UDP and waits for the response.
pub(super) fn query_udp_and_wait(address: SocketAddr, query: &[u8]) -> Vec<u8> {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(address).unwrap();
    socket.send(query).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let mut buffer = vec![0; 65_535];
    let length = socket.recv(&mut buffer).expect("the query is answered");
    buffer[..length].to_vec()
}

/// Sends `query` over a new TCP connection. Returns `None` if the agent ignores it.
pub(super) fn query_tcp(address: SocketAddr, query: &[u8]) -> Option<Vec<u8>> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let length = u16::try_from(query.len()).unwrap();
    stream.write_all(&length.to_be_bytes()).unwrap();
    stream.write_all(query).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let mut answer = Vec::new();
    match stream.read_to_end(&mut answer) {
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
        Err(error) => panic!("over TCP: {error}"),
    }
    answer.get(2..).filter(|answer| !answer.is_empty()).map(<[u8]>::to_vec)
}
