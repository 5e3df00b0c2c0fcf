//! Precomputes the values that the responder derives from `DnsConfig`, so that queries need not.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use hickory_proto::rr::Name;
use lictor_base::model::config::dns::{AnswerFormat, DnsConfig};

use crate::responder::record::{parse_host_name, prepend_label};
use crate::responder::wire::name::WireName;
use crate::responder::wire::qname::QName;
use crate::zone::{ApexIndex, parse_zone_name};

/// The DNS configuration, with precomputed names and indexes.
#[derive(Clone, Debug)]
pub struct ResponderConfig {
    config: DnsConfig,
    domain: CatalogDomain,
    alt_domain: Option<CatalogDomain>,
    /// The lowercase apexes of the zones in `dns_zones` and `dns_signing`, which are not always
    /// loaded.
    dynamic_zones: Vec<WireName>,
    /// Maps an apex to its index in `dynamic_zones`.
    dynamic_index: ApexIndex,
    is_duplicate_cluster: bool,
    pub answer_format: Arc<AnswerFormat>,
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
        let apexes = config.primary.zones.union(&config.server_zones).chain(&config.signed_zones);
        let mut dynamic_index = ApexIndex::default();
        let apexes = apexes
            .filter_map(|apex| parse_zone_name(apex))
            .filter(|apex| dynamic_index.insert_apex(apex));
        let dynamic_zones = apexes.map(|apex| WireName::from(&apex)).collect();
        Self {
            answer_format: Arc::new(config.to_answer_format()),
            config,
            domain,
            alt_domain,
            dynamic_zones,
            dynamic_index,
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

    /// Returns the longest apex among the configured dynamic zones (`dns_zones`) that is a suffix
    /// of `name` and has at most `labels` labels. The zone's records need not be loaded.
    pub(super) fn find_dynamic_zone(&self, name: &QName<'_>, labels: usize) -> Option<&WireName> {
        if self.dynamic_zones.is_empty() {
            return None;
        }
        self.dynamic_zones
            .get(self.dynamic_index.find_enclosing_apex_position(&name.to_name(), labels)?)
    }

    /// Returns whether a catalog domain or a zone in `dns_zones` is at or below `name`.
    pub(super) fn has_apex_at_or_below(&self, name: &QName<'_>) -> bool {
        let mut domains = self.domains().filter_map(|domain| QName::parse(domain.apex.bytes()));
        domains.any(|domain| domain.ends_with(name.folded()))
            || !self.dynamic_zones.is_empty()
                && self.dynamic_index.has_apex_at_or_below(&name.to_name())
    }

    fn domains(&self) -> impl Iterator<Item = &CatalogDomain> {
        std::iter::once(&self.domain).chain(&self.alt_domain)
    }

    /// Returns whether responses use name compression (RFC 1035 §4.1.4).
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
