//! Handles `/v1/acl/policy…`. A policy is a named set of rules that tokens can share.

use axum::body::Body;
use axum::response::Response;
use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;
use lictor_config::parse_acl_rules;
use lictor_state::acl::stored::AclPolicy;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::AclDelete;

use crate::Api;
use crate::endpoint::acl::links::{
    find_policy, find_policy_by_name, generate_uuid, parse_acl_id, reject_client_supplied_id,
    require_body_id_matches_path, validate_policy_name,
};
use crate::endpoint::acl::primary::{ReplicatedAclKind, is_secondary_datacenter};
use crate::endpoint::acl::{authorize_and_read_acls, require_acl_write, respond_with_acl_list};
use crate::error::ApiError;
use crate::json::acl::PolicyJson;
use crate::json::acl::input::{PolicyInput, read_policy_input};
use crate::read::scan::SharedCall;
use crate::request::call::ApiCall;
use crate::response::json;

pub(super) async fn list_policies(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    respond_with_acl_list(&api, &call, |view| {
        let mut policies = view.acl_policies();
        if let Some(read_only) = view.unstored_read_only_policy() {
            // The list always starts with `global-management`.
            policies.insert(1, read_only);
        }
        let items: Vec<_> =
            policies.iter().map(|policy| PolicyJson::for_list_response(policy)).collect();
        call.serialize_body(&items)
    })
    .await
}

pub(super) async fn get_policy(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (view, index) = authorize_and_read_acls(&api, &call).await?;
    let id = call.required_path_suffix("Bad request: Missing policy ID")?;
    let policy =
        find_policy(&view, &parse_acl_id("policy", &id)?).ok_or_else(policy_not_found_error)?;
    index.json_response(&call, &PolicyJson::new(&policy))
}

pub(super) async fn get_policy_by_name(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (view, index) = authorize_and_read_acls(&api, &call).await?;
    let name = call.required_path_suffix("Bad request: Missing policy Name")?;
    let policy = find_policy_by_name(&view, &name).ok_or_else(policy_not_found_error)?;
    index.json_response(&call, &PolicyJson::new(&policy))
}

/// Builds the 404 error for an unknown policy, like newer Consul versions. Consul 1.8 responds with
/// 403, which clients mistake for a missing permission.
fn policy_not_found_error() -> ApiError {
    ApiError::NotFound("ACL not found".to_owned())
}

pub(super) async fn create_policy(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    if is_secondary_datacenter(&api) {
        return ReplicatedAclKind::Policy.forward_write_to_primary(&api, &call, body).await;
    }
    let input = read_policy_input(body).await?;
    reject_client_supplied_id("policy", &input.id)?;
    store_policy(&api, &call, generate_uuid(), input).await
}

pub(super) async fn update_policy(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let path = call.path_suffix()?;
    if path.is_empty() {
        return create_policy(api, call, body).await;
    }
    let id = parse_acl_id("policy", &path)?;
    if ReplicatedAclKind::Policy.is_owned_by_primary(&api, &id) {
        return ReplicatedAclKind::Policy.forward_write_to_primary(&api, &call, body).await;
    }
    let input = read_policy_input(body).await?;
    require_body_id_matches_path("Policy", &input.id, &id)?;
    let existing = find_policy(&api.services.reader.load(), &id);
    let existing = existing.ok_or_else(|| ApiError::Refused(format!("cannot find policy {id}")))?;
    if let Some(name) = builtin_policy_name(&existing) {
        let text = format!("Changing the Rules for the builtin {name} policy is not permitted");
        return Err(ApiError::Refused(text));
    }
    store_policy(&api, &call, id, input).await
}

pub(super) async fn delete_policy(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let id = parse_acl_id("policy", &call.required_path_suffix("Bad request: Missing policy ID")?)?;
    let existing = find_policy(&api.services.reader.load(), &id);
    if let Some(name) = existing.as_deref().and_then(builtin_policy_name) {
        let text = format!("Delete operation not permitted on the builtin {name} policy");
        return Err(ApiError::Refused(text));
    }
    if ReplicatedAclKind::Policy.is_owned_by_primary(&api, &id) {
        return ReplicatedAclKind::Policy.forward_delete_to_primary(&api, &call, id).await;
    }
    api.propose_unconditional(&call, Command::AclPolicyDelete(AclDelete { id })).await?;
    json(call.pretty, &true)
}

/// Returns the name of a built-in policy, or `None` for a policy that clients may change.
fn builtin_policy_name(policy: &AclPolicy) -> Option<&str> {
    (policy.is_global_management() || policy.is_global_read_only()).then_some(policy.name.as_str())
}

/// Validates and stores a policy, and responds with the stored version.
async fn store_policy(
    api: &Api,
    call: &ApiCall,
    id: UuidText,
    input: PolicyInput,
) -> Result<Response, ApiError> {
    let PolicyInput { name, description, rules: text, datacenters, .. } = input;
    validate_policy_name(&name)?;
    if name.to_lowercase().starts_with("builtin/") {
        let text = "Invalid Policy: invalid Name. Names cannot be prefixed with 'builtin/'";
        return Err(ApiError::refused(text));
    }
    let policy = AclPolicy {
        id: id.clone(),
        name,
        description,
        rules: parse_acl_rules(&text).map_err(ApiError::Refused)?,
        text,
        datacenters,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    api.propose_unconditional(call, Command::AclPolicySet(Box::new(policy))).await?;
    let stored = api.services.reader.load().acl_policy(&id).ok_or_else(policy_not_found_error)?;
    json(call.pretty, &PolicyJson::new(&stored))
}
