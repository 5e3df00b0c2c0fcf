//! `/v1/acl/policy…`: rules that tokens share.

use axum::body::Body;
use axum::response::Response;
use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;
use lictor_config::parse_acl_rules;
use lictor_state::acl::stored::AclPolicy;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::AclDelete;

use crate::Api;
use crate::answer::json;
use crate::endpoint::acl::links::{check_name, check_no_id, check_same_id, new_id, parse_id};
use crate::endpoint::acl::primary::{Replicated, is_secondary};
use crate::endpoint::acl::{permit_write, read_acl};
use crate::fault::Fault;
use crate::json::acl::PolicyJson;
use crate::json::acl::stated::{StatedPolicy, read_policy};
use crate::request::call::Call;

pub(super) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let policies = view.acl_policies();
    let shown: Vec<_> = policies.iter().map(|policy| PolicyJson::of_list(policy)).collect();
    index.answer(&call, &shown)
}

pub(super) async fn one(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let id = call.named("Bad request: Missing policy ID")?;
    let policy = view.acl_policy(&parse_id("policy", &id)?).ok_or_else(unknown)?;
    index.answer(&call, &PolicyJson::new(&policy))
}

pub(super) async fn named(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let name = call.named("Bad request: Missing policy Name")?;
    let policy = view.acl_policy_by_name(&name).ok_or_else(unknown)?;
    index.answer(&call, &PolicyJson::new(&policy))
}

/// Newer versions of Consul say so; 1.8 refuses, which clients take for a token that may not read.
fn unknown() -> Fault {
    Fault::NotFound("ACL not found".to_owned())
}

pub(super) async fn create(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    if is_secondary(&api) {
        return Replicated::Policy.put(&api, &call, body).await;
    }
    let stated = read_policy(body).await?;
    check_no_id("policy", &stated.id)?;
    store(&api, &call, new_id()?, stated).await
}

pub(super) async fn put(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let path = call.rest()?;
    if path.is_empty() {
        return create(api, call, body).await;
    }
    let id = parse_id("policy", &path)?;
    if Replicated::Policy.is_of_primary(&api, &id) {
        return Replicated::Policy.put(&api, &call, body).await;
    }
    let stated = read_policy(body).await?;
    check_same_id("Policy", &stated.id, &id)?;
    let view = api.services.reader.load_full();
    let missing = || Fault::Refused(format!("cannot find policy {id}"));
    if view.acl_policy(&id).ok_or_else(missing)?.is_global_management() {
        let text = "Changing the Rules for the builtin global-management policy is not permitted";
        return Err(Fault::Refused(text.to_owned()));
    }
    drop(view);
    store(&api, &call, id, stated).await
}

pub(super) async fn delete(api: Api, call: Call) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let id = parse_id("policy", &call.named("Bad request: Missing policy ID")?)?;
    if AclPolicy::global_management().id == id {
        let text = "Delete operation not permitted on the builtin global-management policy";
        return Err(Fault::Refused(text.to_owned()));
    }
    if Replicated::Policy.is_of_primary(&api, &id) {
        return Replicated::Policy.delete(&api, &call, id).await;
    }
    api.change(&call, Command::AclPolicyDelete(AclDelete { id })).await?;
    json(call.pretty, &true)
}

/// Stores a policy, and shows it as it was stored.
async fn store(
    api: &Api,
    call: &Call,
    id: UuidText,
    stated: StatedPolicy,
) -> Result<Response, Fault> {
    let StatedPolicy { name, description, rules: text, datacenters, .. } = stated;
    check_name("Policy", &name)?;
    let policy = AclPolicy {
        id: id.clone(),
        name,
        description,
        rules: parse_acl_rules(&text).map_err(Fault::Refused)?,
        text,
        datacenters,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    api.change(call, Command::AclPolicySet(Box::new(policy))).await?;
    let stored = api.services.reader.load().acl_policy(&id).ok_or_else(unknown)?;
    json(call.pretty, &PolicyJson::new(&stored))
}
