//! Compares everything that reports whether an instance is in DNS, over random catalogs and settings.

use std::collections::BTreeSet;

use hickory_proto::op::Message;
use hickory_proto::rr::RData;
use lictor_base::model::marker::{CLUSTER_MAINTENANCE_NAME, HOLD_REASON, TERMINATING_POD_OUTPUT};
use lictor_base::model::report::history::{EventKind, HistoryExtract};
use lictor_state::catalog::ExcerptKey;
use lictor_state::catalog::apply::CachedCatalog;
use lictor_state::catalog::history::{CatalogVersion, EventDeriver};
use lictor_state::catalog::severity::{HealthEvaluator, OutageHistory};
use lictor_state::catalog::state::ServiceEntry;
use lictor_state::catalog::view::{AccessFlag, ExcerptSet};
use serde_json::json;

use super::*;

#[test]
fn dns_explanation_status_and_history_agree_at_servers_and_client_agents() {
    for seed in 0..150 {
        let rng = &mut fastrand::Rng::with_seed(seed);
        let mut config =
            DnsConfig::new(Datacenter::new("dc1").unwrap(), NodeName::new("n1").unwrap());
        config.settings.only_passing = rng.bool();
        Arc::make_mut(&mut config.settings.selection)
            .fail_open
            .insert("web", rng.choice([None, Some(0), Some(50), Some(100)]).unwrap());
        let only_passing = config.settings.only_passing;
        let policy = Arc::clone(&config.settings.selection);
        let config = Arc::new(ResponderConfig::new(config));
        let evaluator = HealthEvaluator::new(&policy, only_passing, &NoOutages, Now(1));
        let mut server = Catalog::default();
        let mut deriver = EventDeriver::default();
        let mut before = BTreeSet::new();
        let mut recorded = 0;
        for revision in (1..25).map(Revision) {
            let port = rng.u16(1..5);
            let (_, changes) =
                apply(&mut server, revision, Now(1), &random_registration(port, rng));
            let service = server.service("web").unwrap();
            let ports = resolve_and_explain(&View::new(server.clone()), &config);
            let at_client = resolve_and_explain(&cache_service(service), &config);
            assert_eq!(at_client, ports, "client agent, seed {seed}");

            let listed = evaluator.verdicts(service).filter(|it| it.1.is_available());
            assert_eq!(
                listed.map(|it| it.0.service.port).collect::<BTreeSet<_>>(),
                ports,
                "list, seed {seed}"
            );
            let health = evaluator.evaluate(service, service.instances.values().map(AsRef::as_ref));
            assert_eq!(health.in_dns, ports.len(), "summary, seed {seed}");

            let mut events =
                deriver.advance(&CatalogVersion::after_command(&server, &changes, None));
            events.reverse();
            let mut history = HistoryExtract { events, ..HistoryExtract::default() };
            history.apply_settings(only_passing, &policy);
            let event = history.events.last();
            recorded = event.map_or(recorded, |it| it.counts.unwrap().in_dns as usize);
            let kind = EventKind::from_transition([&before, &ports].map(|it| it.contains(&port)));
            assert_eq!(
                (recorded, event.map_or_default(|it| it.kind)),
                (ports.len(), kind),
                "history, seed {seed}"
            );
            before = ports;
        }
    }
}

/// The port identifies the instance.
fn random_registration(port: u16, rng: &mut fastrand::Rng) -> Command {
    let (id, name, text, service) = rng
        .choice([
            ("disk", "", "full", None),
            ("http", "", "", Some("web")),
            ("http", "", TERMINATING_POD_OUTPUT, Some("web")),
            ("kubernetes:web", "Kubernetes", TERMINATING_POD_OUTPUT, Some("web")),
            ("_service_maintenance:web", CLUSTER_MAINTENANCE_NAME, HOLD_REASON, Some("web")),
        ])
        .unwrap();
    let status = rng.choice(["passing", "passing", "warning", "critical"]);
    let address = ["http://web", "192.0.2.402"].get(rng.usize(..20));
    serde_json::from_value(json!({
        "op": "register", "node": format!("n{port}"), "machine": { "address": "192.0.2.1" },
        "service": { "id": "web", "name": "web", "port": port, "address": address, "priority": port % 2 },
        "checks": [{
            "id": id, "name": name, "status": status, "output": text, "notes": text,
            "service_id": service, "has_passed": rng.bool(),
        }],
    })).unwrap()
}

/// Returns the view of a client agent that has cached only `service`.
fn cache_service(service: &ServiceEntry) -> View {
    let name = ServiceName::new("web").unwrap();
    let nodes: Vec<_> = service.instances_by_node(|_| true).collect();
    let mut cache = CachedCatalog::default();
    cache.advance_revision(Revision(1));
    cache.replace_instances(&name, std::iter::empty(), nodes.iter());
    let mut coverage = ExcerptSet::default();
    coverage.insert(&ExcerptKey::Service(name), &AccessFlag::default());
    cache.view(coverage)
}

/// Returns the ports of the SRV answer, after comparing them with the explanation.
fn resolve_and_explain(view: &View, config: &Arc<ResponderConfig>) -> BTreeSet<u16> {
    let acl = Authorizer::allow_all();
    let zones = Arc::default();
    let context = build_context(view, &acl, config, &zones);
    let bytes = build_query("web.service.consul", "SRV", &QueryOptions::default(), 7).unwrap();
    let query = IncomingQuery {
        bytes: &bytes,
        transport: DnsTransport::Tcp,
        source: (Ipv4Addr::LOCALHOST, 1).into(),
    };
    let mut rng = fastrand::Rng::with_seed(1);
    let mut out = Vec::new();
    let _ = respond(&context, &query, &mut DnsWorker::without_cache(rng.fork()), &mut out);
    let answers = Message::from_vec(&out).unwrap().answers.into_iter();
    let ports = answers
        .filter_map(|it| if let RData::SRV(srv) = it.data { Some(srv.port) } else { None })
        .collect();
    let explanation = explain(&context, &query, &mut rng, &acl).unwrap();
    let included = explanation.names[0].instances.iter().filter(|it| json!(it.verdict) == "told");
    assert_eq!(included.map(|it| it.port).collect::<BTreeSet<_>>(), ports);
    ports
}

struct NoOutages;

impl OutageHistory for NoOutages {
    fn has_lasting_outage(&self, _: &ServiceName) -> bool {
        false
    }
}
