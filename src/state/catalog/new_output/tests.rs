//! Tests which changes outdate a client agent's copy.

use lictor_base::model::name::ServiceName;
use lictor_base::model::time::Now;
use serde_json::{Value, json};

use super::*;
use crate::catalog::Command;
use crate::catalog::apply::apply;
use crate::catalog::fixture::random_command;

fn check(id: &str, status: &str, output: &str) -> Value {
    let service_id = (id == "web").then_some(id);
    json!({"id": id, "status": status, "output": output, "service_id": service_id})
}

#[test]
fn only_other_changes_than_output_outdate_a_copy() {
    // Each step has the oldest revision of `web` that is current after it.
    let steps = [
        (vec![check("web", "passing", "1"), check("disk", "passing", "1")], 2),
        (vec![check("web", "passing", "2")], 2),
        (vec![check("disk", "passing", "2")], 2),
        (vec![check("web", "critical", "2")], 5),
        (vec![check("web", "critical", "3")], 5),
        (vec![check("web", "critical", "4"), check("disk", "warning", "2")], 7),
        (vec![check("web", "passing", "4"), check("disk", "warning", "3")], 8),
    ];
    let mut catalog = Catalog::default();
    let web = ServiceName::new("web").unwrap();
    for ((checks, oldest), revision) in steps.into_iter().zip(2..) {
        let command = json!({
            "op": "register", "node": "n1", "machine": {"address": "10.0.0.1"},
            "service": {"id": "web", "name": "web"}, "checks": checks,
        });
        let command: Command = serde_json::from_value(command).unwrap();
        let (_, changes) = apply(&mut catalog, Revision(revision), Now(0), &command);
        for known in 0..10 {
            let expected = (oldest..=revision).contains(&known);
            let key = ExcerptKey::Service(web.clone());
            let known = Revision(known);
            assert_eq!(catalog.is_excerpt_current(&key, known), expected, "{revision} {known}");
            assert_eq!(catalog.are_all_services_current(known), expected);
        }
        assert!(changes.topics.contains(&Topic::Service(web.clone())));
        for topic in [Topic::Instances(web.clone()), Topic::Discovery] {
            assert_eq!(changes.topics.contains(&topic), oldest == revision);
        }
    }
}

#[test]
fn change_of_letter_case_outdates_a_copy() {
    let mut catalog = Catalog::default();
    for (id, revision) in [("disk", 2), ("DISK", 3)] {
        let command = json!({
            "op": "register", "node": "n1", "machine": {"address": "10.0.0.1"},
            "service": {"id": "web", "name": "web"}, "checks": [check(id, "passing", id)],
        });
        apply(&mut catalog, Revision(revision), Now(0), &serde_json::from_value(command).unwrap());
    }
    let key = ExcerptKey::Service(ServiceName::new("web").unwrap());
    assert!(!catalog.is_excerpt_current(&key, Revision(2)));
}

#[test]
fn every_change_of_a_copy_outdates_it_and_wakes_its_subscribers() {
    let copy = |catalog: &Catalog, key: &ExcerptKey| {
        let mut nodes = catalog.collect_for_client_cache(key, Revision(0)).nodes;
        for check in nodes.iter_mut().flat_map(|it| &mut it.checks) {
            Arc::make_mut(check).modify_revision = Revision(0);
        }
        nodes
    };
    let mut catalog = Catalog::default();
    let mut rng = fastrand::Rng::with_seed(1);
    for revision in (2..3_000).map(Revision) {
        let before = catalog.clone();
        let command = random_command(&mut rng);
        let (_, changes) = apply(&mut catalog, revision, Now(revision.0), &command);
        for service in before.services().chain(catalog.services()) {
            let key = ExcerptKey::Service(service.name.clone());
            if copy(&before, &key) == copy(&catalog, &key) || changes.is_full_reset {
                continue;
            }
            assert!(!catalog.is_excerpt_current(&key, before.revision_for_cache_key(&key)));
            assert!(!catalog.are_all_services_current(before.discovery_revision()));
            for topic in [Topic::Instances(service.name.clone()), Topic::Discovery] {
                assert!(changes.topics.contains(&topic), "{command:?}");
            }
        }
    }
}
