//! The keys of a configuration: all that the documentation of Consul lists, from 0.7 to 1.22, and lictor's own.
//!
//! A key of another version must not keep an agent from starting, so that no key ever leaves these tables. Keys that
//! have an effect stand in `settings/rows.rs`, the others here and in `stanza_keys`; `service` and `probe` have those of
//! definitions. `tests/config/versions` lists which version documents which, and what becomes of it here.

use std::sync::LazyLock;

use crate::schema::{KeyMatching, KeySupport, Schema, SchemaKey, SchemaType};
use crate::settings::ROWS;
use crate::stanza_keys::{
    ACL, ADDRESSES, ADVERTISE_ADDRS, CACHE, DNS_CONFIG, GOSSIP, HTTP_CONFIG, LIMITS, PERFORMANCE,
    PORTS, RAFT_LOGSTORE, RPC, TELEMETRY, TLS, UI_CONFIG,
};

/// A key that does what it says.
pub(crate) const fn supported(name: &'static str, value_type: SchemaType) -> SchemaKey {
    SchemaKey { name, value_type, support: KeySupport::Supported }
}

/// A key without effect, which the agent says at its start.
pub(crate) const fn no_effect(name: &'static str, value_type: SchemaType) -> SchemaKey {
    SchemaKey { name, value_type, support: KeySupport::NoEffect }
}

/// A key without effect that needs no word: it belongs to the service mesh or to the vendor's editions, or what it asks
/// for is so in any case.
pub(crate) const fn ignored(name: &'static str) -> SchemaKey {
    SchemaKey { name, value_type: SchemaType::Any, support: KeySupport::Ignored }
}

/// Whether a key of the configuration, such as `ports.dns`, does what it says.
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

/// The setting that lets an agent run without what its files ask for: ACLs, TLS and encrypted gossip.
pub(crate) const UNPROTECTED_KEY: &str = "run_without_protection";

/// The whole of a configuration file.
pub(crate) static CONFIG_SCHEMA: LazyLock<Schema> =
    LazyLock::new(|| build_schema(OTHER_KEYS.keys, ""));

/// The table of an object: the rows whose keys begin with `prefix`, then its other keys.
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

/// The keys that have no row, and the objects that hold such keys.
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
        // The vendor's editions and services.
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
        // What is so in any case: ids of nodes are random, nobody is asked for updates, keys may hold anything.
        ignored("disable_anonymous_signature"),
        ignored("disable_host_node_id"),
        ignored("disable_kv_key_validation"),
        ignored("disable_update_check"),
        // What Consul reads and has no use for either.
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
