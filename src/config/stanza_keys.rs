//! Defines the schemas of nested configuration blocks. The keys in `settings/rows.rs` are added to
//! them.

use crate::keys::{ignored_key_with_warning, silently_ignored_key, supported_key};
use crate::schema::{KeyMatching, Schema, SchemaType};

pub(crate) static ADDRESSES: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("grpc", SchemaType::Text),
        ignored_key_with_warning("rpc", SchemaType::Text),
        silently_ignored_key("grpc_tls"),
    ],
};

pub(crate) static ADVERTISE_ADDRS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("rpc", SchemaType::Text),
        ignored_key_with_warning("serf_lan", SchemaType::Text),
        ignored_key_with_warning("serf_wan", SchemaType::Text),
    ],
};

pub(crate) static PORTS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("grpc", SchemaType::Integer),
        ignored_key_with_warning("rpc", SchemaType::Integer),
        silently_ignored_key("grpc_tls"),
        silently_ignored_key("sidecar_min_port"),
        silently_ignored_key("sidecar_max_port"),
        silently_ignored_key("expose_min_port"),
        silently_ignored_key("expose_max_port"),
        silently_ignored_key("proxy_min_port"),
        silently_ignored_key("proxy_max_port"),
    ],
};

pub(crate) static PERFORMANCE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        // `leave_drain_time` is unnecessary: a leaving server always finishes its pending requests,
        // and other servers take new ones.
        silently_ignored_key("leave_drain_time"),
        silently_ignored_key("enable_xds_load_balancing"),
        silently_ignored_key("grpc_keepalive_interval"),
        silently_ignored_key("grpc_keepalive_timeout"),
    ],
};

pub(crate) static GOSSIP: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("gossip_nodes", SchemaType::Integer),
        ignored_key_with_warning("gossip_interval", SchemaType::Duration),
        ignored_key_with_warning("probe_interval", SchemaType::Duration),
        ignored_key_with_warning("probe_timeout", SchemaType::Duration),
        ignored_key_with_warning("suspicion_mult", SchemaType::Integer),
        ignored_key_with_warning("retransmit_mult", SchemaType::Integer),
    ],
};

pub(crate) static RAFT_LOGSTORE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("backend", SchemaType::Text),
        ignored_key_with_warning("disable_log_cache", SchemaType::Bool),
        ignored_key_with_warning("verification", SchemaType::Any),
        ignored_key_with_warning("boltdb", SchemaType::Any),
        ignored_key_with_warning("wal", SchemaType::Any),
    ],
};

pub(crate) static RPC: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[ignored_key_with_warning("enable_streaming", SchemaType::Bool)],
};

pub(crate) static CACHE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("entry_fetch_max_burst", SchemaType::Integer),
        ignored_key_with_warning("entry_fetch_rate", SchemaType::Number),
    ],
};

pub(crate) static DNS_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("use_cache", SchemaType::Bool),
        ignored_key_with_warning("cache_max_age", SchemaType::Duration),
        silently_ignored_key("prefer_namespace"),
    ],
};

pub(crate) static HTTP_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        // These timeouts are declared as strings instead of durations, because Consul accepts zero
        // and negative values to mean "no limit".
        ignored_key_with_warning("read_timeout", SchemaType::Text),
        ignored_key_with_warning("read_header_timeout", SchemaType::Text),
        ignored_key_with_warning("write_timeout", SchemaType::Text),
        ignored_key_with_warning("idle_timeout", SchemaType::Text),
    ],
};

pub(crate) static UI_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        silently_ignored_key("metrics_provider"),
        silently_ignored_key("metrics_provider_files"),
        silently_ignored_key("metrics_provider_options_json"),
        silently_ignored_key("metrics_proxy"),
    ],
};

pub(crate) static LIMITS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("https_handshake_timeout", SchemaType::Duration),
        ignored_key_with_warning("rpc_handshake_timeout", SchemaType::Duration),
        ignored_key_with_warning("rpc_rate", SchemaType::Number),
        ignored_key_with_warning("rpc_max_burst", SchemaType::Integer),
        ignored_key_with_warning("rpc_client_timeout", SchemaType::Duration),
        ignored_key_with_warning("request_limits", SchemaType::Object(&REQUEST_LIMITS)),
    ],
};

static REQUEST_LIMITS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("mode", SchemaType::Text),
        ignored_key_with_warning("read_rate", SchemaType::Number),
        ignored_key_with_warning("write_rate", SchemaType::Number),
    ],
};

pub(crate) static TLS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported_key("defaults", SchemaType::Object(&TLS_INTERFACE)),
        supported_key("internal_rpc", SchemaType::Object(&TLS_INTERFACE)),
        supported_key("https", SchemaType::Object(&TLS_INTERFACE)),
        supported_key("dns", SchemaType::Object(&TLS_DNS)),
        ignored_key_with_warning("grpc", SchemaType::Object(&TLS_INTERFACE)),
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
        ignored_key_with_warning("use_auto_cert", SchemaType::Bool),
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
        ignored_key_with_warning("policy_ttl", SchemaType::Duration),
        ignored_key_with_warning("role_ttl", SchemaType::Duration),
        ignored_key_with_warning("enable_token_replication", SchemaType::Bool),
        ignored_key_with_warning("disabled_ttl", SchemaType::Duration),
        silently_ignored_key("msp_disable_bootstrap"),
        supported_key("tokens", SchemaType::Object(&ACL_TOKENS)),
    ],
};

static ACL_TOKENS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[silently_ignored_key("managed_service_provider")],
};

pub(crate) static TELEMETRY: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("circonus_api_app", SchemaType::Text),
        ignored_key_with_warning("circonus_api_token", SchemaType::Text),
        ignored_key_with_warning("circonus_api_url", SchemaType::Text),
        ignored_key_with_warning("circonus_broker_id", SchemaType::Text),
        ignored_key_with_warning("circonus_broker_select_tag", SchemaType::Text),
        ignored_key_with_warning("circonus_check_display_name", SchemaType::Text),
        ignored_key_with_warning("circonus_check_force_metric_activation", SchemaType::Text),
        ignored_key_with_warning("circonus_check_id", SchemaType::Text),
        ignored_key_with_warning("circonus_check_instance_id", SchemaType::Text),
        ignored_key_with_warning("circonus_check_search_tag", SchemaType::Text),
        ignored_key_with_warning("circonus_check_tags", SchemaType::Text),
        ignored_key_with_warning("circonus_submission_interval", SchemaType::Text),
        ignored_key_with_warning("circonus_submission_url", SchemaType::Text),
        ignored_key_with_warning("certificate", SchemaType::Any),
        ignored_key_with_warning("disable_compat_1.9", SchemaType::Bool),
        silently_ignored_key("disable_per_tenancy_usage_metrics"),
        ignored_key_with_warning("enable_host_metrics", SchemaType::Bool),
        ignored_key_with_warning("retry_failed_connection", SchemaType::Bool),
        ignored_key_with_warning("statsite_address", SchemaType::Text),
        ignored_key_with_warning("statsite_prefix", SchemaType::Text),
    ],
};
