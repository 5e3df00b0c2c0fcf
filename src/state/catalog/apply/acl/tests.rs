//! Tests auth methods and binding rules.

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;

use crate::acl::auth_method::BindingKind;
use crate::acl::stored::AclPolicy;
use crate::catalog::apply::apply;
use crate::catalog::command::{AclLogin, AuthMethodDelete, Command};
use crate::catalog::fixture::acl::{auth_method, binding_rule, numbered_uuid, token};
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
