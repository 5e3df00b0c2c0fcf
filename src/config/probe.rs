//! Canonical Value ⇄ Probe: the keys that state each kind of check, how they are read, and how they are written.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::definition::{Probe, ProbeTiming, ProbeTls};
use lictor_base::model::limits::{
    CHECK_INTERVAL_MIN_MS, KEY_PRINTED_CHARS_MAX, UNIT_NAME_BYTES_MAX,
};
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::redact::HIDDEN;
use lictor_base::model::time::GoDuration;
use serde_json::{Value as Json, json};

use crate::fault::ConfigError;
use crate::keys::{ignored, works};
use crate::read::{self, Notes};
use crate::schema::{Author, Naming, Table, Type};
use crate::value::{Kind, Value};

/// Reads what a check does. What is wrong is noted; `None` where it does nothing.
pub(crate) fn probe(notes: &mut Notes, value: &Value) -> Option<Probe> {
    let ttl = read::duration(value, "ttl").filter(|ttl| !ttl.is_zero());
    let interval = read::duration(value, "interval").filter(|interval| !interval.is_zero());
    let script = script(value);
    let alias =
        ["alias_node", "alias_service"].iter().any(|key| !read::text(value, key).is_empty());
    let stated = stated(value, &script);
    let runs = stated.first().copied();

    if let (Some(_), Some(_)) = (ttl, interval) {
        let hint = "a check either waits to be told (`ttl`) or asks by itself (`interval`)";
        invalid(notes, value, "ttl", "Interval and TTL cannot both be specified", hint);
        return None;
    }
    match (runs, alias) {
        (Some(key), _) if interval.is_none() => {
            let text = "Interval must be > 0 for Script, HTTP, or TCP checks";
            invalid(notes, value, key, text, "set `interval`, as in `interval = \"10s\"`");
            None
        }
        (Some(key), true) => {
            let hint = "an alias runs nothing";
            invalid(notes, value, key, "Interval cannot be set for Alias checks", hint);
            None
        }
        (None, true) if ttl.is_some() => {
            let hint = "an alias is never told anything";
            invalid(notes, value, "ttl", "TTL must be not be set for Alias checks", hint);
            None
        }
        (None, true) => alias_probe(notes, value),
        (None, false) => {
            if ttl.is_none() {
                let hint = "a check needs one of `ttl`, `http`, `tcp`, `udp`, `grpc`, `h2ping`, \
                            `args`, `os_service` or an alias";
                invalid(notes, value, "ttl", "TTL must be > 0 for TTL checks", hint);
            }
            ttl.map(|ttl| Probe::Ttl { ttl })
        }
        (Some(key), false) => {
            if 1 < stated.len() && notes.author == Author::Operator {
                let text =
                    format!("the check states several of {}; `{key}` counts", stated.join(", "));
                notes.warn(&value.place, text);
            }
            timed_probe(notes, value, key, interval.unwrap_or_default(), script)
        }
    }
}

/// The keys that name what a check does by the clock; the first one counts, in Consul's order.
fn stated(value: &Value, script: &[String]) -> Vec<&'static str> {
    let is_stated = |key: &str| match key {
        // In a container, `args` says what is done there.
        "args" => !script.is_empty() && read::text(value, "docker_container_id").is_empty(),
        key => !read::text(value, key).is_empty(),
    };
    TIMED_KEYS.into_iter().filter(|key| is_stated(key)).collect()
}

fn alias_probe(notes: &mut Notes, value: &Value) -> Option<Probe> {
    let node = read::text(value, "alias_node");
    let service = read::text(value, "alias_service");
    let node = (!node.is_empty()).then(|| NodeName::new(node)).transpose();
    let service = (!service.is_empty()).then(|| ServiceId::new(service)).transpose();
    match (node, service) {
        (Ok(node), Ok(service)) => Some(Probe::Alias { node, service }),
        (Err(fault), _) => {
            invalid(notes, value, "alias_node", &fault.to_string(), "name a node of the catalog");
            None
        }
        (_, Err(fault)) => {
            invalid(notes, value, "alias_service", &fault.to_string(), "state a service's id");
            None
        }
    }
}

/// A probe that runs by the clock, of the kind that `key` names.
fn timed_probe(
    notes: &mut Notes,
    value: &Value,
    key: &str,
    interval: Duration,
    script: Vec<String>,
) -> Option<Probe> {
    let timing = timing(notes, value, key, interval);
    let target = read::text(value, key).to_owned();
    if notes.author == Author::Operator {
        warn_of_target(notes, value, key, &target);
    }
    match key {
        "http" => Some(Probe::Http {
            url: target,
            method: match read::text(value, "method") {
                "" => "GET".to_owned(),
                method => method.to_owned(),
            },
            header: header(value),
            body: read::text(value, "body").to_owned(),
            tls_skip_verify: read::flag(value, "tls_skip_verify").unwrap_or(false),
            tls_server_name: server_name(value),
            disable_redirects: read::flag(value, "disable_redirects").unwrap_or(false),
            timing,
        }),
        "tcp" => {
            Some(Probe::Tcp { address: target, tls: tls(value, "tcp_use_tls", false), timing })
        }
        "udp" => Some(Probe::Udp { address: target, timing }),
        "grpc" => {
            let (address, service) = target.split_once('/').unwrap_or((&target, ""));
            let (address, service) = (address.to_owned(), service.to_owned());
            Some(Probe::Grpc { address, service, tls: tls(value, "grpc_use_tls", false), timing })
        }
        "h2ping" => {
            let tls = tls(value, "h2ping_use_tls", true);
            Some(Probe::H2Ping { address: target, tls, timing })
        }
        "docker_container_id" if script.is_empty() => {
            let hint = "set `args`, as in `args = [\"/bin/check\", \"-x\"]`";
            invalid(notes, value, key, "a check in a container names no program", hint);
            None
        }
        "docker_container_id" => Some(Probe::Docker { container: target, args: script, timing }),
        "os_service" => unit(notes, value, target, timing),
        _ => Some(Probe::Script { args: script, timing }),
    }
}

fn timing(notes: &mut Notes, value: &Value, key: &str, interval: Duration) -> ProbeTiming {
    let interval_min = Duration::from_millis(CHECK_INTERVAL_MIN_MS);
    if interval < interval_min {
        let text = format!("an interval of {} is too short, 1s is used", GoDuration(interval));
        notes.warn(read::place(value, "interval"), text);
    }
    let is_program = matches!(key, "args" | "docker_container_id");
    let timeout_default = if is_program { SCRIPT_TIMEOUT } else { NETWORK_TIMEOUT };
    let timeout = read::duration(value, "timeout").filter(|timeout| !timeout.is_zero());
    ProbeTiming {
        interval: interval.max(interval_min),
        timeout: timeout.unwrap_or(timeout_default),
    }
}

/// How the connection is encrypted, if `key` or what is usual for its kind says so.
fn tls(value: &Value, key: &str, is_usual: bool) -> Option<ProbeTls> {
    read::flag(value, key).unwrap_or(is_usual).then(|| ProbeTls {
        skip_verify: read::flag(value, "tls_skip_verify").unwrap_or(false),
        server_name: server_name(value),
    })
}

fn server_name(value: &Value) -> Option<String> {
    let name = read::text(value, "tls_server_name");
    (!name.is_empty()).then(|| name.to_owned())
}

/// A unit of systemd, whose names have few letters; a pattern of several units is none.
fn unit(notes: &mut Notes, value: &Value, name: String, timing: ProbeTiming) -> Option<Probe> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c);
    if UNIT_NAME_BYTES_MAX < name.len() || !name.chars().all(is_legal) {
        let shown: String = name.chars().take(KEY_PRINTED_CHARS_MAX).collect();
        let text = format!("`{shown}` is no name of a systemd unit");
        let hint = "name one unit, as in `os_service = \"nginx.service\"`";
        invalid(notes, value, "os_service", &text, hint);
        return None;
    }
    Some(Probe::OsService { name, timing })
}

/// Says of a target that it can never be reached; Consul takes it, so it is no fault.
fn warn_of_target(notes: &mut Notes, value: &Value, key: &str, target: &str) {
    let place = read::place(value, key);
    let target = if key == "grpc" { target.split('/').next().unwrap_or_default() } else { target };
    let has_port = target.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let lower = target.to_ascii_lowercase();
    // Without a scheme, `redact` does not recognize the user information.
    let shown =
        target.rsplit_once('@').map_or(target.to_owned(), |(_, host)| format!("{HIDDEN}@{host}"));
    match key {
        "http" if !lower.starts_with("http://") && !lower.starts_with("https://") => {
            notes.warn(
                place,
                format!("`{shown}` is no URL that begins with `http://` or `https://`"),
            );
        }
        "tcp" | "udp" | "h2ping" | "grpc" if !has_port => {
            notes.warn(place, format!("`{shown}` names no port; write `host:port`"));
        }
        _ => {}
    }
    let uses_name = match key {
        "http" | "grpc" | "h2ping" => true,
        "tcp" => read::flag(value, "tcp_use_tls") == Some(true),
        _ => false,
    };
    if !uses_name && server_name(value).is_some() {
        let text = "`tls_server_name` applies only to `http`, `grpc`, `h2ping`, and `tcp` with `tcp_use_tls`";
        notes.warn(read::place(value, "tls_server_name"), text);
    }
}

/// Program and arguments: `args`, or the `script` of Consul before 1.0, which was a shell's.
fn script(value: &Value) -> Vec<String> {
    let args = ["args", "script_args"].map(|key| read::texts(value, key));
    if let Some(args) = args.into_iter().find(|args| !args.is_empty()) {
        return args;
    }
    match (read::text(value, "script"), read::text(value, "shell")) {
        ("", _) => Vec::new(),
        (line, "") => vec!["/bin/sh".to_owned(), "-c".to_owned(), line.to_owned()],
        (line, shell) => vec![shell.to_owned(), "-c".to_owned(), line.to_owned()],
    }
}

fn header(value: &Value) -> BTreeMap<String, Vec<String>> {
    let Some(header) = value.entry("header") else { return BTreeMap::new() };
    let Kind::Object(entries) = &header.kind else { return BTreeMap::new() };
    entries.iter().map(|entry| (entry.key.clone(), read::texts(header, &entry.key))).collect()
}

/// Notes a fault of what a check does; its text is Consul's in both languages.
fn invalid(notes: &mut Notes, value: &Value, key: &str, text: &str, hint: &str) {
    let fault = ConfigError::at(read::place(value, key), text).with_hint(hint);
    notes.problem(fault, format!("Invalid check: {text}"));
}

/// The keys that state a probe in the body of a request, in Consul's spelling.
#[must_use]
pub fn probe_to_json(probe: &Probe) -> Json {
    match probe {
        Probe::Ttl { ttl } => json!({ "TTL": GoDuration(*ttl).to_string() }),
        Probe::Http {
            url,
            method,
            header,
            body,
            tls_skip_verify,
            tls_server_name,
            disable_redirects,
            timing,
        } => {
            let mut body = json!({
                "HTTP": url,
                "Method": method,
                "Header": header,
                "Body": body,
                "TLSSkipVerify": tls_skip_verify,
                "DisableRedirects": disable_redirects,
            });
            if let (Json::Object(map), Some(name)) = (&mut body, tls_server_name) {
                map.insert("TLSServerName".to_owned(), json!(name));
            }
            timed(body, *timing)
        }
        // Only an agent makes these, and only for itself.
        Probe::Maintenance => json!({}),
        Probe::Tcp { address, tls: None, timing } => timed(json!({ "TCP": address }), *timing),
        Probe::Tcp { address, tls, timing } => {
            timed(encrypted(json!({ "TCP": address, "TCPUseTLS": true }), tls.as_ref()), *timing)
        }
        Probe::Udp { address, timing } => timed(json!({ "UDP": address }), *timing),
        Probe::Grpc { address, service, tls, timing } => {
            let slash = if service.is_empty() { "" } else { "/" };
            let target = format!("{address}{slash}{service}");
            let body = json!({ "GRPC": target, "GRPCUseTLS": tls.is_some() });
            timed(encrypted(body, tls.as_ref()), *timing)
        }
        Probe::H2Ping { address, tls, timing } => {
            let body = json!({ "H2PING": address, "H2PingUseTLS": tls.is_some() });
            timed(encrypted(body, tls.as_ref()), *timing)
        }
        Probe::Docker { container, args, timing } => {
            timed(json!({ "DockerContainerID": container, "Args": args }), *timing)
        }
        Probe::OsService { name, timing } => timed(json!({ "OSService": name }), *timing),
        Probe::Script { args, timing } => timed(json!({ "Args": args }), *timing),
        Probe::Alias { node, service } => json!({
            "AliasNode": node.as_ref().map(NodeName::as_str).unwrap_or_default(),
            "AliasService": service.as_ref().map(ServiceId::as_str).unwrap_or_default(),
        }),
    }
}

fn encrypted(mut body: Json, tls: Option<&ProbeTls>) -> Json {
    if let (Json::Object(map), Some(tls)) = (&mut body, tls) {
        map.insert("TLSSkipVerify".to_owned(), json!(tls.skip_verify));
        // Stated only where it is: older agents do not know it.
        if let Some(name) = &tls.server_name {
            map.insert("TLSServerName".to_owned(), json!(name));
        }
    }
    body
}

fn timed(mut body: Json, timing: ProbeTiming) -> Json {
    if let Json::Object(map) = &mut body {
        map.insert("Interval".to_owned(), json!(GoDuration(timing.interval).to_string()));
        map.insert("Timeout".to_owned(), json!(GoDuration(timing.timeout).to_string()));
    }
    body
}

/// The keys of a check, in files and in HTTP bodies.
pub(crate) static CHECK: Table = Table {
    naming: Naming::Loose,
    keys: &[
        works("id", Type::Text),
        works("check_id", Type::Text),
        works("name", Type::Text),
        works("notes", Type::Text),
        works("service_id", Type::Text),
        works("token", Type::Text),
        works("status", Type::Text),
        works("args", Type::Texts),
        works("script_args", Type::Texts),
        works("script", Type::Text),
        works("shell", Type::Text),
        works("http", Type::Text),
        works("header", Type::MapOfTexts),
        works("method", Type::Text),
        works("body", Type::Text),
        works("disable_redirects", Type::Bool),
        works("tls_skip_verify", Type::Bool),
        works("tls_server_name", Type::Text),
        works("tcp", Type::Text),
        works("tcp_use_tls", Type::Bool),
        works("udp", Type::Text),
        works("ttl", Type::Duration),
        works("interval", Type::Duration),
        works("timeout", Type::Duration),
        works("alias_node", Type::Text),
        works("alias_service", Type::Text),
        works("success_before_passing", Type::Integer),
        works("failures_before_warning", Type::Integer),
        works("failures_before_critical", Type::Integer),
        works("output_max_size", Type::Integer),
        works("deregister_critical_service_after", Type::Duration),
        works("docker_container_id", Type::Text),
        works("grpc", Type::Text),
        works("grpc_use_tls", Type::Bool),
        works("h2ping", Type::Text),
        works("h2ping_use_tls", Type::Bool),
        works("os_service", Type::Text),
        ignored("namespace"),
        ignored("partition"),
        ignored("proxy_http"),
        ignored("proxy_grpc"),
        ignored("exposed_port"),
    ],
};

/// The keys that name what a check does by the clock, in the order in which Consul looks at them.
const TIMED_KEYS: [&str; 8] =
    ["http", "tcp", "udp", "grpc", "docker_container_id", "args", "h2ping", "os_service"];

/// How long a request or connection may take where no timeout is stated.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a program may take where no timeout is stated.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);
