//! The keys of a configuration: all that the documentation of Consul lists, from 0.7 to 1.22, and lictor's own.
//!
//! A key of another version must not keep an agent from starting, so that no key ever leaves these tables. Those of
//! the objects in it stand in `stanza_keys`, `telemetry`, `service` and `probe`; `tests/config/versions` lists which
//! version documents which, and what becomes of it here.

use crate::probe::CHECK;
use crate::schema::{Effect, KnownKey, Naming, Table, Type};
use crate::service::SERVICE;
use crate::stanza_keys::{
    ACL, ADDRESSES, ADVERTISE_ADDRS, AUTOPILOT, CACHE, DNS_CONFIG, GOSSIP, HTTP_CONFIG, LIMITS,
    PERFORMANCE, PORTS, RAFT_LOGSTORE, RPC, TLS, UI_CONFIG, UNIX_SOCKETS, WATCH,
};
use crate::telemetry::TELEMETRY;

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
    let mut table = &CONFIG;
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
pub(crate) static CONFIG: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        // Identity.
        works("datacenter", Type::Text),
        works("node_name", Type::Text),
        works("node_id", Type::Text),
        works("node_meta", Type::Map),
        works("domain", Type::Text),
        works("alt_domain", Type::Text),
        works("server", Type::Bool),
        works("bootstrap", Type::Bool),
        works("bootstrap_expect", Type::Integer),
        works("tagged_addresses", Type::Map),
        works("primary_datacenter", Type::Text),
        works("translate_wan_addrs", Type::Bool),
        // Addresses.
        works("bind_addr", Type::Text),
        works("client_addr", Type::Text),
        works("advertise_addr", Type::Text),
        works("addresses", Type::Object(&ADDRESSES)),
        works("ports", Type::Object(&PORTS)),
        works("advertise_addr_ipv4", Type::Text),
        works("advertise_addr_ipv6", Type::Text),
        works("advertise_addr_wan", Type::Text),
        works("advertise_addr_wan_ipv4", Type::Text),
        works("advertise_addr_wan_ipv6", Type::Text),
        idle("serf_lan", Type::Text),
        works("serf_wan", Type::Text),
        works("serf_lan_allowed_cidrs", Type::Texts),
        works("serf_wan_allowed_cidrs", Type::Texts),
        idle("serf_lan_bind", Type::Text),
        idle("serf_wan_bind", Type::Text),
        idle("advertise_addrs", Type::Object(&ADVERTISE_ADDRS)),
        works("unix_sockets", Type::Object(&UNIX_SOCKETS)),
        // Joining.
        works("start_join", Type::Texts),
        works("start_join_wan", Type::Texts),
        works("retry_join", Type::Texts),
        works("retry_join_wan", Type::Texts),
        works("retry_interval", Type::Duration),
        works("retry_interval_wan", Type::Duration),
        works("retry_max", Type::Integer),
        works("retry_max_wan", Type::Integer),
        idle("retry_join_azure", Type::Any),
        idle("retry_join_ec2", Type::Any),
        idle("retry_join_gce", Type::Any),
        works("rejoin_after_leave", Type::Bool),
        works("reconnect_timeout", Type::Duration),
        works("reconnect_timeout_wan", Type::Duration),
        idle("advertise_reconnect_timeout", Type::Duration),
        idle("server_rejoin_age_max", Type::Duration),
        idle("gossip_lan", Type::Object(&GOSSIP)),
        idle("gossip_wan", Type::Object(&GOSSIP)),
        works("leave_on_terminate", Type::Bool),
        works("skip_leave_on_interrupt", Type::Bool),
        // Storage.
        works("data_dir", Type::Text),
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
        works("autopilot", Type::Object(&AUTOPILOT)),
        // DNS.
        works("dns_config", Type::Object(&DNS_CONFIG)),
        works("recursor", Type::Text),
        works("recursors", Type::Texts),
        works("zones_dir", Type::Text),
        // HTTP.
        works("http_config", Type::Object(&HTTP_CONFIG)),
        works("http_api_response_headers", Type::Map),
        idle("ui", Type::Bool),
        idle("ui_config", Type::Object(&UI_CONFIG)),
        idle("ui_dir", Type::Text),
        idle("ui_content_path", Type::Text),
        works("disable_http_unprintable_char_filter", Type::Bool),
        works("default_query_time", Type::Duration),
        works("max_query_time", Type::Duration),
        works("discovery_max_stale", Type::Duration),
        works("limits", Type::Object(&LIMITS)),
        // Definitions and checks.
        works("service", Type::Objects(&SERVICE)),
        works("services", Type::Objects(&SERVICE)),
        works("check", Type::Objects(&CHECK)),
        works("checks", Type::Objects(&CHECK)),
        works("enable_script_checks", Type::Bool),
        works("enable_local_script_checks", Type::Bool),
        works("check_update_interval", Type::Duration),
        works("check_output_max_size", Type::Integer),
        works("discard_check_output", Type::Bool),
        idle("enable_agent_tls_for_checks", Type::Bool),
        idle("watches", Type::Objects(&WATCH)),
        works("disable_remote_exec", Type::Bool),
        works("disable_coordinates", Type::Bool),
        works("session_ttl_min", Type::Duration),
        // Security.
        works("encrypt", Type::Text),
        works("encrypt_verify_incoming", Type::Bool),
        works("encrypt_verify_outgoing", Type::Bool),
        works("disable_keyring_file", Type::Bool),
        works("ca_file", Type::Text),
        works("ca_path", Type::Text),
        works("cert_file", Type::Text),
        works("key_file", Type::Text),
        works("verify_incoming", Type::Bool),
        works("verify_incoming_rpc", Type::Bool),
        works("verify_incoming_https", Type::Bool),
        works("verify_outgoing", Type::Bool),
        works("verify_server_hostname", Type::Bool),
        idle("server_name", Type::Text),
        works("tls_min_version", Type::Text),
        works("tls_cipher_suites", Type::Text),
        idle("tls_prefer_server_cipher_suites", Type::Bool),
        works("tls", Type::Object(&TLS)),
        idle("auto_encrypt", Type::Any),
        idle("auto_config", Type::Any),
        works("acl", Type::Object(&ACL)),
        works("acl_datacenter", Type::Text),
        works("acl_master_token", Type::Text),
        works("acl_token", Type::Text),
        works("acl_default_policy", Type::Text),
        works("acl_down_policy", Type::Text),
        works("acl_ttl", Type::Duration),
        idle("acl_disabled_ttl", Type::Duration),
        works("acl_replication_token", Type::Text),
        works("acl_agent_token", Type::Text),
        works("acl_agent_master_token", Type::Text),
        works("acl_enable_key_list_policy", Type::Bool),
        idle("acl_enforce_version_8", Type::Bool),
        idle("enable_acl_replication", Type::Bool),
        works("run_without_protection", Type::Bool),
        // Logging and telemetry.
        works("log_level", Type::Text),
        idle("log_sublevels", Type::Map),
        works("log_json", Type::Bool),
        works("log_file", Type::Text),
        works("pid_file", Type::Text),
        works("log_rotate_bytes", Type::Integer),
        works("log_rotate_duration", Type::Duration),
        works("log_rotate_max_files", Type::Integer),
        idle("enable_syslog", Type::Bool),
        idle("syslog_facility", Type::Text),
        idle("enable_debug", Type::Bool),
        works("auto_reload_config", Type::Bool),
        works("telemetry", Type::Object(&TELEMETRY)),
        idle("statsd_addr", Type::Text),
        idle("statsite_addr", Type::Text),
        idle("statsite_prefix", Type::Text),
        idle("dogstatsd_addr", Type::Text),
        idle("dogstatsd_tags", Type::Texts),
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
        works("non_voting_server", Type::Bool),
        ignored("partition"),
        works("read_replica", Type::Bool),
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
