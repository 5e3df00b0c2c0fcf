//! Tests the mapping, and which Services a change affects. Each `.json` file in `tests/kubernetes/mapping`
//! has the settings of a cluster and its objects, and the `.txt` file beside it has the resulting instances.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use lictor_base::model::address::Address;
use lictor_base::model::name::{ServiceId, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_config::ConfigSources;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{NodeAttributes, Registration};
use lictor_state::catalog::{Catalog, Command};
use serde_json::json;

use crate::kubernetes::inventory::Inventory;
use crate::kubernetes::machine::SyncMachine;
use crate::kubernetes::mapping::{ID_SEPARATOR, map_service};
use crate::kubernetes::objects::KubeObject;

#[test]
fn objects_map_to_the_expected_instances() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/kubernetes/mapping");
    let paths = fs_err::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|it| it == "json")) {
        let json = fs_err::read(&path).unwrap();
        let (settings, objects): (String, Vec<KubeObject>) = serde_json::from_slice(&json).unwrap();
        let fragments = vec![format!(r#"kubernetes "a" {{ {settings} }}"#)];
        let sources = ConfigSources { dev: true, fragments, ..ConfigSources::default() };
        let config = lictor_config::load(&sources).unwrap().config;
        let mut inventory = Inventory::default();
        let mut text = String::new();
        for object in objects {
            inventory.insert(object);
        }
        for key in inventory.services.keys() {
            let mapped = map_service(&config.kubernetes[0], &inventory, key, None, &|_| Ok(()));
            writeln!(text, "{key}{}", mapped.error.map_or_default(|it| format!(": {it}"))).unwrap();
            for (id, (readiness, service)) in mapped.instances {
                let definition = service.as_ref().map_or_default(describe);
                writeln!(text, "  {id} {readiness:?}{definition}").unwrap();
            }
        }
        expect_test::expect_file![path.with_extension("txt")].assert_eq(&text);
    }
}

/// Returns a slice of the Service `web-NUMBER`, which has a pod on the node `n-NUMBER`.
fn build_slice(number: u64) -> KubeObject {
    let name = format!("web-{number}");
    let labels = json!({ "kubernetes.io/service-name": name });
    let slice = json!({
        "kind": "EndpointSlice",
        "metadata": { "name": name, "namespace": "default", "labels": labels },
        "endpoints": [{ "addresses": ["10.0.0.1"], "nodeName": format!("n-{number}") }],
    });
    serde_json::from_value(slice).unwrap()
}

#[test]
fn changed_node_affects_only_the_services_of_its_pods() {
    let mut inventory = Inventory::default();
    (0..100).for_each(|number| inventory.insert(build_slice(number)));
    assert_eq!(inventory.take_changed().len(), 100);
    let node = json!({ "kind": "Node", "metadata": { "name": "n-7" } });
    inventory.insert(serde_json::from_value(node).unwrap());
    assert_eq!(inventory.take_changed(), ["web-7.default".to_owned()].into());
}

#[test]
fn audit_compares_only_the_services_whose_rows_have_changed() {
    let fragments = vec![r#"kubernetes "a" {}"#.to_owned()];
    let sources = ConfigSources { dev: true, fragments, ..ConfigSources::default() };
    let config = lictor_config::load(&sources).unwrap().config;
    let mut machine = SyncMachine::new(&config.kubernetes[0]);
    let mut catalog = Catalog::default();
    let mut register = |number: u64| {
        let id = ServiceId::new(&format!("web-{number}.default{ID_SEPARATOR}10.0.0.1")).unwrap();
        let (id_of_node, tagged_addresses, meta, locality) = Default::default();
        let address = Address::new("10.0.0.1").unwrap();
        let info = NodeAttributes { id: id_of_node, address, tagged_addresses, meta, locality };
        let registration = Registration {
            node: config.kubernetes[0].node.clone(),
            node_info: Some(info),
            service: Some(Service::new(id, ServiceName::new("web").unwrap())),
            checks: Vec::new(),
        };
        apply(&mut catalog, Revision(number), Now(0), &Command::Register(Box::new(registration)));
        Arc::clone(catalog.nodes().next().unwrap())
    };
    let node = (1..=100).map(&mut register).max_by_key(|it| it.revision).unwrap();
    assert_eq!(machine.take_services_to_compare(&node, Now(0)).len(), 100);
    let compared = machine.take_services_to_compare(&register(101), Now(60_000));
    assert_eq!(compared, ["web-101.default".to_owned()].into());
}

fn describe(
    Service { name, tags, meta, port, ports, weights, priority, locality, .. }: &Service,
) -> String {
    let ports: Vec<_> = ports.iter().map(|it| (&it.name, it.port)).collect();
    let locality = locality.as_ref().map_or_default(|it| format!(" in {it}"));
    let weight = weights.passing;
    let priority = priority.0;
    format!(
        " {name}:{port} {ports:?} {tags:?} weight {weight} priority {priority}{locality}\n    {meta:?}"
    )
}
