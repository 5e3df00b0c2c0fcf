//! Builds the catalog, zones and settings that the DNS fuzz targets query, with an example of every
//! feature.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use lictor_base::model::address::Address;
use lictor_base::model::config::dns::{DnsConfig, TruncationPolicy};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, Datacenter, NodeName, ServiceId, ServiceName, Tag};
use lictor_base::model::number::{Revision, Ttl, Weights};
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_dns::responder::upstream::UpstreamSource;
use lictor_dns::responder::{
    CookieSecret, DnsTransport, DnsWorker, IncomingQuery, QueryContext, QueryDisposition,
    ResponderConfig, respond,
};
use lictor_dns::zone::{NoIncludes, ZoneSet, parse_zone_file};
use lictor_state::acl::{AclsDisabled, Authorizer};
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{CheckRegistration, NodeAttributes, Registration};
use lictor_state::catalog::{Catalog, Command, Reply, View};
use serde_json::json;

/// The state that a DNS responder answers from.
pub(crate) struct World {
    view: View,
    zones: Arc<ZoneSet>,
    config: Arc<ResponderConfig>,
}

pub(crate) static PLAIN: LazyLock<World> = LazyLock::new(|| World {
    view: view(),
    zones: zones(),
    config: Arc::new(ResponderConfig::new(config())),
});

/// A fixture with recursion enabled and DNS settings that differ from Consul's defaults.
pub(crate) static ODD: LazyLock<World> = LazyLock::new(|| {
    let mut config = config();
    config.alt_domain = Some("alt.example".to_owned());
    config.is_recursive = true;
    config.access.denied = vec!["198.51.100.0/24".parse().unwrap()];
    let settings = &mut config.settings;
    settings.node_ttl = Ttl(30);
    settings.only_passing = true;
    settings.udp_answer_limit = 8;
    settings.a_record_limit = 2;
    settings.truncation = TruncationPolicy::Never;
    settings.disable_compression = true;
    settings.additional_node_meta_txt = false;
    World { view: view(), zones: zones(), config: Arc::new(ResponderConfig::new(config)) }
});

impl World {
    /// Returns the reply, if any, from a fresh worker without a cache. Asserts that `worker` gives
    /// the same reply on both a cache miss and a cache hit.
    pub(crate) fn ask(
        &self,
        bytes: &[u8],
        transport: DnsTransport,
        outside: &dyn UpstreamSource,
        worker: &mut DnsWorker,
    ) -> Option<Vec<u8>> {
        let known = QueryContext {
            view: &self.view,
            acl: &Authorizer::allow_all(),
            is_token_resolved: true,
            tokens: &AclsDisabled,
            config: &self.config,
            now: Now(1_000),
            age: Duration::ZERO,
            cookie_secret: CookieSecret([7; 16]),
            zones: &self.zones,
            upstream: outside,
        };
        let incoming = IncomingQuery { bytes, transport, source: SOURCE.into() };
        let mut without = DnsWorker::without_cache(fastrand::Rng::with_seed(SEED));
        let mut reply = Vec::new();
        let outgoing = respond(&known, &incoming, &mut without, &mut reply);
        for _ in 0..2 {
            worker.rng = fastrand::Rng::with_seed(SEED);
            let mut again = Vec::new();
            let outgoing = respond(&known, &incoming, worker, &mut again);
            assert_eq!(reply, again, "with the cache, {outgoing:?}");
        }
        match outgoing {
            QueryDisposition::Reply(_) => Some(reply),
            QueryDisposition::ForPrimary => panic!("this agent has no keys"),
            QueryDisposition::Ignore => None,
            QueryDisposition::Fetch(asks) => {
                panic!("unexpected pending lookups {asks:?}: all upstream results are available")
            }
        }
    }
}

fn config() -> DnsConfig {
    DnsConfig::new(Datacenter::new("dc1").unwrap(), NodeName::new("n1").unwrap())
}

/// Loads the example zone, a zone with every kind of delegation, and the `ALIASES` zone.
fn zones() -> Arc<ZoneSet> {
    let texts = [
        include_str!("../../../zones/example.test.zone"),
        include_str!("../../zones/good_delegation.zone"),
        ALIASES,
    ];
    let origin = lictor_dns::zone::parse_zone_name("example.test");
    let read =
        |text: &str| parse_zone_file("zone", text.as_bytes(), origin.as_ref(), &mut NoIncludes);
    Arc::new(ZoneSet::new(texts.map(|text| Arc::new(read(text).unwrap().zone))))
}

fn view() -> View {
    let mut builder = Builder { catalog: Catalog::default(), revision: 0 };
    let nodes = ["192.0.2.1", "2001:db8::2", "host.alias.test", "web.service.consul"];
    for (at, address) in (1..).zip(nodes) {
        let meta = BTreeMap::from([("rack".to_owned(), format!("r{at}"))]);
        builder.node(&format!("n{at}"), address, meta);
    }
    builder.service("n1", "consul", &[], None);
    builder.service("n1", "web", &["v1", "primary"], None);
    builder.service("n2", "web", &["v1", "a.b"], Some("2001:db8::80"));
    builder.service("n3", "web", &["v2"], Some("192.0.2.80"));
    builder.service("n3", "named", &["v1"], Some("host.alias.test"));
    builder.service("n4", "named", &[], Some("elsewhere.example.org"));
    builder.service("n4", "ring", &[], Some("ring.service.consul"));
    builder.service("n1", "down", &["v1"], None);
    builder.check("n1", "down", HealthStatus::Critical);
    builder.service("n2", "warned", &[], None);
    builder.check("n2", "warned", HealthStatus::Warning);
    for at in 0..60 {
        let meta = BTreeMap::from([("zone".to_owned(), "x".repeat(at * 3))]);
        builder.node(&format!("big{at}"), &format!("10.0.1.{at}"), meta);
        builder.service(&format!("big{at}"), "big", &[], None);
    }
    builder.query("plain", "web", "");
    builder.query("dotted.name", "named", "n4");
    builder.query("mine", "big", "_ip");
    builder.query("to-", "${name.suffix}", "");
    View::new(builder.catalog)
}

struct Builder {
    catalog: Catalog,
    revision: u64,
}

impl Builder {
    fn node(&mut self, name: &str, address: &str, meta: BTreeMap<String, String>) {
        let address = Address::new(address).unwrap();
        let machine = NodeAttributes {
            id: String::new(),
            address,
            tagged_addresses: BTreeMap::new(),
            meta,
            locality: None,
        };
        self.register(name, |registration| registration.node_info = Some(machine));
    }

    fn service(&mut self, node: &str, name: &str, tags: &[&str], address: Option<&str>) {
        let service = Service {
            tags: tags.iter().map(|tag| Tag::new(tag).unwrap()).collect(),
            address: address.map(|address| Address::new(address).unwrap()),
            port: 8080,
            weights: Weights { passing: 3, warning: 1 },
            ..Service::new(ServiceId::new(name).unwrap(), ServiceName::new(name).unwrap())
        };
        self.register(node, |registration| registration.service = Some(service));
    }

    fn check(&mut self, node: &str, service: &str, status: HealthStatus) {
        let check = CheckRegistration {
            name: service.to_owned(),
            service_id: Some(ServiceId::new(service).unwrap()),
            ..CheckRegistration::new(CheckId::new(service).unwrap(), status)
        };
        self.register(node, |registration| registration.checks.push(check));
    }

    fn register(&mut self, node: &str, fill: impl FnOnce(&mut Registration)) {
        let node = NodeName::new(node).unwrap();
        let mut registration =
            Registration { node, node_info: None, service: None, checks: Vec::new() };
        fill(&mut registration);
        self.apply(&Command::Register(Box::new(registration)));
    }

    /// Stores a prepared query. It becomes a template if `service` contains an interpolation.
    fn query(&mut self, name: &str, service: &str, near: &str) {
        let kind = if service.contains('$') { "name_prefix_match" } else { "none" };
        let id = format!("{:08}-0000-0000-0000-000000000000", self.revision);
        let query = json!({"id": id, "name": name, "template": {"kind": kind},
            "service": {"service": service, "near": near}});
        let query = serde_json::from_value(query).unwrap();
        self.apply(&Command::PreparedQueryCreate(Box::new(query)));
    }

    fn apply(&mut self, command: &Command) {
        self.revision += 1;
        let (reply, _) = apply(&mut self.catalog, Revision(self.revision), Now(0), command);
        assert!(matches!(reply, Reply::Done(_)), "{reply:?}");
    }
}

const SOURCE: ([u8; 4], u16) = ([192, 0, 2, 254], 5353);

/// The RNG seed of every DNS worker.
const SEED: u64 = 17;

/// A zone whose CNAMEs and DNAMEs point to the catalog, other zones, external names and itself.
const ALIASES: &str = "\
$ORIGIN alias.test.
$TTL 60
@ SOA ns host 1 3600 600 86400 30
@ NS ns
@ NS ns.elsewhere.example.org.
ns A 192.0.2.53
host A 192.0.2.99
host AAAA 2001:db8::99
*.wild A 192.0.2.7
*.wild TXT \"wild\"
catalog CNAME web.service.consul.
ring CNAME ring2
ring2 CNAME ring
outside CNAME www.example.org.
zone CNAME www.example.test.
chain CNAME catalog
deep DNAME service.consul.
far DNAME example.org.
self DNAME a.self
mx MX 10 catalog
mx MX 20 mail.example.org.
srv SRV 1 1 80 named.service.consul.
svc HTTPS 0 catalog
naptr NAPTR 10 10 \"s\" \"x\" \"\" srv
";
