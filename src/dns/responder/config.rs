//! Precomputes the values that the responder derives from `DnsConfig`, so that queries need not.

use std::collections::HashMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hickory_proto::rr::Name;
use lictor_base::model::config::dns::{AnswerFormat, DnsConfig};

use crate::responder::record::{parse_host_name, prepend_label};
use crate::responder::wire::name::WireName;
use crate::responder::wire::qname::QName;
use crate::zone::parse_zone_name;

/// The DNS configuration, with precomputed names and indexes.
#[derive(Clone, Debug)]
pub struct ResponderConfig {
    config: DnsConfig,
    domain: CatalogDomain,
    alt_domain: Option<CatalogDomain>,
    /// The zones that the configuration names, by their lowercase apex in wire format. The ancestors
    /// of those apexes map to `None`.
    zones: HashMap<Box<[u8]>, Option<ConfiguredZone>, RandomState>,
    is_duplicate_cluster: bool,
    pub answer_format: Arc<AnswerFormat>,
}

/// A zone that exists even while the agent has none of its records.
#[derive(Clone, Debug)]
pub(super) enum ConfiguredZone {
    /// A zone of `dns_zones` or `dns_signing`, or one whose file is invalid.
    Served(WireName),
    Forwarded(WireName),
}

/// A domain that the catalog is served under, with precomputed names that are common in answers.
#[derive(Clone)]
pub(super) struct CatalogDomain {
    /// The domain name, in lowercase.
    pub(super) apex: WireName,
    pub(super) label_count: usize,
    /// `ns.DOMAIN`: the SOA's MNAME. It is also the target of the NS record if no lictor server can
    /// be listed.
    pub(super) name_server: Name,
    /// `hostmaster.DOMAIN`: the SOA's RNAME.
    pub(super) hostmaster: Name,
    /// `node.DC.DOMAIN`, the suffix of node names.
    pub(super) nodes: WireName,
    /// `service.DC.DOMAIN`, the suffix of service names.
    pub(super) services: WireName,
    /// `addr.DC.DOMAIN`, the suffix of names that encode an IP address.
    pub(super) addresses: WireName,
}

impl ResponderConfig {
    #[must_use]
    pub fn new(config: DnsConfig) -> Self {
        let domain = CatalogDomain::new(&config.domain, &config);
        let alt_domain = config.alt_domain.as_deref().map(|text| CatalogDomain::new(text, &config));
        let zones = index_configured_zones(&config);
        Self {
            answer_format: Arc::new(config.to_answer_format()),
            config,
            domain,
            alt_domain,
            zones,
            is_duplicate_cluster: false,
        }
    }

    /// Returns a copy with another value of [`Self::is_duplicate_cluster`].
    #[must_use]
    pub fn with_duplicate_cluster(&self, is_duplicate_cluster: bool) -> Self {
        Self { is_duplicate_cluster, ..self.clone() }
    }

    /// Returns the configuration with which a server answers for a client agent.
    #[must_use]
    pub fn for_client_agent(&self, format: &AnswerFormat) -> Self {
        let config = self.config.clone().with_answer_format(format.clone());
        Self { is_duplicate_cluster: self.is_duplicate_cluster, ..Self::new(config) }
    }

    /// Returns whether an earlier cluster may have the names that this catalog lacks. Negative
    /// answers and zone transfers then fail, because resolvers and secondaries would cache them.
    #[must_use]
    pub fn is_duplicate_cluster(&self) -> bool {
        self.is_duplicate_cluster
    }

    /// Returns the configured `domain`, as opposed to `alt_domain`.
    pub(super) fn main_domain(&self) -> &CatalogDomain {
        &self.domain
    }

    /// Returns the longest catalog domain that is a suffix of `name` and has at most `labels`
    /// labels.
    pub(super) fn find_domain(&self, name: &QName<'_>, labels: usize) -> Option<&CatalogDomain> {
        let is_above = |domain: &&CatalogDomain| {
            domain.label_count <= labels && name.ends_with(domain.apex.bytes())
        };
        self.domains().filter(is_above).max_by_key(|it| it.label_count)
    }

    /// Returns the configured zone with the longest apex that is a suffix of `name` and has at most
    /// `labels` labels.
    pub(super) fn find_zone(&self, name: &QName<'_>, labels: usize) -> Option<&ConfiguredZone> {
        if self.zones.is_empty() {
            return None;
        }
        self.enclosing_zones(name, labels).last()
    }

    /// Iterates over the configured zones that contain `name`, from the root down to `labels` labels.
    fn enclosing_zones(
        &self,
        name: &QName<'_>,
        labels: usize,
    ) -> impl Iterator<Item = &ConfiguredZone> {
        let suffixes =
            (0..=labels).map_while(|count| name.folded().get(name.suffix_offset(count)..));
        let look_up = |suffix| {
            #[cfg(test)]
            crate::zone::probes::increment();
            self.zones.get(suffix)
        };
        suffixes.map_while(look_up).flatten()
    }

    /// Returns whether a catalog domain or a configured zone is at or below `name`.
    pub(super) fn has_apex_at_or_below(&self, name: &QName<'_>) -> bool {
        let mut domains = self.domains().filter_map(|domain| QName::parse(domain.apex.bytes()));
        domains.any(|domain| domain.ends_with(name.folded()))
            || self.zones.contains_key(name.folded())
    }

    /// Returns whether the agent forwards `name` if it has no answer of its own.
    pub(super) fn can_forward(&self, name: &QName<'_>) -> bool {
        let is_forwarded = |zone: &ConfiguredZone| matches!(zone, ConfiguredZone::Forwarded(_));
        self.is_recursive || self.enclosing_zones(name, name.label_count()).any(is_forwarded)
    }

    /// Returns the value of the RA flag. Without it, stub resolvers take an empty answer from a
    /// forwarded zone for a referral.
    pub(super) fn offers_recursion(&self) -> bool {
        self.is_recursive || !self.forwarded_zones.is_empty()
    }

    fn domains(&self) -> impl Iterator<Item = &CatalogDomain> {
        std::iter::once(&self.domain).chain(&self.alt_domain)
    }

    /// Returns whether responses use name compression (RFC 1035 §4.1.4).
    pub(super) fn is_compression_enabled(&self) -> bool {
        !self.config.settings.disable_compression
    }
}

fn index_configured_zones(
    config: &DnsConfig,
) -> HashMap<Box<[u8]>, Option<ConfiguredZone>, RandomState> {
    let mut zones = HashMap::default();
    let mut insert = |apex: &String, to_zone: fn(WireName) -> ConfiguredZone| {
        let Some(apex) = parse_zone_name(apex).as_ref().map(WireName::from) else { return };
        for labels in 0..apex.labels().count() {
            zones.entry(apex.suffix(labels).bytes().into()).or_insert(None);
        }
        zones.insert(apex.bytes().into(), Some(to_zone(apex)));
    };
    config.forwarded_zones.iter().for_each(|apex| insert(apex, ConfiguredZone::Forwarded));
    // The agent's own zone wins over a forwarded one with the same apex.
    let served =
        [&config.primary.zones, &config.server_zones, &config.signed_zones, &config.invalid_zones];
    served.into_iter().flatten().for_each(|apex| insert(apex, ConfiguredZone::Served));
    zones
}

impl Deref for ResponderConfig {
    type Target = DnsConfig;
    fn deref(&self) -> &DnsConfig {
        &self.config
    }
}

impl CatalogDomain {
    fn new(text: &str, config: &DnsConfig) -> Self {
        // `WireName::root` only serves to avoid a panic. Building these names cannot fail, because
        // a configured domain is short and has valid labels.
        let apex = parse_host_name(&text.to_ascii_lowercase()).unwrap_or_else(WireName::root);
        let below = |label: &str, name| prepend_label(label, name).unwrap_or_else(WireName::root);
        let datacenter = below(config.datacenter.folded(), &apex);
        Self {
            label_count: apex.labels().count(),
            name_server: below("ns", &apex).to_name(),
            hostmaster: below("hostmaster", &apex).to_name(),
            nodes: below("node", &datacenter),
            services: below("service", &datacenter),
            addresses: below("addr", &datacenter),
            apex,
        }
    }
}

impl fmt::Debug for CatalogDomain {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "\"{self}\"")
    }
}

impl fmt::Display for CatalogDomain {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let apex = self.name_server.base_name().to_string();
        out.write_str(apex.trim_end_matches('.'))
    }
}
