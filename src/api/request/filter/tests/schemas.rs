//! Tests that the schemas match the JSON types, by evaluating every selector with every operator
//! that its type supports.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;

use lictor_base::model::address::Address;
use lictor_base::model::check::{Check, CheckSettings, CheckedService};
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::locality::Locality;
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName, Tag};
use lictor_base::model::named_port::{NamedPort, NamedPorts};
use lictor_base::model::node::Node;
use lictor_base::model::number::{Priority, Revision};
use lictor_base::model::service::{Service, TaggedAddress};
use lictor_base::model::time::Now;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;
use serde::Serialize;

use crate::json::agent::MemberJson;
use crate::json::check::CheckJson;
use crate::json::node::NodeJson;
use crate::json::service::{AgentServiceJson, CatalogServiceJson, InstanceJson, ServiceJson};
use crate::json::ui::NodeDumpJson;
use crate::request::filter::shape::{FieldKind, FilterField};
use crate::request::filter::{Filter, FilterSchema, SchemaMismatchError};

/// Generates every single-comparison filter that the fields allow.
fn all_filters(fields: &'static [FilterField], prefix: &str) -> Vec<String> {
    let field_filters = |field: &FilterField| {
        let name = format!("{prefix}{}", field.name);
        let child_prefix = format!("{name}.");
        let expand = |templates: &[&str]| {
            templates.iter().map(|t| t.replace('S', &name)).collect::<Vec<_>>()
        };
        match field.kind {
            FieldKind::Str => expand(&["S == a", "S != a", "a in S", "a not in S", "S matches a"]),
            FieldKind::Number { .. } => expand(&["S == 1", "S != 1"]),
            FieldKind::Bool => expand(&["S == true", "S != true"]),
            FieldKind::StrList => expand(&["a in S", "a not in S", "S is empty"]),
            FieldKind::StrMap => expand(&["a in S", "S is empty", "S.k == a", "S.none == a"]),
            FieldKind::StrListMap => {
                expand(&["a in S", "S is empty", "a in S.k", "S.k is empty", "a in S.none"])
            }
            FieldKind::Object(inner) => all_filters(inner, &child_prefix),
            FieldKind::ObjectList(inner) => {
                [expand(&["S is empty"]), all_filters(inner, &child_prefix)].concat()
            }
            FieldKind::ObjectMap(inner) => {
                let mut all = expand(&["S is empty", "a in S"]);
                all.extend(all_filters(inner, &format!("{child_prefix}k.")));
                all.extend(all_filters(inner, &format!("{child_prefix}none.")));
                all
            }
        }
    };
    fields.iter().flat_map(field_filters).collect()
}

/// Asserts that every filter of `schema` evaluates on `item` without an error.
#[track_caller]
fn check<T: Serialize>(schema: FilterSchema, item: &T) {
    let filters = all_filters(schema.fields(), "");
    assert!(4 < filters.len());
    for text in filters {
        let filter = Filter::parse(&text, schema).unwrap();
        filter.matches(item).unwrap_or_else(|error| panic!("{text}: {error}"));
    }
}

fn sample_node(is_full: bool) -> Node {
    let map = if is_full { vec![("k".to_owned(), "a".to_owned())] } else { Vec::new() };
    Node {
        name: NodeName::new("n1").unwrap(),
        id: String::new(),
        address: Address::new("10.0.0.1").unwrap(),
        tagged_addresses: map.iter().cloned().collect(),
        meta: map.into_iter().collect(),
        locality: Locality::new(if is_full { "eu" } else { "" }, "").unwrap(),
        create_revision: Revision(1),
        modify_revision: Revision(2),
    }
}

fn sample_service(is_full: bool) -> Service {
    let tagged = TaggedAddress { address: "a".to_owned(), port: 1 };
    let port = NamedPort { name: "a".to_owned(), port: 1, is_default: true };
    Service {
        tags: if is_full { [Tag::new("a").unwrap()].into() } else { [].into() },
        address: is_full.then(|| Address::new("10.0.0.2").unwrap()),
        tagged_addresses: is_full.then(|| ("k".to_owned(), tagged)).into_iter().collect(),
        meta: Arc::new(is_full.then(|| ("k".to_owned(), "a".to_owned())).into_iter().collect()),
        port: 1,
        enable_tag_override: true,
        priority: Priority(is_full.into()),
        locality: sample_node(is_full).locality,
        ports: NamedPorts::new(is_full.then_some(port).into_iter().collect(), 0).unwrap(),
        socket_path: if is_full { "a".to_owned() } else { String::new() },
        is_from_file: None,
        create_revision: Revision(1),
        modify_revision: Revision(2),
        ..Service::new(ServiceId::new("web1").unwrap(), ServiceName::new("web").unwrap())
    }
}

fn sample_check(service: Option<CheckedService>) -> Check {
    Check {
        node: NodeName::new("n1").unwrap(),
        id: CheckId::new("c").unwrap(),
        name: "a".to_owned(),
        status: HealthStatus::Passing,
        notes: String::new(),
        output: "a".to_owned(),
        service,
        kind: String::new(),
        definition: None,
        settings: CheckSettings::new("1s", "", 1),
        has_passed_before: false,
        has_result: None,
        retrying_since: None,
        awaits_new_address: false,
        grace_end: None,
        mirrors_maintenance: false,
        is_from_file: false,
        status_since: Now(1),
        create_revision: Revision(1),
        modify_revision: Revision(2),
    }
}

#[test]
fn schemas_match_the_json_types() {
    let acl = Authorizer::allow_all();
    for is_full in [true, false] {
        let node = Arc::new(sample_node(is_full));
        let service = Arc::new(sample_service(is_full));
        let checks = if is_full { vec![Arc::new(sample_check(None))] } else { Vec::new() };
        check(FilterSchema::NODE, &NodeJson::new(&node, "dc1"));
        check(FilterSchema::SERVICE, &ServiceJson::new(&service));
        check(FilterSchema::CHECK, &CheckJson::new(&sample_check(None), &acl));
        let dump =
            NodeDumpJson::new(&node, once(&*service), checks.iter().map(|check| &**check), &acl);
        check(FilterSchema::NODE_DUMP, &dump);
        let definition = ServiceDefinition {
            tags: service.tags.clone(),
            address: service.address.clone(),
            tagged_addresses: service.tagged_addresses.clone(),
            meta: service.meta.clone(),
            port: 1,
            enable_tag_override: true,
            ..ServiceDefinition::new(service.id.clone(), service.name.clone())
        };
        check(FilterSchema::SERVICE, &AgentServiceJson::new(&definition, "dc1", None));
        let node_checks = Arc::new(checks);
        let instance = Instance { node, service, node_checks, service_checks: Vec::new() };
        check(FilterSchema::CATALOG_SERVICE, &CatalogServiceJson::new(&instance, "dc1"));
        check(FilterSchema::INSTANCE, &InstanceJson::new(&instance, "dc1", &acl));
    }
    let member = Member {
        name: NodeName::new("n1").unwrap(),
        address: [127, 0, 0, 1].into(),
        port: 8301,
        tags: Arc::new([("k", "a")].into_iter().collect()),
        status: MemberStatus::Alive,
    };
    check(FilterSchema::MEMBER, &MemberJson::new(&member));
}

#[test]
fn value_outside_the_schema_is_an_error() {
    let filter = Filter::parse("Port == 1", FilterSchema::SERVICE).unwrap();
    let item = BTreeMap::from([("Port", 1.5)]);
    assert!(matches!(filter.matches(&item), Err(SchemaMismatchError { .. })));
}
