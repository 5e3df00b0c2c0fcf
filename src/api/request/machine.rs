//! Authorizes the registrations of enrolled machines.
//!
//! A machine's agent token has only a node identity, because `service:write` would apply to every
//! node. The servers additionally let it register its join token's services on its own node.

use lictor_base::model::principal::Principal;
use lictor_state::acl::Authorizer;
use lictor_state::acl::stored::SecretHash;
use lictor_state::catalog::View;
use lictor_state::catalog::command::Registration;

/// Returns whether `principal` is a machine's agent token, and the registration affects only that
/// machine's node and services that it may register.
pub(super) fn is_own_registration(
    acl: &Authorizer,
    view: &View,
    principal: &Principal,
    registration: &Registration,
) -> bool {
    let secret = principal.secret().filter(|_| view.pki().has_machines());
    let secret = secret.map(SecretHash::from_secret);
    let Some(machine) = secret.and_then(|secret| view.machine_by_agent_token(secret)) else {
        return false;
    };
    if machine.node != registration.node || !is_node_id_allowed(acl, view, registration) {
        return false;
    }
    let entry = view.node(machine.node.folded());
    let new = registration.service.as_ref();
    let replaced = new.and_then(|service| entry?.services.get(&service.id));
    new.is_none_or(|service| machine.may_register(&service.name))
        && replaced.is_none_or(|service| machine.may_register(&service.name))
        && registration.checks.iter().all(|check| {
            let before = entry.and_then(|entry| entry.checks.get(&check.id)?.service.as_ref());
            let is_service_allowed = check.service_id.as_ref().is_none_or(|id| {
                let stored = entry.and_then(|entry| entry.services.get(id));
                new.is_some_and(|service| service.id == *id)
                    || stored.is_some_and(|service| machine.may_register(&service.name))
            });
            is_service_allowed && before.is_none_or(|service| machine.may_register(&service.name))
        })
}

/// Returns whether the registration may use its node ID. In a cluster with machines, a machine's
/// node keeps its enrolled ID. The ID of another node requires `node:write` on that node, because
/// the registration would be a rename, which deletes it.
pub(super) fn is_node_id_allowed(
    acl: &Authorizer,
    view: &View,
    registration: &Registration,
) -> bool {
    let Some(attributes) = &registration.node_info else { return true };
    if !view.pki().has_machines() {
        return true;
    }
    let (node, id) = (&registration.node, attributes.id.as_str());
    let owner = view.node_by_id(id).map(|entry| &entry.node.name);
    view.pki().machine(node).is_none_or(|machine| machine.may_use_node_id(id))
        && owner.is_none_or(|owner| owner == node || acl.can_write_node(owner))
}

#[cfg(test)]
mod tests {
    use lictor_base::model::enrolment::JoinToken;
    use lictor_base::model::number::Revision;
    use lictor_base::model::time::Now;
    use lictor_state::acl::{AccessLevel, DefaultPolicy, NamedResource, RuleSet};
    use lictor_state::catalog::apply::apply;
    use lictor_state::catalog::command::{JoinTokenRevoke, MachineRemove};
    use lictor_state::catalog::fixture::enrolment::{authority, enrolment, join_token};
    use lictor_state::catalog::{Catalog, Command};
    use serde_json::{Value, json};

    use super::*;
    use crate::request::authorize::is_command_allowed;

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
    fn enrolled_view() -> View {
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
        ];
        for (revision, command) in (1..).zip(&commands) {
            let (reply, _) = apply(&mut catalog, Revision(revision), Now(0), command);
            assert_eq!(reply.into_result(), Ok(true));
        }
        View::new(catalog)
    }

    #[test]
    fn machine_registers_only_its_services_on_its_node() {
        let (view, acl) = (enrolled_view(), Authorizer::deny_all());
        for (secret, node, fields, expected) in [
            ("m1", "m1", with_id("m1"), true),
            ("m1", "m1", with_id(""), true),
            ("m1", "m1", with_service("new", "web-2"), true),
            ("m1", "m1", with_check("new", Some("web")), true),
            ("m1", "m1", with_check("new", None), true),
            ("m1", "m1", with_id("unused"), false),
            ("m2", "m2", with_id("m2"), false),
            ("m1", "m1", with_service("new", "db"), false),
            ("m1", "m1", with_service("db", "web"), false),
            ("m1", "m1", with_check("new", Some("db")), false),
            ("m1", "m1", with_check("db-check", Some("web")), false),
            ("m2", "m1", with_service("new", "web"), false),
            ("unknown", "m1", with_service("new", "web"), false),
        ] {
            let (principal, command) =
                (Principal::from_secret(Some(secret)), register(node, fields));
            let actual = is_command_allowed(&acl, &view, &principal, &command);
            assert_eq!(actual, expected, "{secret}: {command:?}");
        }
    }

    #[test]
    fn check_in_a_transaction_does_not_hide_the_service_of_its_operation() {
        let rules = RuleSet::new(DefaultPolicy::Deny);
        let acl = Authorizer::from_rules(rules.with_exact_rule(
            NamedResource::Service,
            "web",
            AccessLevel::Write,
        ));
        let operation = |mut fields: Value| {
            fields["node"] = "m1".into();
            json!({ "op": "register", "subject": { "node": "m1" }, "registration": fields })
        };
        let check = json!([{ "id": "c", "status": "passing", "service_id": "w" }]);
        for (service, expected) in
            [(Value::Null, true), (json!({ "id": "d", "name": "db" }), false)]
        {
            let operations = [
                operation(json!({ "service": { "id": "w", "name": "web" } })),
                operation(json!({ "service": service, "checks": check })),
            ];
            let command = json!({ "op": "transact", "operations": operations });
            let command = serde_json::from_value(command).unwrap();
            let actual =
                is_command_allowed(&acl, &enrolled_view(), &Principal::Anonymous, &command);
            assert_eq!(actual, expected, "{service}");
        }
    }

    #[test]
    fn client_agents_cannot_send_pki_commands() {
        let (view, acl) = (enrolled_view(), Authorizer::allow_all());
        let (token, founder) = (join_token("new", 1), enrolment("s1", None));
        for command in [
            Command::AuthoritySet(Box::new(authority(1))),
            Command::JoinTokenRevoke(JoinTokenRevoke { secret_hash: token.secret_hash }),
            Command::JoinTokenCreate(Box::new(token)),
            Command::MachineRemove(MachineRemove { node: founder.node.clone() }),
            Command::Enrol(Box::new(founder)),
        ] {
            assert!(!is_command_allowed(&acl, &view, &Principal::Anonymous, &command));
        }
    }
}
