//! Canonical Value → Config: what each key means, and what keys mean together.

mod dns;

mod forward;

mod autopilot;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::limits::{CHECK_OUTPUT_SETTING_MAX, KV_VALUE_SETTING_MAX, TXN_SETTING_MAX};
use lictor_base::model::meta;
use lictor_base::model::name::{CheckId, Datacenter, NodeName, ServiceId};

use crate::acl;
use crate::check::{self, CheckContext};
use crate::config::Config;
use crate::encryption;
use crate::fault::{ConfigError, SourceLocation};
use crate::http;
use crate::join;
use crate::log;
use crate::network;
use crate::page;
use crate::primary;
use crate::read::{self, Notes};
use crate::service;
use crate::settings::Settings;
use crate::telemetry;
use crate::tls;
use crate::value::Value;
use crate::watch;

/// Reads a merged document. What is wrong is noted.
pub(crate) fn config(notes: &mut Notes, dev: bool, root: &Value) -> Config {
    let mut config = Config { settings: Settings::read(Some(root)), ..Config::new(dev) };
    identity(notes, root, &mut config);
    network::read(notes, root, &mut config);
    config.dns = dns::settings(notes, root);
    config.dns_access = dns::access(notes, root);
    dns::domains(notes, root, &mut config);
    config.dns_primary = primary::settings(notes, root, &config);
    config.forward = forward::settings(notes, root);
    forward::apart(notes, root, &config);
    config.acl = acl::settings(notes, root);
    config.encryption = encryption::settings(notes, root);
    config.tls = tls::settings(notes, root, &mut config.ports);
    config.autopilot = autopilot::settings(notes, root);
    http::read(notes, root, &mut config);
    page::read(notes, root, &mut config.page);
    behaviour(notes, root, &mut config);
    bounds(notes, root, &mut config);
    config.prometheus_retention_time = telemetry::prometheus_retention_time(notes, root);
    config.metric_names = telemetry::metric_names(notes, root);
    config.statsd = telemetry::statsd(root);
    definitions(notes, root, &mut config);
    config.watches = watch::definitions(notes, root);
    together(notes, root, &mut config);
    config
}

fn identity(notes: &mut Notes, root: &Value, config: &mut Config) {
    set(&mut config.server, read::flag(root, "server"));
    set(&mut config.bootstrap, read::flag(root, "bootstrap"));
    let read_replica = read::flag(root, "read_replica").or(read::flag(root, "non_voting_server"));
    set(&mut config.read_replica, read_replica);
    match read::integer(root, "bootstrap_expect") {
        Some(number) if number < 0 => {
            let text = format!(
                "bootstrap_expect cannot be {number}. Must be greater than or equal to zero"
            );
            notes.problem(ConfigError::at(read::place(root, "bootstrap_expect"), text), "");
        }
        number => config.bootstrap_expect = number.and_then(|n| u32::try_from(n).ok()).unwrap_or(0),
    }
    datacenter(notes, root, config);
    let node_name = read::text(root, "node_name");
    if !node_name.is_empty() {
        match NodeName::new(node_name) {
            Ok(name) => {
                if !name.is_dns_name() {
                    let text = format!(
                        "node `{name}` cannot be found by DNS: between dots, a name has 1 to 63 bytes"
                    );
                    notes.warn(read::place(root, "node_name"), text);
                }
                config.node_name = Some(name);
            }
            Err(fault) => note(notes, root, "node_name", &fault.to_string()),
        }
    }
    let node_id = read::text(root, "node_id");
    if !node_id.is_empty() {
        match uuid::Uuid::try_parse(node_id) {
            Ok(id) if node_id.len() == UUID_CHARS => config.node_id = Some(id.to_string()),
            _ => note(notes, root, "node_id", &format!("`{node_id}` is no UUID of 36 characters")),
        }
    }
    match meta::parse(read::map(root, "node_meta")) {
        Ok(meta) => config.node_meta = meta,
        Err(fault) => note(notes, root, "node_meta", &format!("node_meta invalid: {fault}")),
    }
}

fn datacenter(notes: &mut Notes, root: &Value, config: &mut Config) {
    let Some(stated) = root.entry("datacenter").and_then(read::own_text) else { return };
    // Consul folds it, and refuses what no DNS name could carry.
    let folded = stated.to_lowercase();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    match Datacenter::new(&folded) {
        Ok(datacenter) if folded.bytes().all(is_plain) => config.datacenter = datacenter,
        _ if folded.is_empty() => note(notes, root, "datacenter", "datacenter cannot be empty"),
        _ => {
            let text = format!("datacenter cannot be {folded:?}. Please use only [a-z0-9-_]");
            note(notes, root, "datacenter", &text);
        }
    }
}

fn behaviour(notes: &mut Notes, root: &Value, config: &mut Config) {
    config.data_dir = path(root, "data_dir");
    log::settings(notes, root, &mut config.log);
    // Servers stay members when they are stopped, for they come back; Consul's defaults.
    config.leave_on_terminate = !config.server;
    config.skip_leave_on_interrupt = config.server;
    set(&mut config.leave_on_terminate, read::flag(root, "leave_on_terminate"));
    set(&mut config.skip_leave_on_interrupt, read::flag(root, "skip_leave_on_interrupt"));
}

fn bounds(notes: &mut Notes, root: &Value, config: &mut Config) {
    set(&mut config.session_ttl_min, positive(notes, root, "session_ttl_min"));
    set(&mut config.default_query_time, positive(notes, root, "default_query_time"));
    set(&mut config.max_query_time, positive(notes, root, "max_query_time"));
    let size = read::bounded(notes, root, "check_output_max_size", 1..=CHECK_OUTPUT_SETTING_MAX);
    set(&mut config.check_output_max_size, size.and_then(|size| usize::try_from(size).ok()));
    let Some(limits) = root.entry("limits") else { return };
    for (key, setting) in [
        ("http_max_conns_per_client", &mut config.limits.http_max_conns_per_client),
        ("rpc_max_conns_per_client", &mut config.limits.rpc_max_conns_per_client),
    ] {
        let connections = read::bounded(notes, limits, key, 0..=i64::from(u32::MAX));
        set(setting, connections.and_then(|number| u32::try_from(number).ok()));
    }
    let size = read::bounded(notes, limits, "kv_max_value_size", 1..=KV_VALUE_SETTING_MAX);
    set(&mut config.limits.kv_max_value_size, size.and_then(|size| usize::try_from(size).ok()));
    let size = read::bounded(notes, limits, "txn_max_req_len", 1..=TXN_SETTING_MAX);
    set(&mut config.limits.txn_max_req_len, size.and_then(|size| usize::try_from(size).ok()));
}

fn definitions(notes: &mut Notes, root: &Value, config: &mut Config) {
    let mut service_places: BTreeMap<ServiceId, SourceLocation> = BTreeMap::new();
    let mut check_places: BTreeMap<CheckId, SourceLocation> = BTreeMap::new();
    for item in read::items(root, "services") {
        let Some(definition) = service::service(notes, item) else { continue };
        let before = service_places.insert(definition.id.clone(), item.place.clone());
        let kind = format!("service `{}`", definition.id);
        is_first(notes, &kind, before.as_ref(), &item.place);
        for check in &definition.checks {
            let before = check_places.insert(check.id.clone(), item.place.clone());
            // Twice in one service was noted already.
            let before = before.filter(|place| *place != item.place);
            is_first(notes, &format!("check `{}`", check.id), before.as_ref(), &item.place);
            may_run(notes, config, check, &item.place);
        }
        config.services.push(definition);
    }
    for item in read::items(root, "checks") {
        let Some(definition) = check::check(notes, item, &CheckContext::Stated) else { continue };
        let before = check_places.insert(definition.id.clone(), item.place.clone());
        is_first(notes, &format!("check `{}`", definition.id), before.as_ref(), &item.place);
        may_run(notes, config, &definition, &item.place);
        if let Some(id) = &definition.service_id
            && !service_places.contains_key(id.folded())
        {
            // It may have been registered over HTTP, and be kept.
            let text =
                format!("check `{}` is about service `{id}`, which no file defines", definition.id);
            notes.warn(read::place(item, "service_id"), text);
        }
        config.checks.push(definition);
    }
    share_checks(&mut config.services, &mut config.checks);
}

/// Notes a check that runs a program where none may run. The file alone is right: a flag of the agent may allow it.
fn may_run(notes: &mut Notes, config: &Config, check: &CheckDefinition, place: &SourceLocation) {
    let is_allowed =
        config.settings.enable_script_checks || config.settings.enable_local_script_checks;
    if is_allowed || !check.probe.runs_user_program() {
        return;
    }
    let of_service =
        check.service_id.as_ref().map(|id| format!(" of service `{id}`")).unwrap_or_default();
    let text = format!(
        "check `{}`{of_service} runs a program, and scripts are disabled on this agent",
        check.id
    );
    let hint = "set `enable_local_script_checks` to true, which lets files define such checks";
    notes.disabled.push(ConfigError::at(place, text).with_hint(hint));
}

/// Notes an id that was stated before.
fn is_first(
    notes: &mut Notes,
    kind: &str,
    before: Option<&SourceLocation>,
    place: &SourceLocation,
) {
    if let Some(before) = before {
        let text = format!("{kind} is defined twice, first at {before}");
        let fault = ConfigError::at(place, text).with_hint("give each an `id` of its own");
        notes.problem(fault, "");
    }
}

/// Moves the checks that name a service to it, so that a service and its checks come and go together.
fn share_checks(services: &mut [ServiceDefinition], checks: &mut Vec<CheckDefinition>) {
    let mut by_id: BTreeMap<ServiceId, Vec<CheckDefinition>> = BTreeMap::new();
    let mut rest = Vec::with_capacity(checks.len());
    for check in checks.drain(..) {
        match check.service_id.clone() {
            Some(id) => by_id.entry(id).or_default().push(check),
            None => rest.push(check),
        }
    }
    for service in services {
        service.checks.extend(by_id.remove(&service.id).unwrap_or_default());
    }
    rest.extend(by_id.into_values().flatten());
    *checks = rest;
}

/// What keys mean together; the texts are Consul's.
fn together(notes: &mut Notes, root: &Value, config: &mut Config) {
    servers(notes, root, config);
    if config.max_query_time < config.default_query_time {
        let text = "`default_query_time` is longer than `max_query_time`";
        let hint = "a blocking query never waits longer than `max_query_time`";
        notes.problem(stated_at(root, "default_query_time", text).with_hint(hint), "");
    }
    if config.dev {
        config.bootstrap = config.server;
        // Whatever a file says: `-dev` keeps nothing on disk.
        config.data_dir = None;
        if config.settings.import_dir.is_some() {
            notes.warn(read::place(root, "import_dir"), "`import_dir` has no effect with `-dev`");
        }
    }
}

/// What a cluster begins with.
fn servers(notes: &mut Notes, root: &Value, config: &mut Config) {
    let expect = config.bootstrap_expect;
    if config.data_dir.is_none() && !config.dev {
        let fault = stated_at(root, "data_dir", "data_dir cannot be empty");
        let hint = "set `data_dir` or `-data-dir`, or use `-dev`, which keeps nothing on disk";
        notes.missing.push(fault.with_hint(hint));
    }
    let bootstrap = read::flag(root, "bootstrap").unwrap_or(false);
    if bootstrap && 1 < expect {
        let text = "'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive";
        notes.problem(stated_at(root, "bootstrap", text).with_hint("keep `bootstrap_expect`"), "");
    } else if (bootstrap || 0 < expect) && !config.server {
        let (key, text) = if bootstrap {
            ("bootstrap", "'bootstrap = true' requires 'server = true'")
        } else {
            ("bootstrap_expect", "'bootstrap_expect > 0' requires 'server = true'")
        };
        let fault = stated_at(root, key, text).with_hint("set `server`");
        match read::flag(root, "server") {
            Some(_) => notes.problem(fault, ""),
            None => notes.missing.push(fault),
        }
    }
    if config.dev && 0 < expect {
        let text = "'bootstrap_expect > 0' not allowed in dev mode";
        notes.problem(
            stated_at(root, "bootstrap_expect", text).with_hint("leave one of them out"),
            "",
        );
    }
    if expect == 1 {
        // Waiting for one server is not waiting.
        config.bootstrap = true;
    }
    if let Some(performance) = root.entry("performance")
        && let Some(stated) = read::integer(performance, "raft_multiplier")
    {
        let used = stated.clamp(1, RAFT_MULTIPLIER_MAX);
        // 0 asks for the default.
        if !(0..=RAFT_MULTIPLIER_MAX).contains(&stated) {
            let text = format!(
                "`raft_multiplier` is {stated}, taken for {used}: it goes from 1 to {RAFT_MULTIPLIER_MAX}"
            );
            notes.warn(read::place(performance, "raft_multiplier"), text);
        }
        set(&mut config.raft_multiplier, u32::try_from(used).ok());
    }
    config.join = join::settings(notes, root, config.bootstrap || config.dev);
    config.join_wan = join::settings_wan(notes, root);
    if 1 < expect && expect.is_multiple_of(2) {
        let text = format!(
            "bootstrap_expect = {expect}: an even number of servers survives no more failures than one less"
        );
        notes.warn(read::place(root, "bootstrap_expect"), text);
    }
}

/// A fault at a key, or of all sources together where nobody states the key.
fn stated_at(root: &Value, key: &str, text: &str) -> ConfigError {
    root.entry(key).map_or_else(
        || ConfigError::without_location(text),
        |value| ConfigError::at(&value.place, text),
    )
}

/// Notes a fault at a key.
pub(crate) fn note(notes: &mut Notes, object: &Value, key: &str, text: &str) {
    notes.problem(ConfigError::at(read::place(object, key), text), "");
}

/// Replaces a default by what is stated.
pub(crate) fn set<T>(field: &mut T, stated: Option<T>) {
    if let Some(stated) = stated {
        *field = stated;
    }
}

fn path(root: &Value, key: &str) -> Option<PathBuf> {
    let text = read::text(root, key);
    (!text.is_empty()).then(|| PathBuf::from(text))
}

fn positive(notes: &mut Notes, root: &Value, key: &str) -> Option<Duration> {
    let duration = read::duration(root, key)?;
    if duration.is_zero() {
        note(notes, root, key, &format!("`{key}` must be longer than 0"));
    }
    Some(duration)
}

/// Characters of a UUID with its hyphens.
const UUID_CHARS: usize = 36;

/// The largest `raft_multiplier`, as in Consul.
const RAFT_MULTIPLIER_MAX: i64 = 10;
