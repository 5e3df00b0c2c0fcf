//! Defines `Config`, the agent's typed and validated configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::cluster::autopilot::AutopilotConfig;
use lictor_base::model::config::containers::ContainerConfig;
use lictor_base::model::config::dns::{DnsAccessList, DnsConfig, DnsSettings, SelectionPolicy};
use lictor_base::model::config::forward::ForwardConfig;
use lictor_base::model::config::primary::PrimaryConfig;
use lictor_base::model::config::request_rates::RequestRates;
use lictor_base::model::config::telemetry::TelemetryConfig;
use lictor_base::model::config::tls::TlsConfig;
use lictor_base::model::config::watch::WatchDefinition;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::external::ExternalCheckSettings;
use lictor_base::model::limits::{
    BLOCKING_WAIT_DEFAULT_MS, BLOCKING_WAIT_MAX_MS, CHECK_OUTPUT_BYTES_MAX, KV_VALUE_BYTES_MAX,
    RPC_CONNECTIONS_PER_CLIENT_MAX, SESSION_TTL_MIN,
};
use lictor_base::model::locality::Locality;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::node::Meta;
use lictor_state::key_history::KeyHistorySettings;

use crate::acl::AclConfig;
use crate::dns::signing::SigningConfig;
use crate::kubernetes::KubernetesConfig;
use crate::log::{LogLevel, LogSettings};
use crate::network::http::{HttpAddress, HttpConfig, UnixSocketPermissions};
use crate::network::join::JoinSettings;
use crate::network::own_addresses::AddressTemplates;
use crate::security::encryption::GossipEncryption;
use crate::security::enrolment::EnrolmentSettings;
use crate::settings::Settings;
use crate::telemetry::StatsdSettings;
use crate::web_ui::UiSettings;

/// The agent's validated configuration, with defaults applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Development mode (`-dev`): a standalone server that persists nothing.
    pub dev: bool,
    pub settings: Settings,
    pub server: bool,
    /// Whether this server bootstraps a new cluster with itself as the leader.
    pub bootstrap: bool,
    /// Number of servers to wait for before bootstrapping a new cluster; 0 if unset.
    pub bootstrap_expect: u32,
    /// Whether this server replicates the catalog as a non-voter.
    pub read_replica: bool,
    /// Directory for persistent state. Required except in dev mode.
    pub data_dir: Option<PathBuf>,
    /// Always lowercase.
    pub datacenter: Datacenter,
    /// `None` means the hostname.
    pub node_name: Option<NodeName>,
    /// The node's hyphenated UUID. If `None`, the agent generates and persists one.
    pub node_id: Option<String>,
    pub node_meta: Meta,
    /// The node's region and zone, which services without their own inherit.
    pub locality: Option<Arc<Locality>>,
    /// Additional node addresses, keyed by network name.
    pub tagged_addresses: BTreeMap<String, String>,
    /// The DNS domain of the catalog, in lowercase and without a trailing dot.
    pub domain: String,
    /// A second DNS domain for the catalog.
    pub alt_domain: Option<String>,
    /// Settings for joining the LAN gossip pool.
    pub join: JoinSettings,
    /// Settings for joining the servers of other datacenters.
    pub join_wan: JoinSettings,
    /// `None` if gossip is not encrypted.
    pub encryption: Option<GossipEncryption>,
    pub tls: TlsConfig,
    pub enrolment: EnrolmentSettings,
    /// Scales the minimum Raft heartbeat and election timeouts (`performance.raft_multiplier`).
    pub raft_multiplier: u32,
    pub dns: DnsSettings,
    pub acl: AclConfig,
    /// The initial autopilot settings of a new cluster.
    pub autopilot: AutopilotConfig,
    /// Bind address for cluster traffic.
    pub bind_addr: IpAddr,
    /// Bind address for traffic from other datacenters (`serf_wan`). Defaults to `bind_addr`.
    pub bind_addr_wan: Option<IpAddr>,
    /// Whether the RPC and gossip ports listen on loopback instead of the two addresses above. The
    /// advertised address is unaffected.
    pub is_cluster_on_loopback: bool,
    /// Bind addresses for DNS and HTTP. Never empty.
    pub client_addrs: Vec<IpAddr>,
    /// The address that other agents connect to. Detected at startup if this is `None` and
    /// `bind_addr` is a wildcard address.
    pub advertise_addr: Option<IpAddr>,
    /// The address advertised to other datacenters. Defaults to `advertise_addr`.
    pub advertise_addr_wan: Option<IpAddr>,
    pub address_templates: AddressTemplates,
    /// Per-protocol overrides of `client_addrs`.
    pub addresses: ListenerAddresses,
    pub unix_sockets: UnixSocketPermissions,
    pub http: HttpConfig,
    pub ports: ListenerPorts,
    /// Settings for forwarding DNS queries to recursors.
    pub forward: ForwardConfig,
    /// The client networks that may query DNS.
    pub dns_access: DnsAccessList,
    /// Access control for zone transfers and dynamic updates.
    pub dns_primary: PrimaryConfig,
    pub dns_signing: SigningConfig,
    pub log: LogSettings,
    /// Maximum bytes of check output to store; at least 1.
    pub check_output_max_size: usize,
    pub limits: RequestLimits,
    /// Wait time of a blocking query that does not specify one.
    pub default_query_time: Duration,
    /// Maximum wait time of a blocking query.
    pub max_query_time: Duration,
    /// Whether the agent leaves the cluster on SIGTERM. Defaults to true on client agents only.
    pub leave_on_terminate: bool,
    /// Whether the agent exits on SIGINT without leaving the cluster. Defaults to true on servers
    /// only.
    pub skip_leave_on_interrupt: bool,
    pub ui: UiSettings,
    pub session_ttl_min: Duration,
    /// Zero disables Prometheus output, and any other duration enables it. Unlike in Consul, the
    /// duration itself is unused, because metrics never expire.
    pub prometheus_retention_time: Option<Duration>,
    /// Name prefix and filters for metrics.
    pub metric_names: TelemetryConfig,
    pub statsd: StatsdSettings,
    /// Services from configuration files. IDs are unique.
    pub services: Vec<ServiceDefinition>,
    /// Standalone checks from configuration files. IDs are unique among all checks.
    pub checks: Vec<CheckDefinition>,
    pub watches: Vec<WatchDefinition>,
    /// `None` unless containers register themselves.
    pub containers: Option<ContainerConfig>,
    pub kubernetes: Vec<KubernetesConfig>,
    pub external_checks: ExternalCheckSettings,
    /// `None` if the history of keys is turned off.
    pub key_history: Option<KeyHistorySettings>,
}

/// Per-protocol bind addresses. An empty list means `client_addrs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerAddresses {
    pub dns: Vec<IpAddr>,
    pub http: Vec<HttpAddress>,
    pub https: Vec<IpAddr>,
}

/// Listener ports. `None` disables a listener, and 0 selects any free port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerPorts {
    /// Used for both UDP and TCP.
    pub dns: Option<u16>,
    pub dns_tls: Option<u16>,
    pub dns_quic: Option<u16>,
    pub http: Option<u16>,
    pub https: Option<u16>,
    pub grpc: Option<u16>,
    /// RPC between servers, and from client agents to servers.
    pub server: Option<u16>,
    /// Gossip within the datacenter.
    pub serf_lan: Option<u16>,
    /// Gossip between datacenters.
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

/// Connection and request size limits, from the `limits` block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// Maximum HTTP connections per client address; 0 means unlimited.
    pub http_max_conns_per_client: u32,
    /// Maximum RPC connections per client address; 0 means unlimited.
    pub rpc_max_conns_per_client: u32,
    /// Maximum size of a KV value, in bytes.
    pub kv_max_value_size: usize,
    /// Maximum size of a transaction body, in bytes. Bodies up to `kv_max_value_size` are always
    /// accepted.
    pub txn_max_req_len: usize,
    pub rates: RequestRates,
}

impl Config {
    /// Returns Consul's defaults. With `dev`, they describe a standalone server on the loopback
    /// address.
    #[must_use]
    pub fn new(dev: bool) -> Self {
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let datacenter = Datacenter::new("dc1");
        #[expect(clippy::expect_used, reason = "the constant is a valid name")]
        let datacenter = datacenter.expect("`dc1` is a valid datacenter name");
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
            locality: None,
            tagged_addresses: BTreeMap::new(),
            domain: "consul".to_owned(),
            alt_domain: None,
            join: JoinSettings::default(),
            join_wan: JoinSettings::default(),
            encryption: None,
            tls: TlsConfig::default(),
            enrolment: EnrolmentSettings::default(),
            raft_multiplier: 1,
            dns: DnsSettings::default(),
            acl: AclConfig::default(),
            bind_addr: if dev { loopback } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) },
            bind_addr_wan: None,
            is_cluster_on_loopback: false,
            client_addrs: vec![loopback],
            advertise_addr: None,
            advertise_addr_wan: None,
            address_templates: AddressTemplates::default(),
            addresses: ListenerAddresses::default(),
            unix_sockets: UnixSocketPermissions::default(),
            http: HttpConfig::default(),
            ports: ListenerPorts::default(),
            dns_access: DnsAccessList::default(),
            dns_primary: PrimaryConfig::default(),
            dns_signing: SigningConfig::default(),
            forward: ForwardConfig::default(),
            log: LogSettings::with_level(if dev { LogLevel::Debug } else { LogLevel::Info }),
            check_output_max_size: CHECK_OUTPUT_BYTES_MAX,
            limits: RequestLimits {
                http_max_conns_per_client: 200,
                rpc_max_conns_per_client: RPC_CONNECTIONS_PER_CLIENT_MAX,
                kv_max_value_size: KV_VALUE_BYTES_MAX,
                txn_max_req_len: KV_VALUE_BYTES_MAX,
                rates: RequestRates::default(),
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
            containers: None,
            kubernetes: Vec::new(),
            external_checks: ExternalCheckSettings::default(),
            key_history: Some(KeyHistorySettings::default()),
        }
    }

    /// Builds the DNS configuration for the agent named `node`.
    #[must_use]
    pub fn to_dns_config(&self, node: &NodeName) -> DnsConfig {
        let (primary, zones_of_servers) = if self.server {
            (self.dns_primary.clone(), BTreeSet::new())
        } else {
            (PrimaryConfig::default(), self.dns_primary.zones.clone())
        };
        let selection =
            SelectionPolicy { node: Some(node.clone()), ..(*self.dns.selection).clone() };
        DnsConfig {
            domain: self.domain.clone(),
            alt_domain: self.alt_domain.clone(),
            datacenter: self.datacenter.clone(),
            node: node.clone(),
            is_recursive: !self.forward.recursors.is_empty(),
            forwarded_zones: self.forward.zones.keys().cloned().collect(),
            translate_wan_addrs: self.settings.translate_wan_addrs,
            access: self.dns_access.clone(),
            primary,
            server_zones: zones_of_servers,
            signed_zones: self.dns_signing.apexes().cloned().collect(),
            invalid_zones: BTreeSet::new(),
            settings: DnsSettings { selection: selection.into(), ..self.dns.clone() },
        }
    }

    /// Returns whether this agent uses the ACL settings of its servers while they deny by default.
    #[must_use]
    pub fn may_adopt_acls(&self) -> bool {
        !(self.server || (self.acl.enabled && self.acl.is_default_policy_set))
    }

    /// Returns the primary datacenter if this agent may use ACLs and it is not the local datacenter.
    #[must_use]
    pub fn remote_primary_datacenter(&self) -> Option<&Datacenter> {
        self.acl
            .primary_datacenter
            .as_ref()
            .filter(|name| (self.acl.enabled || self.may_adopt_acls()) && **name != self.datacenter)
    }

    /// Returns the bind addresses for DNS.
    #[must_use]
    pub fn dns_addrs(&self) -> &[IpAddr] {
        if self.addresses.dns.is_empty() { &self.client_addrs } else { &self.addresses.dns }
    }

    /// Returns the bind addresses for HTTPS.
    #[must_use]
    pub fn https_addrs(&self) -> &[IpAddr] {
        if self.addresses.https.is_empty() { &self.client_addrs } else { &self.addresses.https }
    }

    /// Returns the bind addresses for HTTP.
    #[must_use]
    pub fn http_addrs(&self) -> Vec<HttpAddress> {
        if self.addresses.http.is_empty() {
            self.client_addrs.iter().copied().map(HttpAddress::Ip).collect()
        } else {
            self.addresses.http.clone()
        }
    }
}
