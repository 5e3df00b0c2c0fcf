//! Builds a `Config` from the merged document and validates combinations of keys.

mod dns;

mod forward;

pub(crate) mod definitions;

mod autopilot;
mod external_checks;

mod failure_timeout;

mod key_history;

pub(crate) mod roles;

use std::path::PathBuf;
use std::time::Duration;

use lictor_base::model::config::request_rates::{RateLimitMode, RequestRate, RequestRates};
use lictor_base::model::limits::{CHECK_OUTPUT_SETTING_MAX, KV_VALUE_SETTING_MAX, TXN_SETTING_MAX};
use lictor_base::model::meta;
use lictor_base::model::name::{Datacenter, NodeName};

use crate::acl;
use crate::config::Config;
use crate::containers;
use crate::definition::service;
use crate::dns::{primary, signing};
use crate::error::ConfigError;
use crate::kubernetes;
use crate::log;
use crate::network;
use crate::network::{http, join};
use crate::read::{self, Diagnostics};
use crate::security::enrolment::EnrolmentSettings;
use crate::security::{auto_encrypt, encryption, tls};
use crate::settings::Settings;
use crate::syntax::value::{ConfigValue, ValueKind};
use crate::telemetry;
use crate::watch;
use crate::web_ui;

/// Builds the configuration from the merged document, reporting errors to `diagnostics`.
pub(crate) fn build_config(
    diagnostics: &mut Diagnostics,
    dev: bool,
    root: &ConfigValue,
    enrolment: EnrolmentSettings,
) -> Config {
    let mut config = Config { settings: Settings::read(Some(root)), enrolment, ..Config::new(dev) };
    replace_zero_handshake_timeouts(&mut config.settings);
    let failure_timeout = failure_timeout::read_failure_timeout(diagnostics, root);
    set_if_some(&mut config.settings.node_failure_timeout, failure_timeout);
    read_node_identity(diagnostics, root, &mut config);
    network::read_network_config(diagnostics, root, &mut config);
    config.dns = dns::read_dns_settings(diagnostics, root);
    config.dns.selection =
        dns::read_selection_policy(diagnostics, root, config.locality.clone()).into();
    config.dns_access = dns::read_dns_access_list(diagnostics, root);
    dns::read_domains(diagnostics, root, &mut config);
    config.dns_primary = primary::read_dns_primary_config(diagnostics, root, &config);
    config.dns_signing = signing::read_signing_config(diagnostics, root, &config);
    config.forward = forward::read_forward_config(diagnostics, root, &config);
    config.acl = acl::read_acl_config(diagnostics, root);
    config.encryption = encryption::read_gossip_encryption(diagnostics, root);
    let issuance = auto_encrypt::read_issuance(diagnostics, root, &config);
    config.tls = tls::read_tls_config(diagnostics, root, issuance, &mut config.ports);
    config.autopilot = autopilot::read_autopilot(diagnostics, root);
    http::read_http_config(diagnostics, root, &mut config);
    web_ui::read_ui_settings(diagnostics, root, &mut config.ui);
    read_process_settings(diagnostics, root, &mut config);
    read_limits(diagnostics, root, &mut config);
    config.prometheus_retention_time = telemetry::read_prometheus_retention(diagnostics, root);
    config.metric_names = telemetry::read_metric_prefix_and_filters(diagnostics, root);
    config.statsd = telemetry::read_statsd(root);
    definitions::read_services_and_checks(diagnostics, root, &mut config);
    config.containers = containers::read_container_config(diagnostics, root);
    external_checks::apply(diagnostics, root, &mut config);
    config.kubernetes = kubernetes::read_kubernetes_clusters(diagnostics, root);
    config.key_history = key_history::read_key_history(diagnostics, root);
    config.watches = watch::read_watches(diagnostics, root);
    validate_interdependent_settings(diagnostics, root, &mut config);
    config
}

/// Replaces a handshake timeout of zero, which would close every connection, with the default.
fn replace_zero_handshake_timeouts(settings: &mut Settings) {
    let defaults = Settings::read(None);
    if settings.https_handshake_timeout.is_zero() {
        settings.https_handshake_timeout = defaults.https_handshake_timeout;
    }
    if settings.rpc_handshake_timeout.is_zero() {
        settings.rpc_handshake_timeout = defaults.rpc_handshake_timeout;
    }
}

fn read_node_identity(diagnostics: &mut Diagnostics, root: &ConfigValue, config: &mut Config) {
    set_if_some(&mut config.server, read::get_bool(root, "server"));
    set_if_some(&mut config.bootstrap, read::get_bool(root, "bootstrap"));
    let read_replica =
        read::get_bool(root, "read_replica").or(read::get_bool(root, "non_voting_server"));
    set_if_some(&mut config.read_replica, read_replica);
    match read::get_integer(root, "bootstrap_expect") {
        Some(number) if number < 0 => {
            let text = format!(
                "bootstrap_expect cannot be {number}. Must be greater than or equal to zero"
            );
            diagnostics
                .report(ConfigError::at(read::key_location(root, "bootstrap_expect"), text), "");
        }
        number => config.bootstrap_expect = number.and_then(|n| u32::try_from(n).ok()).unwrap_or(0),
    }
    read_datacenter(diagnostics, root, config);
    let node_name = read::get_str(root, "node_name");
    if !node_name.is_empty() {
        match NodeName::new(node_name) {
            Ok(name) => {
                if let Some(text) = name.dns_warning() {
                    diagnostics.warn(read::key_location(root, "node_name"), text);
                }
                config.node_name = Some(name);
            }
            Err(error) => report_error_at_key(diagnostics, root, "node_name", &error.to_string()),
        }
    }
    let node_id = read::get_str(root, "node_id");
    if !node_id.is_empty() {
        match uuid::Uuid::try_parse(node_id) {
            Ok(id) if node_id.len() == UUID_CHARS => config.node_id = Some(id.to_string()),
            _ => report_error_at_key(
                diagnostics,
                root,
                "node_id",
                &format!("`{node_id}` is not a 36-character UUID"),
            ),
        }
    }
    config.locality = service::read_locality(diagnostics, root);
    match meta::parse(read::get_string_map(root, "node_meta")) {
        Ok(meta) => config.node_meta = meta,
        Err(error) => {
            report_error_at_key(
                diagnostics,
                root,
                "node_meta",
                &format!("node_meta invalid: {error}"),
            );
        }
    }
}

fn read_datacenter(diagnostics: &mut Diagnostics, root: &ConfigValue, config: &mut Config) {
    let Some(configured) = root.get("datacenter").and_then(read::to_owned_string) else { return };
    // Consul lowercases the datacenter and rejects names that are not valid in DNS.
    let folded = configured.to_lowercase();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    match Datacenter::new(&folded) {
        Ok(datacenter) if folded.bytes().all(is_plain) => config.datacenter = datacenter,
        _ if folded.is_empty() => {
            report_error_at_key(diagnostics, root, "datacenter", "datacenter cannot be empty");
        }
        _ => {
            let text = format!("datacenter cannot be {folded:?}. Please use only [a-z0-9-_]");
            report_error_at_key(diagnostics, root, "datacenter", &text);
        }
    }
}

fn read_process_settings(diagnostics: &mut Diagnostics, root: &ConfigValue, config: &mut Config) {
    config.data_dir = read_path(root, "data_dir");
    log::read_log_settings(diagnostics, root, &mut config.log);
    // Consul's defaults: a client agent leaves the cluster when it is stopped, but a server remains
    // a member, because it is expected to return.
    config.leave_on_terminate = !config.server;
    config.skip_leave_on_interrupt = config.server;
    set_if_some(&mut config.leave_on_terminate, read::get_bool(root, "leave_on_terminate"));
    set_if_some(
        &mut config.skip_leave_on_interrupt,
        read::get_bool(root, "skip_leave_on_interrupt"),
    );
}

fn read_limits(diagnostics: &mut Diagnostics, root: &ConfigValue, config: &mut Config) {
    set_if_some(
        &mut config.session_ttl_min,
        read_positive_duration(diagnostics, root, "session_ttl_min"),
    );
    set_if_some(
        &mut config.default_query_time,
        read_positive_duration(diagnostics, root, "default_query_time"),
    );
    set_if_some(
        &mut config.max_query_time,
        read_positive_duration(diagnostics, root, "max_query_time"),
    );
    let size = read::get_integer_in_range(
        diagnostics,
        root,
        "check_output_max_size",
        1..=CHECK_OUTPUT_SETTING_MAX,
    );
    set_if_some(
        &mut config.check_output_max_size,
        size.and_then(|size| usize::try_from(size).ok()),
    );
    let Some(limits) = root.get("limits") else { return };
    if let Some(rates) = limits.get("request_limits") {
        config.limits.rates = read_request_rates(diagnostics, rates);
    }
    for (key, setting) in [
        ("http_max_conns_per_client", &mut config.limits.http_max_conns_per_client),
        ("rpc_max_conns_per_client", &mut config.limits.rpc_max_conns_per_client),
    ] {
        let connections =
            read::get_integer_in_range(diagnostics, limits, key, 0..=i64::from(u32::MAX));
        set_if_some(setting, connections.and_then(|number| u32::try_from(number).ok()));
    }
    let size = read::get_integer_in_range(
        diagnostics,
        limits,
        "kv_max_value_size",
        1..=KV_VALUE_SETTING_MAX,
    );
    set_if_some(
        &mut config.limits.kv_max_value_size,
        size.and_then(|size| usize::try_from(size).ok()),
    );
    let size =
        read::get_integer_in_range(diagnostics, limits, "txn_max_req_len", 1..=TXN_SETTING_MAX);
    set_if_some(
        &mut config.limits.txn_max_req_len,
        size.and_then(|size| usize::try_from(size).ok()),
    );
}

fn read_request_rates(diagnostics: &mut Diagnostics, block: &ConfigValue) -> RequestRates {
    let text = read::get_str(block, "mode");
    let mode = RateLimitMode::ALL.into_iter().find(|it| it.as_str().eq_ignore_ascii_case(text));
    if mode.is_none() && !text.is_empty() {
        diagnostics.warn(
            read::key_location(block, "mode"),
            "request rates are not limited: `mode` must be `disabled`, `permissive` or `enforcing`",
        );
    }
    let rate = |key| match &block.get(key)?.kind {
        ValueKind::Number(text) | ValueKind::Text(text) => {
            RequestRate::from_per_second(text.parse().ok()?)
        }
        _ => None,
    };
    RequestRates {
        mode: mode.unwrap_or_default(),
        read: rate("read_rate"),
        write: rate("write_rate"),
    }
}

/// Validates settings that depend on each other. Error messages follow Consul's.
fn validate_interdependent_settings(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &mut Config,
) {
    read_cluster_settings(diagnostics, root, config);
    if config.max_query_time < config.default_query_time {
        let text = "`default_query_time` is longer than `max_query_time`";
        let hint = "a blocking query never waits longer than `max_query_time`";
        diagnostics.report(error_at_key(root, "default_query_time", text).with_hint(hint), "");
    }
    if config.dev {
        config.bootstrap = config.server;
        // `-dev` persists nothing, even if a file sets `data_dir`.
        config.data_dir = None;
        if config.settings.import_dir.is_some() {
            diagnostics.warn(
                read::key_location(root, "import_dir"),
                "`import_dir` has no effect with `-dev`",
            );
        }
    }
}

/// Reads and validates the bootstrap, Raft timing and join settings.
fn read_cluster_settings(diagnostics: &mut Diagnostics, root: &ConfigValue, config: &mut Config) {
    let expect = config.bootstrap_expect;
    if config.data_dir.is_none() && !config.dev {
        let error = error_at_key(root, "data_dir", "data_dir cannot be empty");
        let hint = if diagnostics.is_for_agent {
            "set `data_dir` or `-data-dir`, or use `-dev`, which keeps nothing on disk"
        } else {
            "set `data_dir`"
        };
        diagnostics.missing.push(error.with_hint(hint));
    }
    let bootstrap = read::get_bool(root, "bootstrap").unwrap_or(false);
    if bootstrap && 1 < expect {
        let text = "'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive";
        diagnostics
            .report(error_at_key(root, "bootstrap", text).with_hint("keep `bootstrap_expect`"), "");
    } else if (bootstrap || 0 < expect) && !config.server {
        let (key, text) = if bootstrap {
            ("bootstrap", "'bootstrap = true' requires 'server = true'")
        } else {
            ("bootstrap_expect", "'bootstrap_expect > 0' requires 'server = true'")
        };
        let error = error_at_key(root, key, text).with_hint("set `server`");
        match read::get_bool(root, "server") {
            Some(_) => diagnostics.report(error, ""),
            None => diagnostics.missing.push(error),
        }
    }
    if config.dev && 0 < expect {
        let text = "'bootstrap_expect > 0' not allowed in dev mode";
        diagnostics.report(
            error_at_key(root, "bootstrap_expect", text)
                .with_hint("remove either `bootstrap_expect` or `-dev`"),
            "",
        );
    }
    if expect == 1 {
        // `bootstrap_expect = 1` is equivalent to `bootstrap`: there are no other servers to wait
        // for.
        config.bootstrap = true;
    }
    if let Some(performance) = root.get("performance")
        && let Some(configured) = read::get_integer(performance, "raft_multiplier")
    {
        let used = configured.clamp(1, RAFT_MULTIPLIER_MAX);
        // A `raft_multiplier` of 0 selects the default, so it does not count as out of range.
        if !(0..=RAFT_MULTIPLIER_MAX).contains(&configured) {
            let text = format!(
                "`raft_multiplier` is {configured}, using {used}: the valid range is 1 to {RAFT_MULTIPLIER_MAX}"
            );
            diagnostics.warn(read::key_location(performance, "raft_multiplier"), text);
        }
        set_if_some(&mut config.raft_multiplier, u32::try_from(used).ok());
    }
    config.join = join::read_lan_join_settings(diagnostics, root, config.bootstrap || config.dev);
    config.join_wan = join::read_wan_join_settings(diagnostics, root);
    if 1 < expect && expect.is_multiple_of(2) {
        let text = format!(
            "bootstrap_expect = {expect}: an even number of servers tolerates no more failures than one server fewer"
        );
        diagnostics.warn(read::key_location(root, "bootstrap_expect"), text);
    }
}

/// Creates an error at the location of `key`, or without a location if the key is unset.
fn error_at_key(root: &ConfigValue, key: &str, text: &str) -> ConfigError {
    root.get(key).map_or_else(
        || ConfigError::without_location(text),
        |value| ConfigError::at(&value.location, text),
    )
}

/// Reports an error at the location of `key`.
pub(crate) fn report_error_at_key(
    diagnostics: &mut Diagnostics,
    object: &ConfigValue,
    key: &str,
    text: &str,
) {
    diagnostics.report(ConfigError::at(read::key_location(object, key), text), "");
}

/// Overwrites `field` if a value is configured.
pub(crate) fn set_if_some<T>(field: &mut T, configured: Option<T>) {
    if let Some(configured) = configured {
        *field = configured;
    }
}

fn read_path(root: &ConfigValue, key: &str) -> Option<PathBuf> {
    let text = read::get_str(root, key);
    (!text.is_empty()).then(|| PathBuf::from(text))
}

fn read_positive_duration(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    key: &str,
) -> Option<Duration> {
    let duration = read::get_duration(root, key)?;
    if duration.is_zero() {
        report_error_at_key(diagnostics, root, key, &format!("`{key}` must be longer than 0"));
    }
    Some(duration)
}

/// Length of a hyphenated UUID.
const UUID_CHARS: usize = 36;

/// The largest `raft_multiplier`, as in Consul.
const RAFT_MULTIPLIER_MAX: i64 = 10;
