//! The keys of the objects that a configuration holds, each object a table.

use crate::keys::{idle, ignored, works};
use crate::schema::{Naming, Table, Type};

pub(crate) static ADDRESSES: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("dns", Type::Text),
        works("http", Type::Text),
        works("https", Type::Text),
        idle("grpc", Type::Text),
        idle("rpc", Type::Text),
        ignored("grpc_tls"),
    ],
};

pub(crate) static ADVERTISE_ADDRS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[idle("rpc", Type::Text), idle("serf_lan", Type::Text), idle("serf_wan", Type::Text)],
};

pub(crate) static PORTS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("dns", Type::Integer),
        works("http", Type::Integer),
        works("https", Type::Integer),
        idle("grpc", Type::Integer),
        works("server", Type::Integer),
        works("serf_lan", Type::Integer),
        works("serf_wan", Type::Integer),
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

pub(crate) static UNIX_SOCKETS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[works("user", Type::Text), works("group", Type::Text), works("mode", Type::Text)],
};

pub(crate) static PERFORMANCE: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("raft_multiplier", Type::Integer),
        // A leaving server finishes what it was asked, and others take the rest.
        ignored("leave_drain_time"),
        works("rpc_hold_timeout", Type::Duration),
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

pub(crate) static AUTOPILOT: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("cleanup_dead_servers", Type::Bool),
        works("last_contact_threshold", Type::Duration),
        works("max_trailing_logs", Type::Integer),
        works("min_quorum", Type::Integer),
        works("server_stabilization_time", Type::Duration),
        works("disable_upgrade_migration", Type::Bool),
        works("redundancy_zone_tag", Type::Text),
        works("upgrade_version_tag", Type::Text),
    ],
};

pub(crate) static DNS_CONFIG: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("node_ttl", Type::Duration),
        works("service_ttl", Type::Map),
        works("only_passing", Type::Bool),
        works("udp_answer_limit", Type::Integer),
        works("max_udp_size", Type::Integer),
        works("a_record_limit", Type::Integer),
        works("enable_truncate", Type::Bool),
        works("disable_compression", Type::Bool),
        works("enable_additional_node_meta_txt", Type::Bool),
        works("soa", Type::Object(&SOA)),
        works("allow_stale", Type::Bool),
        works("max_stale", Type::Duration),
        works("allow_clients", Type::Texts),
        works("deny_clients", Type::Texts),
        works("enable_identity", Type::Bool),
        works("recursor_timeout", Type::Duration),
        works("recursor_strategy", Type::Text),
        idle("use_cache", Type::Bool),
        idle("cache_max_age", Type::Duration),
        ignored("prefer_namespace"),
    ],
};

static SOA: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("refresh", Type::Integer),
        works("retry", Type::Integer),
        works("expire", Type::Integer),
        works("min_ttl", Type::Integer),
    ],
};

pub(crate) static HTTP_CONFIG: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("block_endpoints", Type::Texts),
        works("response_headers", Type::Map),
        works("allow_write_http_from", Type::Texts),
        works("use_cache", Type::Bool),
        works("max_header_bytes", Type::Integer),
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
        works("enabled", Type::Bool),
        idle("dir", Type::Text),
        idle("content_path", Type::Text),
        ignored("metrics_provider"),
        ignored("metrics_provider_files"),
        ignored("metrics_provider_options_json"),
        ignored("metrics_proxy"),
        ignored("dashboard_url_templates"),
    ],
};

pub(crate) static LIMITS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("http_max_conns_per_client", Type::Integer),
        works("kv_max_value_size", Type::Integer),
        idle("https_handshake_timeout", Type::Duration),
        idle("rpc_handshake_timeout", Type::Duration),
        idle("rpc_rate", Type::Number),
        idle("rpc_max_burst", Type::Integer),
        works("rpc_max_conns_per_client", Type::Integer),
        works("txn_max_req_len", Type::Integer),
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

pub(crate) static WATCH: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("type", Type::Text),
        works("key", Type::Text),
        works("prefix", Type::Text),
        works("service", Type::Text),
        works("tag", Type::Any),
        works("passingonly", Type::Bool),
        works("state", Type::Text),
        works("name", Type::Text),
        works("datacenter", Type::Text),
        works("token", Type::Text),
        works("stale", Type::Bool),
        works("handler", Type::Text),
        works("args", Type::Texts),
        works("handler_type", Type::Text),
        works("http_handler_config", Type::Any),
        works("filter", Type::Text),
        works("namespace", Type::Text),
        works("partition", Type::Text),
        works("service_id", Type::Text),
        works("proxy_service_id", Type::Text),
    ],
};

pub(crate) static ACL: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("enabled", Type::Bool),
        works("default_policy", Type::Text),
        works("down_policy", Type::Text),
        idle("policy_ttl", Type::Duration),
        works("token_ttl", Type::Duration),
        idle("role_ttl", Type::Duration),
        works("enable_token_persistence", Type::Bool),
        works("enable_key_list_policy", Type::Bool),
        idle("enable_token_replication", Type::Bool),
        idle("disabled_ttl", Type::Duration),
        works("dns_reads_all", Type::Bool),
        ignored("msp_disable_bootstrap"),
        works("tokens", Type::Object(&ACL_TOKENS)),
    ],
};

static ACL_TOKENS: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("master", Type::Text),
        works("initial_management", Type::Text),
        works("agent", Type::Text),
        works("default", Type::Text),
        works("agent_master", Type::Text),
        works("agent_recovery", Type::Text),
        works("replication", Type::Text),
        works("config_file_service_registration", Type::Text),
        works("dns", Type::Text),
        ignored("managed_service_provider"),
    ],
};
