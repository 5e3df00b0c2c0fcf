//! Defines the schemas of nested configuration blocks. The keys in `settings/rows.rs` are added to
//! them.

use crate::keys::{ignored_key, no_effect_key, supported_key};
use crate::schema::{KeyMatching, Schema, SchemaType};

pub(crate) static ADDRESSES: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("grpc", SchemaType::Text),
        no_effect_key("rpc", SchemaType::Text),
        ignored_key("grpc_tls"),
    ],
};

pub(crate) static ADVERTISE_ADDRS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("rpc", SchemaType::Text),
        no_effect_key("serf_lan", SchemaType::Text),
        no_effect_key("serf_wan", SchemaType::Text),
    ],
};

pub(crate) static PORTS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("grpc", SchemaType::Integer),
        no_effect_key("rpc", SchemaType::Integer),
        ignored_key("grpc_tls"),
        ignored_key("sidecar_min_port"),
        ignored_key("sidecar_max_port"),
        ignored_key("expose_min_port"),
        ignored_key("expose_max_port"),
        ignored_key("proxy_min_port"),
        ignored_key("proxy_max_port"),
    ],
};

pub(crate) static PERFORMANCE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        // `leave_drain_time` is unnecessary: a leaving server always finishes its pending requests,
        // and other servers take new ones.
        ignored_key("leave_drain_time"),
        ignored_key("enable_xds_load_balancing"),
        ignored_key("grpc_keepalive_interval"),
        ignored_key("grpc_keepalive_timeout"),
    ],
};

pub(crate) static GOSSIP: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("gossip_nodes", SchemaType::Integer),
        no_effect_key("gossip_interval", SchemaType::Duration),
        no_effect_key("probe_interval", SchemaType::Duration),
        no_effect_key("probe_timeout", SchemaType::Duration),
        no_effect_key("suspicion_mult", SchemaType::Integer),
        no_effect_key("retransmit_mult", SchemaType::Integer),
    ],
};

pub(crate) static RAFT_LOGSTORE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("backend", SchemaType::Text),
        no_effect_key("disable_log_cache", SchemaType::Bool),
        no_effect_key("verification", SchemaType::Any),
        no_effect_key("boltdb", SchemaType::Any),
        no_effect_key("wal", SchemaType::Any),
    ],
};

pub(crate) static RPC: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[no_effect_key("enable_streaming", SchemaType::Bool)],
};

pub(crate) static CACHE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("entry_fetch_max_burst", SchemaType::Integer),
        no_effect_key("entry_fetch_rate", SchemaType::Number),
    ],
};

pub(crate) static DNS_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("use_cache", SchemaType::Bool),
        no_effect_key("cache_max_age", SchemaType::Duration),
        ignored_key("prefer_namespace"),
    ],
};

pub(crate) static HTTP_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        // These timeouts are declared as strings instead of durations, because Consul accepts zero
        // and negative values to mean "no limit".
        no_effect_key("read_timeout", SchemaType::Text),
        no_effect_key("read_header_timeout", SchemaType::Text),
        no_effect_key("write_timeout", SchemaType::Text),
        no_effect_key("idle_timeout", SchemaType::Text),
    ],
};

pub(crate) static UI_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key("metrics_provider"),
        ignored_key("metrics_provider_files"),
        ignored_key("metrics_provider_options_json"),
        ignored_key("metrics_proxy"),
    ],
};

pub(crate) static LIMITS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("https_handshake_timeout", SchemaType::Duration),
        no_effect_key("rpc_handshake_timeout", SchemaType::Duration),
        no_effect_key("rpc_rate", SchemaType::Number),
        no_effect_key("rpc_max_burst", SchemaType::Integer),
        no_effect_key("rpc_client_timeout", SchemaType::Duration),
        no_effect_key("request_limits", SchemaType::Object(&REQUEST_LIMITS)),
    ],
};

static REQUEST_LIMITS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("mode", SchemaType::Text),
        no_effect_key("read_rate", SchemaType::Number),
        no_effect_key("write_rate", SchemaType::Number),
    ],
};

pub(crate) static TLS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported_key("defaults", SchemaType::Object(&TLS_INTERFACE)),
        supported_key("internal_rpc", SchemaType::Object(&TLS_INTERFACE)),
        supported_key("https", SchemaType::Object(&TLS_INTERFACE)),
        supported_key("dns", SchemaType::Object(&TLS_DNS)),
        no_effect_key("grpc", SchemaType::Object(&TLS_INTERFACE)),
    ],
};

static TLS_INTERFACE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported_key("ca_file", SchemaType::Text),
        supported_key("ca_path", SchemaType::Text),
        supported_key("cert_file", SchemaType::Text),
        supported_key("key_file", SchemaType::Text),
        supported_key("tls_min_version", SchemaType::Text),
        supported_key("tls_cipher_suites", SchemaType::Text),
        supported_key("verify_incoming", SchemaType::Bool),
        supported_key("verify_outgoing", SchemaType::Bool),
        supported_key("verify_server_hostname", SchemaType::Bool),
        no_effect_key("use_auto_cert", SchemaType::Bool),
    ],
};

static TLS_DNS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported_key("ca_file", SchemaType::Text),
        supported_key("ca_path", SchemaType::Text),
        supported_key("cert_file", SchemaType::Text),
        supported_key("key_file", SchemaType::Text),
        supported_key("tls_min_version", SchemaType::Text),
        supported_key("tls_cipher_suites", SchemaType::Text),
        supported_key("verify_incoming", SchemaType::Bool),
    ],
};

pub(crate) static ACL: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("policy_ttl", SchemaType::Duration),
        no_effect_key("role_ttl", SchemaType::Duration),
        no_effect_key("enable_token_replication", SchemaType::Bool),
        no_effect_key("disabled_ttl", SchemaType::Duration),
        ignored_key("msp_disable_bootstrap"),
        supported_key("tokens", SchemaType::Object(&ACL_TOKENS)),
    ],
};

static ACL_TOKENS: Schema =
    Schema { matching: KeyMatching::IgnoreCase, keys: &[ignored_key("managed_service_provider")] };

pub(crate) static TELEMETRY: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect_key("circonus_api_app", SchemaType::Text),
        no_effect_key("circonus_api_token", SchemaType::Text),
        no_effect_key("circonus_api_url", SchemaType::Text),
        no_effect_key("circonus_broker_id", SchemaType::Text),
        no_effect_key("circonus_broker_select_tag", SchemaType::Text),
        no_effect_key("circonus_check_display_name", SchemaType::Text),
        no_effect_key("circonus_check_force_metric_activation", SchemaType::Text),
        no_effect_key("circonus_check_id", SchemaType::Text),
        no_effect_key("circonus_check_instance_id", SchemaType::Text),
        no_effect_key("circonus_check_search_tag", SchemaType::Text),
        no_effect_key("circonus_check_tags", SchemaType::Text),
        no_effect_key("circonus_submission_interval", SchemaType::Text),
        no_effect_key("circonus_submission_url", SchemaType::Text),
        no_effect_key("certificate", SchemaType::Any),
        no_effect_key("disable_compat_1.9", SchemaType::Bool),
        ignored_key("disable_per_tenancy_usage_metrics"),
        no_effect_key("enable_host_metrics", SchemaType::Bool),
        no_effect_key("retry_failed_connection", SchemaType::Bool),
        no_effect_key("statsite_address", SchemaType::Text),
        no_effect_key("statsite_prefix", SchemaType::Text),
    ],
};
