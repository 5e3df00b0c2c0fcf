//! The keys of a configuration that have an effect, by the sections of the manual's page `configuration`.
//!
//! ```text
//! /// what it does
//! "key": type, "default", when a change counts => field of `Settings`: its type, "name in /v1/agent/self";
//! ```
//! A row ends before `=>` if `build` reads the key, because it has rules of its own or depends on other keys.

use std::path::PathBuf;
use std::time::Duration;

use crate::dns_primary::{DNS_KEY_SCHEMA, SECONDARY_SCHEMA, ZONE_SCHEMA};
use crate::probe::CHECK_SCHEMA;
use crate::schema::SchemaType;
use crate::service::SERVICE_SCHEMA;
use crate::settings::{AppliesOn, SettingRow, SettingValue, read_setting};
use crate::value::ConfigValue;
use crate::watch::WATCH_SCHEMA;

settings! {
    "Node and cluster" {
        /// name of the datacenter
        "datacenter": Text, "`dc1`", Restart;
        /// name of this node
        "node_name": Text, "the host's name", Restart;
        /// UUID of this node
        "node_id": Text, "random, kept in `data_dir`", Restart;
        /// metadata of this node, which clients can select by
        "node_meta": Map, "none", Restart;
        /// run as a server: vote in Raft and store the catalog
        "server": Bool, "`false`", Restart;
        /// begin a cluster alone; the same as `bootstrap_expect = 1`
        "bootstrap": Bool, "`false`", Restart;
        /// number of servers to wait for before a cluster begins
        "bootstrap_expect": Integer, "0", Restart;
        /// time that new servers wait for [an earlier cluster](clusters.md#start-over) to return
        "bootstrap_wait": Duration, "`15m`", Restart => bootstrap_wait: Duration, "BootstrapWait";
        /// folder for the state
        "data_dir": Text, "required, except with `-dev`", Restart;
        /// data dir of the Consul agent that this one [takes over from](moving.md), while `data_dir` is new
        "import_dir": Text, "none", Restart => import_dir: Option<PathBuf>, "ImportDir";
        /// agents to join at the start, as `host` or `host:port`; without any of them it fails
        "start_join": Texts, "none", Restart;
        /// agents to join as soon as one answers, and whenever no other server is left
        "retry_join": Texts, "none", Restart;
        /// longest time between two tries of `retry_join`; 4 s if it is longer
        "retry_interval": Duration, "`30s`", Restart;
        /// after so many times `retry_interval`, the agent gives up and stops
        "retry_max": Integer, "0: no limit", Restart;
        /// join the agents of before again after a leave
        "rejoin_after_leave": Bool, "`false`", Restart;
        /// time until a failed agent is forgotten
        "reconnect_timeout": Duration, "`72h`", Restart;
        /// the same as `retry_join_wan`: no start waits for another datacenter
        "start_join_wan": Texts, "none", Restart;
        /// servers of other datacenters to join as soon as one answers
        "retry_join_wan": Texts, "none", Restart;
        /// longest time between two tries to join them; 4 s if it is longer
        "retry_interval_wan": Duration, "`30s`", Restart;
        /// after so many times `retry_interval_wan`, the server goes on without them
        "retry_max_wan": Integer, "0: no limit", Restart;
        /// time until a failed server of another datacenter is forgotten
        "reconnect_timeout_wan": Duration, "`72h`", Restart;
        /// copy the catalog and answer, without a vote
        "read_replica": Bool, "`false`", Restart;
        /// the same, as before Consul 1.9
        "non_voting_server": Bool, "`false`", Restart;
        /// how many times as long a server waits for the leader's heartbeat before it asks for an election, from 1 to
        /// 10; slow networks and disks are waited for in any case
        "performance.raft_multiplier": Integer, "1", Restart;
        /// how long writes and reads wait while there is no leader, and at other agents from when the last server was
        /// lost
        "performance.rpc_hold_timeout": Duration, "`7s`", Restart => leader_hold: Duration, "RPCHoldTimeout";
        /// leave the cluster on SIGTERM
        "leave_on_terminate": Bool, "`false` on servers", Reload;
        /// end on SIGINT without leaving
        "skip_leave_on_interrupt": Bool, "`true` on servers", Reload;
        /// tell nobody where this agent is in the network
        "disable_coordinates": Bool, "`false`", Restart => disable_coordinates: bool, "DisableCoordinates";
        /// `false` lets others [run programs here](commands.md#run-programs-on-many-nodes)
        "disable_remote_exec": Bool, "`true`", Restart => disable_remote_exec: bool, "DisableRemoteExec";
        /// tell clients the `wan` addresses of nodes and services in other datacenters
        "translate_wan_addrs": Bool, "`false`", Restart => translate_wan_addrs: bool, "TranslateWANAddrs";
        /// leave TLS, ACLs and the encryption of gossip off, whatever else is stated
        "run_without_protection": Bool, "`false`", TlsReload;
    }

    "Addresses and ports" {
        /// addresses where DNS and HTTP listen
        "client_addr": Text, "`127.0.0.1`", Restart;
        /// addresses where DNS listens
        "addresses.dns": Text, "`client_addr`", Restart;
        /// addresses where HTTP listens; unix sockets too, as in `127.0.0.1 unix:///run/lictor/api.sock`
        "addresses.http": Text, "`client_addr`", Restart;
        /// `0.0.0.0` and `[::]` each accept both IPv4 and IPv6, on every listener; with `false`, only their own family
        "dual_stack": Bool, "`true`", Restart => dual_stack: bool, "DualStack";
        /// DNS, over UDP and TCP
        "ports.dns": Integer, "8600", Restart;
        /// HTTP API
        "ports.http": Integer, "8500", Restart;
        /// calls between servers
        "ports.server": Integer, "8300", Restart;
        /// gossip between the agents of the datacenter, over UDP and TCP
        "ports.serf_lan": Integer, "8301", Restart;
        /// networks from which agents may join
        "serf_lan_allowed_cidrs": Texts, "all", Restart;
        /// networks from which servers of other datacenters may join
        "serf_wan_allowed_cidrs": Texts, "all", Restart;
        /// gossip between the servers of all datacenters, over UDP and TCP
        "ports.serf_wan": Integer, "8302", Restart;
        /// address where servers of other datacenters reach this one
        "serf_wan": Text, "`bind_addr`", Restart;
        /// owner of the unix sockets
        "unix_sockets.user": Text, "the agent's", Restart;
        /// group of the unix sockets
        "unix_sockets.group": Text, "the agent's", Restart;
        /// permissions of the unix sockets, as in `0660`
        "unix_sockets.mode": Text, "by the umask", Restart;
        /// address for traffic between agents
        "bind_addr": Text, "`0.0.0.0`", Restart;
        /// address that others use for this node
        "advertise_addr": Text, "`bind_addr`, or a private address", Restart;
        /// the same, for IPv4 only
        "advertise_addr_ipv4": Text, "none", Restart;
        /// the same, for IPv6 only
        "advertise_addr_ipv6": Text, "none", Restart;
        /// address that other datacenters use for this node
        "advertise_addr_wan": Text, "`advertise_addr`", Restart;
        /// the same, for IPv4 only
        "advertise_addr_wan_ipv4": Text, "none", Restart;
        /// the same, for IPv6 only
        "advertise_addr_wan_ipv6": Text, "none", Restart;
        /// more addresses of this node, by name of the network
        "tagged_addresses": Map, "`lan` and `wan`", Restart;
    }

    "DNS" {
        /// domain that DNS answers for
        "domain": Text, "`consul`", Reload;
        /// a second domain
        "alt_domain": Text, "none", Reload;
        /// folder of zone files
        "zones_dir": Text, "none", Reload => zones_dir: Option<PathBuf>, "ZonesDir";
        /// keys by name, with the zones that they may [transfer and update](zones.md)
        "dns_keys": MapOfObjects(&DNS_KEY_SCHEMA), "none", Reload;
        /// secondaries without a key by address, with the zones that they may transfer
        "dns_secondaries": MapOfObjects(&SECONDARY_SCHEMA), "none", Reload;
        /// zones that take updates, by name
        "dns_zones": MapOfObjects(&ZONE_SCHEMA), "none", Reload;
        /// DNS servers for all other names, by address or host name; `system` stands for those of `/etc/resolv.conf`
        "recursors": Texts, "none", Reload;
        /// one such server
        "recursor": Text, "none", Reload;
        /// which recursor is asked first: the first one, or `random`
        "dns_config.recursor_strategy": Text, "`sequential`", Reload;
        /// time until the next recursor is asked
        "dns_config.recursor_timeout": Duration, "`2s`", Reload;
        /// TTL of node answers
        "dns_config.node_ttl": Duration, "`0s`", Reload;
        /// TTL of service answers by name; `web*` stands for all that begin so, `*` for all
        "dns_config.service_ttl": Map, "`0s`", Reload;
        /// so many addresses of a service are [drawn by weight](deploys.md#weights), up to 64; names as in `service_ttl`
        "dns_config.answers": MapOfIntegers, "0: all", Reload;
        /// seconds for which resolvers may keep a negative answer
        "dns_config.soa.min_ttl": Integer, "0", Reload;
        /// SOA timer, in seconds
        "dns_config.soa.refresh": Integer, "3600", Reload;
        /// SOA timer, in seconds
        "dns_config.soa.retry": Integer, "600", Reload;
        /// SOA timer, in seconds
        "dns_config.soa.expire": Integer, "86400", Reload;
        /// leave out instances with a warning too
        "dns_config.only_passing": Bool, "`false`", Reload;
        /// records of a service in an answer over UDP without EDNS
        "dns_config.udp_answer_limit": Integer, "3", Reload;
        /// addresses in an answer
        "dns_config.a_record_limit": Integer, "0: no limit", Reload;
        /// largest answer over UDP, in bytes
        "dns_config.max_udp_size": Integer, "65507", Reload;
        /// when the flag TC is set: `false` never, `true` also beyond `udp_answer_limit`
        "dns_config.enable_truncate": Bool, "for lack of room", Reload;
        /// write names in full
        "dns_config.disable_compression": Bool, "`false`", Reload;
        /// add metadata of nodes as TXT records
        "dns_config.enable_additional_node_meta_txt": Bool, "`true`", Reload;
        /// tell clients the version and the node (`version.bind`, `id.server`, NSID)
        "dns_config.enable_identity": Bool, "`true`", Reload;
        /// list services and instances, for [DNS-SD](dns-names.md#browsing)
        "dns_config.enable_browsing": Bool, "`true`", Reload;
        /// keys of the metadata of services that DNS-SD shows; `*` stands for all
        "dns_config.browsing_meta": Texts, "none", Reload;
        /// instances up to which a client agent [prefetches](dns-names.md#client-agents) all services; 0 for never
        "dns_config.prefetch_limit": Integer, "10000", Reload;
        /// networks that may ask
        "dns_config.allow_clients": Texts, "everybody", Reload;
        /// networks that may not ask; the longest prefix decides
        "dns_config.deny_clients": Texts, "nobody", Reload;
        /// answer from a catalog that is older than 5 s
        "dns_config.allow_stale": Bool, "`true`", Reload;
        /// how old the catalog may be
        "dns_config.max_stale": Duration, "`87600h`", Reload;
    }

    "HTTP" {
        /// beginnings of paths that get 403
        "http_config.block_endpoints": Texts, "none", Reload;
        /// networks that may write
        "http_config.allow_write_http_from": Texts, "everybody", Reload;
        /// headers of every answer
        "http_config.response_headers": Map, "none", Reload;
        /// the same, as before Consul 1.0
        "http_api_response_headers": Map, "none", Reload;
        /// obey the parameter `cached`
        "http_config.use_cache": Bool, "`true`", Reload;
        /// largest request line with headers
        "http_config.max_header_bytes": Integer, "65536", Restart;
        /// accept control characters in paths
        "disable_http_unprintable_char_filter": Bool, "`false`", Reload;
        /// wait of a blocking query that names none
        "default_query_time": Duration, "`5m`", Restart;
        /// longest wait of a blocking query
        "max_query_time": Duration, "`10m`", Restart;
        /// age up to which reads of the catalog need no leader
        "discovery_max_stale": Duration, "`0s`", Restart => discovery_max_stale: Duration, "DiscoveryMaxStale";
        /// connections of one client address; 0 for no limit
        "limits.http_max_conns_per_client": Integer, "200", Reload;
        /// connections of one agent address to the RPC port; 0 for no limit
        "limits.rpc_max_conns_per_client": Integer, "100", Restart;
        /// largest value of a key, in bytes
        "limits.kv_max_value_size": Integer, "524288", Restart;
        /// largest body of a transaction, in bytes
        "limits.txn_max_req_len": Integer, "524288", Restart;
        /// shortest TTL of a session
        "session_ttl_min": Duration, "`10s`", Restart;
    }

    "Web page" {
        /// serve [the page](page.md)
        "ui_config.enabled": Bool, "off, except with `-dev`", Restart;
        /// its path
        "ui_config.content_path": Text, "`/ui/`", Restart;
        /// folder whose files are served in its place; switches it on
        "ui_config.dir": Text, "none", Restart;
        /// under `service`, a [link](page.md#settings) for the page of each service
        "ui_config.dashboard_url_templates": Map, "none", Restart;
        /// `ui_config.enabled`, as before Consul 1.9
        "ui": Bool, "none", Restart;
        /// `ui_config.content_path`, likewise
        "ui_content_path": Text, "none", Restart;
        /// `ui_config.dir`, likewise
        "ui_dir": Text, "none", Restart;
    }

    "Services and checks" {
        /// services; `service` blocks add up
        "services": Objects(&SERVICE_SCHEMA), "none", Reload;
        /// the same
        "service": Objects(&SERVICE_SCHEMA), "none", Reload;
        /// checks of the node, or of the service that `service_id` names
        "checks": Objects(&CHECK_SCHEMA), "none", Reload;
        /// the same
        "check": Objects(&CHECK_SCHEMA), "none", Reload;
        /// programs and URLs that [get data at each change](watches.md)
        "watches": Objects(&WATCH_SCHEMA), "none", Reload;
        /// let files define checks that run programs
        "enable_local_script_checks": Bool, "`false`", Restart => enable_local_script_checks: bool, "EnableLocalScriptChecks";
        /// let everybody who reaches the API define them too
        "enable_script_checks": Bool, "`false`", Restart => enable_script_checks: bool, "EnableRemoteScriptChecks";
        /// longest time until the catalog gets new output of a check whose status stays
        "check_update_interval": Duration, "`5m`", Restart => check_update_interval: Duration, "CheckUpdateInterval";
        /// time that a [flapping check](checks.md#checks-that-flap) must pass before it counts as passing
        "check_flap_hold": Duration, "`0s`", Restart => check_flap_hold: Duration, "CheckFlapHold";
        /// output kept of a check, in bytes
        "check_output_max_size": Integer, "4096", Restart;
        /// keep no output of checks
        "discard_check_output": Bool, "`false`", Restart => discard_check_output: bool, "DiscardCheckOutput";
    }

    "Log, files and metrics" {
        /// `trace`, `debug`, `info`, `warn` or `error`
        "log_level": Text, "`info`", Reload;
        /// write JSON lines
        "log_json": Bool, "`false`", Restart;
        /// write the log to a file too; a path that ends in `/` names a folder
        "log_file": Text, "none", Restart;
        /// size at which a new log file begins
        "log_rotate_bytes": Integer, "no limit", Restart;
        /// age at which a new log file begins; a file without any of these three keys is left to logrotate
        "log_rotate_duration": Duration, "`24h` with a folder", Restart;
        /// number of old log files to keep
        "log_rotate_max_files": Integer, "all", Restart;
        /// write the log to [syslog](log.md#syslog) too
        "enable_syslog": Bool, "`false`", Restart;
        /// its facility
        "syslog_facility": Text, "`LOCAL0`", Restart;
        /// file for the process id
        "pid_file": Text, "none", Restart => pid_file: Option<PathBuf>, "PidFile";
        /// reload when a configuration file changes
        "auto_reload_config": Bool, "`false`", Restart => auto_reload: bool, "AutoReloadConfig";
        /// beginning of the names of metrics
        "telemetry.metrics_prefix": Text, "`consul`", Restart;
        /// leave out gauges with this machine's name
        "telemetry.disable_hostname": Bool, "`false`", Restart;
        /// `+NAME` shows and `-NAME` hides metrics whose names begin so
        "telemetry.prefix_filter": Texts, "none", Restart;
        /// show metrics that no filter names
        "telemetry.filter_default": Bool, "`true`", Restart;
        // A text, since a negative duration means something here.
        /// `0s` switches the answers for Prometheus off
        "telemetry.prometheus_retention_time": Text, "on", Restart;
        /// `host:port` of a [statsd server](monitoring.md#statsd)
        "telemetry.statsd_address": Text, "none", Restart;
        /// `host:port` or `unix:///path` of a DogStatsD server
        "telemetry.dogstatsd_addr": Text, "none", Restart;
        /// tags of all metrics there, as in `env:prod`
        "telemetry.dogstatsd_tags": Texts, "none", Restart;
        /// `telemetry.statsd_address`, as before Consul 0.7
        "statsd_addr": Text, "none", Restart;
        /// `telemetry.dogstatsd_addr`, likewise
        "dogstatsd_addr": Text, "none", Restart;
        /// `telemetry.dogstatsd_tags`, likewise
        "dogstatsd_tags": Texts, "none", Restart;
    }

    "Autopilot" {
        /// remove a failed server if at least two more servers work than have failed
        "autopilot.cleanup_dead_servers": Bool, "`true`", Restart;
        /// longest silence of the leader for a healthy server
        "autopilot.last_contact_threshold": Duration, "`200ms`", Restart;
        /// log entries that a healthy server may be behind
        "autopilot.max_trailing_logs": Integer, "250", Restart;
        /// number of servers below which none is removed
        "autopilot.min_quorum": Integer, "0", Restart;
        /// time that a new server must be healthy before it votes
        "autopilot.server_stabilization_time": Duration, "`10s`", Restart;
        /// stored and shown only
        "autopilot.redundancy_zone_tag": Text, "none", Restart;
        /// stored and shown only
        "autopilot.disable_upgrade_migration": Bool, "`false`", Restart;
        /// stored and shown only
        "autopilot.upgrade_version_tag": Text, "none", Restart;
    }

    "Encrypted gossip" {
        /// key of the gossip, the same for all agents; `lictor keygen` prints one
        "encrypt": Text, "none", Restart;
        /// accept encrypted messages only
        "encrypt_verify_incoming": Bool, "`true`", Restart;
        /// encrypt the agent's own messages
        "encrypt_verify_outgoing": Bool, "`true`", Restart;
        /// forget at a restart what `lictor keyring` changed
        "disable_keyring_file": Bool, "`false`", Restart;
    }

    "TLS" {
        /// certificates of those who issue certificates for others
        "ca_file": Text, "none", Reload;
        /// a folder of such files
        "ca_path": Text, "none", Reload;
        /// this agent's certificate
        "cert_file": Text, "none", Reload;
        /// the key of `cert_file`
        "key_file": Text, "none", Reload;
        /// ask all agents and HTTPS clients for a certificate
        "verify_incoming": Bool, "`false`", Reload;
        /// ask agents for one
        "verify_incoming_rpc": Bool, "`false`", Reload;
        /// ask HTTPS clients for one
        "verify_incoming_https": Bool, "`false`", Reload;
        /// encrypt calls to servers, and check who issued their certificates
        "verify_outgoing": Bool, "`false`", Reload;
        /// also ask for the name `server.DATACENTER.DOMAIN` in them
        "verify_server_hostname": Bool, "`false`", Reload;
        /// [checks](checks.md#tls) also trust the agent's CA, and present its certificate
        "enable_agent_tls_for_checks": Bool, "`false`", Reload;
        /// `tls12` or `tls13`
        "tls_min_version": Text, "`tls12`", Reload;
        /// suites for TLS 1.2, with commas between; none means all that are safe
        "tls_cipher_suites": Text, "none", Reload;
        /// port of [DNS over TLS](encrypted-dns.md), at the addresses of DNS
        "ports.dns_tls": Integer, "off", Restart;
        /// port of DNS over QUIC, at the addresses of DNS
        "ports.dns_quic": Integer, "off", Restart;
        /// answer DNS at `/dns-query` of the HTTPS port
        "dns_config.https": Bool, "`false`", Reload;
        /// port of HTTPS
        "ports.https": Integer, "off", Restart;
        /// addresses of HTTPS
        "addresses.https": Text, "`client_addr`", Restart;
    }

    "Access control" {
        /// ask clients for tokens
        "acl.enabled": Bool, "`false`", Restart;
        /// what holds where no rule applies: `allow` or `deny`
        "acl.default_policy": Text, "`allow`", Restart;
        /// log and count the [rules that `deny` would take](security.md#from-allow-to-deny)
        "acl.log_missing_rules": Bool, "`false`", Restart => log_missing_rules: bool, "ACLLogMissingRules";
        /// what a token may do while no server can be asked: `allow`, `deny`, or what it was allowed last
        "acl.down_policy": Text, "`extend-cache`", Restart;
        /// how long what is known of tokens counts without a server, with `down_policy = "deny"`
        "acl.token_ttl": Duration, "`30s`", Restart;
        /// make the listing of keys a right of its own
        "acl.enable_key_list_policy": Bool, "`false`", Restart;
        /// keep tokens that the agent is given over HTTP in `data_dir`
        "acl.enable_token_persistence": Bool, "`false`", Restart;
        /// let DNS show all nodes, services and prepared queries
        "acl.dns_reads_all": Bool, "`false`", Restart;
        /// datacenter that owns global tokens, policies and roles
        "primary_datacenter": Text, "none", Restart;
    }

    "Tokens of the agent" {
        /// token that may do everything, which a new cluster gets
        "acl.tokens.initial_management": Text, "none", Restart;
        /// the same, as before Consul 1.11
        "acl.tokens.master": Text, "none", Restart;
        /// token for clients that show none
        "acl.tokens.default": Text, "none", Restart;
        /// token for what the agent writes about its node
        "acl.tokens.agent": Text, "`default`", Restart;
        /// token that opens the agent even without a server
        "acl.tokens.agent_recovery": Text, "none", Restart;
        /// the same, as before Consul 1.11
        "acl.tokens.agent_master": Text, "none", Restart;
        /// token for DNS
        "acl.tokens.dns": Text, "`default`", Restart;
        /// token for services of files that state none
        "acl.tokens.config_file_service_registration": Text, "none", Restart;
        /// accepted and kept; tokens are not copied
        "acl.tokens.replication": Text, "none", Restart;
    }

    "Access control before Consul 1.4" {
        /// the same as `primary_datacenter`, and switch ACLs on, as before Consul 1.4
        "acl_datacenter": Text, "none", Restart;
        /// the same as `acl.default_policy`
        "acl_default_policy": Text, "`allow`", Restart;
        /// the same as `acl.down_policy`
        "acl_down_policy": Text, "`extend-cache`", Restart;
        /// the same as `acl.token_ttl`
        "acl_ttl": Duration, "`30s`", Restart;
        /// the same as `acl.enable_key_list_policy`
        "acl_enable_key_list_policy": Bool, "`false`", Restart;
        /// the same as `acl.tokens.initial_management`
        "acl_master_token": Text, "none", Restart;
        /// the same as `acl.tokens.default`
        "acl_token": Text, "none", Restart;
        /// the same as `acl.tokens.agent`
        "acl_agent_token": Text, "none", Restart;
        /// the same as `acl.tokens.agent_recovery`
        "acl_agent_master_token": Text, "none", Restart;
        /// the same as `acl.tokens.replication`
        "acl_replication_token": Text, "none", Restart;
    }
}
