//! Lists the flags of `lictor agent` and the configuration keys that they set.

#[derive(Debug)]
pub(super) struct AgentFlag {
    /// The flag's name, without leading dashes.
    pub(super) name: &'static str,
    pub(super) value: FlagValueKind,
    pub(super) effect: FlagEffect,
    pub(super) help: &'static str,
}

/// The kind of value that a flag takes.
#[derive(Clone, Copy, Debug)]
pub(super) enum FlagValueKind {
    /// A string. The field is the placeholder shown in the help.
    Text(&'static str),
    /// The path of a file or directory. The field is the placeholder shown in the help.
    Path(&'static str),
    /// A switch, optionally followed by `=true` or `=false`.
    Bool,
}

/// How a flag changes the configuration.
#[derive(Clone, Copy, Debug)]
pub(super) enum FlagEffect {
    /// Enables development mode.
    Dev,
    /// Adds a configuration file or directory.
    ConfigPath,
    /// Sets the format of the configuration files.
    ConfigFormat,
    Fragment,
    /// Sets this configuration key, or appends to it if it is a list.
    Key(&'static str),
    /// Names a configuration key whose value is a map. The flag's `KEY:VALUE` argument sets one
    /// entry of that map.
    MapEntry(&'static str),
}

/// All flags. The `groups` module assigns their headings and their order in the help.
pub(super) const FLAGS: &[AgentFlag] = &[
    define_flag(
        "dev",
        FlagValueKind::Bool,
        FlagEffect::Dev,
        "Runs a single server that stores nothing on disk",
    ),
    define_flag(
        "config-file",
        FlagValueKind::Path("FILE"),
        FlagEffect::ConfigPath,
        "JSON or HCL file; repeatable",
    ),
    define_flag(
        "config-dir",
        FlagValueKind::Path("DIR"),
        FlagEffect::ConfigPath,
        "Directory of JSON or HCL files; repeatable",
    ),
    define_flag(
        "config-format",
        TEXT,
        FlagEffect::ConfigFormat,
        "`json` or `hcl`, regardless of file extensions",
    ),
    define_config_key_flag(
        "auto-reload-config",
        FlagValueKind::Bool,
        "auto_reload_config",
        "Reloads when a configuration file or certificate changes",
    ),
    define_flag("hcl", TEXT, FlagEffect::Fragment, "Inline HCL configuration; repeatable"),
    define_config_key_flag(
        "server",
        FlagValueKind::Bool,
        "server",
        "Runs as a server: votes in Raft and stores the catalog",
    ),
    define_config_key_flag(
        "init",
        FlagValueKind::Bool,
        "init",
        "Creates a secure cluster at the first start; needs -server",
    ),
    define_config_key_flag(
        "join-token",
        FlagValueKind::Text("TOKEN"),
        "join_token",
        "Enrols at the first start; see `lictor invite` [env: LICTOR_JOIN_TOKEN]",
    ),
    define_config_key_flag(
        "join-token-file",
        FlagValueKind::Text("FILE"),
        "join_token_file",
        "File that contains the join token",
    ),
    define_config_key_flag(
        "bootstrap",
        FlagValueKind::Bool,
        "bootstrap",
        "Starts a new cluster with this server alone",
    ),
    define_config_key_flag(
        "bootstrap-expect",
        NUMBER,
        "bootstrap_expect",
        "Servers to wait for before the cluster starts",
    ),
    define_config_key_flag(
        "data-dir",
        FlagValueKind::Text("DIR"),
        "data_dir",
        "Directory for persistent state",
    ),
    define_config_key_flag("node", TEXT, "node_name", "Name of this node; the hostname by default"),
    define_config_key_flag("node-id", TEXT, "node_id", "ID of this node"),
    define_flag(
        "node-meta",
        TEXT,
        FlagEffect::MapEntry("node_meta"),
        "Node metadata as KEY:VALUE; repeatable",
    ),
    define_ignored_flag("disable-host-node-id", FlagValueKind::Bool, "disable_host_node_id"),
    define_config_key_flag(
        "datacenter",
        TEXT,
        "datacenter",
        "Datacenter of this agent [default: dc1]",
    ),
    define_config_key_flag(
        "domain",
        TEXT,
        "domain",
        "Domain that DNS answers for [default: consul]",
    ),
    define_config_key_flag("alt-domain", TEXT, "alt_domain", "Second domain that DNS answers for"),
    define_config_key_flag(
        "bind",
        ADDRESS,
        "bind_addr",
        "Address for traffic between agents [default: 0.0.0.0]",
    ),
    define_config_key_flag(
        "client",
        ADDRESS,
        "client_addr",
        "Addresses for DNS and HTTP [default: 127.0.0.1]",
    ),
    define_config_key_flag(
        "advertise",
        ADDRESS,
        "advertise_addr",
        "Address advertised to other agents",
    ),
    define_config_key_flag(
        "advertise-wan",
        ADDRESS,
        "advertise_addr_wan",
        "Address advertised to other datacenters",
    ),
    define_config_key_flag(
        "dns-port",
        NUMBER,
        "ports.dns",
        "DNS port; -1 for none [default: 8600]",
    ),
    define_config_key_flag(
        "http-port",
        NUMBER,
        "ports.http",
        "HTTP port; -1 for none [default: 8500]",
    ),
    define_config_key_flag(
        "https-port",
        NUMBER,
        "ports.https",
        "HTTPS port; -1 for none [default: -1]",
    ),
    define_ignored_flag("grpc-port", NUMBER, "ports.grpc"),
    define_ignored_flag("grpc-tls-port", NUMBER, "ports.grpc_tls"),
    define_config_key_flag(
        "server-port",
        NUMBER,
        "ports.server",
        "Port for RPC between servers [default: 8300]",
    ),
    define_config_key_flag(
        "serf-lan-port",
        NUMBER,
        "ports.serf_lan",
        "Gossip port [default: 8301]",
    ),
    define_config_key_flag(
        "serf-wan-port",
        NUMBER,
        "ports.serf_wan",
        "Gossip port between datacenters; no effect on clients [default: 8302]",
    ),
    define_ignored_flag("serf-lan-bind", ADDRESS, "serf_lan"),
    define_config_key_flag(
        "serf-wan-bind",
        ADDRESS,
        "serf_wan",
        "Gossip address between datacenters; no effect on clients",
    ),
    define_config_key_flag(
        "serf-lan-allowed-cidrs",
        TEXT,
        "serf_lan_allowed_cidrs",
        "Network that may gossip; repeatable",
    ),
    define_config_key_flag(
        "serf-wan-allowed-cidrs",
        TEXT,
        "serf_wan_allowed_cidrs",
        "Network that may gossip between datacenters; no effect on clients; repeatable",
    ),
    define_config_key_flag(
        "log-level",
        TEXT,
        "log_level",
        "trace, debug, info, warn or err [default: info]",
    ),
    define_config_key_flag("log-json", FlagValueKind::Bool, "log_json", "Logs JSON lines"),
    define_config_key_flag(
        "log-file",
        FlagValueKind::Text("FILE"),
        "log_file",
        "Also logs to this file; DIR/ for a directory",
    ),
    define_config_key_flag(
        "log-rotate-bytes",
        NUMBER,
        "log_rotate_bytes",
        "Rotates the log file at this size",
    ),
    define_config_key_flag(
        "log-rotate-duration",
        TEXT,
        "log_rotate_duration",
        "Rotates the log file at this interval",
    ),
    define_config_key_flag(
        "log-rotate-max-files",
        NUMBER,
        "log_rotate_max_files",
        "Log files to keep",
    ),
    define_config_key_flag(
        "syslog",
        FlagValueKind::Bool,
        "enable_syslog",
        "Writes the log to syslog too",
    ),
    define_config_key_flag(
        "pid-file",
        FlagValueKind::Text("FILE"),
        "pid_file",
        "File to write the process ID to",
    ),
    define_config_key_flag(
        "enable-script-checks",
        FlagValueKind::Bool,
        "enable_script_checks",
        "Allows script checks from files and from the API",
    ),
    define_config_key_flag(
        "enable-local-script-checks",
        FlagValueKind::Bool,
        "enable_local_script_checks",
        "Allows script checks from files only",
    ),
    define_config_key_flag(
        "containers",
        FlagValueKind::Bool,
        "containers.enabled",
        "Registers Docker or Podman containers by their labels",
    ),
    define_config_key_flag(
        "recursor",
        ADDRESS,
        "recursors",
        "DNS server for all other names; repeatable",
    ),
    define_config_key_flag(
        "zones-dir",
        FlagValueKind::Text("DIR"),
        "zones_dir",
        "Directory of zone files",
    ),
    define_config_key_flag("ui", FlagValueKind::Bool, "ui_config.enabled", "Serves the web UI"),
    define_config_key_flag(
        "ui-dir",
        FlagValueKind::Text("DIR"),
        "ui_config.dir",
        "Directory to serve as the web UI",
    ),
    define_config_key_flag(
        "ui-content-path",
        TEXT,
        "ui_config.content_path",
        "URL path of the web UI; /ui/ by default",
    ),
    define_config_key_flag("join", ADDRESS, "start_join", "Member to join at start; repeatable"),
    define_config_key_flag(
        "join-wan",
        ADDRESS,
        "start_join_wan",
        "Server of another datacenter to join at start; repeatable",
    ),
    define_config_key_flag(
        "retry-join",
        ADDRESS,
        "retry_join",
        "Member to join, with retries; repeatable",
    ),
    define_config_key_flag(
        "retry-join-wan",
        ADDRESS,
        "retry_join_wan",
        "Server of another datacenter to join, with retries; repeatable",
    ),
    define_config_key_flag("retry-interval", TEXT, "retry_interval", "Time between join attempts"),
    define_config_key_flag(
        "retry-interval-wan",
        TEXT,
        "retry_interval_wan",
        "Time between attempts to join other datacenters",
    ),
    define_config_key_flag(
        "retry-max",
        NUMBER,
        "retry_max",
        "Maximum join attempts; 0 for no limit",
    ),
    define_config_key_flag(
        "retry-max-wan",
        NUMBER,
        "retry_max_wan",
        "Maximum attempts to join other datacenters; 0 for no limit",
    ),
    define_config_key_flag(
        "rejoin",
        FlagValueKind::Bool,
        "rejoin_after_leave",
        "Rejoins the cluster after having left it",
    ),
    define_config_key_flag(
        "encrypt",
        FlagValueKind::Text("KEY"),
        "encrypt",
        "Key that encrypts gossip",
    ),
    define_config_key_flag(
        "disable-keyring-file",
        FlagValueKind::Bool,
        "disable_keyring_file",
        "Does not store gossip keys on disk",
    ),
    define_ignored_flag("raft-protocol", NUMBER, "raft_protocol"),
    define_ignored_flag("protocol", NUMBER, "protocol"),
    define_ignored_flag("primary-gateway", ADDRESS, "primary_gateways"),
    define_ignored_flag("segment", TEXT, "segment"),
    define_config_key_flag(
        "non-voting-server",
        FlagValueKind::Bool,
        "non_voting_server",
        "Runs as a server that does not vote",
    ),
    define_config_key_flag(
        "read-replica",
        FlagValueKind::Bool,
        "non_voting_server",
        "Runs as a server that does not vote",
    ),
    define_config_key_flag(
        "default-query-time",
        TEXT,
        "default_query_time",
        "Default wait time of a blocking query",
    ),
    define_config_key_flag(
        "max-query-time",
        TEXT,
        "max_query_time",
        "Maximum wait time of a blocking query",
    ),
    define_config_key_flag(
        "allow-write-http-from",
        TEXT,
        "http_config.allow_write_http_from",
        "Network that may write over HTTP; repeatable",
    ),
    define_config_key_flag(
        "check_output_max_size",
        NUMBER,
        "check_output_max_size",
        "Bytes of a check's output to keep",
    ),
];

const TEXT: FlagValueKind = FlagValueKind::Text("VALUE");

const NUMBER: FlagValueKind = FlagValueKind::Text("NUMBER");

const ADDRESS: FlagValueKind = FlagValueKind::Text("ADDRESS");

const fn define_flag(
    name: &'static str,
    value: FlagValueKind,
    effect: FlagEffect,
    help: &'static str,
) -> AgentFlag {
    AgentFlag { name, value, effect, help }
}

/// Defines a Consul flag that lictor accepts but ignores.
const fn define_ignored_flag(
    name: &'static str,
    value: FlagValueKind,
    key: &'static str,
) -> AgentFlag {
    define_config_key_flag(
        name,
        value,
        key,
        "Ignored; accepted so that Consul's scripts keep working",
    )
}

const fn define_config_key_flag(
    name: &'static str,
    value: FlagValueKind,
    key: &'static str,
    help: &'static str,
) -> AgentFlag {
    define_flag(name, value, FlagEffect::Key(key), help)
}
