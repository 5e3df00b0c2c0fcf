//! Tests the authorization of commands against a catalog with several owners.

use lictor_base::model::cluster::enrolment::JoinToken;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use serde_json::{Value, json};

use super::*;
use crate::acl::{AccessLevel, DefaultPolicy, NamedResource, RuleSet};
use crate::catalog::apply::apply;
use crate::catalog::fixture::enrolment::{enrolment, join_token};

fn register(node: &str, mut fields: Value) -> Command {
    fields["op"] = "register".into();
    fields["node"] = node.into();
    serde_json::from_value(fields).unwrap()
}

fn with_id(id: &str) -> Value {
    json!({ "machine": { "id": id, "address": "10.0.0.1" } })
}

fn with_service(id: &str, name: &str) -> Value {
    json!({ "service": { "id": id, "name": name } })
}

fn with_check(id: &str, service: Option<&str>) -> Value {
    json!({ "checks": [{ "id": id, "status": "passing", "service_id": service }] })
}

/// The machines `m1` and `m2` may register `web*`. An operator has registered `db` on `m1`, and
/// another node has the ID of `m2`.
fn enrolled_catalog() -> Catalog {
    let token = JoinToken { services: vec!["web*".to_owned()], ..join_token("t", 2) };
    let mut catalog = Catalog::default();
    let commands = [
        Command::JoinTokenCreate(Box::new(token)),
        Command::Enrol(Box::new(enrolment("m1", Some("t")))),
        Command::Enrol(Box::new(enrolment("m2", Some("t")))),
        register("m1", with_id("m1")),
        register("other", with_id("m2")),
        register("m1", with_service("web", "web")),
        register("m1", with_service("db", "db")),
        register("m1", with_check("db-check", Some("db"))),
        register("m1", with_check("serfHealth", None)),
    ];
    for (revision, command) in (1..).zip(&commands) {
        let (reply, _) = apply(&mut catalog, Revision(revision), Now(0), command);
        assert_eq!(reply.into_result(), Ok(true));
    }
    catalog
}

/// Returns a token with `secret` that may write one resource.
fn writer(secret: &str, kind: NamedResource, name: &str) -> WriteAuthorizer {
    let rules = RuleSet::new(DefaultPolicy::Deny).with_exact_rule(kind, name, AccessLevel::Write);
    WriteAuthorizer { acl: Authorizer::from_rules(rules), secret: Some(TokenSecret::new(secret)) }
}

#[test]
fn machine_registers_only_its_services_on_its_node() {
    let catalog = enrolled_catalog();
    for (machine, node, fields, expected) in [
        ("m1", "m1", with_id("m1"), true),
        ("m1", "m1", with_id(""), true),
        ("m1", "m1", with_service("new", "web-2"), true),
        ("m1", "m1", with_check("new", Some("web")), true),
        ("m1", "m1", with_check("new", None), true),
        ("m1", "m1", with_check("_service_maintenance:db", Some("db")), true),
        ("m2", "m2", with_id("unused"), false),
        ("m2", "m2", with_id("m2"), false),
        ("m1", "m1", with_service("new", "db"), false),
        ("m1", "m1", with_service("db", "web"), false),
        ("m1", "m1", with_check("new", Some("db")), false),
        ("m2", "m1", with_service("new", "web"), false),
        ("unknown", "m1", with_service("new", "web"), false),
    ] {
        let writer = writer(machine, NamedResource::Node, machine);
        let command = register(node, fields);
        assert_eq!(
            writer.authorize(&catalog, &command).is_ok(),
            expected,
            "{machine}: {command:?}"
        );
    }
}

#[test]
fn denial_names_only_what_the_caller_has_named() {
    let catalog = enrolled_catalog();
    let web = writer("w", NamedResource::Service, "web");
    let lacks = |it| format!("Permission denied: token lacks permission {it}");
    let node = lacks(r#"'node:write' on "m1""#);
    let denied = "Permission denied".to_owned();
    for (name, fields, expected) in [
        ("m1", with_id("m1"), String::new()),
        ("m1", with_check("_service_maintenance:web", Some("web")), String::new()),
        ("M1", with_id("m1"), lacks(r#"'node:write' on "M1""#)),
        ("m1", with_id("taken"), node.clone()),
        ("m1", with_service("consul", "web"), node.clone()),
        ("m1", with_check("_service_maintenance:db", Some("web")), node.clone()),
        ("m1", with_check("_NODE_maintenance", Some("web")), node.clone()),
        ("m1", with_service("db", "db"), lacks(r#"'service:write' on "db""#)),
        ("m1", with_service("db", "web"), denied.clone()),
        ("m1", with_check("db-check", Some("db")), denied.clone()),
        ("m1", with_check("db-check", Some("web")), denied),
        ("m1", with_check("serfHealth", Some("web")), node),
        ("m1", with_check("c", Some("none")), "Unknown service 'none' for check 'c'".to_owned()),
    ] {
        let command = register(name, fields);
        let denial = web.authorize(&catalog, &command).err();
        assert_eq!(denial.map_or_default(|it| it.to_string()), expected, "{command:?}");
    }
}

#[test]
fn failing_own_check_may_end_the_sessions_of_others() {
    let mut catalog = enrolled_catalog();
    let session = crate::catalog::fixture::parse_command("session 1 m1 release db-check");
    apply(&mut catalog, Revision(20), Now(0), &session);
    assert_eq!(catalog.sessions().count(), 1);
    let check =
        json!({ "checks": [{ "id": "db-check", "status": "critical", "service_id": "db" }] });
    let after =
        writer("d", NamedResource::Service, "db").authorize(&catalog, &register("m1", check));
    assert_eq!(after.unwrap().unwrap().sessions().count(), 0);
}

#[test]
fn transaction_operation_sees_the_earlier_ones() {
    let catalog = enrolled_catalog();
    let web = writer("w", NamedResource::Service, "web");
    let operation = |mut fields: Value| {
        fields["node"] = "m1".into();
        json!({ "op": "register", "subject": { "node": "m1" }, "registration": fields })
    };
    let check = json!([{ "id": "c", "status": "passing", "service_id": "w" }]);
    for (service, expected) in [(Value::Null, true), (json!({ "id": "d", "name": "db" }), false)] {
        let operations = [
            operation(json!({ "service": { "id": "w", "name": "web" } })),
            operation(json!({ "service": service, "checks": check })),
        ];
        let command = json!({ "op": "transact", "operations": operations });
        let result = web.authorize(&catalog, &serde_json::from_value(command).unwrap());
        assert_eq!(result.is_ok(), expected, "{service}");
    }
}
