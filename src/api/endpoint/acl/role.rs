//! Handles `/v1/acl/role…`. A role is a named set of policies and identities that tokens can share.

use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::TokenError;
use lictor_state::acl::stored::AclRole;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::AclDelete;

use crate::Api;
use crate::endpoint::acl::links::{
    generate_uuid, parse_acl_id, reject_client_supplied_id, require_body_id_matches_path,
    resolve_policy_links, store_linked_builtin_policy, validate_acl_name, validate_identities,
};
use crate::endpoint::acl::primary::{
    ReplicatedAclKind, is_secondary_datacenter, wait_for_acl_replication,
};
use crate::endpoint::acl::{authorize_and_read_acls, require_acl_write, respond_with_acl_list};
use crate::error::ApiError;
use crate::json::acl::RoleJson;
use crate::json::acl::input::{RoleInput, read_role_input};
use crate::read::scan::SharedCall;
use crate::request::call::ApiCall;
use crate::response::{json, not_found_response};

pub(super) async fn list_roles(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    respond_with_acl_list(&api, &call, |view| {
        let policy = call.params.non_empty_value("policy");
        let has_policy = |role: &&std::sync::Arc<AclRole>| {
            policy.is_none_or(|policy| role.policies.iter().any(|id| id.eq_str(policy)))
        };
        let items: Vec<_> =
            view.acl_roles().filter(has_policy).map(|role| RoleJson::new(view, role)).collect();
        call.serialize_body(&items)
    })
    .await
}

pub(super) async fn get_role(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (view, index) = authorize_and_read_acls(&api, &call).await?;
    let id = call.required_path_suffix("Bad request: Missing role ID")?;
    match view.acl_role(&parse_acl_id("role", &id)?) {
        Some(role) => index.json_response(&call, &RoleJson::new(&view, role)),
        None => Ok(not_found_response(HeaderMap::new())),
    }
}

pub(super) async fn get_role_by_name(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (view, index) = authorize_and_read_acls(&api, &call).await?;
    let name = call.required_path_suffix("Bad request: Missing role Name")?;
    match view.acl_role_by_name(&name) {
        Some(role) => index.json_response(&call, &RoleJson::new(&view, role)),
        None => Ok(not_found_response(HeaderMap::new())),
    }
}

pub(super) async fn create_role(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    if is_secondary_datacenter(&api) {
        return ReplicatedAclKind::Role.forward_write_to_primary(&api, &call, body).await;
    }
    let input = read_role_input(body).await?;
    reject_client_supplied_id("role", &input.id)?;
    store_role(&api, &call, generate_uuid(), input).await
}

pub(super) async fn update_role(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let path = call.path_suffix()?;
    if path.is_empty() {
        return create_role(api, call, body).await;
    }
    let id = parse_acl_id("role", &path)?;
    if ReplicatedAclKind::Role.is_owned_by_primary(&api, &id) {
        return ReplicatedAclKind::Role.forward_write_to_primary(&api, &call, body).await;
    }
    let input = read_role_input(body).await?;
    require_body_id_matches_path("Role", &input.id, &id)?;
    if api.services.reader.load().acl_role(&id).is_none() {
        return Err(ApiError::Refused(format!("cannot find role {id}")));
    }
    store_role(&api, &call, id, input).await
}

pub(super) async fn delete_role(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let id = parse_acl_id("role", &call.required_path_suffix("Bad request: Missing role ID")?)?;
    if ReplicatedAclKind::Role.is_owned_by_primary(&api, &id) {
        return ReplicatedAclKind::Role.forward_delete_to_primary(&api, &call, id).await;
    }
    api.propose_unconditional(&call, Command::AclRoleDelete(AclDelete { id })).await?;
    json(call.pretty, &true)
}

/// Validates and stores a role, and responds with the stored version.
async fn store_role(
    api: &Api,
    call: &ApiCall,
    id: UuidText,
    input: RoleInput,
) -> Result<Response, ApiError> {
    let RoleInput { name, description, policies: links, identities, .. } = input;
    validate_acl_name("Role", &name)?;
    validate_identities(&identities, "role")?;
    wait_for_acl_replication(api, |view| resolve_policy_links(view, &links).is_ok()).await;
    let role = AclRole {
        id: id.clone(),
        name,
        description,
        policies: resolve_policy_links(&api.services.reader.load(), &links)?,
        identities,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    store_linked_builtin_policy(api, &role.policies).await?;
    api.propose_unconditional(call, Command::AclRoleSet(Box::new(role))).await?;
    let view = api.services.reader.load_full();
    let stored = view.acl_role(&id).ok_or(TokenError::Unknown)?;
    json(call.pretty, &RoleJson::new(&view, stored))
}
