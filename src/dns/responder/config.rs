//! DnsConfig → Setup: the settings with what follows from them, worked out once and not for every query.

use std::fmt;
use std::ops::Deref;

use hickory_proto::rr::Name;
use lictor_base::model::dns_config::DnsConfig;

use crate::responder::qname::QName;
use crate::responder::record::{parse_host_name, prepend_label};
use crate::responder::wire_name::WireName;
use crate::zone::{ApexIndex, parse_zone_name};

/// Settings that answers are made by.
#[derive(Clone, Debug)]
pub struct ResponderConfig {
    /// What the operator set.
    config: DnsConfig,
    /// `domain`.
    domain: CatalogDomain,
    /// `alt_domain`.
    alt_domain: Option<CatalogDomain>,
    /// The apexes of `dns_zones`, folded.
    dynamic_zones: Vec<WireName>,
    /// Positions in `dynamic_zones`.
    dynamic_index: ApexIndex,
}

/// A domain of ours, and the names below it that answers are full of.
#[derive(Clone)]
pub(super) struct CatalogDomain {
    /// Itself in wire form, folded.
    pub(super) apex: WireName,
    /// How many labels it has.
    pub(super) label_count: usize,
    /// `ns`: who serves it, where nobody else is known to.
    pub(super) name_server: Name,
    /// `hostmaster`: who looks after it.
    pub(super) hostmaster: Name,
    /// `node.DC`: what machines are below.
    pub(super) nodes: WireName,
    /// `service.DC`: what services are below.
    pub(super) services: WireName,
    /// `addr.DC`: what spelled addresses are below.
    pub(super) addresses: WireName,
}

impl ResponderConfig {
    /// Works out what follows from settings.
    #[must_use]
    pub fn new(config: DnsConfig) -> Self {
        let domain = CatalogDomain::new(&config.domain, &config);
        let alt_domain = config.alt_domain.as_deref().map(|text| CatalogDomain::new(text, &config));
        let apexes = config.primary.zones.union(&config.server_zones);
        let mut dynamic_index = ApexIndex::default();
        let apexes =
            apexes.filter_map(|apex| parse_zone_name(apex)).filter(|apex| dynamic_index.push(apex));
        let dynamic_zones = apexes.map(|apex| WireName::from(&apex)).collect();
        Self { config, domain, alt_domain, dynamic_zones, dynamic_index }
    }

    /// The domain that names stand in that are made for no other one.
    pub(super) fn main_domain(&self) -> &CatalogDomain {
        &self.domain
    }

    /// The longest domain of ours, of so many labels at most, that a name ends with.
    pub(super) fn find_domain(&self, name: &QName<'_>, labels: usize) -> Option<&CatalogDomain> {
        let is_above = |domain: &&CatalogDomain| {
            domain.label_count <= labels && name.ends_with(domain.apex.bytes())
        };
        self.domains().filter(is_above).max_by_key(|it| it.label_count)
    }

    /// The same among the apexes of `dns_zones`, be their zones loaded or not.
    pub(super) fn find_dynamic_zone(&self, name: &QName<'_>, labels: usize) -> Option<&WireName> {
        if self.dynamic_zones.is_empty() {
            return None;
        }
        self.dynamic_zones.get(self.dynamic_index.longest_suffix(&name.to_name(), labels)?)
    }

    /// Whether a domain of ours, or a zone of `dns_zones`, is a name or stands below it.
    pub(super) fn has_apex_below(&self, name: &QName<'_>) -> bool {
        let mut domains = self.domains().filter_map(|domain| QName::parse(domain.apex.bytes()));
        domains.any(|domain| domain.ends_with(name.folded()))
            || !self.dynamic_zones.is_empty() && self.dynamic_index.has_at_or_below(&name.to_name())
    }

    fn domains(&self) -> impl Iterator<Item = &CatalogDomain> {
        std::iter::once(&self.domain).chain(&self.alt_domain)
    }

    /// Whether names point at names (RFC 1035 §4.1.4).
    pub(super) fn is_compression_enabled(&self) -> bool {
        !self.config.settings.disable_compression
    }
}

impl Deref for ResponderConfig {
    type Target = DnsConfig;
    fn deref(&self) -> &DnsConfig {
        &self.config
    }
}

impl CatalogDomain {
    fn new(text: &str, config: &DnsConfig) -> Self {
        // Configured domains are short and made of letters, so that all of these are names.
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
