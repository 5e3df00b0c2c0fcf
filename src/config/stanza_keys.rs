//! The keys of the objects that a configuration holds, each object a table; `settings/rows.rs` adds its keys to them.

use crate::keys::{idle, ignored, works};
use crate::schema::{Naming, Table, Type};

pub(crate) static ADDRESSES: Table = Table {
    naming: Naming::AnyCase,
    keys: &[idle("grpc", Type::Text), idle("rpc", Type::Text), ignored("grpc_tls")],
};

pub(crate) static ADVERTISE_ADDRS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[idle("rpc", Type::Text), idle("serf_lan", Type::Text), idle("serf_wan", Type::Text)],
};

pub(crate) static PORTS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        idle("grpc", Type::Integer),
        idle("rpc", Type::Integer),
        ignored("grpc_tls"),
        ignored("sidecar_min_port"),
        ignored("sidecar_max_port"),
        ignored("expose_min_port"),
        ignored("expose_max_port"),
        ignored("proxy_min_port"),
        ignored("proxy_max_port"),
    ],
};

pub(crate) static PERFORMANCE: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        // A leaving server finishes what it was asked, and others take the rest.
        ignored("leave_drain_time"),
        ignored("enable_xds_load_balancing"),
        ignored("grpc_keepalive_interval"),
        ignored("grpc_keepalive_timeout"),
    ],
};

pub(crate) static GOSSIP: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        idle("gossip_nodes", Type::Integer),
        idle("gossip_interval", Type::Duration),
        idle("probe_interval", Type::Duration),
        idle("probe_timeout", Type::Duration),
        idle("suspicion_mult", Type::Integer),
        idle("retransmit_mult", Type::Integer),
    ],
};

pub(crate) static RAFT_LOGSTORE: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        idle("backend", Type::Text),
        idle("disable_log_cache", Type::Bool),
        idle("verification", Type::Any),
        idle("boltdb", Type::Any),
        idle("wal", Type::Any),
    ],
};

pub(crate) static RPC: Table =
    Table { naming: Naming::AnyCase, keys: &[idle("enable_streaming", Type::Bool)] };

pub(crate) static CACHE: Table = Table {
    naming: Naming::AnyCase,
    keys: &[idle("entry_fetch_max_burst", Type::Integer), idle("entry_fetch_rate", Type::Number)],
};

pub(crate) static DNS_CONFIG: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        idle("use_cache", Type::Bool),
        idle("cache_max_age", Type::Duration),
        ignored("prefer_namespace"),
    ],
};

pub(crate) static HTTP_CONFIG: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        // Texts, since zero and less mean "no limit" to Consul.
        idle("read_timeout", Type::Text),
        idle("read_header_timeout", Type::Text),
        idle("write_timeout", Type::Text),
        idle("idle_timeout", Type::Text),
    ],
};

pub(crate) static UI_CONFIG: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        ignored("metrics_provider"),
        ignored("metrics_provider_files"),
        ignored("metrics_provider_options_json"),
        ignored("metrics_proxy"),
    ],
};

pub(crate) static LIMITS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        idle("https_handshake_timeout", Type::Duration),
        idle("rpc_handshake_timeout", Type::Duration),
        idle("rpc_rate", Type::Number),
        idle("rpc_max_burst", Type::Integer),
        idle("rpc_client_timeout", Type::Duration),
        idle("request_limits", Type::Object(&REQUEST_LIMITS)),
    ],
};

static REQUEST_LIMITS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        idle("mode", Type::Text),
        idle("read_rate", Type::Number),
        idle("write_rate", Type::Number),
    ],
};

pub(crate) static TLS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("defaults", Type::Object(&TLS_OF_INTERFACE)),
        works("internal_rpc", Type::Object(&TLS_OF_INTERFACE)),
        works("https", Type::Object(&TLS_OF_INTERFACE)),
        works("dns", Type::Object(&TLS_OF_DNS)),
        idle("grpc", Type::Object(&TLS_OF_INTERFACE)),
    ],
};

static TLS_OF_INTERFACE: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("ca_file", Type::Text),
        works("ca_path", Type::Text),
        works("cert_file", Type::Text),
        works("key_file", Type::Text),
        works("tls_min_version", Type::Text),
        works("tls_cipher_suites", Type::Text),
        works("verify_incoming", Type::Bool),
        works("verify_outgoing", Type::Bool),
        works("verify_server_hostname", Type::Bool),
        idle("use_auto_cert", Type::Bool),
    ],
};

static TLS_OF_DNS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("ca_file", Type::Text),
        works("ca_path", Type::Text),
        works("cert_file", Type::Text),
        works("key_file", Type::Text),
        works("tls_min_version", Type::Text),
        works("tls_cipher_suites", Type::Text),
        works("verify_incoming", Type::Bool),
    ],
};

pub(crate) static ACL: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        idle("policy_ttl", Type::Duration),
        idle("role_ttl", Type::Duration),
        idle("enable_token_replication", Type::Bool),
        idle("disabled_ttl", Type::Duration),
        ignored("msp_disable_bootstrap"),
        works("tokens", Type::Object(&ACL_TOKENS)),
    ],
};

static ACL_TOKENS: Table =
    Table { naming: Naming::AnyCase, keys: &[ignored("managed_service_provider")] };

pub(crate) static TELEMETRY: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        idle("circonus_api_app", Type::Text),
        idle("circonus_api_token", Type::Text),
        idle("circonus_api_url", Type::Text),
        idle("circonus_broker_id", Type::Text),
        idle("circonus_broker_select_tag", Type::Text),
        idle("circonus_check_display_name", Type::Text),
        idle("circonus_check_force_metric_activation", Type::Text),
        idle("circonus_check_id", Type::Text),
        idle("circonus_check_instance_id", Type::Text),
        idle("circonus_check_search_tag", Type::Text),
        idle("circonus_check_tags", Type::Text),
        idle("circonus_submission_interval", Type::Text),
        idle("circonus_submission_url", Type::Text),
        idle("certificate", Type::Any),
        idle("disable_compat_1.9", Type::Bool),
        ignored("disable_per_tenancy_usage_metrics"),
        idle("enable_host_metrics", Type::Bool),
        idle("retry_failed_connection", Type::Bool),
        idle("statsite_address", Type::Text),
        idle("statsite_prefix", Type::Text),
    ],
};
