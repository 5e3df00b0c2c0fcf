//! Handles `/v1/acl/templated-polic…`, which lists and previews the policy templates that tokens
//! and roles can use.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::response::Response;
use lictor_state::acl::PolicyTemplate;
use lictor_state::acl::stored::{AclIdentities, TemplatedPolicy};

use crate::Api;
use crate::endpoint::acl::links::validate_identities;
use crate::endpoint::acl::require_acl_read;
use crate::error::ApiError;
use crate::json::acl::input::read_template_name_variable;
use crate::json::acl::{PolicyJson, PolicyTemplateJson, policy_for_display};
use crate::request::call::ApiCall;
use crate::response::json;

pub(super) async fn list_policy_templates(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_read(&api, &call)?;
    let templates =
        PolicyTemplate::ALL.map(|template| (template.name(), PolicyTemplateJson::new(template)));
    json(call.pretty, &BTreeMap::from(templates))
}

pub(super) async fn get_policy_template(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_read(&api, &call)?;
    json(call.pretty, &PolicyTemplateJson::new(template_from_path(&call)?))
}

/// Renders a policy template with the name in the request body and returns the resulting policy.
pub(super) async fn preview_policy_template(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_read(&api, &call)?;
    let template = template_from_path(&call)?;
    let name = read_template_name_variable(body).await?;
    let template = template.name().to_owned();
    let templated = vec![TemplatedPolicy { template, name, datacenters: Vec::new() }];
    let identities = AclIdentities { templated, ..AclIdentities::default() };
    validate_identities(&identities, "preview")?;
    let policy = identities.generate_policies().next().map(|policy| policy_for_display(&policy));
    json(call.pretty, &policy.as_ref().map(PolicyJson::new))
}

fn template_from_path(call: &ApiCall) -> Result<PolicyTemplate, ApiError> {
    let name = call.required_path_suffix("Bad request: Missing templated policy Name")?;
    let unknown = || ApiError::Invalid(format!("Invalid templated policy Name: {name}"));
    PolicyTemplate::from_name_or_id(&name).ok_or_else(unknown)
}
