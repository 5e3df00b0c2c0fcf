//! Defines the settings for DNS answers: Consul's `dns_config` and the served domains.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::model::config::primary::PrimaryConfig;
use crate::model::external::ProbeNetworks;
use crate::model::limits::{PREFETCH_INSTANCES_DEFAULT, UDP_ANSWER_BYTES_MAX};
use crate::model::name::{Datacenter, NodeName};
use crate::model::number::Ttl;

mod selection;

pub use self::selection::{FailOpenReport, Proximity, SelectionPolicy};

/// The configuration that, together with the catalog, determines DNS answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    /// The served domain in lowercase, without a trailing dot, such as `consul`.
    pub domain: String,
    /// An optional second served domain.
    pub alt_domain: Option<String>,
    pub datacenter: Datacenter,
    /// The local node's name. DNS answers list it as the domain's name server if the catalog has no
    /// servers to list.
    pub node: NodeName,
    /// Whether queries for names outside the served domains are forwarded to recursors.
    pub is_recursive: bool,
    /// The zones of `dns_config.forward_zones`, whose names are forwarded to their own servers.
    pub forwarded_zones: BTreeSet<String>,
    /// Whether answers about nodes in other datacenters use their WAN addresses instead of their
    /// LAN addresses.
    pub translate_wan_addrs: bool,
    pub access: DnsAccessList,
    /// Permissions for zone transfers and dynamic updates. Empty on a client agent.
    pub primary: PrimaryConfig,
    /// On a client agent, the zones that accept dynamic updates (`dns_zones`). The client agent
    /// forwards queries for them to a lictor server.
    pub server_zones: BTreeSet<String>,
    /// The zones of `dns_signing`. Queries for one get SERVFAIL until it has been signed.
    pub signed_zones: BTreeSet<String>,
    /// The zones whose files are invalid. Queries for one get SERVFAIL unless the agent has an
    /// earlier version, or the catalog has it as a dynamic zone.
    pub invalid_zones: BTreeSet<String>,
    pub settings: DnsSettings,
}

/// The settings that a client agent sends with a forwarded query, so that the server's answer
/// matches the agent's own answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerFormat {
    domain: String,
    alt_domain: Option<String>,
    node_ttl: Ttl,
    service_ttl: PerService<Ttl>,
    negative_ttl: u32,
    answers: PerService<u16>,
    a_record_limit: u16,
}

impl DnsConfig {
    #[must_use]
    pub fn to_answer_format(&self) -> AnswerFormat {
        let settings = &self.settings;
        AnswerFormat {
            domain: self.domain.clone(),
            alt_domain: self.alt_domain.clone(),
            node_ttl: settings.node_ttl,
            service_ttl: settings.service_ttl.clone(),
            negative_ttl: settings.soa.min_ttl,
            answers: settings.answers.clone(),
            a_record_limit: settings.a_record_limit,
        }
    }

    #[must_use]
    pub fn with_answer_format(mut self, format: AnswerFormat) -> Self {
        // If possible, keep serving an own domain, because CNAMEs in dynamic zones may point to it.
        let own = Some(self.domain).filter(|it| *it != format.domain).or(self.alt_domain);
        self.domain = format.domain;
        self.alt_domain = format.alt_domain.or(own);
        let settings = &mut self.settings;
        settings.node_ttl = format.node_ttl;
        settings.service_ttl = format.service_ttl;
        settings.answers = format.answers;
        settings.a_record_limit = format.a_record_limit;
        settings.soa.min_ttl = format.negative_ttl;
        self
    }
}

/// The `dns_config` settings that affect answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsSettings {
    /// TTL of node answers.
    pub node_ttl: Ttl,
    /// TTL of service answers.
    pub service_ttl: PerService<Ttl>,
    /// Number of addresses per answer, chosen at random by weight; 0 returns all addresses.
    pub answers: PerService<u16>,
    /// Whether to also exclude instances whose status is warning.
    pub only_passing: bool,
    pub selection: Arc<SelectionPolicy>,
    /// Maximum number of answer records, 1 to 8, in a UDP response to a query without EDNS. It
    /// applies only to names that lictor serves itself.
    pub udp_answer_limit: u8,
    /// Maximum size of a UDP answer in bytes, regardless of the size that the client advertises.
    pub max_udp_size: u16,
    /// Maximum number of addresses in an A, AAAA or ANY answer; 0 for no limit.
    pub a_record_limit: u16,
    pub truncation: TruncationPolicy,
    /// Whether to disable DNS name compression.
    pub disable_compression: bool,
    /// Whether to add node metadata as TXT records.
    pub additional_node_meta_txt: bool,
    /// Whether instances with host names are resolved, and join those with IP addresses in answers.
    pub resolve_host_names: bool,
    /// Tells explanations and `status` whether the servers run a check.
    pub external_check_networks: ProbeNetworks,
    /// Whether to reveal the server's identity and version to clients (CHAOS queries, NSID).
    pub enable_identity: bool,
    /// Whether clients can list services and instances with DNS-SD.
    pub enable_browsing: bool,
    /// The service metadata keys that DNS-SD exposes; `*` matches all keys.
    pub browsing_meta: Vec<String>,
    /// How far out of date the local catalog data may be and still be used for DNS answers
    /// (`max_stale`).
    pub stale_age_max: Duration,
    /// A client agent caches all services in advance if the catalog has at most this many
    /// instances; 0 disables prefetching.
    pub prefetch_limit: u32,
    pub soa: SoaTimers,
}

/// Determines whether a DNS response that omits records has the TC (truncated) bit set (the
/// `enable_truncate` setting).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TruncationPolicy {
    /// Sets TC only in signed responses, so other clients never retry over TCP.
    Never,
    /// Sets TC if records do not fit in the message (RFC 2181 §9). Records omitted only because of
    /// a record count limit such as `udp_answer_limit` do not set TC, so that clients without TCP
    /// still get an answer.
    WhenFull,
    /// Sets TC if records do not fit in the message or exceed `udp_answer_limit`.
    Always,
}

/// DNS answers count as stale once the agent's catalog data may be at least this far behind the
/// leader's. Consul uses the same threshold for its `dns.stale_queries` metric.
pub const STALE_AGE_MIN: Duration = Duration::from_secs(5);

/// Default of the `max_stale` setting: ten years, as in Consul, because a stale DNS answer is
/// better than none.
const STALE_AGE_MAX_DEFAULT: Duration = Duration::from_hours(87_600);

/// A setting keyed by service name pattern: `web` matches exactly, `web*` matches by prefix, and
/// `*` matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PerService<T>(BTreeMap<String, T>);

impl<T: Copy + Default> PerService<T> {
    pub fn insert(&mut self, pattern: &str, value: T) {
        self.0.entry(pattern.to_lowercase()).or_insert(value);
    }

    /// Returns the value for a service: an exact match, else the longest matching prefix, else
    /// `T::default()`.
    #[must_use]
    pub fn lookup(&self, folded_name: &str) -> T {
        let by_prefix = || {
            let prefixes =
                self.iter().filter_map(|(name, value)| Some((name.strip_suffix('*')?, value)));
            let matching = prefixes.filter(|(prefix, _)| folded_name.starts_with(prefix));
            matching.max_by_key(|(prefix, _)| prefix.len()).map(|(_, value)| value)
        };
        self.0.get(folded_name).copied().or_else(by_prefix).unwrap_or_default()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the patterns and their values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, T)> {
        self.0.iter().map(|(pattern, value)| (pattern.as_str(), *value))
    }
}

/// The timers of the SOA record, in seconds (RFC 1035 §3.3.13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SoaTimers {
    /// Interval at which secondaries check for zone changes.
    pub refresh: u32,
    /// Delay before a secondary retries a failed refresh.
    pub retry: u32,
    /// Time after which a secondary that cannot refresh stops serving the zone.
    pub expire: u32,
    /// TTL of negative answers (RFC 2308 §4).
    pub min_ttl: u32,
}

impl Default for SoaTimers {
    fn default() -> Self {
        Self { refresh: 3_600, retry: 600, expire: 86_400, min_ttl: 0 }
    }
}

impl Default for DnsSettings {
    fn default() -> Self {
        Self {
            node_ttl: Ttl(0),
            service_ttl: PerService::default(),
            answers: PerService::default(),
            only_passing: false,
            selection: Arc::default(),
            udp_answer_limit: 3,
            max_udp_size: UDP_ANSWER_BYTES_MAX,
            a_record_limit: 0,
            truncation: TruncationPolicy::WhenFull,
            disable_compression: false,
            additional_node_meta_txt: true,
            resolve_host_names: false,
            external_check_networks: ProbeNetworks::default(),
            enable_identity: true,
            enable_browsing: true,
            browsing_meta: Vec::new(),
            stale_age_max: STALE_AGE_MAX_DEFAULT,
            prefetch_limit: PREFETCH_INSTANCES_DEFAULT,
            soa: SoaTimers::default(),
        }
    }
}

impl DnsConfig {
    /// Creates a configuration with Consul's defaults.
    #[must_use]
    pub fn new(datacenter: Datacenter, node: NodeName) -> Self {
        let domain = "consul".to_owned();
        let settings = DnsSettings::default();
        Self {
            domain,
            alt_domain: None,
            datacenter,
            node,
            is_recursive: false,
            forwarded_zones: BTreeSet::new(),
            translate_wan_addrs: false,
            access: DnsAccessList::default(),
            primary: PrimaryConfig::default(),
            server_zones: BTreeSet::new(),
            signed_zones: BTreeSet::new(),
            invalid_zones: BTreeSet::new(),
            settings,
        }
    }
}

/// Determines which clients may send queries. The longest matching prefix wins, and deny wins a
/// tie.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsAccessList {
    /// If not empty, clients outside these networks are denied.
    pub allowed: Vec<IpNet>,
    pub denied: Vec<IpNet>,
}

impl DnsAccessList {
    /// Returns whether `client` may send queries. An IPv4-mapped IPv6 address is treated as IPv4.
    #[must_use]
    pub fn allows(&self, client: IpAddr) -> bool {
        if self.allowed.is_empty() && self.denied.is_empty() {
            return true;
        }
        let client = client.to_canonical();
        let longest = |nets: &[IpNet]| {
            nets.iter().filter(|net| net.contains(&client)).map(IpNet::prefix_len).max()
        };
        match (longest(&self.allowed), longest(&self.denied)) {
            (Some(allowed), Some(denied)) => denied < allowed,
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (None, None) => self.allowed.is_empty(),
        }
    }
}

#[cfg(test)]
mod tests;
