//! Registers an agent's kind of service definition on a node without an agent.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::Uri;
use axum::response::Response;
use lictor_base::model::check::ExternalCheckDefinition;
use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::external::{EXTERNAL_NODE_META_KEY, NotChecked, RESERVED_NODE_META_KEY};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::report::audit::AuditKind;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, NodeAttributes, Registration,
};
use lictor_state::catalog::state::NodeEntry;
use lictor_state::cluster::ReadConsistency;

use crate::Api;
use crate::error::ApiError;
use crate::request::audit::AuditedAction;
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::json_response_without_index;
use crate::router::{Routes, put};

pub(crate) fn routes() -> Routes {
    let change = AuditedAction::proposed(AuditKind::Registration, "change an external service");
    Routes::default().route(
        "/v1/catalog/external/",
        put(register).audit(change).delete(deregister).audit(change),
    )
}

async fn register(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    let body = read_json_body_bytes(body).await?;
    let (node, entry) = load_node(&api, &call).await?;
    let definition = lictor_config::service_from_json(&body)
        .map_err(|error| ApiError::Invalid(error.to_string()))?;
    call.acl
        .can_write_service(&definition.name)
        .or_deny("service:write", definition.name.as_str())?;
    let stored = entry.iter().flat_map(|entry| entry.checks.values());
    let stored: Vec<_> = stored
        .filter(|it| {
            it.definition.is_some() && it.service.as_ref().is_some_and(|it| it.id == definition.id)
        })
        .collect();
    // A new check takes an instance neither out of DNS nor into it before its first result.
    let exists = entry.as_ref().is_some_and(|it| it.services.contains_key(&definition.id));
    let current = exists.then(|| HealthStatus::worst(stored.iter().map(|it| it.status)));
    let mut checks = Vec::new();
    for check in &definition.checks {
        let mut registration = build_check(&api, check)?;
        let same = stored.iter().find(|it| it.id == check.id);
        let status = same.map(|it| it.status).or(check.initial_status).or(current);
        registration.status = status.unwrap_or(HealthStatus::Critical);
        let unchanged = same.filter(|it| it.definition == registration.definition);
        registration.output.extend(unchanged.map(|it| it.output.as_str()));
        if entry
            .as_ref()
            .and_then(|it| it.checks.get(&check.id))
            .is_some_and(|it| it.service.as_ref().is_none_or(|it| it.id != definition.id))
        {
            return Err(ApiError::Invalid(format!(
                "the node has another check with the ID `{}`",
                check.id
            )));
        }
        checks.push(registration);
    }
    let node_info = Some(build_node(entry.as_ref(), &definition)?);
    let registration = Registration {
        node: node.clone(),
        node_info,
        service: Some(definition.to_service()),
        checks,
    };
    api.propose(&call, Command::Register(Box::new(registration))).await?;
    for check in stored {
        if definition.checks.iter().all(|it| it.id != check.id) {
            let target = DeregistrationTarget::Check(check.id.clone());
            api.propose(&call, Command::Deregister(Deregistration { node: node.clone(), target }))
                .await?;
        }
    }
    json_response_without_index(&call, &true)
}

/// Removes the instance `?service`, and an external node together with its last instance.
async fn deregister(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (node, entry) = load_node(&api, &call).await?;
    let text = call.params.first_value("service").unwrap_or_default();
    let found =
        ServiceId::new(text).ok().zip(entry).filter(|(id, it)| it.services.contains_key(id));
    let (id, entry) = found
        .ok_or_else(|| ApiError::NotFound(format!("Unknown service ID {text:?} on node {node}")))?;
    let is_last = entry.has_last_external_instance();
    let target =
        if is_last { DeregistrationTarget::Node } else { DeregistrationTarget::Service(id) };
    api.propose(&call, Command::Deregister(Deregistration { node, target })).await?;
    json_response_without_index(&call, &true)
}

/// Returns the node that the path names. Fails if an agent or Kubernetes manages that node, because
/// it would undo the change.
async fn load_node(api: &Api, call: &ApiCall) -> Result<(NodeName, Option<NodeEntry>), ApiError> {
    call.require_local_datacenter(&api.options)?;
    let node = NodeName::new(&call.required_path_suffix("Missing node name")?);
    let node = node.map_err(|error| ApiError::Invalid(format!("Invalid node name: {error}")))?;
    call.acl.can_write_node(&node).or_deny("node:write", node.as_str())?;
    api.services.proposer.read_barrier(ReadConsistency::Lease).await?;
    let entry = api.services.reader.load().node(node.folded()).map(|it| NodeEntry::clone(it));
    let members = api.services.backend.members();
    if entry.as_ref().is_some_and(|it| it.serf_health().is_some())
        || (entry.as_ref().is_none_or(|it| !it.is_reserved())
            && members.iter().any(|it| it.name == node && it.status != MemberStatus::Left))
    {
        return Err(ApiError::Invalid(format!(
            "node {node} has an agent; run the command there, without `-node`"
        )));
    }
    if entry.as_ref().is_some_and(NodeEntry::is_kubernetes_cluster) {
        return Err(ApiError::Invalid(format!(
            "node {node} is a Kubernetes cluster; choose another name"
        )));
    }
    Ok((node, entry))
}

fn build_node(
    entry: Option<&NodeEntry>,
    service: &ServiceDefinition,
) -> Result<NodeAttributes, ApiError> {
    let stored = entry.map(|it| &it.node);
    // A node with a single instance moves with it.
    let is_shared = entry.is_some_and(|it| !it.services.keys().eq([&service.id]));
    let address = match stored {
        Some(node) if is_shared || service.address.is_none() => Some(node.address.clone()),
        _ => service.address.clone(),
    };
    let reservation = || [(RESERVED_NODE_META_KEY.to_owned(), "true".to_owned())].into();
    let mut meta = stored.map_or_else(reservation, |it| it.meta.clone());
    meta.insert(EXTERNAL_NODE_META_KEY.to_owned(), "true".to_owned());
    Ok(NodeAttributes {
        id: stored.map_or_default(|it| it.id.clone()),
        address: address
            .ok_or_else(|| ApiError::invalid("a service on a new node needs an address"))?,
        tagged_addresses: stored.map_or_else(BTreeMap::new, |it| it.tagged_addresses.clone()),
        meta,
        locality: stored.and_then(|it| it.locality.clone()),
    })
}

/// Refuses a check that nothing would run as defined.
fn build_check(api: &Api, check: &CheckDefinition) -> Result<CheckRegistration, ApiError> {
    let refuse = |reason: NotChecked| {
        ApiError::Invalid(format!("nothing would run the check `{}`: {reason}", check.id))
    };
    let mut definition = ExternalCheckDefinition::from_probe(&check.probe)
        .ok_or_else(|| refuse(NotChecked::Unsupported))?;
    if 1 < check.success_before_passing.max(check.failures_before_critical) {
        return Err(ApiError::Invalid(format!(
            "the check `{}` cannot have its own thresholds: set them in `external_checks` on the servers",
            check.id
        )));
    }
    if !api.services.reader.load().has_external_monitor() {
        let networks = api.services.backend.dns_settings().external_check_networks;
        if networks.is_empty() {
            return Err(refuse(NotChecked::Disabled));
        }
        // The addresses of a host name are known only when the check runs.
        let target = definition.network_target().unwrap_or_default();
        let uri = target.parse().or_else(|_| format!("grpc://{target}").parse::<Uri>()).ok();
        let ip = uri.and_then(|it| it.host()?.trim_matches(['[', ']']).parse().ok());
        if ip.is_some_and(|ip| !networks.allows(ip)) {
            return Err(refuse(NotChecked::Forbidden));
        }
    }
    definition.deregister_after = check.deregister_after.unwrap_or_default();
    Ok(CheckRegistration {
        name: check.name.clone(),
        notes: check.notes.clone(),
        service_id: check.service_id.clone(),
        kind: check.probe.kind().to_owned(),
        definition: Some(Box::new(definition)),
        ..CheckRegistration::new(check.id.clone(), HealthStatus::Critical)
    })
}
