//! Reads a `Probe` from the keys of a check definition, and serializes it back to JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::definition::{Probe, ProbeTiming, ProbeTls};
use lictor_base::model::limits::{
    CHECK_INTERVAL_MIN_MS, KEY_PRINTED_CHARS_MAX, UNIT_NAME_BYTES_MAX,
};
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::time::GoDuration;
use lictor_base::util::redact::HIDDEN;
use serde_json::{Value as Json, json};

use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::schema::keys::{discarded_key, supported_key};
use crate::schema::{InputOrigin, KeyMatching, Schema, SchemaType, ignore_reason as reason};
use crate::syntax::value::{ConfigValue, ValueKind};

/// Reads a check's probe, reporting errors to `diagnostics`. Returns `None` if there is no valid
/// probe.
pub(crate) fn read_probe(diagnostics: &mut Diagnostics, value: &ConfigValue) -> Option<Probe> {
    let ttl = read::get_duration(value, "ttl").filter(|ttl| !ttl.is_zero());
    let interval = read::get_duration(value, "interval").filter(|interval| !interval.is_zero());
    let script = read_script_args(value);
    let alias =
        ["alias_node", "alias_service"].iter().any(|key| !read::get_str(value, key).is_empty());
    let probe_keys = configured_check_type_keys(value, &script);
    let probe_key = probe_keys.first().copied();

    if let (Some(_), Some(_)) = (ttl, interval) {
        let hint =
            "a check either waits for status updates (`ttl`) or probes periodically (`interval`)";
        report_invalid_check(
            diagnostics,
            value,
            "ttl",
            "Interval and TTL cannot both be specified",
            hint,
        );
        return None;
    }
    match (probe_key, alias) {
        (Some(key), _) if interval.is_none() => {
            let text = "Interval must be > 0 for Script, HTTP, or TCP checks";
            report_invalid_check(
                diagnostics,
                value,
                key,
                text,
                "set `interval`, as in `interval = \"10s\"`",
            );
            None
        }
        (Some(key), true) => {
            let hint = "an alias check does not run a probe";
            report_invalid_check(
                diagnostics,
                value,
                key,
                "Interval cannot be set for Alias checks",
                hint,
            );
            None
        }
        (None, true) if ttl.is_some() => {
            let hint = "an alias check does not receive status updates";
            report_invalid_check(
                diagnostics,
                value,
                "ttl",
                "TTL must be not be set for Alias checks",
                hint,
            );
            None
        }
        (None, true) => read_alias_probe(diagnostics, value),
        (None, false) => {
            if ttl.is_none() {
                let hint = "a check needs one of `ttl`, `http`, `tcp`, `udp`, `grpc`, `h2ping`, \
                            `args`, `os_service` or an alias";
                report_invalid_check(
                    diagnostics,
                    value,
                    "ttl",
                    "TTL must be > 0 for TTL checks",
                    hint,
                );
            }
            ttl.map(|ttl| Probe::Ttl { ttl })
        }
        (Some(key), false) => {
            if 1 < probe_keys.len() && diagnostics.origin == InputOrigin::Operator {
                let text = format!(
                    "the check sets more than one of {}; `{key}` is used",
                    probe_keys.join(", ")
                );
                diagnostics.warn(&value.location, text);
            }
            read_interval_probe(diagnostics, value, key, interval.unwrap_or_default(), script)
        }
    }
}

/// Returns the keys of periodic probes, such as `http` or `tcp`, that the check sets, in Consul's
/// order of precedence.
fn configured_check_type_keys(value: &ConfigValue, script: &[String]) -> Vec<&'static str> {
    let is_set = |key: &str| match key {
        // In a Docker check, `args` is the command to run in the container, not a script probe.
        "args" => !script.is_empty() && read::get_str(value, "docker_container_id").is_empty(),
        key => !read::get_str(value, key).is_empty(),
    };
    INTERVAL_PROBE_KEYS.into_iter().filter(|key| is_set(key)).collect()
}

fn read_alias_probe(diagnostics: &mut Diagnostics, value: &ConfigValue) -> Option<Probe> {
    let node = read::get_str(value, "alias_node");
    let service = read::get_str(value, "alias_service");
    let node = (!node.is_empty()).then(|| NodeName::new(node)).transpose();
    let service = (!service.is_empty()).then(|| ServiceId::new(service)).transpose();
    match (node, service) {
        (Ok(node), Ok(service)) => Some(Probe::Alias { node, service }),
        (Err(error), _) => {
            report_invalid_check(
                diagnostics,
                value,
                "alias_node",
                &error.to_string(),
                "use the name of a node in the catalog",
            );
            None
        }
        (_, Err(error)) => {
            report_invalid_check(
                diagnostics,
                value,
                "alias_service",
                &error.to_string(),
                "use the id of a service",
            );
            None
        }
    }
}

/// Reads the periodic probe of the kind selected by `key`.
fn read_interval_probe(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    key: &str,
    interval: Duration,
    script: Vec<String>,
) -> Option<Probe> {
    let timing = read_probe_timing(diagnostics, value, key, interval);
    let target = read::get_str(value, key).to_owned();
    if diagnostics.origin == InputOrigin::Operator {
        warn_if_invalid_target(diagnostics, value, key, &target);
    }
    match key {
        "http" => Some(Probe::Http {
            url: target,
            method: match read::get_str(value, "method") {
                "" => "GET".to_owned(),
                method => method.to_owned(),
            },
            header: read_headers(value),
            body: read::get_str(value, "body").to_owned(),
            tls_skip_verify: read::get_bool(value, "tls_skip_verify").unwrap_or(false),
            tls_server_name: read_tls_server_name(value),
            disable_redirects: read::get_bool(value, "disable_redirects").unwrap_or(false),
            stays_at_origin: false,
            timing,
        }),
        "tcp" => Some(Probe::Tcp {
            address: target,
            tls: read_probe_tls(value, "tcp_use_tls", false),
            timing,
        }),
        "udp" => Some(Probe::Udp { address: target, timing }),
        "grpc" => {
            let (address, service) = target.split_once('/').unwrap_or((&target, ""));
            let address = address.to_owned();
            let service = service.to_owned();
            Some(Probe::Grpc {
                address,
                service,
                tls: read_probe_tls(value, "grpc_use_tls", false),
                timing,
            })
        }
        "h2ping" => {
            let tls = read_probe_tls(value, "h2ping_use_tls", true);
            Some(Probe::H2Ping { address: target, tls, timing })
        }
        "docker_container_id" if script.is_empty() => {
            let hint = "set `args`, as in `args = [\"/bin/check\", \"-x\"]`";
            report_invalid_check(
                diagnostics,
                value,
                key,
                "a Docker check needs a command to run",
                hint,
            );
            None
        }
        "docker_container_id" => Some(Probe::Docker { container: target, args: script, timing }),
        "os_service" => build_systemd_unit_probe(diagnostics, value, target, timing),
        _ => Some(Probe::Script { args: script, timing }),
    }
}

fn read_probe_timing(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    key: &str,
    interval: Duration,
) -> ProbeTiming {
    let interval_min = Duration::from_millis(CHECK_INTERVAL_MIN_MS);
    if interval < interval_min {
        let text = format!("an interval of {} is too short, 1s is used", GoDuration(interval));
        diagnostics.warn(read::key_location(value, "interval"), text);
    }
    let is_program = matches!(key, "args" | "docker_container_id");
    let timeout_default = if is_program { SCRIPT_TIMEOUT } else { NETWORK_TIMEOUT };
    let timeout = read::get_duration(value, "timeout").filter(|timeout| !timeout.is_zero());
    ProbeTiming {
        interval: interval.max(interval_min),
        timeout: timeout.unwrap_or(timeout_default),
    }
}

/// Returns the probe's TLS settings if `key` enables TLS. An unset key means `default_enabled`.
fn read_probe_tls(value: &ConfigValue, key: &str, default_enabled: bool) -> Option<ProbeTls> {
    read::get_bool(value, key).unwrap_or(default_enabled).then(|| ProbeTls {
        skip_verify: read::get_bool(value, "tls_skip_verify").unwrap_or(false),
        server_name: read_tls_server_name(value),
    })
}

fn read_tls_server_name(value: &ConfigValue) -> Option<String> {
    let name = read::get_str(value, "tls_server_name");
    (!name.is_empty()).then(|| name.to_owned())
}

/// Builds a systemd unit probe. Rejects characters that are invalid in unit names, which also rules
/// out glob patterns.
fn build_systemd_unit_probe(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    name: String,
    timing: ProbeTiming,
) -> Option<Probe> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c);
    if UNIT_NAME_BYTES_MAX < name.len() || !name.chars().all(is_legal) {
        let displayed: String = name.chars().take(KEY_PRINTED_CHARS_MAX).collect();
        let text = format!("`{displayed}` is not a valid systemd unit name");
        let hint = "specify a single unit, as in `os_service = \"nginx.service\"`";
        report_invalid_check(diagnostics, value, "os_service", &text, hint);
        return None;
    }
    Some(Probe::OsService { name, timing })
}

/// Warns about a check address that cannot work, such as an `http` value that is not a URL. This is
/// not an error, because Consul accepts such checks.
fn warn_if_invalid_target(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    key: &str,
    target: &str,
) {
    let location = read::key_location(value, key);
    let is_url = target.contains("://");
    let target = if key == "grpc" { target.split('/').next().unwrap_or_default() } else { target };
    let has_port = target.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let lower = target.to_ascii_lowercase();
    // Hide `user:password@` in the warning here, because the general `redact` function only
    // recognizes it after a URL scheme such as `http://`.
    let displayed =
        target.rsplit_once('@').map_or(target.to_owned(), |(_, host)| format!("{HIDDEN}@{host}"));
    match key {
        "http" if !lower.starts_with("http://") && !lower.starts_with("https://") => {
            diagnostics.warn(
                location,
                format!("`{displayed}` is not a URL that starts with `http://` or `https://`"),
            );
        }
        "tcp" | "udp" | "h2ping" | "grpc" if is_url => {
            diagnostics.warn(location, format!("`{key}` does not take a URL; write `host:port`"));
        }
        "tcp" | "udp" | "h2ping" | "grpc" if !has_port => {
            diagnostics.warn(location, format!("`{displayed}` has no port; write `host:port`"));
        }
        _ => {}
    }
    let uses_name = match key {
        "http" | "grpc" | "h2ping" => true,
        "tcp" => read::get_bool(value, "tcp_use_tls") == Some(true),
        _ => false,
    };
    if !uses_name && read_tls_server_name(value).is_some() {
        let text = "`tls_server_name` applies only to `http`, `grpc`, `h2ping`, and `tcp` with `tcp_use_tls`";
        diagnostics.warn(read::key_location(value, "tls_server_name"), text);
    }
}

/// Returns the command to run: `args`, or the legacy `script` (before Consul 1.0) wrapped in a
/// shell.
fn read_script_args(value: &ConfigValue) -> Vec<String> {
    let args = ["args", "script_args"].map(|key| read::get_strings(value, key));
    if let Some(args) = args.into_iter().find(|args| !args.is_empty()) {
        return args;
    }
    match (read::get_str(value, "script"), read::get_str(value, "shell")) {
        ("", _) => Vec::new(),
        (line, "") => vec!["/bin/sh".to_owned(), "-c".to_owned(), line.to_owned()],
        (line, shell) => vec![shell.to_owned(), "-c".to_owned(), line.to_owned()],
    }
}

fn read_headers(value: &ConfigValue) -> BTreeMap<String, Vec<String>> {
    let Some(header) = value.get("header") else { return BTreeMap::new() };
    let ValueKind::Object(entries) = &header.kind else { return BTreeMap::new() };
    entries.iter().map(|entry| (entry.key.clone(), read::get_strings(header, &entry.key))).collect()
}

/// Reports an invalid probe, using the same message for configuration files and API clients.
fn report_invalid_check(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    key: &str,
    text: &str,
    hint: &str,
) {
    let error = ConfigError::at(read::key_location(value, key), text).with_hint(hint);
    diagnostics.report(error, format!("Invalid check: {text}"));
}

/// Serializes a probe as the fields of a registration request, in Consul's spelling.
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
            stays_at_origin: _,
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
            with_timing_fields(body, *timing)
        }
        // Only the agent creates these checks, and only for itself.
        Probe::Maintenance | Probe::Container => json!({}),
        Probe::Tcp { address, tls: None, timing } => {
            with_timing_fields(json!({ "TCP": address }), *timing)
        }
        Probe::Tcp { address, tls, timing } => with_timing_fields(
            with_tls_fields(json!({ "TCP": address, "TCPUseTLS": true }), tls.as_ref()),
            *timing,
        ),
        Probe::Udp { address, timing } => with_timing_fields(json!({ "UDP": address }), *timing),
        Probe::Grpc { address, service, tls, timing } => {
            let slash = if service.is_empty() { "" } else { "/" };
            let target = format!("{address}{slash}{service}");
            let body = json!({ "GRPC": target, "GRPCUseTLS": tls.is_some() });
            with_timing_fields(with_tls_fields(body, tls.as_ref()), *timing)
        }
        Probe::H2Ping { address, tls, timing } => {
            let body = json!({ "H2PING": address, "H2PingUseTLS": tls.is_some() });
            with_timing_fields(with_tls_fields(body, tls.as_ref()), *timing)
        }
        Probe::Docker { container, args, timing } => {
            with_timing_fields(json!({ "DockerContainerID": container, "Args": args }), *timing)
        }
        Probe::OsService { name, timing } => {
            with_timing_fields(json!({ "OSService": name }), *timing)
        }
        Probe::Script { args, timing } => with_timing_fields(json!({ "Args": args }), *timing),
        Probe::Alias { node, service } => json!({
            "AliasNode": node.as_ref().map_or_default(NodeName::as_str),
            "AliasService": service.as_ref().map_or_default(ServiceId::as_str),
        }),
    }
}

fn with_tls_fields(mut body: Json, tls: Option<&ProbeTls>) -> Json {
    if let (Json::Object(map), Some(tls)) = (&mut body, tls) {
        map.insert("TLSSkipVerify".to_owned(), json!(tls.skip_verify));
        // Omit the field when unset, because Consul 1.8.7 rejects it.
        if let Some(name) = &tls.server_name {
            map.insert("TLSServerName".to_owned(), json!(name));
        }
    }
    body
}

fn with_timing_fields(mut body: Json, timing: ProbeTiming) -> Json {
    if let Json::Object(map) = &mut body {
        map.insert("Interval".to_owned(), json!(GoDuration(timing.interval).to_string()));
        map.insert("Timeout".to_owned(), json!(GoDuration(timing.timeout).to_string()));
    }
    body
}

/// The schema of a check definition, for both files and HTTP bodies.
pub(crate) static CHECK_SCHEMA: Schema = Schema {
    matching: KeyMatching::Loose,
    keys: &[
        supported_key("id", SchemaType::Text),
        supported_key("check_id", SchemaType::Text),
        supported_key("name", SchemaType::Text),
        supported_key("notes", SchemaType::Text),
        supported_key("service_id", SchemaType::Text),
        supported_key("token", SchemaType::Text),
        supported_key("status", SchemaType::Text),
        supported_key("args", SchemaType::Texts),
        supported_key("script_args", SchemaType::Texts),
        supported_key("script", SchemaType::Text),
        supported_key("shell", SchemaType::Text),
        supported_key("http", SchemaType::Text),
        supported_key("header", SchemaType::MapOfTexts),
        supported_key("method", SchemaType::Text),
        supported_key("body", SchemaType::Text),
        supported_key("disable_redirects", SchemaType::Bool),
        supported_key("tls_skip_verify", SchemaType::Bool),
        supported_key("tls_server_name", SchemaType::Text),
        supported_key("tcp", SchemaType::Text),
        supported_key("tcp_use_tls", SchemaType::Bool),
        supported_key("udp", SchemaType::Text),
        supported_key("ttl", SchemaType::Duration),
        supported_key("interval", SchemaType::Duration),
        supported_key("timeout", SchemaType::Duration),
        supported_key("alias_node", SchemaType::Text),
        supported_key("alias_service", SchemaType::Text),
        supported_key("success_before_passing", SchemaType::Integer),
        supported_key("failures_before_warning", SchemaType::Integer),
        supported_key("failures_before_critical", SchemaType::Integer),
        supported_key("output_max_size", SchemaType::Integer),
        supported_key("deregister_critical_service_after", SchemaType::Duration),
        supported_key("docker_container_id", SchemaType::Text),
        supported_key("grpc", SchemaType::Text),
        supported_key("grpc_use_tls", SchemaType::Bool),
        supported_key("h2ping", SchemaType::Text),
        supported_key("h2ping_use_tls", SchemaType::Bool),
        supported_key("os_service", SchemaType::Text),
        discarded_key("namespace", reason::TENANCY),
        discarded_key("partition", reason::TENANCY),
        discarded_key("proxy_http", reason::MESH),
        discarded_key("proxy_grpc", reason::MESH),
        discarded_key("exposed_port", reason::MESH),
    ],
};

/// The keys that select a periodic probe, in Consul's order of precedence.
const INTERVAL_PROBE_KEYS: [&str; 8] =
    ["http", "tcp", "udp", "grpc", "docker_container_id", "args", "h2ping", "os_service"];

/// Default timeout for network probes.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);

/// Default timeout for script and Docker probes.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);
