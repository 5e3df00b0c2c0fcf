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
pub(crate) const fn supported(name: &'static str, value_type: SchemaType) -> SchemaKey {
    SchemaKey { name, value_type, support: KeySupport::Supported }
}

/// Declares a key that is accepted but has no effect. The agent warns about it at startup.
pub(crate) const fn no_effect(name: &'static str, value_type: SchemaType) -> SchemaKey {
    SchemaKey { name, value_type, support: KeySupport::NoEffect }
}

/// Declares a key that is silently ignored: it belongs to the service mesh or Consul's commercial
/// editions, or lictor always behaves as it requests.
pub(crate) const fn ignored(name: &'static str) -> SchemaKey {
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

/// Builds an object's schema from the `ROWS` whose keys start with `prefix`, followed by
/// `other_keys`.
fn build_schema(other_keys: &[SchemaKey], prefix: &str) -> Schema {
    let mut keys: Vec<SchemaKey> = Vec::new();
    let mut other_keys = other_keys.to_vec();
    for row in ROWS {
        let Some(rest) = row.key.strip_prefix(prefix) else { continue };
        let Some((object, _)) = rest.split_once('.') else {
            keys.push(supported(rest, row.value_type));
            continue;
        };
        if keys.iter().all(|key| key.name != object) {
            let inner = match other_keys.extract_if(.., |key| key.name == object).next() {
                Some(SchemaKey { value_type: SchemaType::Object(schema), .. }) => schema.keys,
                _ => &[],
            };
            let schema = build_schema(inner, &format!("{prefix}{object}."));
            keys.push(supported(object, SchemaType::Object(Box::leak(Box::new(schema)))));
        }
    }
    keys.append(&mut other_keys);
    Schema { matching: KeyMatching::IgnoreCase, keys: keys.leak() }
}

/// The keys that are not in `ROWS`, and the objects that contain such keys.
static OTHER_KEYS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        // Addresses.
        supported("addresses", SchemaType::Object(&ADDRESSES)),
        supported("ports", SchemaType::Object(&PORTS)),
        no_effect("serf_lan", SchemaType::Text),
        no_effect("serf_lan_bind", SchemaType::Text),
        no_effect("serf_wan_bind", SchemaType::Text),
        no_effect("advertise_addrs", SchemaType::Object(&ADVERTISE_ADDRS)),
        // Joining.
        no_effect("retry_join_azure", SchemaType::Any),
        no_effect("retry_join_ec2", SchemaType::Any),
        no_effect("retry_join_gce", SchemaType::Any),
        no_effect("advertise_reconnect_timeout", SchemaType::Duration),
        no_effect("server_rejoin_age_max", SchemaType::Duration),
        no_effect("gossip_lan", SchemaType::Object(&GOSSIP)),
        no_effect("gossip_wan", SchemaType::Object(&GOSSIP)),
        // Storage.
        no_effect("raft_protocol", SchemaType::Integer),
        no_effect("raft_snapshot_threshold", SchemaType::Integer),
        no_effect("raft_snapshot_interval", SchemaType::Duration),
        no_effect("raft_trailing_logs", SchemaType::Integer),
        no_effect("raft_logstore", SchemaType::Object(&RAFT_LOGSTORE)),
        no_effect("raft_prevote_disabled", SchemaType::Bool),
        no_effect("raft_boltdb", SchemaType::Any),
        supported("performance", SchemaType::Object(&PERFORMANCE)),
        no_effect("protocol", SchemaType::Integer),
        no_effect("rpc", SchemaType::Object(&RPC)),
        no_effect("cache", SchemaType::Object(&CACHE)),
        no_effect("use_streaming_backend", SchemaType::Bool),
        // DNS.
        supported("dns_config", SchemaType::Object(&DNS_CONFIG)),
        // HTTP.
        supported("http_config", SchemaType::Object(&HTTP_CONFIG)),
        supported("ui_config", SchemaType::Object(&UI_CONFIG)),
        supported("limits", SchemaType::Object(&LIMITS)),
        // Security.
        no_effect("server_name", SchemaType::Text),
        no_effect("tls_prefer_server_cipher_suites", SchemaType::Bool),
        supported("tls", SchemaType::Object(&TLS)),
        no_effect("auto_encrypt", SchemaType::Any),
        no_effect("auto_config", SchemaType::Any),
        supported("acl", SchemaType::Object(&ACL)),
        no_effect("acl_disabled_ttl", SchemaType::Duration),
        no_effect("acl_enforce_version_8", SchemaType::Bool),
        no_effect("enable_acl_replication", SchemaType::Bool),
        // Logging and telemetry.
        no_effect("log_sublevels", SchemaType::Map),
        no_effect("enable_debug", SchemaType::Bool),
        supported("telemetry", SchemaType::Object(&TELEMETRY)),
        no_effect("statsite_addr", SchemaType::Text),
        no_effect("statsite_prefix", SchemaType::Text),
        no_effect("reap", SchemaType::Bool),
        // The service mesh.
        ignored("ca_config"),
        ignored("config_entries"),
        ignored("connect"),
        ignored("connect_enabled"),
        ignored("default_intention_policy"),
        ignored("enable_central_service_config"),
        ignored("enable_xds_load_balancing"),
        ignored("experiments"),
        ignored("locality"),
        ignored("peering"),
        ignored("primary_gateways"),
        ignored("primary_gateways_interval"),
        ignored("xds"),
        // Consul's commercial editions and hosted services.
        ignored("atlas_acl_token"),
        ignored("atlas_endpoint"),
        ignored("atlas_infrastructure"),
        ignored("atlas_join"),
        ignored("atlas_token"),
        ignored("audit"),
        ignored("cloud"),
        ignored("license_path"),
        ignored("license_poll_base_time"),
        ignored("license_poll_max_time"),
        ignored("license_update_base_time"),
        ignored("license_update_max_time"),
        ignored("partition"),
        ignored("reporting"),
        ignored("segment"),
        ignored("segments"),
        ignored("snapshot_agent"),
        // lictor always behaves this way: node IDs are random, there is no update check, and KV
        // keys are not validated.
        ignored("disable_anonymous_signature"),
        ignored("disable_host_node_id"),
        ignored("disable_kv_key_validation"),
        ignored("disable_update_check"),
        // Keys that Consul also accepts but does not use.
        ignored("ae_interval"),
        ignored("build_date"),
        ignored("check_deregister_interval_min"),
        ignored("check_reap_interval"),
        ignored("consul"),
        ignored("revision"),
        ignored("segment_limit"),
        ignored("segment_name_limit"),
        ignored("sync_coordinate_interval_min"),
        ignored("sync_coordinate_rate_target"),
        ignored("version"),
        ignored("version_metadata"),
        ignored("version_prerelease"),
    ],
};
