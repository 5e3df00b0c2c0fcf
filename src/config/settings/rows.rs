//! Lists the supported configuration keys, grouped by the sections of the manual's `configuration`
//! page.
//!
//! ```text
//! /// description
//! "key": type, "default", Restart or Reload => `Settings` field: type, "name in /v1/agent/self";
//! ```
//!
//! The part from `=>` on is omitted if `build` reads the key, because it needs its own validation
//! or depends on other keys.

use std::path::PathBuf;
use std::time::Duration;

use crate::definition::probe::CHECK_SCHEMA;
use crate::definition::service::SERVICE_SCHEMA;
use crate::dns::primary::{DNS_KEY_SCHEMA, SECONDARY_SCHEMA, ZONE_SCHEMA};
use crate::dns::signing::SIGNING_SCHEMA;
use crate::kubernetes::KUBERNETES_SCHEMA;
use crate::schema::SchemaType;
use crate::settings::{AppliesOn, SettingRow, SettingValue, read_setting};
use crate::syntax::value::ConfigValue;
use crate::watch::WATCH_SCHEMA;

settings! {
    "Node and cluster" {
        /// name of the datacenter
        "datacenter": Text, "`dc1`", Restart;
        /// name of this node
        "node_name": Text, "the hostname", Restart;
        /// UUID of this node
        "node_id": Text, "random, stored in `data_dir`", Restart;
        /// node metadata that clients can filter on
        "node_meta": Map, "none", Reload;
        /// region of this node, and of its services that set no locality
        "locality.region": Text, "none", Restart;
        /// availability zone within that region
        "locality.zone": Text, "none", Restart;
        /// run as a server: vote in Raft and store the catalog
        "server": Bool, "`false`", Restart;
        /// bootstrap a cluster with only this server; equivalent to `bootstrap_expect = 1`
        "bootstrap": Bool, "`false`", Restart;
        /// number of servers to wait for before bootstrapping a cluster
        "bootstrap_expect": Integer, "0", Restart;
        /// how long new servers wait for [a previous cluster](recovery.md#start-over) to return
        "bootstrap_wait": Duration, "`15m`", Restart => bootstrap_wait: Duration, "BootstrapWait";
        /// directory for persistent state
        "data_dir": Text, "required, except with `-dev`", Restart;
        /// data directory of a Consul agent to [migrate from](moving.md); read only while
        /// `data_dir` is new
        "import_dir": Text, "none", Restart => import_dir: Option<PathBuf>, "ImportDir";
        /// agents to join at startup, as `host` or `host:port`; startup fails if none responds
        "start_join": Texts, "none", Restart;
        /// agents to join, or [providers](clusters.md#cloud-auto-join) of them, retrying until
        /// one responds; also used whenever no other server is left
        "retry_join": Texts, "none", Restart;
        /// maximum delay between `retry_join` attempts, capped at 4 s [in small pools](sizing.md#network), and between provider queries
        "retry_interval": Duration, "`30s`", Restart;
        /// exit if the agent has not joined after this many `retry_interval` periods
        "retry_max": Integer, "0: no limit", Restart;
        /// rejoin the previous cluster when restarted after a leave
        "rejoin_after_leave": Bool, "`false`", Restart;
        /// how long a failed agent stays in the member list
        "reconnect_timeout": Duration, "`72h`", Restart;
        /// how long a suspected agent may be silent before its [node fails](clusters.md#when-a-node-fails),
        /// from 3 s to 1 h
        "node_failure_timeout": Duration, "`3s`", Restart => node_failure_timeout: Duration, "NodeFailureTimeout";
        /// how long servers keep the nodes' health if they lose all client agents together; 0 disables this
        "mass_failure_grace": Duration, "`2m`", Restart => mass_failure_grace: Duration, "MassFailureGrace";
        /// only affects the default of `node_failure_timeout`, which becomes this value times
        /// `suspicion_mult` if that exceeds 4 s
        "gossip_lan.probe_interval": Duration, "`1s`", Restart;
        /// only affects the same default, for which `probe_interval` is raised to at least twice
        /// this value
        "gossip_lan.probe_timeout": Duration, "`500ms`", Restart;
        /// see `gossip_lan.probe_interval`
        "gossip_lan.suspicion_mult": Integer, "4", Restart;
        /// equivalent to `retry_join_wan`; startup never waits for another datacenter
        "start_join_wan": Texts, "none", Restart;
        /// servers of other datacenters to join, or providers of them, retrying until one responds
        "retry_join_wan": Texts, "none", Restart;
        /// maximum delay between `retry_join_wan` attempts, capped at 4 s, and between provider queries
        "retry_interval_wan": Duration, "`30s`", Restart;
        /// continue without the other datacenters after this many `retry_interval_wan` periods
        "retry_max_wan": Integer, "0: no limit", Restart;
        /// how long a failed server of another datacenter stays in the member list
        "reconnect_timeout_wan": Duration, "`72h`", Restart;
        /// replicate the catalog and serve requests without voting in Raft
        "read_replica": Bool, "`false`", Restart;
        /// name of `read_replica` before Consul 1.9
        "non_voting_server": Bool, "`false`", Restart;
        /// multiplier, from 1 to 10, for the heartbeat timeout that triggers an election; slow
        /// networks and disks are tolerated at any value; a reload may cause an election
        "performance.raft_multiplier": Integer, "1", Reload;
        /// how long reads and writes wait for a leader; client agents measure it from the loss of
        /// their last server
        "performance.rpc_hold_timeout": Duration, "`7s`", Restart => leader_hold: Duration, "RPCHoldTimeout";
        /// the most cores for which the agent starts threads; 0 means all cores
        "performance.max_cores": Integer, "16", Restart => cores_max: u16, "MaxCores";
        /// leave the cluster on SIGTERM
        "leave_on_terminate": Bool, "`false` on servers", Reload;
        /// exit on SIGINT without leaving the cluster
        "skip_leave_on_interrupt": Bool, "`true` on servers", Reload;
        /// do not record the [consumers](deploys.md#who-uses-a-service) of services
        "disable_consumer_tracking": Bool, "`false`", Restart => disable_consumer_tracking: bool, "DisableConsumerTracking";
        /// how long a server keeps the [history of services](monitoring.md#what-happened-to-a-service)
        "history_retention": Duration, "`720h`", Restart => history_retention: Duration, "HistoryRetention";
        /// the disk space for that history, in MiB; a value below 4 counts as 4
        "history_max_size_mb": Integer, "64", Restart => history_size_mib_max: u16, "HistoryMaxSizeMB";
        /// do not keep the [audit log](audit.md) on this server
        "disable_audit_log": Bool, "`false`", Restart => disable_audit_log: bool, "DisableAuditLog";
        /// how long a server keeps its audit records
        "audit_retention": Duration, "`2160h`", Restart => audit_retention: Duration, "AuditRetention";
        /// the disk space for those records, in MiB; 0 counts as 1
        "audit_max_size_mb": Integer, "32", Restart => audit_size_mib_max: u16, "AuditMaxSizeMB";
        /// do not publish this agent's network coordinates
        "disable_coordinates": Bool, "`false`", Restart => disable_coordinates: bool, "DisableCoordinates";
        /// `false` allows [remote execution](commands.md#remote-execution) on this node
        "disable_remote_exec": Bool, "`true`", Restart => disable_remote_exec: bool, "DisableRemoteExec";
        /// return the `wan` addresses of nodes and services in other datacenters
        "translate_wan_addrs": Bool, "`false`", Restart => translate_wan_addrs: bool, "TranslateWANAddrs";
        /// disable TLS, ACLs and gossip encryption, even if they are configured
        "run_without_protection": Bool, "`false`", TlsReload;
    }

    "Addresses and ports" {
        /// addresses that DNS and HTTP listen on
        "client_addr": Text, "`127.0.0.1`", Restart;
        /// addresses that DNS listens on
        "addresses.dns": Text, "`client_addr`", Restart;
        /// addresses or unix sockets that HTTP listens on, as in
        /// `127.0.0.1 unix:///run/lictor/api.sock`
        "addresses.http": Text, "`client_addr`", Restart;
        /// let every listener on `0.0.0.0` or `[::]` accept both IPv4 and IPv6; with `false`, each
        /// accepts only its own family
        "dual_stack": Bool, "`true`", Restart => dual_stack: bool, "DualStack";
        /// DNS port (UDP and TCP)
        "ports.dns": Integer, "8600", Restart;
        /// HTTP API port
        "ports.http": Integer, "8500", Restart;
        /// server RPC port
        "ports.server": Integer, "8300", Restart;
        /// port for gossip within the datacenter (UDP and TCP)
        "ports.serf_lan": Integer, "8301", Restart;
        /// networks from which agents may join
        "serf_lan_allowed_cidrs": Texts, "all", Restart;
        /// networks from which servers of other datacenters may join
        "serf_wan_allowed_cidrs": Texts, "all", Restart;
        /// port for gossip between the servers of all datacenters (UDP and TCP)
        "ports.serf_wan": Integer, "8302", Restart;
        /// bind address for traffic from the servers of other datacenters
        "serf_wan": Text, "`bind_addr`", Restart;
        /// owner of the unix sockets
        "unix_sockets.user": Text, "the agent's", Restart;
        /// group of the unix sockets
        "unix_sockets.group": Text, "the agent's", Restart;
        /// permissions of the unix sockets, as in `0660`
        "unix_sockets.mode": Text, "from the umask", Restart;
        /// bind address for traffic between agents
        "bind_addr": Text, "`0.0.0.0`", Restart;
        /// address that other agents use to reach this node
        "advertise_addr": Text, "`bind_addr`, or a private address", Restart;
        /// move to a new address when the machine [loses the advertised
        /// one](clusters.md#when-an-address-changes)
        "follow_address_changes": Bool, "`true`", Restart => follow_address_changes: bool, "FollowAddressChanges";
        /// advertised IPv4 address of this node
        "advertise_addr_ipv4": Text, "none", Restart;
        /// advertised IPv6 address of this node
        "advertise_addr_ipv6": Text, "none", Restart;
        /// address that other datacenters use to reach this node
        "advertise_addr_wan": Text, "`advertise_addr`", Restart;
        /// IPv4 address advertised to other datacenters
        "advertise_addr_wan_ipv4": Text, "none", Restart;
        /// IPv6 address advertised to other datacenters
        "advertise_addr_wan_ipv6": Text, "none", Restart;
        /// additional addresses of this node, by network name
        "tagged_addresses": Map, "`lan` and `wan`", Restart;
    }

    "DNS" {
        /// domain under which DNS serves the catalog
        "domain": Text, "`consul`", Reload;
        /// second domain under which DNS serves the catalog
        "alt_domain": Text, "none", Reload;
        /// directory of zone files
        "zones_dir": Text, "none", Reload => zones_dir: Option<PathBuf>, "ZonesDir";
        /// TSIG keys by name, with the zones that each may [transfer and update](zones.md)
        "dns_keys": MapOfObjects(&DNS_KEY_SCHEMA), "none", Reload;
        /// secondaries that use no key, by address, with the zones that each may transfer
        "dns_secondaries": MapOfObjects(&SECONDARY_SCHEMA), "none", Reload;
        /// zones that accept dynamic updates, by name
        "dns_zones": MapOfObjects(&ZONE_SCHEMA), "none", Reload;
        /// zone files to [sign](dnssec.md), by zone name, with `key_file` and `next_key_file`
        "dns_signing": MapOfObjects(&SIGNING_SCHEMA), "none", Reload;
        /// upstream DNS servers for all other names, by address or host name; `system` means those
        /// in `/etc/resolv.conf`, or systemd-resolved's upstream servers
        "recursors": Texts, "none", Reload;
        /// a single upstream DNS server, added to `recursors`
        "recursor": Text, "none", Reload;
        /// DNS servers for the names of a domain, which are [never sent to `recursors`](resolvers.md#forward-a-domain-to-its-own-servers)
        "dns_config.forward_zones": MapOfTexts, "none", Reload;
        /// order in which recursors are tried: `sequential` or `random`
        "dns_config.recursor_strategy": Text, "`sequential`", Reload;
        /// how long to wait for a recursor before trying the next
        "dns_config.recursor_timeout": Duration, "`2s`", Reload;
        /// forward names in random letter case, which hinders spoofing; `false` sends lowercase
        "dns_config.recursor_random_case": Bool, "`true`", Reload;
        /// TTL of node answers
        "dns_config.node_ttl": Duration, "`0s`", Reload;
        /// TTL of service answers, by service name; `web*` matches a prefix and `*` matches all
        /// services
        "dns_config.service_ttl": Map, "`0s`", Reload;
        /// number of addresses per answer to [select by weight](selection.md#weights), up to 64;
        /// keyed like `service_ttl`
        "dns_config.answers": MapOfIntegers, "0: all", Reload;
        /// how long resolvers may cache a negative answer, in seconds
        "dns_config.soa.min_ttl": Integer, "0", Reload;
        /// SOA refresh interval, in seconds
        "dns_config.soa.refresh": Integer, "3600", Reload;
        /// SOA retry interval, in seconds
        "dns_config.soa.retry": Integer, "600", Reload;
        /// SOA expiry time, in seconds
        "dns_config.soa.expire": Integer, "86400", Reload;
        /// also exclude instances whose status is warning
        "dns_config.only_passing": Bool, "`false`", Reload;
        /// answer with the [nearest](selection.md#locality) instances: `node`, `zone`, `region` or
        /// `none`; keyed like `service_ttl`
        "dns_config.prefer": Map, "`none`", Reload;
        /// percentage of healthy instances at or below which answers [include failing
        /// ones](selection.md#failing-open); keyed like `service_ttl`
        "dns_config.fail_open": MapOfIntegers, "never", Reload;
        /// maximum number of service records in a UDP answer without EDNS
        "dns_config.udp_answer_limit": Integer, "3", Reload;
        /// add the addresses of [host names](external-services.md#host-names) to those of other instances
        "dns_config.resolve_host_names": Bool, "`false`", Reload;
        /// maximum number of addresses in an answer
        "dns_config.a_record_limit": Integer, "0: no limit", Reload;
        /// maximum size of a UDP answer, in bytes
        "dns_config.max_udp_size": Integer, "65507", Reload;
        /// when to set the TC flag: `false` sets it only in signed responses, and `true` also sets
        /// it when `udp_answer_limit` is exceeded
        "dns_config.enable_truncate": Bool, "for UDP answers that do not fit", Reload;
        /// disable DNS name compression
        "dns_config.disable_compression": Bool, "`false`", Reload;
        /// include node metadata as TXT records
        "dns_config.enable_additional_node_meta_txt": Bool, "`true`", Reload;
        /// report the version and node name to clients (`version.bind`, `id.server`, NSID)
        "dns_config.enable_identity": Bool, "`true`", Reload;
        /// list services and instances for [DNS-SD](dns-names.md#browsing)
        "dns_config.enable_browsing": Bool, "`true`", Reload;
        /// service metadata keys to publish through DNS-SD; `*` means all
        "dns_config.browsing_meta": Texts, "none", Reload;
        /// maximum number of instances that a client agent [prefetches](dns-names.md#client-agents);
        /// 0 disables prefetching
        "dns_config.prefetch_limit": Integer, "100000", Reload;
        /// networks allowed to query DNS
        "dns_config.allow_clients": Texts, "all", Reload;
        /// networks not allowed to query DNS; the longest matching prefix wins
        "dns_config.deny_clients": Texts, "none", Reload;
        /// allow answers from a catalog that is more than 5 s out of date
        "dns_config.allow_stale": Bool, "`true`", Reload;
        /// maximum staleness of the catalog used for answers
        "dns_config.max_stale": Duration, "`87600h`", Reload;
    }

    "HTTP" {
        /// path prefixes to reject with status 403
        "http_config.block_endpoints": Texts, "none", Reload;
        /// networks allowed to send write requests
        "http_config.allow_write_http_from": Texts, "all", Reload;
        /// further [host names](security.md#websites) for requests on loopback, such as `*.example.com`
        "http_config.allowed_hosts": Texts, "none", Reload;
        /// headers added to every response
        "http_config.response_headers": Map, "none", Reload;
        /// name of `http_config.response_headers` before Consul 1.0
        "http_api_response_headers": Map, "none", Reload;
        /// honor the `cached` query parameter and `kv_fallback_prefixes`
        "http_config.use_cache": Bool, "`true`", Reload;
        /// key prefixes that a client agent [serves during an outage](kv.md#read-keys-during-an-outage)
        "http_config.kv_fallback_prefixes": Texts, "none", Reload;
        /// maximum size of the request line and headers, in bytes
        "http_config.max_header_bytes": Integer, "65536", Restart;
        /// accept control characters in paths
        "disable_http_unprintable_char_filter": Bool, "`false`", Reload;
        /// wait time of a blocking query that does not specify one
        "default_query_time": Duration, "`5m`", Restart;
        /// maximum wait time of a blocking query
        "max_query_time": Duration, "`10m`", Restart;
        /// maximum staleness at which catalog reads are served without the leader
        "discovery_max_stale": Duration, "`0s`", Restart => discovery_max_stale: Duration, "DiscoveryMaxStale";
        /// maximum HTTP connections per client address; 0 for no limit
        "limits.http_max_conns_per_client": Integer, "200", Reload;
        /// maximum RPC connections per agent address; 0 for no limit
        "limits.rpc_max_conns_per_client": Integer, "100", Reload;
        /// time that a client has for the TLS handshake on the HTTPS port; 0 selects the default
        "limits.https_handshake_timeout": Duration, "`5s`", Restart => https_handshake_timeout: Duration, "HTTPSHandshakeTimeout";
        /// time that an agent has for each handshake on a server's RPC port; 0 selects the default
        "limits.rpc_handshake_timeout": Duration, "`5s`", Restart => rpc_handshake_timeout: Duration, "RPCHandshakeTimeout";
        /// `permissive` logs and counts the requests above a [rate](limits.md#overload); `enforcing` also refuses them
        "limits.request_limits.mode": Text, "`disabled`", Reload;
        /// API reads per second at a server; -1 for no limit
        "limits.request_limits.read_rate": Number, "-1", Reload;
        /// API writes per second at a server; -1 for no limit
        "limits.request_limits.write_rate": Number, "-1", Reload;
        /// maximum size of a KV value, in bytes
        "limits.kv_max_value_size": Integer, "524288", Restart;
        /// maximum size of a transaction body, in bytes
        "limits.txn_max_req_len": Integer, "524288", Restart;
        /// minimum TTL of a session
        "session_ttl_min": Duration, "`10s`", Restart;
    }

    "Web page" {
        /// serve [the web UI](page.md)
        "ui_config.enabled": Bool, "off, except with `-dev`", Restart;
        /// URL path of the web UI
        "ui_config.content_path": Text, "`/ui/`", Restart;
        /// directory of files to serve instead of the built-in web UI; also enables the UI
        "ui_config.dir": Text, "none", Restart;
        /// the `service` entry is a template for a [dashboard link](page.md#settings) on each
        /// service's page
        "ui_config.dashboard_url_templates": Map, "none", Reload;
        /// name of `ui_config.enabled` before Consul 1.9
        "ui": Bool, "none", Restart;
        /// name of `ui_config.content_path` before Consul 1.9
        "ui_content_path": Text, "none", Restart;
        /// name of `ui_config.dir` before Consul 1.9
        "ui_dir": Text, "none", Restart;
    }

    "Services and checks" {
        /// service definitions; `service` blocks are added to this list
        "services": Objects(&SERVICE_SCHEMA), "none", Reload;
        /// a service definition; may be repeated
        "service": Objects(&SERVICE_SCHEMA), "none", Reload;
        /// check definitions, for the node or for the service given by `service_id`
        "checks": Objects(&CHECK_SCHEMA), "none", Reload;
        /// a check definition; may be repeated
        "check": Objects(&CHECK_SCHEMA), "none", Reload;
        /// programs and URLs to [notify when data changes](watches.md)
        "watches": Objects(&WATCH_SCHEMA), "none", Reload;
        /// allow script checks in configuration files
        "enable_local_script_checks": Bool, "`false`", Restart => enable_local_script_checks: bool, "EnableLocalScriptChecks";
        /// allow script checks both in configuration files and from any HTTP API client
        "enable_script_checks": Bool, "`false`", Restart => enable_script_checks: bool, "EnableRemoteScriptChecks";
        /// maximum delay before new check output is synced to the catalog if the status is
        /// unchanged
        "check_update_interval": Duration, "`5m`", Restart => check_update_interval: Duration, "CheckUpdateInterval";
        /// how long a [flapping check](checks.md#checks-that-flap) must pass before it is reported
        /// as passing
        "check_flap_hold": Duration, "`0s`", Restart => check_flap_hold: Duration, "CheckFlapHold";
        /// maximum stored output per check, in bytes
        "check_output_max_size": Integer, "4096", Restart;
        /// do not store check output
        "discard_check_output": Bool, "`false`", Reload => discard_check_output: bool, "DiscardCheckOutput";
    }

    "Containers" {
        /// register the services of [containers](containers.md) with `SERVICE_*` labels
        "containers.enabled": Bool, "`false`", Restart;
        /// the engine, as `unix:///PATH` or `tcp://HOST:PORT`
        "containers.host": Text, "`DOCKER_HOST`, or Docker's or Podman's socket", Restart;
        /// `published` for the host's port, `internal` for the container's own address and port
        "containers.address": Text, "`published`", Restart;
        /// the network of `internal` addresses
        "containers.network": Text, "the first by name, except `ingress`", Restart;
        /// tags that every service of a container gets
        "containers.tags": Texts, "none", Restart;
        /// prefixes of the labels that become `key=value` tags
        "containers.label_tags": Texts, "none", Restart;
        /// ACL token that registers the services
        "containers.token": Text, "the token for services in files", Reload;
    }

    "External services and Kubernetes" {
        /// networks in which servers run the checks of [external services](external-services.md)
        "external_checks.allowed_networks": Texts, "none", Reload;
        /// consecutive successes until an external check passes again
        "external_checks.success_before_passing": Integer, "1", Reload;
        /// consecutive failures until an external check is critical
        "external_checks.failures_before_critical": Integer, "1", Reload;
        /// [Kubernetes clusters](kubernetes.md#settings) by name, whose Services the leader registers
        "kubernetes": MapOfObjects(&KUBERNETES_SCHEMA), "none", Reload;
    }

    "History of keys" {
        /// keep the [old values of keys](kv.md#undo-a-mistake) on this server; `false` deletes them
        "key_history.enabled": Bool, "`true`", Restart;
        /// how long a server keeps an old value
        "key_history.retention": Duration, "`168h`", Restart;
        /// the disk space for the history, in MiB, from 16 to 65,536
        "key_history.max_size_mb": Integer, "256", Restart;
        /// the old values per key, from 2 to 100
        "key_history.max_versions": Integer, "20", Restart;
        /// key prefixes without a history; adding one deletes its old values
        "key_history.excluded_prefixes": Texts, "none", Restart;
    }

    "Log, files and metrics" {
        /// `trace`, `debug`, `info`, `warn` or `error`
        "log_level": Text, "`info`", Reload;
        /// write the log as JSON lines
        "log_json": Bool, "`false`", Restart;
        /// also write the log to this file; a path that ends in `/` is a directory
        "log_file": Text, "none", Restart;
        /// size at which the log file is rotated
        "log_rotate_bytes": Integer, "no limit", Restart;
        /// age at which the log file is rotated; if none of the three rotation keys is set, a named
        /// file is left to logrotate
        "log_rotate_duration": Duration, "`24h` with a directory", Restart;
        /// number of rotated log files to keep
        "log_rotate_max_files": Integer, "all", Restart;
        /// also write the log to [syslog](log.md#syslog)
        "enable_syslog": Bool, "`false`", Restart;
        /// syslog facility
        "syslog_facility": Text, "`LOCAL0`", Restart;
        /// file to write the process ID to
        "pid_file": Text, "none", Restart => pid_file: Option<PathBuf>, "PidFile";
        /// reload when a configuration file, `cert_file` or `key_file` changes
        "auto_reload_config": Bool, "`false`", Restart => auto_reload: bool, "AutoReloadConfig";
        /// prefix of metric names
        "telemetry.metrics_prefix": Text, "`consul`", Restart;
        /// omit the gauges whose names include the hostname
        "telemetry.disable_hostname": Bool, "`false`", Restart;
        /// `+NAME` includes and `-NAME` excludes metrics with that prefix
        "telemetry.prefix_filter": Texts, "none", Reload;
        /// include metrics that match no filter
        "telemetry.filter_default": Bool, "`true`", Restart;
        // Typed as a string, because a negative duration is valid here.
        /// `0s` disables Prometheus output
        "telemetry.prometheus_retention_time": Text, "on", Restart;
        /// `host:port` of a [statsd server](metrics.md#statsd)
        "telemetry.statsd_address": Text, "none", Restart;
        /// `host:port` or `unix:///path` of a DogStatsD server
        "telemetry.dogstatsd_addr": Text, "none", Restart;
        /// tags added to all DogStatsD metrics, as in `env:prod`
        "telemetry.dogstatsd_tags": Texts, "none", Restart;
        /// name of `telemetry.statsd_address` before Consul 0.7
        "statsd_addr": Text, "none", Restart;
        /// name of `telemetry.dogstatsd_addr` before Consul 0.7
        "dogstatsd_addr": Text, "none", Restart;
        /// name of `telemetry.dogstatsd_tags` before Consul 0.7
        "dogstatsd_tags": Texts, "none", Restart;
    }

    "Autopilot" {
        /// remove a failed server if working servers outnumber failed ones by at least two
        "autopilot.cleanup_dead_servers": Bool, "`true`", Restart;
        /// maximum time since a healthy server's last contact with the leader
        "autopilot.last_contact_threshold": Duration, "`200ms`", Restart;
        /// maximum number of log entries that a healthy server may lag behind
        "autopilot.max_trailing_logs": Integer, "250", Restart;
        /// minimum number of servers to keep when removing failed ones
        "autopilot.min_quorum": Integer, "0", Restart;
        /// how long a new server must be healthy before it becomes a voter
        "autopilot.server_stabilization_time": Duration, "`10s`", Restart;
        /// stored and reported, but has no effect
        "autopilot.redundancy_zone_tag": Text, "none", Restart;
        /// stored and reported, but has no effect
        "autopilot.disable_upgrade_migration": Bool, "`false`", Restart;
        /// stored and reported, but has no effect
        "autopilot.upgrade_version_tag": Text, "none", Restart;
    }

    "Enrolment" {
        /// create a cluster with its own CA, gossip key and ACLs; needs `server`
        "init": Bool, "`false`", Restart;
        /// join token from `lictor invite`, with which this agent enrols
        "join_token": Text, "none", Restart;
        /// file that contains the join token
        "join_token_file": Text, "none", Restart;
        /// lifetime of the certificates that this server issues, from `10s` to `720h`
        "certificate_ttl": Duration, "`72h`", Restart;
        /// on a server with `cert_file`: issue certificates to client agents
        "auto_encrypt.allow_tls": Bool, "`false`", Restart;
        /// on a client agent: request a certificate; needs `ca_file`, implies `verify_outgoing`
        "auto_encrypt.tls": Bool, "`false`", Restart;
        /// additional DNS names in the requested certificate
        "auto_encrypt.dns_san": Texts, "none", Restart;
        /// additional IP addresses in the requested certificate
        "auto_encrypt.ip_san": Texts, "none", Restart;
    }

    "Encrypted gossip" {
        /// gossip encryption key, shared by all agents; `lictor keygen` prints one
        "encrypt": Text, "none", Restart;
        /// reject unencrypted gossip
        "encrypt_verify_incoming": Bool, "`true`", Restart;
        /// encrypt outgoing gossip
        "encrypt_verify_outgoing": Bool, "`true`", Restart;
        /// do not persist changes made with `lictor keyring` across restarts
        "disable_keyring_file": Bool, "`false`", Restart;
    }

    "TLS" {
        /// file of trusted CA certificates
        "ca_file": Text, "none", Reload;
        /// directory of trusted CA certificate files
        "ca_path": Text, "none", Reload;
        /// this agent's certificate
        "cert_file": Text, "none", Reload;
        /// private key for `cert_file`
        "key_file": Text, "none", Reload;
        /// require a certificate from all agents and HTTPS clients
        "verify_incoming": Bool, "`false`", Reload;
        /// require a certificate from agents that connect over RPC
        "verify_incoming_rpc": Bool, "`false`", Reload;
        /// require a certificate from HTTPS clients
        "verify_incoming_https": Bool, "`false`", Reload;
        /// use TLS for RPC to servers, and verify their certificates against the CA
        "verify_outgoing": Bool, "`false`", Reload;
        /// also require the name `server.DATACENTER.DOMAIN` in server certificates
        "verify_server_hostname": Bool, "`false`", Reload;
        /// make [checks](checks.md#tls) also trust the agent's CA and present the agent's
        /// certificate
        "enable_agent_tls_for_checks": Bool, "`false`", Reload;
        /// minimum TLS version: `tls12` or `tls13`
        "tls_min_version": Text, "`tls12`", Reload;
        /// comma-separated cipher suites for TLS 1.2; if unset, all secure suites are offered
        "tls_cipher_suites": Text, "none", Reload;
        /// port for [DNS over TLS](encrypted-dns.md), on the DNS addresses
        "ports.dns_tls": Integer, "off", Restart;
        /// port for DNS over QUIC, on the DNS addresses
        "ports.dns_quic": Integer, "off", Restart;
        /// serve DNS over HTTPS at `/dns-query` on the HTTPS port
        "dns_config.https": Bool, "`false`", Reload;
        /// HTTPS API port
        "ports.https": Integer, "off", Restart;
        /// addresses that HTTPS listens on
        "addresses.https": Text, "`client_addr`", Restart;
    }

    "Access control" {
        /// enable ACLs; a client agent also [adopts those of its servers](acls.md#client-agents)
        "acl.enabled": Bool, "`false`", Restart;
        /// policy when no rule matches: `allow` or `deny`; a new server with ACLs must set it
        "acl.default_policy": Text, "`allow`", Restart;
        /// log and count the [rules that `deny` would require](acls.md#from-allow-to-deny)
        "acl.log_missing_rules": Bool, "`false`", Restart => log_missing_rules: bool, "ACLLogMissingRules";
        /// policy while no server is reachable: `allow`, `deny`, or `extend-cache` to use cached
        /// permissions
        "acl.down_policy": Text, "`extend-cache`", Restart;
        /// how long cached tokens stay valid without a server if `down_policy = "deny"`
        "acl.token_ttl": Duration, "`30s`", Restart;
        /// require a separate permission to list KV keys
        "acl.enable_key_list_policy": Bool, "`false`", Restart;
        /// save tokens set through the HTTP API in `data_dir`
        "acl.enable_token_persistence": Bool, "`false`", Restart;
        /// let DNS serve all nodes, services and prepared queries regardless of its token
        "acl.dns_reads_all": Bool, "`false`", Restart;
        /// datacenter that owns global tokens, policies and roles
        "primary_datacenter": Text, "none", Restart;
    }

    "Tokens of the agent" {
        /// management token that a new cluster is created with
        "acl.tokens.initial_management": Text, "none", Restart;
        /// name of `initial_management` before Consul 1.11
        "acl.tokens.master": Text, "none", Restart;
        /// token for requests that carry none
        "acl.tokens.default": Text, "none", Reload;
        /// token that the agent uses to update its own node
        "acl.tokens.agent": Text, "`default`", Reload;
        /// token that grants access to this agent even without a server
        "acl.tokens.agent_recovery": Text, "none", Reload;
        /// name of `agent_recovery` before Consul 1.11
        "acl.tokens.agent_master": Text, "none", Reload;
        /// token for DNS queries
        "acl.tokens.dns": Text, "`default`", Reload;
        /// token for services in configuration files that do not set one
        "acl.tokens.config_file_service_registration": Text, "none", Reload;
        /// accepted and stored; tokens are not replicated
        "acl.tokens.replication": Text, "none", Reload;
    }

    "Access control before Consul 1.4" {
        /// equivalent to `primary_datacenter`, and also enables ACLs, as it did before Consul 1.4
        "acl_datacenter": Text, "none", Restart;
        /// equivalent to `acl.default_policy`
        "acl_default_policy": Text, "`allow`", Restart;
        /// equivalent to `acl.down_policy`
        "acl_down_policy": Text, "`extend-cache`", Restart;
        /// equivalent to `acl.token_ttl`
        "acl_ttl": Duration, "`30s`", Restart;
        /// equivalent to `acl.enable_key_list_policy`
        "acl_enable_key_list_policy": Bool, "`false`", Restart;
        /// equivalent to `acl.tokens.initial_management`
        "acl_master_token": Text, "none", Restart;
        /// equivalent to `acl.tokens.default`
        "acl_token": Text, "none", Reload;
        /// equivalent to `acl.tokens.agent`
        "acl_agent_token": Text, "none", Reload;
        /// equivalent to `acl.tokens.agent_recovery`
        "acl_agent_master_token": Text, "none", Reload;
        /// equivalent to `acl.tokens.replication`
        "acl_replication_token": Text, "none", Reload;
    }
}
