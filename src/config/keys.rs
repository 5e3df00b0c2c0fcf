//! The keys of a configuration: all that the documentation of Consul lists, from 0.7 to 1.22, and lictor's own.
//!
//! A key of another version must not keep an agent from starting, so that no key ever leaves these tables. Keys that
//! have an effect stand in `settings/rows.rs`, the others here and in `stanza_keys`; `service` and `probe` have those of
//! definitions. `tests/config/versions` lists which version documents which, and what becomes of it here.

use std::sync::LazyLock;

use crate::schema::{Effect, KnownKey, Naming, Table, Type};
use crate::settings::ROWS;
use crate::stanza_keys::{
    ACL, ADDRESSES, ADVERTISE_ADDRS, CACHE, DNS_CONFIG, GOSSIP, HTTP_CONFIG, LIMITS, PERFORMANCE,
    PORTS, RAFT_LOGSTORE, RPC, TELEMETRY, TLS, UI_CONFIG,
};

/// A key that does what it says.
pub(crate) const fn works(name: &'static str, holds: Type) -> KnownKey {
    KnownKey { name, holds, effect: Effect::Works }
}

/// A key without effect, which the agent says at its start.
pub(crate) const fn idle(name: &'static str, holds: Type) -> KnownKey {
    KnownKey { name, holds, effect: Effect::Idle }
}

/// A key without effect that needs no word: it belongs to the service mesh or to the vendor's editions, or what it asks
/// for is so in any case.
pub(crate) const fn ignored(name: &'static str) -> KnownKey {
    KnownKey { name, holds: Type::Any, effect: Effect::Ignored }
}

/// Whether a key of the configuration, such as `ports.dns`, does what it says.
#[must_use]
pub fn takes_effect(path: &str) -> bool {
    let mut table = &*CONFIG;
    for name in path.split('.') {
        match table.find(name) {
            Some(key) if key.effect == Effect::Works => match key.holds {
                Type::Object(inner) => table = inner,
                _ => return true,
            },
            _ => return false,
        }
    }
    true
}

/// The setting that lets an agent run without what its files ask for: ACLs, TLS and encrypted gossip.
pub(crate) const ACCEPTS: &str = "run_without_protection";

/// The whole of a configuration file.
pub(crate) static CONFIG: LazyLock<Table> = LazyLock::new(|| with_rows(OTHER_KEYS.keys, ""));

/// The table of an object: the rows whose keys begin with `prefix`, then its other keys.
fn with_rows(others: &[KnownKey], prefix: &str) -> Table {
    let mut keys: Vec<KnownKey> = Vec::new();
    let mut others = others.to_vec();
    for row in ROWS {
        let Some(rest) = row.key.strip_prefix(prefix) else { continue };
        let Some((object, _)) = rest.split_once('.') else {
            keys.push(works(rest, row.holds));
            continue;
        };
        if keys.iter().all(|key| key.name != object) {
            let inner = match others.extract_if(.., |key| key.name == object).next() {
                Some(KnownKey { holds: Type::Object(table), .. }) => table.keys,
                _ => &[],
            };
            let table = with_rows(inner, &format!("{prefix}{object}."));
            keys.push(works(object, Type::Object(Box::leak(Box::new(table)))));
        }
    }
    keys.append(&mut others);
    Table { naming: Naming::AnyCase, keys: keys.leak() }
}

/// The keys that have no row, and the objects that hold such keys.
static OTHER_KEYS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        // Addresses.
        works("addresses", Type::Object(&ADDRESSES)),
        works("ports", Type::Object(&PORTS)),
        idle("serf_lan", Type::Text),
        idle("serf_lan_bind", Type::Text),
        idle("serf_wan_bind", Type::Text),
        idle("advertise_addrs", Type::Object(&ADVERTISE_ADDRS)),
        // Joining.
        idle("retry_join_azure", Type::Any),
        idle("retry_join_ec2", Type::Any),
        idle("retry_join_gce", Type::Any),
        idle("advertise_reconnect_timeout", Type::Duration),
        idle("server_rejoin_age_max", Type::Duration),
        idle("gossip_lan", Type::Object(&GOSSIP)),
        idle("gossip_wan", Type::Object(&GOSSIP)),
        // Storage.
        idle("raft_protocol", Type::Integer),
        idle("raft_snapshot_threshold", Type::Integer),
        idle("raft_snapshot_interval", Type::Duration),
        idle("raft_trailing_logs", Type::Integer),
        idle("raft_logstore", Type::Object(&RAFT_LOGSTORE)),
        idle("raft_prevote_disabled", Type::Bool),
        idle("raft_boltdb", Type::Any),
        works("performance", Type::Object(&PERFORMANCE)),
        idle("protocol", Type::Integer),
        idle("rpc", Type::Object(&RPC)),
        idle("cache", Type::Object(&CACHE)),
        idle("use_streaming_backend", Type::Bool),
        // DNS.
        works("dns_config", Type::Object(&DNS_CONFIG)),
        // HTTP.
        works("http_config", Type::Object(&HTTP_CONFIG)),
        works("ui_config", Type::Object(&UI_CONFIG)),
        works("limits", Type::Object(&LIMITS)),
        // Security.
        idle("server_name", Type::Text),
        idle("tls_prefer_server_cipher_suites", Type::Bool),
        works("tls", Type::Object(&TLS)),
        idle("auto_encrypt", Type::Any),
        idle("auto_config", Type::Any),
        works("acl", Type::Object(&ACL)),
        idle("acl_disabled_ttl", Type::Duration),
        idle("acl_enforce_version_8", Type::Bool),
        idle("enable_acl_replication", Type::Bool),
        // Logging and telemetry.
        idle("log_sublevels", Type::Map),
        idle("enable_debug", Type::Bool),
        works("telemetry", Type::Object(&TELEMETRY)),
        idle("statsite_addr", Type::Text),
        idle("statsite_prefix", Type::Text),
        idle("reap", Type::Bool),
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
