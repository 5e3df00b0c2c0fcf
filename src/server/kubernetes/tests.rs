//! Tests the mapping with the files in `tests/kubernetes/mapping`. Each `.json` file has the settings
//! of a cluster and its objects, and the `.txt` file beside it has the resulting instances.

use std::fmt::Write as _;
use std::path::Path;

use lictor_base::model::service::Service;
use lictor_config::ConfigSources;

use crate::kubernetes::inventory::Inventory;
use crate::kubernetes::mapping::map_service;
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
