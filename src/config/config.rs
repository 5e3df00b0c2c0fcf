//! What an agent may be told, typed: every field is legal and its default filled in.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use lictor_base::model::autopilot::AutopilotConfig;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::dns_config::{DnsAccessList, DnsConfig, DnsSettings};
use lictor_base::model::forward_config::ForwardConfig;
use lictor_base::model::limits::{
    BLOCKING_WAIT_DEFAULT_MS, BLOCKING_WAIT_MAX_MS, CHECK_OUTPUT_BYTES_MAX, KV_VALUE_BYTES_MAX,
    RPC_CONNECTIONS_PER_CLIENT_MAX, SESSION_TTL_MIN,
};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::node::Meta;
use lictor_base::model::primary_config::PrimaryConfig;
use lictor_base::model::telemetry_config::TelemetryConfig;
use lictor_base::model::tls_config::TlsConfig;
use lictor_base::model::watch::WatchDefinition;

use crate::acl::AclConfig;
use crate::encryption::GossipEncryption;
use crate::http::{HttpAddress, HttpConfig, UnixSocketPermissions};
use crate::join::JoinSettings;
use crate::log::{LogLevel, LogSettings};
use crate::settings::Settings;
use crate::telemetry::StatsdSettings;
use crate::web_ui::UiSettings;

/// Everything that was configured, defaults filled in, typed and checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `-dev`: a server of its own that keeps nothing on disk.
    pub dev: bool,
    pub settings: Settings,
    /// Whether this agent is a server.
    pub server: bool,
    /// Whether this server makes itself leader of a new cluster.
    pub bootstrap: bool,
    /// How many servers a new cluster waits for; 0 for none.
    pub bootstrap_expect: u32,
    /// Whether this server copies the catalog without a vote.
    pub read_replica: bool,
    /// Where state is kept; never without one, unless `dev`.
    pub data_dir: Option<PathBuf>,
    /// The datacenter, lower case.
    pub datacenter: Datacenter,
    /// The node's name; the host's name where none is stated.
    pub node_name: Option<NodeName>,
    /// The node's UUID, 36 characters; made up and kept where none is stated.
    pub node_id: Option<String>,
    pub node_meta: Meta,
    /// The node's addresses by network.
    pub tagged_addresses: BTreeMap<String, String>,
    /// The suffix that is ours, lower case, without the last dot.
    pub domain: String,
    /// A second suffix that is ours.
    pub alt_domain: Option<String>,
    /// How the other agents are found.
    pub join: JoinSettings,
    /// How a server finds those of other datacenters.
    pub join_wan: JoinSettings,
    /// How agents encrypt what they tell each other, if they do.
    pub encryption: Option<GossipEncryption>,
    /// How connections are encrypted.
    pub tls: TlsConfig,
    /// How many times as long heartbeats and elections take at least (`performance.raft_multiplier`).
    pub raft_multiplier: u32,
    /// `dns_config`.
    pub dns: DnsSettings,
    /// Who may do what.
    pub acl: AclConfig,
    /// `autopilot`: what a new cluster begins with.
    pub autopilot: AutopilotConfig,
    /// What cluster traffic is bound to.
    pub bind_addr: IpAddr,
    /// What servers of other datacenters reach is bound to (`serf_wan`); `bind_addr` where it is not stated.
    pub bind_addr_wan: Option<IpAddr>,
    /// What DNS and HTTP are bound to, never none.
    pub client_addrs: Vec<IpAddr>,
    /// What others are told to connect to; found out by the server where none is stated and `bind_addr`
    /// is unspecified.
    pub advertise_addr: Option<IpAddr>,
    /// The same for other datacenters; `advertise_addr` where it is not stated.
    pub advertise_addr_wan: Option<IpAddr>,
    /// What DNS and HTTP are bound to instead of `client_addrs`, each.
    pub addresses: ListenerAddresses,
    /// Whose the sockets of the file system are, and who may use them.
    pub unix_sockets: UnixSocketPermissions,
    /// `http_config`.
    pub http: HttpConfig,
    pub ports: ListenerPorts,
    /// Who is asked for names that are not ours.
    pub forward: ForwardConfig,
    /// Which clients may ask DNS.
    pub dns_access: DnsAccessList,
    /// Who may transfer and update zones.
    pub dns_primary: PrimaryConfig,
    /// What is logged, how and where to.
    pub log: LogSettings,
    /// Kept check output, in bytes, at least 1.
    pub check_output_max_size: usize,
    pub limits: RequestLimits,
    /// Wait of a blocking query that does not set one.
    pub default_query_time: Duration,
    /// Longest wait of a blocking query.
    pub max_query_time: Duration,
    /// Whether SIGTERM leaves the cluster: clients do, servers do not.
    pub leave_on_terminate: bool,
    /// Whether SIGINT ends without leaving: servers do, clients do not.
    pub skip_leave_on_interrupt: bool,
    pub ui: UiSettings,
    /// Shortest session TTL.
    pub session_ttl_min: Duration,
    /// For how long Prometheus is to find what is not counted any more. What was counted is never forgotten, so that
    /// only zero means something: that Prometheus is not answered.
    pub prometheus_retention_time: Option<Duration>,
    /// What metrics are called, and which are told.
    pub metric_names: TelemetryConfig,
    pub statsd: StatsdSettings,
    /// Services of the files, with unique ids.
    pub services: Vec<ServiceDefinition>,
    /// Checks of the files that stand alone, with ids unique among all checks.
    pub checks: Vec<CheckDefinition>,
    pub watches: Vec<WatchDefinition>,
}

/// `addresses`: empty means `client_addrs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerAddresses {
    pub dns: Vec<IpAddr>,
    pub http: Vec<HttpAddress>,
    pub https: Vec<IpAddr>,
}

/// `ports`: `None` switches the listener off, 0 takes any free port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerPorts {
    /// DNS, UDP and TCP: 8600.
    pub dns: Option<u16>,
    pub dns_tls: Option<u16>,
    pub dns_quic: Option<u16>,
    /// HTTP: 8500.
    pub http: Option<u16>,
    pub https: Option<u16>,
    pub grpc: Option<u16>,
    /// Between servers, and from agents to servers: 8300.
    pub server: Option<u16>,
    /// Gossip in the datacenter: 8301.
    pub serf_lan: Option<u16>,
    /// Gossip between datacenters: 8302.
    pub serf_wan: Option<u16>,
}

impl Default for ListenerPorts {
    fn default() -> Self {
        Self {
            dns: Some(8600),
            dns_tls: None,
            dns_quic: None,
            http: Some(8500),
            https: None,
            grpc: None,
            server: Some(8300),
            serf_lan: Some(8301),
            serf_wan: Some(8302),
        }
    }
}

/// `limits`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// HTTP connections of one address; 0 for no limit.
    pub http_max_conns_per_client: u32,
    /// RPC connections of one address; 0 for no limit.
    pub rpc_max_conns_per_client: u32,
    /// Largest KV value, in bytes.
    pub kv_max_value_size: usize,
    /// Largest body of a transaction, in bytes; one of the size of a KV value is always allowed.
    pub txn_max_req_len: usize,
}

impl Config {
    /// Consul's defaults; those of `-dev` are an agent of its own on the loopback.
    #[must_use]
    pub fn new(dev: bool) -> Self {
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let datacenter = Datacenter::new("dc1");
        #[expect(clippy::expect_used, reason = "a constant that is a legal name")]
        let datacenter = datacenter.expect("`dc1` is a name");
        Self {
            dev,
            settings: Settings::read(None),
            server: dev,
            bootstrap: dev,
            bootstrap_expect: 0,
            read_replica: false,
            data_dir: None,
            datacenter,
            node_name: None,
            node_id: None,
            node_meta: Meta::new(),
            tagged_addresses: BTreeMap::new(),
            domain: "consul".to_owned(),
            alt_domain: None,
            join: JoinSettings::default(),
            join_wan: JoinSettings::default(),
            encryption: None,
            tls: TlsConfig::default(),
            raft_multiplier: 1,
            dns: DnsSettings::default(),
            acl: AclConfig::default(),
            bind_addr: if dev { loopback } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) },
            bind_addr_wan: None,
            client_addrs: vec![loopback],
            advertise_addr: None,
            advertise_addr_wan: None,
            addresses: ListenerAddresses::default(),
            unix_sockets: UnixSocketPermissions::default(),
            http: HttpConfig::default(),
            ports: ListenerPorts::default(),
            dns_access: DnsAccessList::default(),
            dns_primary: PrimaryConfig::default(),
            forward: ForwardConfig::default(),
            log: LogSettings::with_level(if dev { LogLevel::Debug } else { LogLevel::Info }),
            check_output_max_size: CHECK_OUTPUT_BYTES_MAX,
            limits: RequestLimits {
                http_max_conns_per_client: 200,
                rpc_max_conns_per_client: RPC_CONNECTIONS_PER_CLIENT_MAX,
                kv_max_value_size: KV_VALUE_BYTES_MAX,
                txn_max_req_len: KV_VALUE_BYTES_MAX,
            },
            default_query_time: Duration::from_millis(BLOCKING_WAIT_DEFAULT_MS),
            max_query_time: Duration::from_millis(BLOCKING_WAIT_MAX_MS),
            leave_on_terminate: !dev,
            skip_leave_on_interrupt: dev,
            ui: UiSettings::new(dev),
            session_ttl_min: SESSION_TTL_MIN,
            autopilot: AutopilotConfig::default(),
            prometheus_retention_time: None,
            metric_names: TelemetryConfig::default(),
            statsd: StatsdSettings::default(),
            services: Vec::new(),
            checks: Vec::new(),
            watches: Vec::new(),
        }
    }

    /// The settings of DNS answers, for an agent of this name.
    #[must_use]
    pub fn to_dns_config(&self, node: &NodeName) -> DnsConfig {
        let (primary, zones_of_servers) = if self.server {
            (self.dns_primary.clone(), BTreeSet::new())
        } else {
            (PrimaryConfig::default(), self.dns_primary.zones.clone())
        };
        DnsConfig {
            domain: self.domain.clone(),
            alt_domain: self.alt_domain.clone(),
            datacenter: self.datacenter.clone(),
            node: node.clone(),
            is_recursive: !self.forward.recursors.is_empty(),
            translate_wan_addrs: self.settings.translate_wan_addrs,
            access: self.dns_access.clone(),
            primary,
            server_zones: zones_of_servers,
            settings: self.dns.clone(),
        }
    }

    /// The datacenter whose tokens count here too, if that is another one and clients are asked for tokens.
    #[must_use]
    pub fn primary_datacenter(&self) -> Option<&Datacenter> {
        self.acl
            .primary_datacenter
            .as_ref()
            .filter(|name| self.acl.enabled && **name != self.datacenter)
    }

    /// The addresses that DNS is bound to.
    #[must_use]
    pub fn dns_addrs(&self) -> &[IpAddr] {
        if self.addresses.dns.is_empty() { &self.client_addrs } else { &self.addresses.dns }
    }

    /// The addresses that HTTPS is bound to.
    #[must_use]
    pub fn https_addrs(&self) -> &[IpAddr] {
        if self.addresses.https.is_empty() { &self.client_addrs } else { &self.addresses.https }
    }

    /// The addresses that HTTP is bound to.
    #[must_use]
    pub fn http_addrs(&self) -> Vec<HttpAddress> {
        if self.addresses.http.is_empty() {
            self.client_addrs.iter().copied().map(HttpAddress::Ip).collect()
        } else {
            self.addresses.http.clone()
        }
    }
}
