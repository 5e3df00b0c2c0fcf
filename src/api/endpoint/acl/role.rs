//! `/v1/acl/role…`: policies and identities that tokens share.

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
use crate::answer::{json, not_found};
use crate::endpoint::acl::links::{
    check_identities, check_name, check_no_id, check_same_id, new_id, parse_id, policies,
};
use crate::endpoint::acl::primary::{Replicated, await_replication, is_secondary};
use crate::endpoint::acl::{permit_write, read_acl};
use crate::fault::Fault;
use crate::json::acl::RoleJson;
use crate::json::acl::stated::{StatedRole, read_role};
use crate::request::call::Call;

pub(super) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let policy = call.params.stated("policy");
    let has_policy = |role: &&std::sync::Arc<AclRole>| {
        policy.is_none_or(|policy| role.policies.iter().any(|id| id.eq_str(policy)))
    };
    let shown: Vec<_> =
        view.acl_roles().filter(has_policy).map(|role| RoleJson::new(&view, role)).collect();
    index.answer(&call, &shown)
}

pub(super) async fn one(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let id = call.named("Bad request: Missing role ID")?;
    match view.acl_role(&parse_id("role", &id)?) {
        Some(role) => index.answer(&call, &RoleJson::new(&view, role)),
        None => Ok(not_found(HeaderMap::new())),
    }
}

pub(super) async fn named(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let name = call.named("Bad request: Missing role Name")?;
    match view.acl_role_by_name(&name) {
        Some(role) => index.answer(&call, &RoleJson::new(&view, role)),
        None => Ok(not_found(HeaderMap::new())),
    }
}

pub(super) async fn create(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    if is_secondary(&api) {
        return Replicated::Role.put(&api, &call, body).await;
    }
    let stated = read_role(body).await?;
    check_no_id("role", &stated.id)?;
    store(&api, &call, new_id()?, stated).await
}

pub(super) async fn put(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let path = call.rest()?;
    if path.is_empty() {
        return create(api, call, body).await;
    }
    let id = parse_id("role", &path)?;
    if Replicated::Role.is_of_primary(&api, &id) {
        return Replicated::Role.put(&api, &call, body).await;
    }
    let stated = read_role(body).await?;
    check_same_id("Role", &stated.id, &id)?;
    if api.services.reader.load().acl_role(&id).is_none() {
        return Err(Fault::Refused(format!("cannot find role {id}")));
    }
    store(&api, &call, id, stated).await
}

pub(super) async fn delete(api: Api, call: Call) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let id = parse_id("role", &call.named("Bad request: Missing role ID")?)?;
    if Replicated::Role.is_of_primary(&api, &id) {
        return Replicated::Role.delete(&api, &call, id).await;
    }
    api.change(&call, Command::AclRoleDelete(AclDelete { id })).await?;
    json(call.pretty, &true)
}

/// Stores a role, and shows it as it was stored.
async fn store(
    api: &Api,
    call: &Call,
    id: UuidText,
    stated: StatedRole,
) -> Result<Response, Fault> {
    let StatedRole { name, description, policies: links, identities, .. } = stated;
    check_name("Role", &name)?;
    check_identities(&identities, "role")?;
    await_replication(api, |view| policies(view, &links).is_ok()).await;
    let role = AclRole {
        id: id.clone(),
        name,
        description,
        policies: policies(&api.services.reader.load(), &links)?,
        identities,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    api.change(call, Command::AclRoleSet(Box::new(role))).await?;
    let view = api.services.reader.load_full();
    let stored = view.acl_role(&id).ok_or(TokenError::Unknown)?;
    json(call.pretty, &RoleJson::new(&view, stored))
}
