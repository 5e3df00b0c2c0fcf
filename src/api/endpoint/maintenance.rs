//! Handles `/v1/catalog/maintenance`, which starts and ends the maintenance that the cluster stores,
//! and lists it together with that of the agents. Consul has no such endpoint.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::response::Response;
use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::{Check, maintenance_reason};
use lictor_base::model::limits::{MAINTENANCE_REASON_BYTES_MAX, RERUN_WAIT_MAX, RESULT_WAIT_MAX};
use lictor_base::model::maintenance::{
    Maintenance, MaintenanceKind, MaintenanceReport, MaintenanceTarget, RerunWait,
};
use lictor_base::model::name::{NameError, NodeName, ServiceId, ServiceName};
use lictor_base::model::report::audit::AuditKind;
use lictor_base::model::time::parse_duration;
use lictor_state::catalog::command::{MaintenanceEnd, MaintenanceStart};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::Instance;
use lictor_state::catalog::{Command, CommandLevel, Rejection, View};
use lictor_state::cluster::ReadConsistency;
use tokio::time::{Instant, timeout, timeout_at};

use crate::Api;
use crate::error::ApiError;
use crate::read::list::{BlockingQuery, TopicScope, respond_json_without_consistency};
use crate::read::scan::SharedCall;
use crate::request::audit::AuditedAction;
use crate::request::call::ApiCall;
use crate::request::inputs::ReadInputs;
use crate::response::json;
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    let change = AuditedAction::proposed(AuditKind::Maintenance, "change maintenance");
    let methods = get(list_maintenance)
        .put(start_maintenance)
        .audit(change)
        .delete(end_maintenance)
        .audit(change);
    Routes::default().route("/v1/catalog/maintenance", methods)
}

/// Parses `?node`, `?service` and `?name`. The node defaults to that of the agent that was asked.
pub(super) fn parse_target(
    call: &ReadInputs,
    agent: &NodeName,
) -> Result<MaintenanceTarget, ApiError> {
    let invalid = |error: NameError| ApiError::Invalid(format!("Invalid node or service: {error}"));
    let [node, id, name] = ["node", "service", "name"].map(|it| call.params.non_empty_value(it));
    if let Some(name) = name {
        if node.or(id).is_some() {
            return Err(ApiError::invalid("?name cannot be combined with ?node or ?service"));
        }
        return ServiceName::new(name).map(MaintenanceTarget::Service).map_err(invalid);
    }
    let node = match node {
        None | Some("_agent") => agent.clone(),
        Some(node) => NodeName::new(node).map_err(invalid)?,
    };
    Ok(match id {
        None => MaintenanceTarget::Node(node),
        Some(id) => MaintenanceTarget::Instance(node, ServiceId::new(id).map_err(invalid)?),
    })
}

/// Returns `None` if the request names no target. An empty value is an error, so that an unset
/// variable in a script does not select a whole node.
pub(super) fn parse_explicit_target(
    api: &Api,
    call: &ReadInputs,
) -> Result<Option<MaintenanceTarget>, ApiError> {
    call.require_local_datacenter(&api.options)?;
    match ["node", "service", "name"].map(|it| call.params.first_value(it)) {
        [None, None, None] => Ok(None),
        [None, _, None] => Err(missing_target()),
        values if values.contains(&Some("")) => Err(missing_target()),
        _ => {
            let origin = call.requested_origin(&api.options);
            parse_target(call, origin.map_or(&api.options.node, |it| it.agent)).map(Some)
        }
    }
}

fn missing_target() -> ApiError {
    ApiError::invalid("Must provide ?node, ?node and ?service, or ?name")
}

async fn start_maintenance(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let target = parse_explicit_target(&api, &call)?.ok_or_else(missing_target)?;
    let mut reason = call.params.first_value("reason").unwrap_or_default().to_owned();
    if CheckCause::from_cluster_notes(&reason) != CheckCause::Maintenance {
        // The reason becomes the check's notes, where it must not read as a failover.
        reason = format!("\"{reason}\"");
    }
    if MAINTENANCE_REASON_BYTES_MAX < reason.len() {
        return Err(ApiError::Invalid(format!(
            "The reason exceeds {MAINTENANCE_REASON_BYTES_MAX} bytes"
        )));
    }
    let duration = call.params.first_value("for").map(|text| {
        let duration = parse_duration(text).ok().filter(|it| !it.is_zero());
        duration.ok_or_else(|| ApiError::invalid("?for must be a positive duration, such as 2h"))
    });
    let accessor = api.services.tokens.token_accessor(&call.principal);
    let duration = duration.transpose()?;
    let keeps_later_end = accessor.is_some();
    let accepts_departed = api.services.reader.load().service_awaiting(&target).is_some();
    let start =
        MaintenanceStart { target, reason, accessor, duration, keeps_later_end, accepts_departed };
    json(call.pretty, &api.propose(&call, Command::MaintenanceStart(Box::new(start))).await?)
}

/// Responds with whether the target had a record. A failover hold remains.
async fn end_maintenance(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let target = parse_explicit_target(&api, &call)?.ok_or_else(missing_target)?;
    let has_ended = end_and_await_checks(&api, &call, &target, MaintenanceKind::Cluster).await?;
    let view = api.services.reader.load();
    if !has_ended && !view.is_registered(&target) && !view.is_held(&target) {
        return Err(ApiError::Rejected(Rejection::MaintenanceTargetUnknown(target)));
    }
    json(call.pretty, &has_ended)
}

/// Ends the target's maintenance or its hold, and waits for the first results of its checks.
/// Returns whether there was one to end.
pub(super) async fn end_and_await_checks(
    api: &Api,
    call: &ApiCall,
    target: &MaintenanceTarget,
    kind: MaintenanceKind,
) -> Result<bool, ApiError> {
    let wait = parse_rerun_wait(call)?;
    let deadline = Instant::now() + wait.limit();
    api.services.proposer.read_barrier(ReadConsistency::Lease).await?;
    let before = api.services.reader.load_full();
    let Some(end) = plan_end(&before, target, kind, api.services.proposer.command_level()) else {
        let service = before.stored_service_of(target).or(before.registered_service_of(target));
        call.acl.require_maintenance(target, service)?;
        return Ok(false);
    };
    let has_ended = api.propose(call, Command::MaintenanceEnd(end)).await?;
    let is_awaited = |instance: &Instance| {
        wait != RerunWait::Brief
            || !instance.checks().any(|it| before.has_failed_before_maintenance(&it.node, &it.id))
    };
    let reruns = async {
        let _ = timeout(RESULT_WAIT_MAX, wait_for_agents(api, target, |_| true)).await;
        wait_for_agents(api, target, is_awaited).await;
    };
    // A timeout is not an error: an instance with a slow check returns later.
    let _ = timeout_at(deadline, reruns).await;
    Ok(has_ended)
}

/// Returns `None` if the command could end only something that the caller has not selected.
fn plan_end(
    view: &View,
    target: &MaintenanceTarget,
    kind: MaintenanceKind,
    level: CommandLevel,
) -> Option<MaintenanceEnd> {
    let is_held = view.is_held(target);
    let has_maintenance = view.maintenance(target).is_some_and(|it| !it.is_failover);
    let needs_kind = if kind == MaintenanceKind::Failover {
        if !is_held {
            return None;
        }
        // An older server would end the maintenance instead, so the leader then refuses the command.
        has_maintenance || level >= CommandLevel::SAFEGUARDS
    } else {
        if is_held && !has_maintenance {
            return None;
        }
        // Without a kind, the command prefers the maintenance, which this has just found.
        is_held && level >= CommandLevel::SAFEGUARDS
    };
    // The flags prevent the rollback of a server, so set them only if they have an effect.
    Some(MaintenanceEnd {
        target: target.clone(),
        only_if_expired: false,
        awaits_checks: !view.instances_to_recheck(target).is_empty(),
        deletes_unused_record: view.is_last_hold_of_unused_service(target),
        kind: needs_kind.then_some(kind),
    })
}

/// Returns how long a request that ends maintenance waits for the checks. The parameter is not
/// `?wait`, which some of Consul's clients add to every request.
pub(super) fn parse_rerun_wait(call: &ReadInputs) -> Result<RerunWait, ApiError> {
    if call.params.is_enabled("no-wait") {
        return Ok(RerunWait::Requested(Duration::ZERO));
    }
    let Some(wait) = call.params.first_value("rerun-wait") else { return Ok(RerunWait::Brief) };
    let invalid = |_| ApiError::invalid("?rerun-wait must be a duration, such as 30s");
    Ok(RerunWait::Requested(parse_duration(wait).map_err(invalid)?.min(RERUN_WAIT_MAX)))
}

/// Waits until the agents have rerun the checks of the target's selected instances.
async fn wait_for_agents(
    api: &Api,
    target: &MaintenanceTarget,
    is_selected: impl Fn(&Instance) -> bool,
) {
    let is_ending = |view: &View| {
        view.instances_of(target).iter().any(|instance| {
            instance.checks().any(|it| it.is_ending_maintenance())
                && is_selected(instance)
                && !instance.checks().any(|it| it.reports_failed_rerun())
                && view.node(instance.node.name.folded()).is_some_and(|it| !it.is_marked_failed())
        })
    };
    api.services.reader.wait_until(Topic::Checks, |view| !is_ending(view)).await;
}

/// Lists all maintenance, or that which applies to a target or to one of its instances.
async fn list_maintenance(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let target = parse_explicit_target(&api, &call)?;
    let revision_of = |view: &View| view.table_revisions().checks;
    let topics = vec![Topic::Checks, Topic::Maintenance];
    let query = BlockingQuery { topics, revision_of, scope: TopicScope::Summary };
    respond_json_without_consistency(&api, &call, query, |view| {
        let related = target.as_ref().map(|target| find_related_targets(view, &call, target));
        let stored = view.maintenance_and_holds().map(|it| (it.kind(), it));
        let checks = view.failing_checks().map(|(_, check)| check).filter(|it| {
            it.is_maintenance() && !it.is_cluster_maintenance() && !it.is_ending_maintenance()
        });
        let all =
            stored.chain(checks.map(|check| (MaintenanceKind::Agent, from_agent_check(check))));
        let visible = all.filter(|(_, it)| {
            related.as_ref().is_none_or(|related| related.contains(&it.target))
                && it.target.node().is_none_or(|node| call.can_see_node(node))
                && it.service().is_none_or(|service| call.can_see_service(service))
        });
        call.serialize_body(&visible.map(|(kind, it)| to_report(kind, it)).collect::<Vec<_>>())
    })
    .await
}

fn find_related_targets(
    view: &View,
    call: &ReadInputs,
    target: &MaintenanceTarget,
) -> BTreeSet<MaintenanceTarget> {
    let instances = view.instances_of(target).into_iter().filter(|it| call.can_see_instance(it));
    let targets = instances.flat_map(|it| {
        [
            MaintenanceTarget::Node(it.node.name.clone()),
            MaintenanceTarget::Instance(it.node.name.clone(), it.service.id.clone()),
            MaintenanceTarget::Service(it.service.name.clone()),
        ]
    });
    targets.chain([target.clone()]).collect()
}

fn from_agent_check(check: &Check) -> Maintenance {
    Maintenance {
        target: match &check.service {
            Some(service) => MaintenanceTarget::Instance(check.node.clone(), service.id.clone()),
            None => MaintenanceTarget::Node(check.node.clone()),
        },
        instance_of: check.service.as_ref().map(|it| it.name.clone()),
        reason: maintenance_reason(&check.notes).unwrap_or_default().to_owned(),
        accessor: None,
        since: check.status_since,
        until: None,
        is_failover: false,
        is_shared: false,
    }
}

fn to_report(kind: MaintenanceKind, record: Maintenance) -> MaintenanceReport {
    MaintenanceReport {
        kind,
        node: record.target.node().map(ToString::to_string),
        service_id: match &record.target {
            MaintenanceTarget::Instance(_, id) => Some(id.to_string()),
            MaintenanceTarget::Node(_) | MaintenanceTarget::Service(_) => None,
        },
        service_name: record.service().map(ToString::to_string),
        command: record.target.disable_command(kind),
        reason: record.reason,
        accessor: record.accessor,
        since: record.since.to_string(),
        until: record.until.map(|it| it.to_string()),
    }
}
