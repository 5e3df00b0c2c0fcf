//! Applies the commands that create, update and delete ACL tokens, policies and roles.

pub(super) mod auth_method;

use std::sync::Arc;

use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;

use crate::acl::stored::{AclPolicy, AclRole, AclToken, SecretHash};
use crate::catalog::acl::TokenGroup;
use crate::catalog::command::{AclBootstrap, AclRevocationsRecord};
use crate::catalog::reply::{Changes, Rejection, Reply, Topic};
use crate::catalog::revocation::{RemovalCause, TokenRemoval};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Creates or updates a token. Rejects it if another token has the same secret.
pub(super) fn put_token(
    catalog: &mut Catalog,
    revision: Revision,
    token: &AclToken,
    changes: &mut Changes,
) -> Reply {
    let secret = SecretHash::from_secret(token.secret.as_str());
    let owner = catalog.acl_token_by_secret(secret);
    if owner.is_some_and(|owner| owner.accessor != token.accessor) {
        return Reply::Rejected(Rejection::AclSecretTaken);
    }
    if let Some(method) = token.method.as_ref().filter(|name| catalog.auth_method(name).is_none()) {
        return Reply::Rejected(Rejection::AuthMethodUnknown(method.clone()));
    }
    let before = catalog.acl.tokens.get(&token.accessor);
    let create_revision = before.map_or(revision, |before| before.create_revision);
    changes.topics.extend(before.map(topic_of).into_iter().chain([Topic::Token(secret)]));
    let mut token = AclToken { create_revision, modify_revision: revision, ..token.clone() };
    // Linked policies and roles may have been deleted since the client sent its request.
    token.policies.retain(|id| catalog.acl_policy(id).is_some());
    token.roles.retain(|id| catalog.acl.roles.contains_key(id));
    catalog.put_acl_token(&Arc::new(token.clone()));
    record_acl_change(catalog, revision, RowKey::AclToken(token.accessor), changes);
    if catalog.revocations.forget(secret) {
        changes.rows.insert(RowKey::RemovedToken(secret));
    }
    Reply::Done(revision)
}

/// Bootstraps ACLs by storing the first management token. If ACLs were bootstrapped before, the
/// command is rejected unless `bootstrap.after` is the revision of that bootstrap.
pub(super) fn bootstrap(
    catalog: &mut Catalog,
    revision: Revision,
    bootstrap: &AclBootstrap,
    changes: &mut Changes,
) -> Reply {
    let last = catalog.tables.acl_bootstrapped;
    if last != bootstrap.after {
        return Reply::Rejected(Rejection::AclBootstrapped(last));
    }
    let reply = put_token(catalog, revision, &bootstrap.token, changes);
    if matches!(reply, Reply::Done(_)) {
        catalog.tables.acl_bootstrapped = revision;
    }
    reply
}

pub(super) fn delete_token(
    catalog: &mut Catalog,
    revision: Revision,
    accessor: &UuidText,
    changes: &mut Changes,
) -> Reply {
    let Some(token) = catalog.acl.tokens.get(accessor).cloned() else {
        return Reply::Done(revision);
    };
    catalog.remove_acl_token(accessor);
    changes.topics.insert(topic_of(&token));
    record_acl_change(catalog, revision, RowKey::AclToken(accessor.clone()), changes);
    // A restore cannot make an expired token valid.
    if catalog.tables.records_revocations && !token.is_expired(catalog.tables.clock) {
        let secret = SecretHash::from_secret(token.secret.as_str());
        catalog.revocations.put(secret, TokenRemoval { revision, cause: RemovalCause::Deletion });
        changes.rows.insert(RowKey::RemovedToken(secret));
        changes.rows.extend(catalog.revocations.trim().into_iter().map(RowKey::RemovedToken));
    }
    Reply::Done(revision)
}

pub(super) fn record_revocations(
    catalog: &mut Catalog,
    revision: Revision,
    record: &AclRevocationsRecord,
    changes: &mut Changes,
) -> Reply {
    catalog.tables.records_revocations = true;
    if let Some(secret) = record.initial_secret {
        catalog.revocations.initial_secrets.insert(secret);
        changes.rows.insert(RowKey::InitialSecret(secret));
    }
    // No permission has changed, so `tables.acl` stays. The other servers wait for this command.
    changes.topics.insert(Topic::Acl);
    Reply::Done(revision)
}

pub(super) fn put_policy(
    catalog: &mut Catalog,
    revision: Revision,
    policy: &AclPolicy,
    changes: &mut Changes,
) -> Reply {
    if catalog.acl_policy_by_name(&policy.name).is_some_and(|existing| existing.id != policy.id) {
        let name = policy.name.clone();
        return Reply::Rejected(Rejection::AclNameTaken { kind: "Policy".to_owned(), name });
    }
    let before = catalog.acl.policies.get(&policy.id);
    let create_revision = before.map_or(revision, |before| before.create_revision);
    let policy = AclPolicy { create_revision, modify_revision: revision, ..policy.clone() };
    catalog.put_acl_policy(&Arc::new(policy.clone()));
    let roles = catalog.acl.roles_by_policy.get(policy.id.clone()).cloned().map(TokenGroup::Role);
    for group in roles.chain([TokenGroup::Policy(policy.id.clone())]) {
        changes.topics.extend(catalog.acl_tokens_in(group).map(topic_of));
    }
    record_acl_change(catalog, revision, RowKey::AclPolicy(policy.id), changes);
    Reply::Done(revision)
}

/// Deletes a policy and unlinks it from all tokens and roles.
pub(super) fn delete_policy(
    catalog: &mut Catalog,
    revision: Revision,
    id: &UuidText,
    changes: &mut Changes,
) -> Reply {
    if !catalog.acl.policies.contains_key(id) {
        return Reply::Done(revision);
    }
    catalog.remove_acl_policy(id);
    record_acl_change(catalog, revision, RowKey::AclPolicy(id.clone()), changes);
    let roles = catalog.acl.roles_by_policy.get(id.clone()).filter_map(|id| catalog.acl_role(id));
    for mut role in roles.map(|role| AclRole::clone(role)).collect::<Vec<_>>() {
        role.policies.retain(|policy| policy != id);
        put_role(catalog, revision, &role, changes);
    }
    unlink_tokens(catalog, revision, TokenGroup::Policy(id.clone()), changes);
    Reply::Done(revision)
}

pub(super) fn put_role(
    catalog: &mut Catalog,
    revision: Revision,
    role: &AclRole,
    changes: &mut Changes,
) -> Reply {
    if catalog.acl_role_by_name(&role.name).is_some_and(|existing| existing.id != role.id) {
        let name = role.name.clone();
        return Reply::Rejected(Rejection::AclNameTaken { kind: "Role".to_owned(), name });
    }
    let before = catalog.acl.roles.get(&role.id);
    let create_revision = before.map_or(revision, |before| before.create_revision);
    let mut role = AclRole { create_revision, modify_revision: revision, ..role.clone() };
    role.policies.retain(|id| catalog.acl_policy(id).is_some());
    catalog.put_acl_role(&Arc::new(role.clone()));
    changes.topics.extend(catalog.acl_tokens_in(TokenGroup::Role(role.id.clone())).map(topic_of));
    record_acl_change(catalog, revision, RowKey::AclRole(role.id), changes);
    Reply::Done(revision)
}

/// Deletes a role and unlinks it from all tokens.
pub(super) fn delete_role(
    catalog: &mut Catalog,
    revision: Revision,
    id: &UuidText,
    changes: &mut Changes,
) -> Reply {
    if catalog.acl.roles.contains_key(id) {
        catalog.remove_acl_role(id);
        record_acl_change(catalog, revision, RowKey::AclRole(id.clone()), changes);
        unlink_tokens(catalog, revision, TokenGroup::Role(id.clone()), changes);
    }
    Reply::Done(revision)
}

/// Stores the tokens of a deleted policy or role again, which drops their links to it.
fn unlink_tokens(
    catalog: &mut Catalog,
    revision: Revision,
    group: TokenGroup,
    changes: &mut Changes,
) {
    for token in catalog.acl_tokens_in(group).cloned().collect::<Vec<_>>() {
        put_token(catalog, revision, &token, changes);
    }
}

fn topic_of(token: &Arc<AclToken>) -> Topic {
    Topic::Token(SecretHash::from_secret(token.secret.as_str()))
}

fn record_acl_change(
    catalog: &mut Catalog,
    revision: Revision,
    row: RowKey,
    changes: &mut Changes,
) {
    catalog.tables.acl = revision;
    changes.rows.insert(row);
    changes.topics.insert(Topic::Acl);
}

#[cfg(test)]
mod tests;
