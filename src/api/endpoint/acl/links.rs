//! Validates ACL names, IDs and identities in requests, and resolves a token's or role's references
//! to policies and roles.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::principal::Principal;
use lictor_base::model::uuid_text::{UuidError, UuidText};
use lictor_state::acl::PolicyTemplate;
use lictor_state::acl::stored::{AclIdentities, AclPolicy};
use lictor_state::catalog::{Command, View};
use uuid::Uuid;

use crate::Api;
use crate::error::ApiError;
use crate::json::acl::input::AclLinkInput;

pub(super) fn generate_uuid() -> UuidText {
    Uuid::new_v4().into()
}

/// Parses the UUID of an ACL object from the request path. `kind` names the type of object in the
/// error message.
pub(super) fn parse_acl_id(kind: &str, text: &str) -> Result<UuidText, ApiError> {
    let refused = |error: UuidError| {
        ApiError::Refused(format!("failed acl {kind} lookup: index error: {error}"))
    };
    UuidText::new(text).map_err(refused)
}

/// Rejects a body ID that differs from the ID in the path. `kind` is `Policy`, `Role` or
/// `Token Accessor`.
pub(super) fn require_body_id_matches_path(
    kind: &str,
    body_id: &str,
    id: &UuidText,
) -> Result<(), ApiError> {
    if body_id.is_empty() || id.eq_str(body_id) {
        return Ok(());
    }
    Err(ApiError::Invalid(format!("Bad request: {kind} ID in URL and payload do not match")))
}

/// Rejects an ID in the body of a create request, because the server generates the ID.
pub(super) fn reject_client_supplied_id(kind: &str, body_id: &str) -> Result<(), ApiError> {
    if body_id.is_empty() {
        return Ok(());
    }
    Err(ApiError::Invalid(format!("Bad request: Cannot specify the ID when creating a new {kind}")))
}

/// Looks up a policy, including `builtin/global-read-only` before it is stored.
pub(super) fn find_policy(view: &View, id: &UuidText) -> Option<Arc<AclPolicy>> {
    view.acl_policy(id).or_else(|| view.unstored_read_only_policy().filter(|it| it.id == *id))
}

/// Like [`find_policy`], but by case-insensitive name.
pub(super) fn find_policy_by_name(view: &View, name: &str) -> Option<Arc<AclPolicy>> {
    let unstored = || view.unstored_read_only_policy();
    view.acl_policy_by_name(name)
        .or_else(|| unstored().filter(|it| it.name.eq_ignore_ascii_case(name)))
}

/// Stores `builtin/global-read-only` if `links` contains it and it is not stored yet. Call this
/// before storing a token or role, because the catalog drops links to policies that it lacks.
pub(super) async fn store_linked_builtin_policy(
    api: &Api,
    links: &[UuidText],
) -> Result<(), ApiError> {
    let unstored = api.services.reader.load().unstored_read_only_policy();
    let Some(policy) = unstored.filter(|it| links.contains(&it.id)) else { return Ok(()) };
    // A login has no token, and storing the policy grants nothing.
    // No caller has asked for this, so the audit log omits it.
    let command = Command::AclPolicySet(Box::new(AclPolicy::clone(&policy)));
    let reply = api.services.proposer.propose(&Principal::Agent, command).await?;
    reply.into_result().map(drop).map_err(ApiError::Rejected)
}

/// Resolves policy links (by ID or name) to policy IDs, without duplicates.
pub(super) fn resolve_policy_links(
    view: &View,
    links: &[AclLinkInput],
) -> Result<Vec<UuidText>, ApiError> {
    let by_id = |id: &UuidText| find_policy(view, id).is_some();
    resolve_links("policy", links, by_id, |name| {
        find_policy_by_name(view, name).map(|policy| policy.id.clone())
    })
}

/// Resolves role links (by ID or name) to role IDs, without duplicates.
pub(super) fn resolve_role_links(
    view: &View,
    links: &[AclLinkInput],
) -> Result<Vec<UuidText>, ApiError> {
    let by_id = |id: &UuidText| view.acl_role(id).is_some();
    resolve_links("role", links, by_id, |name| {
        view.acl_role_by_name(name).map(|role| role.id.clone())
    })
}

fn resolve_links(
    kind: &str,
    links: &[AclLinkInput],
    exists: impl Fn(&UuidText) -> bool,
    find: impl Fn(&str) -> Option<UuidText>,
) -> Result<Vec<UuidText>, ApiError> {
    let mut ids = Vec::new();
    let mut seen = BTreeSet::new();
    for AclLinkInput { id, name } in links {
        let found = if id.is_empty() {
            let unknown = || ApiError::Refused(format!("No such ACL {kind} with name {name:?}"));
            find(name).ok_or_else(unknown)?
        } else {
            let unknown = || ApiError::Refused(format!("No such ACL {kind} with ID {id:?}"));
            UuidText::new(id).ok().filter(|id| exists(id)).ok_or_else(unknown)?
        };
        if seen.insert(found.clone()) {
            ids.push(found);
        }
    }
    Ok(ids)
}

/// Validates service identities, node identities and templated policies. `owner` (`token` or
/// `role`) is used in error messages.
pub(super) fn validate_identities(identities: &AclIdentities, owner: &str) -> Result<(), ApiError> {
    for identity in &identities.services {
        let name = &identity.service;
        if name.is_empty() {
            return fail_validation(format!(
                "Service identity is missing the service name field on this {owner}"
            ));
        }
        if !is_valid_identity_name(name) {
            return fail_validation(format!(
                "Service identity {name:?} has an invalid name. {ALLOWED_CHARS_HINT}"
            ));
        }
    }
    for identity in &identities.nodes {
        if identity.node.is_empty() {
            return fail_validation(format!(
                "Node identity is missing the node name field on this {owner}"
            ));
        }
        if identity.datacenter.is_empty() {
            return fail_validation(format!(
                "Node identity is missing the datacenter field on this {owner}"
            ));
        }
        if !is_valid_identity_name(&identity.node) {
            return fail_validation(format!(
                "Node identity has an invalid name. {ALLOWED_CHARS_HINT}"
            ));
        }
    }
    for policy in &identities.templated {
        let template = &policy.template;
        let needs_name = PolicyTemplate::from_name_or_id(template)
            .is_some_and(PolicyTemplate::needs_name_argument);
        if needs_name && policy.name.is_empty() {
            return fail_validation(format!(
                "Templated policy {template:?} on this {owner} needs a `Name` in `TemplateVariables`"
            ));
        }
    }
    Ok(())
}

/// Validates the name of an ACL object. `kind` is `Policy`, `Role` or `Auth Method`.
pub(super) fn validate_acl_name(kind: &str, name: &str) -> Result<(), ApiError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if name.is_empty() {
        return fail_validation(format!("Invalid {kind}: no Name is set"));
    }
    if NAME_BYTES_MAX < name.len() || !name.bytes().all(is_allowed) {
        return fail_validation(format!("Invalid {kind}: invalid Name. {ALLOWED_CHARS_HINT}"));
    }
    Ok(())
}

/// Validates the name of a policy, which may contain one `/` after its first character.
pub(super) fn validate_policy_name(name: &str) -> Result<(), ApiError> {
    match name.split_once('/') {
        Some((prefix, rest)) if !prefix.is_empty() => {
            validate_acl_name("Policy", &format!("{prefix}-{rest}"))
        }
        _ => validate_acl_name("Policy", name),
    }
}

/// Checks a service or node identity name against Consul's rules: lowercase, with no `-` or `_` at
/// either end.
pub(super) fn is_valid_identity_name(name: &str) -> bool {
    let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_inner = |byte: u8| is_alphanumeric(byte) || matches!(byte, b'-' | b'_');
    let bytes = name.as_bytes();
    bytes.len() <= 256
        && bytes.iter().all(|byte| is_inner(*byte))
        && [bytes.first(), bytes.last()]
            .iter()
            .all(|end| end.is_some_and(|byte| is_alphanumeric(*byte)))
}

fn fail_validation(text: String) -> Result<(), ApiError> {
    Err(ApiError::Refused(text))
}

const ALLOWED_CHARS_HINT: &str = "Only alphanumeric characters, '-' and '_' are allowed";

/// Maximum length of a policy or role name, as in Consul.
const NAME_BYTES_MAX: usize = 128;
