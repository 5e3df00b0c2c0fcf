//! What an operator may set about DNS answers: Consul's `dns_config` and the domains.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use crate::model::limits::{PREFETCH_INSTANCES_DEFAULT, UDP_ANSWER_BYTES_MAX};
use crate::model::name::{Datacenter, NodeName};
use crate::model::number::Ttl;
use crate::model::primary_config::PrimaryConfig;

/// What DNS answers depend on besides the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    /// The suffix that is ours, lower case, without the last dot: `consul`.
    pub domain: String,
    /// A second suffix that is ours.
    pub alt_domain: Option<String>,
    pub datacenter: Datacenter,
    /// This agent's node: the name server where the catalog knows no other.
    pub node: NodeName,
    /// Whether names outside of our domains are asked of others.
    pub is_recursive: bool,
    /// Whether clients get addresses of other datacenters that can be reached from here (`translate_wan_addrs`).
    pub translate_wan_addrs: bool,
    pub access: DnsAccessList,
    /// Empty at an agent that is no server.
    pub primary: PrimaryConfig,
    /// At an agent that is no server: the zones of `dns_zones`, whose names it asks servers for.
    pub server_zones: BTreeSet<String>,
    /// What `dns_config` sets.
    pub settings: DnsSettings,
}

/// `dns_config`, as far as it concerns answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsSettings {
    /// TTL of node answers.
    pub node_ttl: Ttl,
    /// TTL of service answers.
    pub service_ttl: PerService<Ttl>,
    /// How many addresses of a service are drawn by weight for an answer; 0 for all, without a draw.
    pub answers: PerService<u16>,
    /// Whether instances that warn are left out too.
    pub only_passing: bool,
    /// Records of our names in an answer over UDP without EDNS, 1 to 8.
    pub udp_answer_limit: u8,
    /// Largest answer over UDP, in bytes, whatever a client offers.
    pub max_udp_size: u16,
    /// Addresses of an A, AAAA or ANY answer; 0 for no limit.
    pub a_record_limit: u16,
    /// When an answer says that records are missing (TC).
    pub truncation: TruncationPolicy,
    /// Whether names are written in full.
    pub disable_compression: bool,
    /// Whether a node's metadata is added as TXT.
    pub additional_node_meta_txt: bool,
    /// Whether clients are told who answers and which version it is (CHAOS names, NSID).
    pub enable_identity: bool,
    /// Whether services and instances are listed (DNS-SD).
    pub enable_browsing: bool,
    /// The keys of a service's metadata that are shown there; `*` stands for all.
    pub browsing_meta: Vec<String>,
    /// How old a catalog may be that answers are made of.
    pub stale_age_max: Duration,
    /// Number of instances up to which a client agent prefetches all services; 0 turns prefetching off.
    pub prefetch_limit: u32,
    pub soa: SoaTimers,
}

/// Which missing records set TC: `enable_truncate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TruncationPolicy {
    /// None; a client never asks again over TCP.
    Never,
    /// Those for which there was no room (RFC 2181 §9). Consul's limits leave out others without a word, so that a
    /// client that cannot use TCP still gets an answer.
    WhenFull,
    /// Those for which there was no room, and those beyond `udp_answer_limit`.
    Always,
}

/// How old a catalog has to be for its answers to say so: Consul counts `dns.stale_queries` from there on.
pub const STALE_AGE_MIN: Duration = Duration::from_secs(5);

/// Ten years, Consul's `max_stale`: an old answer is better than none.
const STALE_AGE_MAX_DEFAULT: Duration = Duration::from_secs(87_600 * 3_600);

/// A setting by the name of a service: `web`, `web*` for all names that begin so, `*` for all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PerService<T>(BTreeMap<String, T>);

impl<T: Copy + Default> PerService<T> {
    pub fn insert(&mut self, pattern: &str, value: T) {
        self.0.entry(pattern.to_lowercase()).or_insert(value);
    }

    /// The value of a service: its own, else that of the longest prefix, else 0.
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

    /// Each pattern with its value.
    pub fn iter(&self) -> impl Iterator<Item = (&str, T)> {
        self.0.iter().map(|(pattern, value)| (pattern.as_str(), *value))
    }
}

/// The timers of our SOA record, in seconds (RFC 1035 §3.3.13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SoaTimers {
    /// How often secondaries look.
    pub refresh: u32,
    /// How soon they look again after a failure.
    pub retry: u32,
    /// When they give up.
    pub expire: u32,
    /// How long a "no" may be kept (RFC 2308 §4).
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
            udp_answer_limit: 3,
            max_udp_size: UDP_ANSWER_BYTES_MAX,
            a_record_limit: 0,
            truncation: TruncationPolicy::WhenFull,
            disable_compression: false,
            additional_node_meta_txt: true,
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
    /// Consul's defaults, for an agent of this name.
    #[must_use]
    pub fn new(datacenter: Datacenter, node: NodeName) -> Self {
        let (domain, settings) = ("consul".to_owned(), DnsSettings::default());
        Self {
            domain,
            alt_domain: None,
            datacenter,
            node,
            is_recursive: false,
            translate_wan_addrs: false,
            access: DnsAccessList::default(),
            primary: PrimaryConfig::default(),
            server_zones: BTreeSet::new(),
            settings,
        }
    }
}

/// Which clients may ask: the longest prefix that holds a client decides, and a refusal between equals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsAccessList {
    /// Clients that may; where there are any, others may not.
    pub allowed: Vec<IpNet>,
    /// Clients that may not.
    pub denied: Vec<IpNet>,
}

impl DnsAccessList {
    /// Whether a client may ask. An IPv4 address inside an IPv6 one counts as what it is.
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
