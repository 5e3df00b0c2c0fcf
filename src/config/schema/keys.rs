//! Builds the configuration schema: every key documented for Consul 0.7 to 2.1, plus lictor's own.
//!
//! Keys are never removed, so that a file written for another version does not prevent startup.
//! Supported keys are in `settings/rows.rs`, the rest are here and in `stanza_keys`, and `service`
//! and `probe` have the keys of definitions. `tests/config/versions` lists each Consul version's
//! keys and how lictor treats them.

use std::sync::LazyLock;

use crate::schema::ignore_reason::{self as reason, IgnoreReason};
use crate::schema::stanza_keys::{
    ACL, ADDRESSES, ADVERTISE_ADDRS, CACHE, DNS_CONFIG, GOSSIP_LAN, GOSSIP_WAN, HTTP_CONFIG,
    LIMITS, PERFORMANCE, PORTS, RAFT_LOGSTORE, RPC, TELEMETRY, TLS, UI_CONFIG,
};
use crate::schema::{KeyMatching, KeySupport, Schema, SchemaKey, SchemaType};
use crate::settings::ROWS;

/// Declares a key that lictor implements.
pub(crate) const fn supported_key(name: &'static str, value_type: SchemaType) -> SchemaKey {
    SchemaKey { name, value_type, support: KeySupport::Supported }
}

/// Declares a key that is type-checked but has no effect. The agent warns about it at startup.
pub(crate) const fn ignored_key_with_warning(
    name: &'static str,
    value_type: SchemaType,
    reason: IgnoreReason,
) -> SchemaKey {
    SchemaKey { name, value_type, support: KeySupport::NoEffect(reason) }
}

/// Declares a key whose value is discarded without a type check. The agent warns about it only if
/// the reason has an impact.
pub(crate) const fn discarded_key(name: &'static str, reason: IgnoreReason) -> SchemaKey {
    SchemaKey { name, value_type: SchemaType::Any, support: KeySupport::Discarded(reason) }
}

/// Returns whether lictor implements the key with this dotted path, such as `ports.dns`.
#[must_use]
pub fn is_supported_key(path: &str) -> bool {
    let mut schema = &*CONFIG_SCHEMA;
    for name in path.split('.') {
        match schema.find_key(name) {
            Some(key) if key.support == KeySupport::Supported => match key.value_type {
                SchemaType::Object(inner) => schema = inner,
                _ => return true,
            },
            _ => return false,
        }
    }
    true
}

/// The key that disables ACLs, TLS and gossip encryption even if they are configured.
pub(crate) const UNPROTECTED_KEY: &str = "run_without_protection";

/// The schema of a configuration file.
pub(crate) static CONFIG_SCHEMA: LazyLock<Schema> =
    LazyLock::new(|| build_schema(OTHER_KEYS.keys, ""));

/// Builds the schema of the object at the dotted path `prefix`, such as `ports.`: the supported
/// keys under that path in the settings table (`ROWS`), followed by `other_keys`.
fn build_schema(other_keys: &[SchemaKey], prefix: &str) -> Schema {
    let mut keys: Vec<SchemaKey> = Vec::new();
    let mut other_keys = other_keys.to_vec();
    for row in ROWS {
        let Some(rest) = row.key.strip_prefix(prefix) else { continue };
        let Some((object, _)) = rest.split_once('.') else {
            keys.push(supported_key(rest, row.value_type));
            continue;
        };
        if keys.iter().all(|key| key.name != object) {
            let inner = match other_keys.extract_if(.., |key| key.name == object).next() {
                Some(SchemaKey { value_type: SchemaType::Object(schema), .. }) => schema.keys,
                _ => &[],
            };
            let schema = build_schema(inner, &format!("{prefix}{object}."));
            keys.push(supported_key(object, SchemaType::Object(Box::leak(Box::new(schema)))));
        }
    }
    keys.append(&mut other_keys);
    Schema { matching: KeyMatching::IgnoreCase, keys: keys.leak() }
}

/// The configuration keys that the settings table (`ROWS` in `settings/rows.rs`) does not define,
/// and the blocks that contain such keys.
static OTHER_KEYS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        // Addresses.
        supported_key("addresses", SchemaType::Object(&ADDRESSES)),
        supported_key("ports", SchemaType::Object(&PORTS)),
        ignored_key_with_warning("serf_lan", SchemaType::Text, reason::LAN_BIND),
        ignored_key_with_warning("serf_lan_bind", SchemaType::Text, reason::LAN_BIND),
        ignored_key_with_warning("serf_wan_bind", SchemaType::Text, reason::WAN_BIND),
        ignored_key_with_warning(
            "advertise_addrs",
            SchemaType::Object(&ADVERTISE_ADDRS),
            reason::ADVERTISE,
        ),
        // Joining.
        ignored_key_with_warning("retry_join_azure", SchemaType::Any, reason::CLOUD_JOIN),
        ignored_key_with_warning("retry_join_ec2", SchemaType::Any, reason::CLOUD_JOIN),
        ignored_key_with_warning("retry_join_gce", SchemaType::Any, reason::CLOUD_JOIN),
        ignored_key_with_warning(
            "advertise_reconnect_timeout",
            SchemaType::Duration,
            reason::RECONNECT,
        ),
        ignored_key_with_warning("server_rejoin_age_max", SchemaType::Duration, reason::REJOIN_AGE),
        supported_key("gossip_lan", SchemaType::Object(&GOSSIP_LAN)),
        ignored_key_with_warning(
            "gossip_wan",
            SchemaType::Object(&GOSSIP_WAN),
            reason::GOSSIP_TIMING,
        ),
        // Storage.
        ignored_key_with_warning("raft_protocol", SchemaType::Integer, reason::PROTOCOLS),
        ignored_key_with_warning("raft_snapshot_threshold", SchemaType::Integer, reason::PROTOCOLS),
        ignored_key_with_warning("raft_snapshot_interval", SchemaType::Duration, reason::PROTOCOLS),
        ignored_key_with_warning("raft_trailing_logs", SchemaType::Integer, reason::PROTOCOLS),
        ignored_key_with_warning(
            "raft_logstore",
            SchemaType::Object(&RAFT_LOGSTORE),
            reason::PROTOCOLS,
        ),
        ignored_key_with_warning("raft_prevote_disabled", SchemaType::Bool, reason::PROTOCOLS),
        ignored_key_with_warning("raft_boltdb", SchemaType::Any, reason::PROTOCOLS),
        supported_key("performance", SchemaType::Object(&PERFORMANCE)),
        ignored_key_with_warning("protocol", SchemaType::Integer, reason::PROTOCOLS),
        ignored_key_with_warning("rpc", SchemaType::Object(&RPC), reason::GRPC),
        ignored_key_with_warning("cache", SchemaType::Object(&CACHE), reason::AGENT_CACHE),
        ignored_key_with_warning("use_streaming_backend", SchemaType::Bool, reason::GRPC),
        // DNS.
        supported_key("dns_config", SchemaType::Object(&DNS_CONFIG)),
        // HTTP.
        supported_key("http_config", SchemaType::Object(&HTTP_CONFIG)),
        supported_key("ui_config", SchemaType::Object(&UI_CONFIG)),
        supported_key("limits", SchemaType::Object(&LIMITS)),
        // Security.
        ignored_key_with_warning("server_name", SchemaType::Text, reason::SERVER_NAME),
        ignored_key_with_warning(
            "tls_prefer_server_cipher_suites",
            SchemaType::Bool,
            reason::OBSOLETE,
        ),
        supported_key("tls", SchemaType::Object(&TLS)),
        ignored_key_with_warning("auto_config", SchemaType::Any, reason::AUTO_CONFIG),
        supported_key("acl", SchemaType::Object(&ACL)),
        ignored_key_with_warning("acl_disabled_ttl", SchemaType::Duration, reason::OBSOLETE),
        ignored_key_with_warning("acl_enforce_version_8", SchemaType::Bool, reason::OBSOLETE),
        ignored_key_with_warning(
            "enable_acl_replication",
            SchemaType::Bool,
            reason::TOKEN_REPLICATION,
        ),
        // Logging and telemetry.
        ignored_key_with_warning("log_sublevels", SchemaType::Map, reason::LOG_LEVEL),
        ignored_key_with_warning("enable_debug", SchemaType::Bool, reason::PROFILER),
        supported_key("telemetry", SchemaType::Object(&TELEMETRY)),
        ignored_key_with_warning("statsite_addr", SchemaType::Text, reason::METRIC_SINKS),
        ignored_key_with_warning("statsite_prefix", SchemaType::Text, reason::METRIC_PREFIX),
        ignored_key_with_warning("reap", SchemaType::Bool, reason::OBSOLETE),
        // The service mesh.
        discarded_key("ca_config", reason::MESH),
        discarded_key("config_entries", reason::INTENTIONS),
        discarded_key("connect", reason::CONNECT),
        discarded_key("connect_enabled", reason::CONNECT),
        discarded_key("default_intention_policy", reason::INTENTIONS),
        discarded_key("enable_central_service_config", reason::MESH),
        discarded_key("enable_xds_load_balancing", reason::MESH),
        discarded_key("experiments", reason::MESH),
        discarded_key("feature_gates", reason::MESH),
        discarded_key("federation_state_anti_entropy_sync_interval", reason::MESH),
        discarded_key("peering", reason::PEERING),
        discarded_key("primary_gateways", reason::GATEWAYS),
        discarded_key("primary_gateways_interval", reason::MESH),
        discarded_key("token_dirs", reason::MESH),
        discarded_key("xds", reason::MESH),
        // Consul's commercial editions and hosted services.
        discarded_key("atlas_acl_token", reason::ENTERPRISE),
        discarded_key("atlas_endpoint", reason::ENTERPRISE),
        discarded_key("atlas_infrastructure", reason::ENTERPRISE),
        discarded_key("atlas_join", reason::ENTERPRISE),
        discarded_key("atlas_token", reason::ENTERPRISE),
        discarded_key("audit", reason::AUDIT),
        discarded_key("cloud", reason::ENTERPRISE),
        discarded_key("global_registry", reason::ENTERPRISE),
        discarded_key("license_path", reason::ENTERPRISE),
        discarded_key("license_poll_base_time", reason::ENTERPRISE),
        discarded_key("license_poll_max_time", reason::ENTERPRISE),
        discarded_key("license_update_base_time", reason::ENTERPRISE),
        discarded_key("license_update_max_time", reason::ENTERPRISE),
        discarded_key("partition", reason::TENANCY),
        discarded_key("reporting", reason::ENTERPRISE),
        discarded_key("segment", reason::SEGMENTS),
        discarded_key("segments", reason::SEGMENTS),
        discarded_key("snapshot_agent", reason::BACKUPS),
        // Keys that request what lictor always does.
        discarded_key("disable_anonymous_signature", reason::ALWAYS),
        discarded_key("disable_host_node_id", reason::ALWAYS),
        discarded_key("disable_kv_key_validation", reason::ALWAYS),
        discarded_key("disable_update_check", reason::ALWAYS),
        // Keys that Consul also accepts but does not use.
        discarded_key("ae_interval", reason::INTERNAL),
        discarded_key("build_date", reason::INTERNAL),
        discarded_key("check_deregister_interval_min", reason::INTERNAL),
        discarded_key("check_reap_interval", reason::INTERNAL),
        discarded_key("consul", reason::INTERNAL),
        discarded_key("revision", reason::INTERNAL),
        discarded_key("segment_limit", reason::INTERNAL),
        discarded_key("segment_name_limit", reason::INTERNAL),
        discarded_key("sync_coordinate_interval_min", reason::INTERNAL),
        discarded_key("sync_coordinate_rate_target", reason::INTERNAL),
        discarded_key("version", reason::INTERNAL),
        discarded_key("version_metadata", reason::INTERNAL),
        discarded_key("version_prerelease", reason::INTERNAL),
    ],
};
