//! Handles `/v1/catalog/failover`, which reports the roles of the instances of the services that use
//! `failback = false`, releases their holds, and confirms them after a restore. Consul has no such
//! endpoint.

use axum::response::Response;
use lictor_base::model::maintenance::{MaintenanceKind, MaintenanceTarget};
use lictor_base::model::name::ServiceName;
use lictor_base::model::report::audit::AuditKind;
use lictor_state::catalog::View;
use lictor_state::catalog::command::FailoverAction;
use lictor_state::catalog::reply::Topic;

use crate::Api;
use crate::endpoint::maintenance::{end_and_await_checks, parse_explicit_target};
use crate::error::ApiError;
use crate::read::list::{BlockingQuery, TopicScope, respond_json_without_consistency};
use crate::read::scan::SharedCall;
use crate::request::audit::AuditedAction;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::request::inputs::ReadInputs;
use crate::request::params::parse_service_name;
use crate::response::json;
use crate::router::{Routes, get, put};

pub(crate) fn routes() -> Routes {
    let confirm = AuditedAction::proposed(AuditKind::Maintenance, "confirm a primary");
    let release = AuditedAction::proposed(AuditKind::Maintenance, "release a hold");
    Routes::default()
        .route("/v1/catalog/failover", get(list_failovers))
        .route("/v1/catalog/failover/confirm", put(confirm_primary).audit(confirm))
        .route("/v1/catalog/failover/release", put(release_hold).audit(release))
}

async fn list_failovers(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let selected = parse_name(&api, &call)?;
    let revision_of =
        |view: &View| view.table_revisions().checks.max(view.table_revisions().services);
    let topics = vec![Topic::Checks, Topic::Services];
    let query = BlockingQuery { topics, revision_of, scope: TopicScope::Summary };
    respond_json_without_consistency(&api, &call, query, |view| {
        let records = view.failover_records().into_iter().filter(|(name, _)| {
            selected.as_ref().is_none_or(|it| it == name) && call.can_see_service(name)
        });
        let reports = records.map(|(name, record)| {
            let mut report = view.build_failover_report(&name, &record);
            report.instances.retain(|it| call.can_see_node(&it.node));
            report.successor.take_if(|node| !call.can_see_node(node));
            report
        });
        call.serialize_body(&reports.collect::<Vec<_>>())
    })
    .await
}

/// Responds with whether the service uses `failback = false`.
async fn confirm_primary(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let name = parse_name(&api, &call)?.ok_or_else(|| ApiError::invalid("Must provide ?name"))?;
    call.acl.can_write_service(&name).or_deny("service:write", name.as_str())?;
    // The command prevents the rollback of a server, so propose it only if it can have an effect.
    let has_record = api.services.reader.load().failover_records().contains_key(&name);
    json(
        call.pretty,
        &(has_record && api.propose(&call, FailoverAction::Confirm(name).into()).await?),
    )
}

/// Responds with whether the instance had a hold. Its maintenance remains.
async fn release_hold(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let Some(target @ MaintenanceTarget::Instance(..)) = parse_explicit_target(&api, &call)? else {
        return Err(ApiError::invalid("Must provide ?node and ?service"));
    };
    json(call.pretty, &end_and_await_checks(&api, &call, &target, MaintenanceKind::Failover).await?)
}

fn parse_name(api: &Api, call: &ReadInputs) -> Result<Option<ServiceName>, ApiError> {
    call.require_local_datacenter(&api.options)?;
    call.params.first_value("name").map(parse_service_name).transpose()
}
