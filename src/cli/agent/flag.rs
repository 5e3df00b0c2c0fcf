//! Every flag of `lictor agent` and the configuration key that it sets.

#[derive(Debug)]
pub(super) struct Flag {
    /// Without dashes.
    pub(super) name: &'static str,
    pub(super) value: FlagValue,
    pub(super) meaning: FlagUse,
    /// For `-help`.
    pub(super) help: &'static str,
}

/// What a flag takes.
#[derive(Clone, Copy, Debug)]
pub(super) enum FlagValue {
    /// A text, called so in the help.
    Text(&'static str),
    /// A file or folder.
    Path(&'static str),
    /// Nothing, or `=true` or `=false`.
    Truth,
}

/// What a flag does.
#[derive(Clone, Copy, Debug)]
pub(super) enum FlagUse {
    /// Starts a throw-away agent.
    Dev,
    /// Names files to read.
    Source,
    /// Says what language files are in.
    Language,
    Fragment,
    /// Sets this key; adds to it if it is a list.
    Key(&'static str),
    /// `KEY:VALUE`, sets an entry of this map.
    Pair(&'static str),
}

/// In the order of the help.
pub(super) const FLAGS: &[Flag] = &[
    flag("dev", FlagValue::Truth, FlagUse::Dev, "Runs a single server that stores nothing on disk"),
    flag("config-file", FlagValue::Path("FILE"), FlagUse::Source, "JSON or HCL file; repeatable"),
    flag("config-dir", FlagValue::Path("DIR"), FlagUse::Source, "Folder of such files; repeatable"),
    flag("config-format", TEXT, FlagUse::Language, "`json` or `hcl`, whatever files are called"),
    flag("hcl", TEXT, FlagUse::Fragment, "A piece of HCL; repeatable"),
    key(
        "server",
        FlagValue::Truth,
        "server",
        "Runs as a server: votes in Raft and stores the catalog",
    ),
    key("bootstrap", FlagValue::Truth, "bootstrap", "Starts a new cluster with this server alone"),
    key(
        "bootstrap-expect",
        NUMBER,
        "bootstrap_expect",
        "Servers to wait for before the cluster starts",
    ),
    key("data-dir", FlagValue::Text("DIR"), "data_dir", "Where state is kept"),
    key("node", TEXT, "node_name", "Name of this node; the host's by default"),
    key("node-id", TEXT, "node_id", "Id of this node"),
    flag("node-meta", TEXT, FlagUse::Pair("node_meta"), "KEY:VALUE of this node; repeatable"),
    ignored("disable-host-node-id", FlagValue::Truth, "disable_host_node_id"),
    key("datacenter", TEXT, "datacenter", "Datacenter of this agent [default: dc1]"),
    key("domain", TEXT, "domain", "Domain that DNS answers for [default: consul]"),
    key("alt-domain", TEXT, "alt_domain", "Second domain that DNS answers for"),
    key("bind", ADDRESS, "bind_addr", "Address for traffic between agents [default: 0.0.0.0]"),
    key("client", ADDRESS, "client_addr", "Addresses for DNS and HTTP [default: 127.0.0.1]"),
    key("advertise", ADDRESS, "advertise_addr", "Address under which other agents reach this one"),
    key(
        "advertise-wan",
        ADDRESS,
        "advertise_addr_wan",
        "Address under which other datacenters reach this agent",
    ),
    key("dns-port", NUMBER, "ports.dns", "DNS port; -1 for none [default: 8600]"),
    key("http-port", NUMBER, "ports.http", "HTTP port; -1 for none [default: 8500]"),
    key("https-port", NUMBER, "ports.https", "HTTPS port; -1 for none [default: -1]"),
    ignored("grpc-port", NUMBER, "ports.grpc"),
    key("server-port", NUMBER, "ports.server", "Port for RPC between servers [default: 8300]"),
    key("serf-lan-port", NUMBER, "ports.serf_lan", "Gossip port [default: 8301]"),
    key(
        "serf-wan-port",
        NUMBER,
        "ports.serf_wan",
        "Gossip port between datacenters; no effect on clients [default: 8302]",
    ),
    ignored("serf-lan-bind", ADDRESS, "serf_lan"),
    key(
        "serf-wan-bind",
        ADDRESS,
        "serf_wan",
        "Gossip address between datacenters; no effect on clients",
    ),
    key(
        "serf-lan-allowed-cidrs",
        TEXT,
        "serf_lan_allowed_cidrs",
        "Network that may gossip; repeatable",
    ),
    key(
        "serf-wan-allowed-cidrs",
        TEXT,
        "serf_wan_allowed_cidrs",
        "Network that may gossip between datacenters; no effect on clients; repeatable",
    ),
    key("log-level", TEXT, "log_level", "trace, debug, info, warn or err [default: info]"),
    key("log-json", FlagValue::Truth, "log_json", "Logs JSON lines"),
    key(
        "log-file",
        FlagValue::Text("FILE"),
        "log_file",
        "Also logs to this file; DIR/ for a folder",
    ),
    key("log-rotate-bytes", NUMBER, "log_rotate_bytes", "Begins a new log file at this size"),
    key("log-rotate-duration", TEXT, "log_rotate_duration", "Begins a new log file so often"),
    key("log-rotate-max-files", NUMBER, "log_rotate_max_files", "Log files to keep"),
    key("syslog", FlagValue::Truth, "enable_syslog", "Writes the log to syslog too"),
    key("pid-file", FlagValue::Text("FILE"), "pid_file", "Where the process id is written"),
    key(
        "enable-script-checks",
        FlagValue::Truth,
        "enable_script_checks",
        "Allows script checks from files and from the API",
    ),
    key(
        "enable-local-script-checks",
        FlagValue::Truth,
        "enable_local_script_checks",
        "Allows script checks from files only",
    ),
    key("recursor", ADDRESS, "recursors", "DNS server for all other names; repeatable"),
    key("zones-dir", FlagValue::Text("DIR"), "zones_dir", "Folder of zone files"),
    key("ui", FlagValue::Truth, "ui_config.enabled", "Serves the web page"),
    key("ui-dir", FlagValue::Text("DIR"), "ui_config.dir", "Folder to serve as the web page"),
    key("ui-content-path", TEXT, "ui_config.content_path", "Path of the web page; /ui/ by default"),
    key("join", ADDRESS, "start_join", "Member to join at start; repeatable"),
    key(
        "join-wan",
        ADDRESS,
        "start_join_wan",
        "Server of another datacenter to join at start; repeatable",
    ),
    key("retry-join", ADDRESS, "retry_join", "Member to join until it works; repeatable"),
    key(
        "retry-join-wan",
        ADDRESS,
        "retry_join_wan",
        "Server of another datacenter to join until it works; repeatable",
    ),
    key("retry-interval", TEXT, "retry_interval", "Time between tries to join"),
    key(
        "retry-interval-wan",
        TEXT,
        "retry_interval_wan",
        "Time between tries to join other datacenters",
    ),
    key("retry-max", NUMBER, "retry_max", "Tries to join; 0 for no limit"),
    key(
        "retry-max-wan",
        NUMBER,
        "retry_max_wan",
        "Tries to join other datacenters; 0 for no limit",
    ),
    key(
        "rejoin",
        FlagValue::Truth,
        "rejoin_after_leave",
        "Rejoins the cluster after having left it",
    ),
    key("encrypt", FlagValue::Text("KEY"), "encrypt", "Key that encrypts gossip"),
    key("disable-keyring-file", FlagValue::Truth, "disable_keyring_file", "Keeps no keys on disk"),
    ignored("raft-protocol", NUMBER, "raft_protocol"),
    ignored("protocol", NUMBER, "protocol"),
    ignored("segment", TEXT, "segment"),
    key(
        "non-voting-server",
        FlagValue::Truth,
        "non_voting_server",
        "Runs as a server that does not vote",
    ),
    key(
        "read-replica",
        FlagValue::Truth,
        "non_voting_server",
        "Runs as a server that does not vote",
    ),
    key(
        "default-query-time",
        TEXT,
        "default_query_time",
        "Wait of a blocking query that does not set one",
    ),
    key("max-query-time", TEXT, "max_query_time", "Longest wait of a blocking query"),
    key(
        "allow-write-http-from",
        TEXT,
        "http_config.allow_write_http_from",
        "Network that may write over HTTP; repeatable",
    ),
    key(
        "check_output_max_size",
        NUMBER,
        "check_output_max_size",
        "Bytes of a check's output to keep",
    ),
];

const TEXT: FlagValue = FlagValue::Text("VALUE");

const NUMBER: FlagValue = FlagValue::Text("NUMBER");

const ADDRESS: FlagValue = FlagValue::Text("ADDRESS");

const fn flag(name: &'static str, value: FlagValue, meaning: FlagUse, help: &'static str) -> Flag {
    Flag { name, value, meaning, help }
}

/// A flag of Consul's that does nothing here.
const fn ignored(name: &'static str, value: FlagValue, key: &'static str) -> Flag {
    self::key(name, value, key, "Ignored; accepted so that Consul's scripts keep working")
}

const fn key(name: &'static str, value: FlagValue, key: &'static str, help: &'static str) -> Flag {
    flag(name, value, FlagUse::Key(key), help)
}
