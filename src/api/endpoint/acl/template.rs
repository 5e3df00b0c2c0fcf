//! `/v1/acl/templated-polic…`: the templates that tokens and roles may have policies from.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::response::Response;
use lictor_state::acl::PolicyTemplate;
use lictor_state::acl::stored::{AclIdentities, AclPolicy, TemplatedPolicy};

use crate::Api;
use crate::answer::json;
use crate::endpoint::acl::links::check_identities;
use crate::endpoint::acl::permit_read;
use crate::fault::Fault;
use crate::json::acl::stated::read_variables;
use crate::json::acl::{PolicyJson, TemplateJson, rules_text};
use crate::request::call::Call;

pub(super) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    permit_read(&api, &call)?;
    let templates = PolicyTemplate::ALL.map(|one| (one.name(), TemplateJson::new(one)));
    json(call.pretty, &BTreeMap::from(templates))
}

pub(super) async fn named(api: Api, call: Call) -> Result<Response, Fault> {
    permit_read(&api, &call)?;
    json(call.pretty, &TemplateJson::new(find(&call)?))
}

/// The policy that a template makes for a name.
pub(super) async fn preview(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_read(&api, &call)?;
    let template = find(&call)?;
    let name = read_variables(body).await?;
    let template = template.name().to_owned();
    let templated = vec![TemplatedPolicy { template, name, datacenters: Vec::new() }];
    let identities = AclIdentities { templated, ..AclIdentities::default() };
    check_identities(&identities, "preview")?;
    let policies = identities.policies().map(|policy| AclPolicy {
        name: format!("synthetic-policy-{}", policy.name.trim_start_matches("builtin/")),
        text: rules_text(&policy.rules),
        ..AclPolicy::clone(&policy)
    });
    let policies: Vec<AclPolicy> = policies.collect();
    json(call.pretty, &policies.first().map(PolicyJson::new))
}

fn find(call: &Call) -> Result<PolicyTemplate, Fault> {
    let name = call.named("Bad request: Missing templated policy Name")?;
    let unknown = || Fault::Invalid(format!("Invalid templated policy Name: {name}"));
    PolicyTemplate::from_name_or_id(&name).ok_or_else(unknown)
}
