//! Tests the commands for ACLs.

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use serde_json::json;

use crate::acl::auth_method::BindingKind;
use crate::acl::stored::{AclPolicy, AclToken, SecretHash};
use crate::catalog::apply::apply;
use crate::catalog::command::{AclDelete, AclLogin, AuthMethodDelete, Command};
use crate::catalog::fixture::acl::{auth_method, binding_rule, numbered_uuid, token};
use crate::catalog::reply::Topic;
use crate::catalog::{Catalog, Rejection, Reply};

#[test]
fn deleting_auth_method_deletes_its_tokens_and_rules() {
    let mut catalog = Catalog::default();
    let mut run = |command: Command| {
        let revision = Revision(catalog.table_revisions().applied.0 + 1);
        let reply = apply(&mut catalog, revision, Now(0), &command).0;
        let counts = [
            catalog.acl_tokens().iter().filter(|token| !token.is_anonymous()).count(),
            catalog.binding_rules().count(),
            catalog.auth_methods().count(),
        ];
        (reply.into_result(), counts)
    };
    let unknown = |name: &str| Err(Rejection::AuthMethodUnknown(name.to_owned()));
    let set_token = |number, name| Command::AclTokenSet(Box::new(token(number, number, name)));
    let set = |name| Command::AuthMethodSet(Box::new(auth_method(name)));
    let bind =
        |number, name| Command::BindingRuleSet(Box::new(binding_rule(numbered_uuid(number), name)));
    assert_eq!(run(set_token(1, Some("sso"))), (unknown("sso"), [0, 0, 0]));
    assert_eq!(run(bind(1, "sso")), (unknown("sso"), [0, 0, 0]));
    assert_eq!(run(set("SSO")), (Ok(true), [0, 0, 1]));
    assert_eq!(run(set("other")), (Ok(true), [0, 0, 2]));
    let login = |method| {
        let login = AclLogin { token: token(1, 1, Some("sso")), method: Revision(method) };
        Command::AclLogin(Box::new(login))
    };
    let changed = Err(Rejection::AuthMethodChanged("sso".to_owned()));
    assert_eq!(run(login(2)), (changed, [0, 0, 2]));
    assert_eq!(run(login(3)), (Ok(true), [1, 0, 2]));
    assert_eq!(run(set_token(2, Some("other"))), (Ok(true), [2, 0, 2]));
    assert_eq!(run(set_token(3, None)), (Ok(true), [3, 0, 2]));
    assert_eq!(run(bind(1, "sso")), (Ok(true), [3, 1, 2]));
    assert_eq!(run(bind(2, "other")), (Ok(true), [3, 2, 2]));
    let delete = AuthMethodDelete { name: "Sso".to_owned() };
    assert_eq!(run(Command::AuthMethodDelete(delete)), (Ok(true), [2, 1, 1]));
}

/// A binding kind added by a newer version is accepted as `Unknown`, which grants nothing.
#[test]
fn unknown_binding_kind_deserializes() {
    let bytes = rmp_serde::to_vec_named("newer").unwrap();
    assert_eq!(rmp_serde::from_slice::<BindingKind>(&bytes).unwrap(), BindingKind::Unknown);
    let reply = Reply::Rejected(Rejection::AuthMethodUnknown("m".to_owned()));
    let bytes = rmp_serde::to_vec_named(&reply).unwrap();
    assert_eq!(rmp_serde::from_slice::<Reply>(&bytes).unwrap(), reply);
}

#[test]
fn stored_policy_takes_precedence_over_the_read_only_policy() {
    let builtin = AclPolicy::clone(&AclPolicy::global_read_only());
    for (policy, is_builtin) in [
        (AclPolicy { name: "mine".to_owned(), ..builtin.clone() }, false),
        (AclPolicy { id: numbered_uuid(1), ..builtin.clone() }, false),
        (builtin, true),
    ] {
        assert_eq!(policy.is_global_read_only(), is_builtin);
        let mut catalog = Catalog::default();
        let command = Command::AclPolicySet(Box::new(policy));
        assert!(catalog.unstored_read_only_policy().is_some());
        apply(&mut catalog, Revision(1), Now(0), &command);
        assert_eq!(catalog.unstored_read_only_policy(), None);
    }
}

#[test]
fn change_wakes_only_the_tokens_that_it_concerns() {
    let mut catalog = Catalog::default();
    let [policy_id, role_id] = [10, 11].map(numbered_uuid);
    let read_only = AclPolicy::clone(&AclPolicy::global_read_only());
    let policy = AclPolicy { id: policy_id.clone(), name: "p".to_owned(), ..read_only };
    let role = json!({ "id": role_id, "name": "r", "policies": [policy_id] });
    let role = Command::AclRoleSet(serde_json::from_value(role).unwrap());
    let tokens = [
        AclToken { policies: vec![policy_id.clone()], ..token(0, 0, None) },
        AclToken { roles: vec![role_id.clone()], ..token(1, 1, None) },
        token(2, 2, None),
    ];
    let set_token = |number: usize| Command::AclTokenSet(Box::new(tokens[number].clone()));
    let set_policy = Command::AclPolicySet(Box::new(policy));
    for (command, expected) in [
        (set_policy.clone(), [false, false, false]),
        (role.clone(), [false, false, false]),
        (set_token(0), [true, false, false]),
        (set_token(1), [false, true, false]),
        (set_token(2), [false, false, true]),
        (role, [false, true, false]),
        (set_policy, [true, true, false]),
        (Command::AclPolicyDelete(AclDelete { id: policy_id }), [true, true, false]),
        (Command::AclRoleDelete(AclDelete { id: role_id }), [false, true, false]),
        (Command::AclTokenDelete(AclDelete { id: numbered_uuid(2) }), [false, false, true]),
    ] {
        let revision = Revision(catalog.table_revisions().applied.0 + 1);
        let replicated = catalog.policy_and_role_tables();
        let (_, changes) = apply(&mut catalog, revision, Now(0), &command);
        // The primary datacenter builds no page for its secondaries after a write of a token.
        let is_token_write =
            matches!(command, Command::AclTokenSet(_) | Command::AclTokenDelete(_));
        assert_eq!(catalog.policy_and_role_tables() == replicated, is_token_write, "{command:?}");
        let is_woken = |token: &AclToken| {
            changes.topics.contains(&Topic::Token(SecretHash::from_secret(token.secret.as_str())))
        };
        assert_eq!(tokens.each_ref().map(is_woken), expected, "{command:?}");
        assert_eq!(catalog.find_violations(), Vec::<String>::new());
    }
}
