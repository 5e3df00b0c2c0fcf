//! Builds the configuration schema: every key documented for Consul 0.7 to 1.22, plus lictor's own.
//!
//! Keys are never removed, so that a file written for another version does not prevent startup.
//! Supported keys are in `settings/rows.rs`, the rest are here and in `stanza_keys`, and `service`
//! and `probe` have the keys of definitions. `tests/config/versions` lists each Consul version's
//! keys and how lictor treats them.

use std::sync::LazyLock;

use crate::schema::{KeyMatching, KeySupport, Schema, SchemaKey, SchemaType};
use crate::settings::ROWS;
use crate::stanza_keys::{
    ACL, ADDRESSES, ADVERTISE_ADDRS, CACHE, DNS_CONFIG, GOSSIP, HTTP_CONFIG, LIMITS, PERFORMANCE,
    PORTS, RAFT_LOGSTORE, RPC, TELEMETRY, TLS, UI_CONFIG,
};

/// Declares a key that lictor implements.
pub(crate) const fn supported_key(name: &'static str, value_type: SchemaType) -> SchemaKey {
    SchemaKey { name, value_type, support: KeySupport::Supported }
}

/// Declares a key that is accepted but has no effect. The agent warns about it at startup.
pub(crate) const fn ignored_key_with_warning(
    name: &'static str,
    value_type: SchemaType,
) -> SchemaKey {
    SchemaKey { name, value_type, support: KeySupport::NoEffect }
}

/// Declares a key that is ignored without a warning: it belongs to the service mesh or Consul's
/// commercial editions, or it requests what lictor always does, such as skipping the update check.
pub(crate) const fn silently_ignored_key(name: &'static str) -> SchemaKey {
    SchemaKey { name, value_type: SchemaType::Any, support: KeySupport::Ignored }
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
        ignored_key_with_warning("serf_lan", SchemaType::Text),
        ignored_key_with_warning("serf_lan_bind", SchemaType::Text),
        ignored_key_with_warning("serf_wan_bind", SchemaType::Text),
        ignored_key_with_warning("advertise_addrs", SchemaType::Object(&ADVERTISE_ADDRS)),
        // Joining.
        ignored_key_with_warning("retry_join_azure", SchemaType::Any),
        ignored_key_with_warning("retry_join_ec2", SchemaType::Any),
        ignored_key_with_warning("retry_join_gce", SchemaType::Any),
        ignored_key_with_warning("advertise_reconnect_timeout", SchemaType::Duration),
        ignored_key_with_warning("server_rejoin_age_max", SchemaType::Duration),
        ignored_key_with_warning("gossip_lan", SchemaType::Object(&GOSSIP)),
        ignored_key_with_warning("gossip_wan", SchemaType::Object(&GOSSIP)),
        // Storage.
        ignored_key_with_warning("raft_protocol", SchemaType::Integer),
        ignored_key_with_warning("raft_snapshot_threshold", SchemaType::Integer),
        ignored_key_with_warning("raft_snapshot_interval", SchemaType::Duration),
        ignored_key_with_warning("raft_trailing_logs", SchemaType::Integer),
        ignored_key_with_warning("raft_logstore", SchemaType::Object(&RAFT_LOGSTORE)),
        ignored_key_with_warning("raft_prevote_disabled", SchemaType::Bool),
        ignored_key_with_warning("raft_boltdb", SchemaType::Any),
        supported_key("performance", SchemaType::Object(&PERFORMANCE)),
        ignored_key_with_warning("protocol", SchemaType::Integer),
        ignored_key_with_warning("rpc", SchemaType::Object(&RPC)),
        ignored_key_with_warning("cache", SchemaType::Object(&CACHE)),
        ignored_key_with_warning("use_streaming_backend", SchemaType::Bool),
        // DNS.
        supported_key("dns_config", SchemaType::Object(&DNS_CONFIG)),
        // HTTP.
        supported_key("http_config", SchemaType::Object(&HTTP_CONFIG)),
        supported_key("ui_config", SchemaType::Object(&UI_CONFIG)),
        supported_key("limits", SchemaType::Object(&LIMITS)),
        // Security.
        ignored_key_with_warning("server_name", SchemaType::Text),
        ignored_key_with_warning("tls_prefer_server_cipher_suites", SchemaType::Bool),
        supported_key("tls", SchemaType::Object(&TLS)),
        ignored_key_with_warning("auto_config", SchemaType::Any),
        supported_key("acl", SchemaType::Object(&ACL)),
        ignored_key_with_warning("acl_disabled_ttl", SchemaType::Duration),
        ignored_key_with_warning("acl_enforce_version_8", SchemaType::Bool),
        ignored_key_with_warning("enable_acl_replication", SchemaType::Bool),
        // Logging and telemetry.
        ignored_key_with_warning("log_sublevels", SchemaType::Map),
        ignored_key_with_warning("enable_debug", SchemaType::Bool),
        supported_key("telemetry", SchemaType::Object(&TELEMETRY)),
        ignored_key_with_warning("statsite_addr", SchemaType::Text),
        ignored_key_with_warning("statsite_prefix", SchemaType::Text),
        ignored_key_with_warning("reap", SchemaType::Bool),
        // The service mesh.
        silently_ignored_key("ca_config"),
        silently_ignored_key("config_entries"),
        silently_ignored_key("connect"),
        silently_ignored_key("connect_enabled"),
        silently_ignored_key("default_intention_policy"),
        silently_ignored_key("enable_central_service_config"),
        silently_ignored_key("enable_xds_load_balancing"),
        silently_ignored_key("experiments"),
        silently_ignored_key("peering"),
        silently_ignored_key("primary_gateways"),
        silently_ignored_key("primary_gateways_interval"),
        silently_ignored_key("xds"),
        // Consul's commercial editions and hosted services.
        silently_ignored_key("atlas_acl_token"),
        silently_ignored_key("atlas_endpoint"),
        silently_ignored_key("atlas_infrastructure"),
        silently_ignored_key("atlas_join"),
        silently_ignored_key("atlas_token"),
        silently_ignored_key("audit"),
        silently_ignored_key("cloud"),
        silently_ignored_key("license_path"),
        silently_ignored_key("license_poll_base_time"),
        silently_ignored_key("license_poll_max_time"),
        silently_ignored_key("license_update_base_time"),
        silently_ignored_key("license_update_max_time"),
        silently_ignored_key("partition"),
        silently_ignored_key("reporting"),
        silently_ignored_key("segment"),
        silently_ignored_key("segments"),
        silently_ignored_key("snapshot_agent"),
        // Keys that request what lictor always does: node IDs are random, there is no update check,
        // and KV keys are not validated.
        silently_ignored_key("disable_anonymous_signature"),
        silently_ignored_key("disable_host_node_id"),
        silently_ignored_key("disable_kv_key_validation"),
        silently_ignored_key("disable_update_check"),
        // Keys that Consul also accepts but does not use.
        silently_ignored_key("ae_interval"),
        silently_ignored_key("build_date"),
        silently_ignored_key("check_deregister_interval_min"),
        silently_ignored_key("check_reap_interval"),
        silently_ignored_key("consul"),
        silently_ignored_key("revision"),
        silently_ignored_key("segment_limit"),
        silently_ignored_key("segment_name_limit"),
        silently_ignored_key("sync_coordinate_interval_min"),
        silently_ignored_key("sync_coordinate_rate_target"),
        silently_ignored_key("version"),
        silently_ignored_key("version_metadata"),
        silently_ignored_key("version_prerelease"),
    ],
};
