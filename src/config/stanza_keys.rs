//! Defines the schemas of nested configuration blocks. The keys in `settings/rows.rs` are added to
//! them.

use crate::keys::{ignored, no_effect, supported};
use crate::schema::{KeyMatching, Schema, SchemaType};

pub(crate) static ADDRESSES: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("grpc", SchemaType::Text),
        no_effect("rpc", SchemaType::Text),
        ignored("grpc_tls"),
    ],
};

pub(crate) static ADVERTISE_ADDRS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("rpc", SchemaType::Text),
        no_effect("serf_lan", SchemaType::Text),
        no_effect("serf_wan", SchemaType::Text),
    ],
};

pub(crate) static PORTS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("grpc", SchemaType::Integer),
        no_effect("rpc", SchemaType::Integer),
        ignored("grpc_tls"),
        ignored("sidecar_min_port"),
        ignored("sidecar_max_port"),
        ignored("expose_min_port"),
        ignored("expose_max_port"),
        ignored("proxy_min_port"),
        ignored("proxy_max_port"),
    ],
};

pub(crate) static PERFORMANCE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        // No drain time is needed: a leaving server finishes its pending requests, and other
        // servers take new ones.
        ignored("leave_drain_time"),
        ignored("enable_xds_load_balancing"),
        ignored("grpc_keepalive_interval"),
        ignored("grpc_keepalive_timeout"),
    ],
};

pub(crate) static GOSSIP: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("gossip_nodes", SchemaType::Integer),
        no_effect("gossip_interval", SchemaType::Duration),
        no_effect("probe_interval", SchemaType::Duration),
        no_effect("probe_timeout", SchemaType::Duration),
        no_effect("suspicion_mult", SchemaType::Integer),
        no_effect("retransmit_mult", SchemaType::Integer),
    ],
};

pub(crate) static RAFT_LOGSTORE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("backend", SchemaType::Text),
        no_effect("disable_log_cache", SchemaType::Bool),
        no_effect("verification", SchemaType::Any),
        no_effect("boltdb", SchemaType::Any),
        no_effect("wal", SchemaType::Any),
    ],
};

pub(crate) static RPC: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[no_effect("enable_streaming", SchemaType::Bool)],
};

pub(crate) static CACHE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("entry_fetch_max_burst", SchemaType::Integer),
        no_effect("entry_fetch_rate", SchemaType::Number),
    ],
};

pub(crate) static DNS_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("use_cache", SchemaType::Bool),
        no_effect("cache_max_age", SchemaType::Duration),
        ignored("prefer_namespace"),
    ],
};

pub(crate) static HTTP_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        // Typed as strings, because Consul accepts zero and negative durations to mean "no limit".
        no_effect("read_timeout", SchemaType::Text),
        no_effect("read_header_timeout", SchemaType::Text),
        no_effect("write_timeout", SchemaType::Text),
        no_effect("idle_timeout", SchemaType::Text),
    ],
};

pub(crate) static UI_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored("metrics_provider"),
        ignored("metrics_provider_files"),
        ignored("metrics_provider_options_json"),
        ignored("metrics_proxy"),
    ],
};

pub(crate) static LIMITS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("https_handshake_timeout", SchemaType::Duration),
        no_effect("rpc_handshake_timeout", SchemaType::Duration),
        no_effect("rpc_rate", SchemaType::Number),
        no_effect("rpc_max_burst", SchemaType::Integer),
        no_effect("rpc_client_timeout", SchemaType::Duration),
        no_effect("request_limits", SchemaType::Object(&REQUEST_LIMITS)),
    ],
};

static REQUEST_LIMITS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("mode", SchemaType::Text),
        no_effect("read_rate", SchemaType::Number),
        no_effect("write_rate", SchemaType::Number),
    ],
};

pub(crate) static TLS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported("defaults", SchemaType::Object(&TLS_INTERFACE)),
        supported("internal_rpc", SchemaType::Object(&TLS_INTERFACE)),
        supported("https", SchemaType::Object(&TLS_INTERFACE)),
        supported("dns", SchemaType::Object(&TLS_DNS)),
        no_effect("grpc", SchemaType::Object(&TLS_INTERFACE)),
    ],
};

static TLS_INTERFACE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported("ca_file", SchemaType::Text),
        supported("ca_path", SchemaType::Text),
        supported("cert_file", SchemaType::Text),
        supported("key_file", SchemaType::Text),
        supported("tls_min_version", SchemaType::Text),
        supported("tls_cipher_suites", SchemaType::Text),
        supported("verify_incoming", SchemaType::Bool),
        supported("verify_outgoing", SchemaType::Bool),
        supported("verify_server_hostname", SchemaType::Bool),
        no_effect("use_auto_cert", SchemaType::Bool),
    ],
};

static TLS_DNS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported("ca_file", SchemaType::Text),
        supported("ca_path", SchemaType::Text),
        supported("cert_file", SchemaType::Text),
        supported("key_file", SchemaType::Text),
        supported("tls_min_version", SchemaType::Text),
        supported("tls_cipher_suites", SchemaType::Text),
        supported("verify_incoming", SchemaType::Bool),
    ],
};

pub(crate) static ACL: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("policy_ttl", SchemaType::Duration),
        no_effect("role_ttl", SchemaType::Duration),
        no_effect("enable_token_replication", SchemaType::Bool),
        no_effect("disabled_ttl", SchemaType::Duration),
        ignored("msp_disable_bootstrap"),
        supported("tokens", SchemaType::Object(&ACL_TOKENS)),
    ],
};

static ACL_TOKENS: Schema =
    Schema { matching: KeyMatching::IgnoreCase, keys: &[ignored("managed_service_provider")] };

pub(crate) static TELEMETRY: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        no_effect("circonus_api_app", SchemaType::Text),
        no_effect("circonus_api_token", SchemaType::Text),
        no_effect("circonus_api_url", SchemaType::Text),
        no_effect("circonus_broker_id", SchemaType::Text),
        no_effect("circonus_broker_select_tag", SchemaType::Text),
        no_effect("circonus_check_display_name", SchemaType::Text),
        no_effect("circonus_check_force_metric_activation", SchemaType::Text),
        no_effect("circonus_check_id", SchemaType::Text),
        no_effect("circonus_check_instance_id", SchemaType::Text),
        no_effect("circonus_check_search_tag", SchemaType::Text),
        no_effect("circonus_check_tags", SchemaType::Text),
        no_effect("circonus_submission_interval", SchemaType::Text),
        no_effect("circonus_submission_url", SchemaType::Text),
        no_effect("certificate", SchemaType::Any),
        no_effect("disable_compat_1.9", SchemaType::Bool),
        ignored("disable_per_tenancy_usage_metrics"),
        no_effect("enable_host_metrics", SchemaType::Bool),
        no_effect("retry_failed_connection", SchemaType::Bool),
        no_effect("statsite_address", SchemaType::Text),
        no_effect("statsite_prefix", SchemaType::Text),
    ],
};
