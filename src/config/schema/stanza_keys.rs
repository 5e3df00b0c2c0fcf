//! Defines the schemas of nested configuration blocks. The keys in `settings/rows.rs` are added to
//! them.

use crate::schema::keys::{discarded_key, ignored_key_with_warning, supported_key};
use crate::schema::{KeyMatching, Schema, SchemaType, ignore_reason as reason};

pub(crate) static ADDRESSES: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("grpc", SchemaType::Text, reason::GRPC_PORT),
        ignored_key_with_warning("rpc", SchemaType::Text, reason::OBSOLETE),
        discarded_key("grpc_tls", reason::GRPC_PORT),
    ],
};

pub(crate) static ADVERTISE_ADDRS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("rpc", SchemaType::Text, reason::ADVERTISE),
        ignored_key_with_warning("serf_lan", SchemaType::Text, reason::ADVERTISE),
        ignored_key_with_warning("serf_wan", SchemaType::Text, reason::ADVERTISE),
    ],
};

pub(crate) static PORTS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("grpc", SchemaType::Integer, reason::GRPC_PORT),
        ignored_key_with_warning("rpc", SchemaType::Integer, reason::OBSOLETE),
        discarded_key("grpc_tls", reason::GRPC_PORT),
        discarded_key("sidecar_min_port", reason::MESH),
        discarded_key("sidecar_max_port", reason::MESH),
        discarded_key("expose_min_port", reason::MESH),
        discarded_key("expose_max_port", reason::MESH),
        discarded_key("proxy_min_port", reason::MESH),
        discarded_key("proxy_max_port", reason::MESH),
    ],
};

pub(crate) static PERFORMANCE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        discarded_key("leave_drain_time", reason::DRAIN),
        discarded_key("enable_xds_load_balancing", reason::MESH),
        discarded_key("grpc_keepalive_interval", reason::GRPC),
        discarded_key("grpc_keepalive_timeout", reason::GRPC),
    ],
};

pub(crate) static GOSSIP_LAN: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("gossip_nodes", SchemaType::Integer, reason::GOSSIP_TIMING),
        ignored_key_with_warning("gossip_interval", SchemaType::Duration, reason::GOSSIP_TIMING),
        ignored_key_with_warning("retransmit_mult", SchemaType::Integer, reason::GOSSIP_TIMING),
    ],
};

pub(crate) static GOSSIP_WAN: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("gossip_nodes", SchemaType::Integer, reason::GOSSIP_TIMING),
        ignored_key_with_warning("gossip_interval", SchemaType::Duration, reason::GOSSIP_TIMING),
        ignored_key_with_warning("probe_interval", SchemaType::Duration, reason::GOSSIP_TIMING),
        ignored_key_with_warning("probe_timeout", SchemaType::Duration, reason::GOSSIP_TIMING),
        ignored_key_with_warning("suspicion_mult", SchemaType::Integer, reason::GOSSIP_TIMING),
        ignored_key_with_warning("retransmit_mult", SchemaType::Integer, reason::GOSSIP_TIMING),
    ],
};

pub(crate) static RAFT_LOGSTORE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("backend", SchemaType::Text, reason::PROTOCOLS),
        ignored_key_with_warning("disable_log_cache", SchemaType::Bool, reason::PROTOCOLS),
        ignored_key_with_warning("verification", SchemaType::Any, reason::PROTOCOLS),
        ignored_key_with_warning("boltdb", SchemaType::Any, reason::PROTOCOLS),
        ignored_key_with_warning("wal", SchemaType::Any, reason::PROTOCOLS),
    ],
};

pub(crate) static RPC: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[ignored_key_with_warning("enable_streaming", SchemaType::Bool, reason::GRPC)],
};

pub(crate) static CACHE: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("entry_fetch_max_burst", SchemaType::Integer, reason::AGENT_CACHE),
        ignored_key_with_warning("entry_fetch_rate", SchemaType::Number, reason::AGENT_CACHE),
    ],
};

pub(crate) static DNS_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("use_cache", SchemaType::Bool, reason::AGENT_CACHE),
        ignored_key_with_warning("cache_max_age", SchemaType::Duration, reason::AGENT_CACHE),
        discarded_key("prefer_namespace", reason::ENTERPRISE),
    ],
};

pub(crate) static HTTP_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        // These timeouts are declared as strings instead of durations, because Consul accepts zero
        // and negative values to mean "no limit".
        ignored_key_with_warning("read_timeout", SchemaType::Text, reason::HTTP_TIMEOUTS),
        ignored_key_with_warning("read_header_timeout", SchemaType::Text, reason::HTTP_TIMEOUTS),
        ignored_key_with_warning("write_timeout", SchemaType::Text, reason::HTTP_TIMEOUTS),
        ignored_key_with_warning("idle_timeout", SchemaType::Text, reason::HTTP_TIMEOUTS),
    ],
};

pub(crate) static UI_CONFIG: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        discarded_key("metrics_provider", reason::MESH),
        discarded_key("metrics_provider_files", reason::MESH),
        discarded_key("metrics_provider_options_json", reason::MESH),
        discarded_key("metrics_proxy", reason::MESH),
    ],
};

pub(crate) static LIMITS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        discarded_key("grpc_max_conns_per_client", reason::GRPC),
        discarded_key("http_max_request_body_size", reason::BODY_LIMIT),
        ignored_key_with_warning("rpc_rate", SchemaType::Number, reason::RATE_LIMITS),
        ignored_key_with_warning("rpc_max_burst", SchemaType::Integer, reason::RATE_LIMITS),
        ignored_key_with_warning("rpc_client_timeout", SchemaType::Duration, reason::PROTOCOLS),
    ],
};

pub(crate) static TLS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported_key("defaults", SchemaType::Object(&TLS_INTERFACE)),
        supported_key("internal_rpc", SchemaType::Object(&TLS_INTERFACE)),
        supported_key("https", SchemaType::Object(&TLS_INTERFACE)),
        supported_key("dns", SchemaType::Object(&TLS_DNS)),
        ignored_key_with_warning("grpc", SchemaType::Object(&TLS_INTERFACE), reason::GRPC),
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
        supported_key("tls_ecdh_curves", SchemaType::Text),
        supported_key("verify_incoming", SchemaType::Bool),
        supported_key("verify_outgoing", SchemaType::Bool),
        supported_key("verify_server_hostname", SchemaType::Bool),
        ignored_key_with_warning("use_auto_cert", SchemaType::Bool, reason::GRPC),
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
        supported_key("tls_ecdh_curves", SchemaType::Text),
        supported_key("verify_incoming", SchemaType::Bool),
    ],
};

pub(crate) static ACL: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("policy_ttl", SchemaType::Duration, reason::ACL_CACHE),
        ignored_key_with_warning("role_ttl", SchemaType::Duration, reason::ACL_CACHE),
        ignored_key_with_warning(
            "enable_token_replication",
            SchemaType::Bool,
            reason::TOKEN_REPLICATION,
        ),
        ignored_key_with_warning("disabled_ttl", SchemaType::Duration, reason::OBSOLETE),
        discarded_key("msp_disable_bootstrap", reason::BOOTSTRAP),
        supported_key("tokens", SchemaType::Object(&ACL_TOKENS)),
    ],
};

static ACL_TOKENS: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[discarded_key("managed_service_provider", reason::ENTERPRISE)],
};

pub(crate) static TELEMETRY: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        ignored_key_with_warning("circonus_api_app", SchemaType::Text, reason::METRIC_SINKS),
        ignored_key_with_warning("circonus_api_token", SchemaType::Text, reason::METRIC_SINKS),
        ignored_key_with_warning("circonus_api_url", SchemaType::Text, reason::METRIC_SINKS),
        ignored_key_with_warning("circonus_broker_id", SchemaType::Text, reason::METRIC_SINKS),
        ignored_key_with_warning(
            "circonus_broker_select_tag",
            SchemaType::Text,
            reason::METRIC_SINKS,
        ),
        ignored_key_with_warning(
            "circonus_check_display_name",
            SchemaType::Text,
            reason::METRIC_SINKS,
        ),
        ignored_key_with_warning(
            "circonus_check_force_metric_activation",
            SchemaType::Text,
            reason::METRIC_SINKS,
        ),
        ignored_key_with_warning("circonus_check_id", SchemaType::Text, reason::METRIC_SINKS),
        ignored_key_with_warning(
            "circonus_check_instance_id",
            SchemaType::Text,
            reason::METRIC_SINKS,
        ),
        ignored_key_with_warning(
            "circonus_check_search_tag",
            SchemaType::Text,
            reason::METRIC_SINKS,
        ),
        ignored_key_with_warning("circonus_check_tags", SchemaType::Text, reason::METRIC_SINKS),
        ignored_key_with_warning(
            "circonus_submission_interval",
            SchemaType::Text,
            reason::METRIC_SINKS,
        ),
        ignored_key_with_warning("circonus_submission_url", SchemaType::Text, reason::METRIC_SINKS),
        ignored_key_with_warning("certificate", SchemaType::Any, reason::TELEMETRY_FIXED),
        ignored_key_with_warning("disable_compat_1.9", SchemaType::Bool, reason::OBSOLETE),
        discarded_key("disable_per_tenancy_usage_metrics", reason::ENTERPRISE),
        ignored_key_with_warning("enable_host_metrics", SchemaType::Bool, reason::HOST_METRICS),
        ignored_key_with_warning(
            "retry_failed_connection",
            SchemaType::Bool,
            reason::TELEMETRY_FIXED,
        ),
        ignored_key_with_warning("statsite_address", SchemaType::Text, reason::METRIC_SINKS),
        ignored_key_with_warning("statsite_prefix", SchemaType::Text, reason::METRIC_PREFIX),
    ],
};
