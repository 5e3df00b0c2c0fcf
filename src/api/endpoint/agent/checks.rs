//! `/v1/agent/checks`, `/v1/agent/check/*`: the checks that this agent states, and the word of TTL checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;

use crate::Api;
use crate::answer::{self, empty};
use crate::fault::Fault;
use crate::json::check::CheckJson;
use crate::json::object::{Object, parse};
use crate::request::body::read_json;
use crate::request::call::Call;
use crate::request::filter::Shape;
use crate::request::vet::{vet_check, vet_check_change};
use lictor_agent::{AgentError, LocalCheck};

/// All checks by id.
pub(crate) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    let filter = call.filter(Shape::CHECK)?;
    let local = api.services.agent.local();
    let node = api.options.node.as_str();
    let stays = |check: &&Arc<LocalCheck>| {
        let service = check.definition.service_id.as_ref().and_then(|id| local.services.get(id));
        match service {
            Some(service) => call.shows_service(&service.definition.name),
            None => call.shows_node(&api.options.node),
        }
    };
    let checks = local.checks.values().filter(stays);
    let kept = filter.keep(checks.map(|check| CheckJson::local(check, &local, node)))?;
    let by_id: BTreeMap<&str, &CheckJson<'_>> =
        kept.iter().map(|check| (check.check_id, check)).collect();
    answer::list(&call, &by_id)
}

pub(crate) async fn register(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    let body = read_json(body).await?;
    let decoded = lictor_config::check_from_json(&body);
    let definition = decoded.map_err(|fault| Fault::Invalid(fault.to_string()))?;
    let node = &api.options.node;
    vet_check(&call.acl, &api.services.agent.local(), node, &definition)?;
    api.services.agent.register_check(definition).await?;
    Ok(empty())
}

/// States a check no more. One that is not there is gone already, as in Consul up to 1.10.
pub(crate) async fn deregister(api: Api, call: Call) -> Result<Response, Fault> {
    let text = call.rest()?;
    if text.is_empty() {
        return Err(Fault::Refused("CheckID missing".to_owned()));
    }
    let Ok(id) = CheckId::new(&text) else { return Ok(empty()) };
    vet_check_change(&call.acl, &api.services.agent.local(), &api.options.node, &id)?;
    match api.services.agent.deregister_check(&id).await {
        Ok(()) | Err(AgentError::UnknownCheck(_)) => Ok(empty()),
        Err(fault) => Err(Fault::Agent(fault)),
    }
}

/// Says that a TTL check passes.
pub(crate) async fn pass(api: Api, call: Call) -> Result<Response, Fault> {
    note(&api, &call, HealthStatus::Passing).await
}

/// Says that a TTL check warns.
pub(crate) async fn warn(api: Api, call: Call) -> Result<Response, Fault> {
    note(&api, &call, HealthStatus::Warning).await
}

/// Says that a TTL check is critical.
pub(crate) async fn fail(api: Api, call: Call) -> Result<Response, Fault> {
    note(&api, &call, HealthStatus::Critical).await
}

/// Says what a TTL check is, with an output of any length.
pub(crate) async fn update(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    let id = call.rest()?;
    let body = read_json(body).await?;
    let value = parse(&body)?;
    let root = Object::root(&value, "checkUpdate")?.only(&["Status", "Output"])?;
    let word = root.text("Status")?;
    let invalid = || Fault::Invalid(format!("Invalid check status: '{word}'"));
    let status = HealthStatus::parse(word).ok_or_else(invalid)?;
    speak(&api, &call, &id, status, root.text("Output")?).await
}

async fn note(api: &Api, call: &Call, status: HealthStatus) -> Result<Response, Fault> {
    let note = call.params.first("note").unwrap_or_default();
    speak(api, call, &call.rest()?, status, note).await
}

async fn speak(
    api: &Api,
    call: &Call,
    id: &str,
    status: HealthStatus,
    output: &str,
) -> Result<Response, Fault> {
    // A check that is not there has no TTL either: that is what Consul says of it.
    let no_ttl = || Fault::Agent(AgentError::NotTtl(id.to_owned()));
    let parsed = CheckId::new(id).map_err(|_| no_ttl())?;
    vet_check_change(&call.acl, &api.services.agent.local(), &api.options.node, &parsed)?;
    match api.services.agent.update_ttl(&parsed, status, output.to_owned()).await {
        Ok(()) => Ok(empty()),
        Err(AgentError::UnknownCheck(_)) => Err(no_ttl()),
        Err(fault) => Err(Fault::Agent(fault)),
    }
}
