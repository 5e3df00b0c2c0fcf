//! Applies the commands for auth methods, binding rules and logins.

use std::sync::Arc;

use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;

use crate::acl::auth_method::{AuthMethod, BindingRule};
use crate::catalog::acl::TokenGroup;
use crate::catalog::apply::acl::{delete_token, put_token, record_acl_change};
use crate::catalog::command::AclLogin;
use crate::catalog::reply::{Changes, Rejection, Reply};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

pub(in crate::catalog::apply) fn put_method(
    catalog: &mut Catalog,
    revision: Revision,
    method: &AuthMethod,
    changes: &mut Changes,
) -> Reply {
    let before = catalog.auth_method(&method.name);
    let create_revision = before.map_or(revision, |before| before.create_revision);
    let method = AuthMethod { create_revision, modify_revision: revision, ..method.clone() };
    let name = method.lowercase_name();
    catalog.put_auth_method(&Arc::new(method));
    record_acl_change(catalog, revision, RowKey::AuthMethod(name), changes);
    Reply::Done(revision)
}

/// Deletes an auth method together with its binding rules and its tokens.
pub(in crate::catalog::apply) fn delete_method(
    catalog: &mut Catalog,
    revision: Revision,
    name: &str,
    changes: &mut Changes,
) -> Reply {
    let name = name.to_lowercase();
    if catalog.acl.methods.remove(&name).is_none() {
        return Reply::Done(revision);
    }
    record_acl_change(catalog, revision, RowKey::AuthMethod(name.clone()), changes);
    let is_this_method = |method: &str| method.to_lowercase() == name;
    let rules = catalog.acl.bindings.values().filter(|rule| is_this_method(&rule.method));
    for id in rules.map(|rule| rule.id.clone()).collect::<Vec<_>>() {
        delete_rule(catalog, revision, &id, changes);
    }
    let tokens = catalog.acl_tokens_in(TokenGroup::Method(name.into()));
    for accessor in tokens.map(|token| token.accessor.clone()).collect::<Vec<_>>() {
        delete_token(catalog, revision, &accessor, changes);
    }
    Reply::Done(revision)
}

/// Stores the token created by a login, unless the auth method has changed since it authenticated
/// the caller.
pub(in crate::catalog::apply) fn log_in(
    catalog: &mut Catalog,
    revision: Revision,
    login: &AclLogin,
    changes: &mut Changes,
) -> Reply {
    let name = login.token.method.clone().unwrap_or_default();
    match catalog.auth_method(&name) {
        Some(method) if method.modify_revision == login.method => {
            put_token(catalog, revision, &login.token, changes)
        }
        _ => Reply::Rejected(Rejection::AuthMethodChanged(name)),
    }
}

pub(in crate::catalog::apply) fn put_rule(
    catalog: &mut Catalog,
    revision: Revision,
    rule: &BindingRule,
    changes: &mut Changes,
) -> Reply {
    if catalog.auth_method(&rule.method).is_none() {
        return Reply::Rejected(Rejection::AuthMethodUnknown(rule.method.clone()));
    }
    let before = catalog.acl.bindings.get(&rule.id);
    let create_revision = before.map_or(revision, |before| before.create_revision);
    let rule = BindingRule { create_revision, modify_revision: revision, ..rule.clone() };
    let id = rule.id.clone();
    catalog.put_binding_rule(&Arc::new(rule));
    record_acl_change(catalog, revision, RowKey::BindingRule(id), changes);
    Reply::Done(revision)
}

pub(in crate::catalog::apply) fn delete_rule(
    catalog: &mut Catalog,
    revision: Revision,
    id: &UuidText,
    changes: &mut Changes,
) -> Reply {
    if catalog.acl.bindings.remove(id).is_some() {
        record_acl_change(catalog, revision, RowKey::BindingRule(id.clone()), changes);
    }
    Reply::Done(revision)
}
