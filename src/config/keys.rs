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
pub(crate) const fn no_effect_key(name: &'static str, value_type: SchemaType) -> SchemaKey {
    SchemaKey { name, value_type, support: KeySupport::NoEffect }
}

/// Declares a key that is ignored without a warning: it belongs to the service mesh or Consul's
/// commercial editions, or it requests what lictor always does, such as skipping the update check.
pub(crate) const fn ignored_key(name: &'static str) -> SchemaKey {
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
        no_effect_key("serf_lan", SchemaType::Text),
        no_effect_key("serf_lan_bind", SchemaType::Text),
        no_effect_key("serf_wan_bind", SchemaType::Text),
        no_effect_key("advertise_addrs", SchemaType::Object(&ADVERTISE_ADDRS)),
        // Joining.
        no_effect_key("retry_join_azure", SchemaType::Any),
        no_effect_key("retry_join_ec2", SchemaType::Any),
        no_effect_key("retry_join_gce", SchemaType::Any),
        no_effect_key("advertise_reconnect_timeout", SchemaType::Duration),
        no_effect_key("server_rejoin_age_max", SchemaType::Duration),
        no_effect_key("gossip_lan", SchemaType::Object(&GOSSIP)),
        no_effect_key("gossip_wan", SchemaType::Object(&GOSSIP)),
        // Storage.
        no_effect_key("raft_protocol", SchemaType::Integer),
        no_effect_key("raft_snapshot_threshold", SchemaType::Integer),
        no_effect_key("raft_snapshot_interval", SchemaType::Duration),
        no_effect_key("raft_trailing_logs", SchemaType::Integer),
        no_effect_key("raft_logstore", SchemaType::Object(&RAFT_LOGSTORE)),
        no_effect_key("raft_prevote_disabled", SchemaType::Bool),
        no_effect_key("raft_boltdb", SchemaType::Any),
        supported_key("performance", SchemaType::Object(&PERFORMANCE)),
        no_effect_key("protocol", SchemaType::Integer),
        no_effect_key("rpc", SchemaType::Object(&RPC)),
        no_effect_key("cache", SchemaType::Object(&CACHE)),
        no_effect_key("use_streaming_backend", SchemaType::Bool),
        // DNS.
        supported_key("dns_config", SchemaType::Object(&DNS_CONFIG)),
        // HTTP.
        supported_key("http_config", SchemaType::Object(&HTTP_CONFIG)),
        supported_key("ui_config", SchemaType::Object(&UI_CONFIG)),
        supported_key("limits", SchemaType::Object(&LIMITS)),
        // Security.
        no_effect_key("server_name", SchemaType::Text),
        no_effect_key("tls_prefer_server_cipher_suites", SchemaType::Bool),
        supported_key("tls", SchemaType::Object(&TLS)),
        no_effect_key("auto_encrypt", SchemaType::Any),
        no_effect_key("auto_config", SchemaType::Any),
        supported_key("acl", SchemaType::Object(&ACL)),
        no_effect_key("acl_disabled_ttl", SchemaType::Duration),
        no_effect_key("acl_enforce_version_8", SchemaType::Bool),
        no_effect_key("enable_acl_replication", SchemaType::Bool),
        // Logging and telemetry.
        no_effect_key("log_sublevels", SchemaType::Map),
        no_effect_key("enable_debug", SchemaType::Bool),
        supported_key("telemetry", SchemaType::Object(&TELEMETRY)),
        no_effect_key("statsite_addr", SchemaType::Text),
        no_effect_key("statsite_prefix", SchemaType::Text),
        no_effect_key("reap", SchemaType::Bool),
        // The service mesh.
        ignored_key("ca_config"),
        ignored_key("config_entries"),
        ignored_key("connect"),
        ignored_key("connect_enabled"),
        ignored_key("default_intention_policy"),
        ignored_key("enable_central_service_config"),
        ignored_key("enable_xds_load_balancing"),
        ignored_key("experiments"),
        ignored_key("locality"),
        ignored_key("peering"),
        ignored_key("primary_gateways"),
        ignored_key("primary_gateways_interval"),
        ignored_key("xds"),
        // Consul's commercial editions and hosted services.
        ignored_key("atlas_acl_token"),
        ignored_key("atlas_endpoint"),
        ignored_key("atlas_infrastructure"),
        ignored_key("atlas_join"),
        ignored_key("atlas_token"),
        ignored_key("audit"),
        ignored_key("cloud"),
        ignored_key("license_path"),
        ignored_key("license_poll_base_time"),
        ignored_key("license_poll_max_time"),
        ignored_key("license_update_base_time"),
        ignored_key("license_update_max_time"),
        ignored_key("partition"),
        ignored_key("reporting"),
        ignored_key("segment"),
        ignored_key("segments"),
        ignored_key("snapshot_agent"),
        // Keys that request what lictor always does: node IDs are random, there is no update check,
        // and KV keys are not validated.
        ignored_key("disable_anonymous_signature"),
        ignored_key("disable_host_node_id"),
        ignored_key("disable_kv_key_validation"),
        ignored_key("disable_update_check"),
        // Keys that Consul also accepts but does not use.
        ignored_key("ae_interval"),
        ignored_key("build_date"),
        ignored_key("check_deregister_interval_min"),
        ignored_key("check_reap_interval"),
        ignored_key("consul"),
        ignored_key("revision"),
        ignored_key("segment_limit"),
        ignored_key("segment_name_limit"),
        ignored_key("sync_coordinate_interval_min"),
        ignored_key("sync_coordinate_rate_target"),
        ignored_key("version"),
        ignored_key("version_metadata"),
        ignored_key("version_prerelease"),
    ],
};
