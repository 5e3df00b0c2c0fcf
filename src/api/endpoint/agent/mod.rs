//! Handles `/v1/agent/*`, which reports the local agent's state and controls the agent.

pub(crate) mod services;

pub(crate) mod checks;

pub(crate) mod health;

pub(crate) mod monitor;

mod recent_changes;

mod tasks;

use axum::response::Response;
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::node::Meta;
use lictor_base::model::report::audit::AuditKind;
use lictor_base::model::version::{BUILD_REVISION, CONSUL_VERSION};
use lictor_base::util::redact::redact;
use lictor_state::catalog::View;

use crate::endpoint::maintenance::parse_rerun_wait;
use crate::error::ApiError;
use crate::json::agent::{AgentSelfConfigJson, AgentSelfJson, MemberJson, VersionJson, XdsJson};
use crate::json::coordinate::CoordinateJson;
use crate::request::audit::{AuditedAction, AuditedTarget};
use crate::request::call::{ApiCall, parse_bool};
use crate::request::filter::FilterSchema;
use crate::request::guard::PermissionExt as _;
use crate::response::{empty_ok_response, json, json_response_without_index};
use crate::router::{Routes, get, put};
use crate::{Api, OutlineSource, ReloadReport};

pub(crate) fn routes() -> Routes {
    let maintenance = AuditedAction::proposed(AuditKind::Maintenance, "change maintenance");
    let registration = |name| AuditedAction::proposed(AuditKind::Registration, name);
    let membership = |name| AuditedAction::direct(AuditKind::Server, name);
    let join = membership("join").with_target(AuditedTarget::PathSuffix);
    let forced_leave = membership("force-leave").with_target(AuditedTarget::PathSuffix);
    Routes::default()
        .route("/v1/agent/self", get(get_agent_self))
        .route("/v1/agent/members", get(list_members))
        .route("/v1/agent/maintenance", put(set_node_maintenance).audit(maintenance))
        .route("/v1/agent/reload", put(reload_config))
        .route("/v1/agent/reload-count", get(get_reload_count))
        .route("/v1/agent/outline", get(get_config_summary))
        .route("/v1/agent/leave", put(leave_cluster).audit(membership("leave the cluster")))
        .route("/v1/agent/host", get(get_host_info))
        .route("/v1/agent/tasks", get(tasks::list_tasks))
        .route("/v1/agent/history", get(recent_changes::get_recent_changes))
        .route("/v1/agent/version", get(get_version))
        .route("/v1/agent/monitor", get(monitor::stream_logs))
        .route("/v1/agent/join/", put(join_cluster).audit(join))
        .route("/v1/agent/force-leave/", put(force_leave).audit(forced_leave))
        .route(
            "/v1/agent/start-over",
            put(abandon_previous_cluster).audit(membership("start over")),
        )
        .route("/v1/agent/services", get(services::list_local_services))
        .route(
            "/v1/agent/service/register",
            put(services::register_service).audit(registration("register an instance")),
        )
        .route(
            "/v1/agent/service/deregister/",
            put(services::deregister_service).audit(registration("deregister an instance")),
        )
        .route(
            "/v1/agent/service/maintenance/",
            put(services::set_service_maintenance).audit(maintenance),
        )
        .route("/v1/agent/service/", get(services::get_local_service))
        .route("/v1/agent/checks", get(checks::list_local_checks))
        .route(
            "/v1/agent/check/register",
            put(checks::register_check).audit(registration("register a check")),
        )
        .route(
            "/v1/agent/check/deregister/",
            put(checks::deregister_check).audit(registration("deregister a check")),
        )
        .route("/v1/agent/check/pass/", put(checks::pass_ttl_check))
        .route("/v1/agent/check/warn/", put(checks::warn_ttl_check))
        .route("/v1/agent/check/fail/", put(checks::fail_ttl_check))
        .route("/v1/agent/check/update/", put(checks::update_ttl_check))
        .route("/v1/agent/health/service/name/", get(health::get_health_by_name))
        .route("/v1/agent/health/service/id/", get(health::get_health_by_id))
}

/// Returns this agent's configuration, gossip member entry and statistics.
async fn get_agent_self(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let options = &api.options;
    call.acl.can_read_agent(&options.node).or_deny("agent:read", options.node.as_str())?;
    let backend = &api.services.backend;
    let view = api.services.reader.load_full();
    let no_meta = Meta::new();
    let members = backend.members();
    let member = members.iter().find(|member| member.name == options.node);
    let output = AgentSelfJson {
        config: AgentSelfConfigJson {
            datacenter: options.datacenter.folded(),
            node_name: options.node.as_str(),
            node_id: &options.node_id,
            revision: BUILD_REVISION,
            server: options.is_server,
            version: CONSUL_VERSION,
        },
        debug_config: backend.debug_config(),
        coord: options
            .coordinates_enabled
            .then(|| CoordinateJson::new(&own_coordinate(&api, &view))),
        member: member.map(MemberJson::new),
        stats: backend.stats(&call.acl),
        xds: XdsJson::default(),
        meta: view.node(options.node.folded()).map_or(&no_meta, |entry| &entry.node.meta),
    };
    json(call.pretty, &output)
}

/// Returns this node's stored network coordinate, or the origin if none is stored yet. A client agent
/// caches no coordinates, so it returns the measured one.
fn own_coordinate(api: &Api, view: &View) -> Coordinate {
    if !api.options.is_server {
        return api.services.backend.coordinate();
    }
    let coordinates = view.node_coordinates(api.options.node.folded());
    let coordinate = coordinates.and_then(|coordinates| coordinates.segments.get(""));
    coordinate.copied().unwrap_or_else(Coordinate::origin)
}

async fn get_host_info(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_operator().or_deny("operator:read", "")?;
    json(call.pretty, &api.services.backend.host_info())
}

async fn get_version(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_agent(&api.options.node).or_deny("agent:read", api.options.node.as_str())?;
    json(call.pretty, &VersionJson::current())
}

/// Lists the members of the LAN gossip pool, or of the WAN pool with `?wan`.
async fn list_members(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    if call.params.non_empty_value("segment").is_some_and(|segment| segment != "_all") {
        let message = "Network segments are not supported in this version of lictor";
        return Err(ApiError::refused(message));
    }
    let filter = call.parse_filter(FilterSchema::MEMBER)?;
    let backend = &api.services.backend;
    // As in Consul, this endpoint ignores a bare `?wan`. The parameter needs a value, as in
    // `?wan=1`.
    let is_wan = call.params.non_empty_value("wan").is_some();
    let members = if is_wan { backend.wan_members().into() } else { backend.members() };
    let output = members.iter().filter(|member| call.can_see_node(&member.name));
    json_response_without_index(&call, &filter.retain_matching(output.map(MemberJson::new))?)
}

/// Enables or disables maintenance mode, which excludes the whole node from service discovery.
async fn set_node_maintenance(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let reason = maintenance_reason_if_enabling(&call)?;
    api.services
        .agent
        .on_behalf_of(&call.principal, &call.acl)
        .with_rerun_wait(parse_rerun_wait(&call)?)
        .set_node_maintenance(reason)
        .await?;
    Ok(empty_ok_response())
}

/// Reloads the configuration. With `?changes`, returns what was applied and what needs a restart.
/// With `?warnings`, returns an object that also has the warnings about the files.
async fn reload_config(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_deny("agent:write", api.options.node.as_str())?;
    let report =
        if call.bool_param("changes")? { ReloadReport::Changes } else { ReloadReport::Nothing };
    let wants_warnings = call.bool_param("warnings")?;
    let outcome = api.services.backend.reload_config(report).await.map_err(ApiError::Refused)?;
    match report {
        _ if wants_warnings => json(call.pretty, &outcome),
        ReloadReport::Nothing => Ok(empty_ok_response()),
        ReloadReport::Changes => json(call.pretty, &outcome.changes),
    }
}

/// Lets the sender of a SIGHUP find out whether its reload was accepted. It needs no permission.
async fn get_reload_count(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    json(call.pretty, &api.services.backend.reload_count())
}

/// Returns a summary of the running configuration, without secrets. With `?next`, previews a reload
/// by summarizing the configuration files on disk instead.
///
/// The preview is deliberately not a dry-run parameter of `/v1/agent/reload`: an older agent would
/// ignore that parameter and actually reload.
async fn get_config_summary(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_deny("agent:write", api.options.node.as_str())?;
    let source =
        if call.bool_param("next")? { OutlineSource::Files } else { OutlineSource::Running };
    json(
        call.pretty,
        &api.services.backend.summarize_config(source).await.map_err(ApiError::Refused)?,
    )
}

async fn leave_cluster(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_deny("agent:write", api.options.node.as_str())?;
    api.services.backend.leave_cluster(call.principal.clone()).await.map_err(ApiError::Refused)?;
    Ok(empty_ok_response())
}

/// Joins the gossip pool of the agent whose address is in the path.
async fn join_cluster(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_deny("agent:write", api.options.node.as_str())?;
    let address = call.path_suffix()?;
    // A rejected `provider=` entry may contain credentials.
    let error =
        |reason| ApiError::Refused(format!("Failed to join {}: {reason}", redact(&address)));
    let is_wan = call.params.is_enabled("wan");
    api.services.backend.join_gossip_pool(address.clone(), is_wan).await.map_err(error)?;
    Ok(empty_ok_response())
}

/// Marks a failed member as having left. A live member is not changed, because it would rejoin
/// immediately. With `?wan`, only the WAN pool is changed.
async fn force_leave(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_write_operator().or_deny("operator:write", "")?;
    let name = call.path_suffix()?;
    let backend = &api.services.backend;
    let should_prune = call.params.is_enabled("prune");
    let leaving = if call.params.is_enabled("wan") {
        backend.force_leave_wan(name, should_prune)
    } else {
        let (lan, wan) = (backend.members(), backend.wan_members());
        let Some(member) = lan.iter().chain(&wan).find(|member| member.name.as_str() == name)
        else {
            return Err(ApiError::Refused(format!("agent: No node found with name '{name}'")));
        };
        backend.force_leave(member.name.clone(), should_prune)
    };
    leaving.await.map_err(ApiError::Refused)?;
    Ok(empty_ok_response())
}

/// Handles `lictor operator start-over`: a server that is waiting for the servers of an earlier
/// Raft cluster to return stops waiting, so that a new cluster can be bootstrapped.
///
/// Requires only `agent:write`, because until a cluster exists, the agent recovery token is the
/// only token that can be resolved.
async fn abandon_previous_cluster(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_deny("agent:write", api.options.node.as_str())?;
    api.services.backend.abandon_previous_cluster().await.map_err(ApiError::Refused)?;
    Ok(empty_ok_response())
}

/// Parses the `enable` and `reason` parameters. Returns `Some(reason)` to enter maintenance mode
/// and `None` to leave it.
fn maintenance_reason_if_enabling(call: &ApiCall) -> Result<Option<String>, ApiError> {
    let Some(enable) = call.params.first_value("enable") else {
        return Err(ApiError::invalid("Missing value for enable"));
    };
    let invalid = || ApiError::Invalid(format!("Invalid value for enable: {enable:?}"));
    let is_enabled = parse_bool(enable).ok_or_else(invalid)?;
    let reason = call.params.non_empty_value("reason").unwrap_or(DEFAULT_MAINTENANCE_REASON);
    Ok(is_enabled.then(|| reason.to_owned()))
}

const DEFAULT_MAINTENANCE_REASON: &str = "Maintenance mode was enabled without a reason.";
