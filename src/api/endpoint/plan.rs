//! Handles `/v1/catalog/plan`, which predicts how DNS would change if nodes reloaded other service
//! files. It only reads, although it needs a body. Consul has no such endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::report::consumers::ReportedConsumer;
use lictor_base::model::report::plan::{NodeFiles, PlanReport, PlanRequest};
use lictor_state::catalog::View;
use lictor_state::catalog::plan::{PlanError, Planner};
use lictor_state::catalog::selection::InstanceCriteria;

use crate::Api;
use crate::endpoint::consumers::merge_visible_records;
use crate::error::ApiError;
use crate::read::blocking::read_view;
use crate::request::body::read_plan_body;
use crate::request::call::{ApiCall, ReadOptions};
use crate::response::json_response_without_index;
use crate::router::{Routes, put};

pub(crate) fn routes() -> Routes {
    Routes::default().route("/v1/catalog/plan", put(plan).read_only().with_dns_settings())
}

async fn plan(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let bytes = read_plan_body(body).await?;
    let options = ReadOptions { blocking: None, ..call.parse_read_options(&api.options)? };
    read_view(&api, options, Vec::new(), View::revision).await?;
    let view = api.services.reader.load_full();
    let build = || build_report(&api, &call, &view, &bytes);
    let mut report = api.read_pool.run_alone(call.read_caller(), build).await??;
    add_clients_of_lost_services(&api, &call, &view, &mut report).await;
    add_similar_names(&api, &call, &view, &mut report).await;
    api.read_pool.resume(call.peer, || json_response_without_index(&call, &report)).await
}

fn build_report(
    api: &Api,
    call: &ApiCall,
    view: &View,
    body: &[u8],
) -> Result<PlanReport, ApiError> {
    let request: PlanRequest =
        serde_json::from_slice(body).map_err(|error| ApiError::Decode(error.to_string()))?;
    let mut nodes: BTreeMap<NodeName, NodeFiles> = BTreeMap::new();
    for NodeFiles { node, is_new, services, checks } in request.nodes {
        let node = node.unwrap_or_else(|| call.origin_agent_node(&api.options).clone());
        let files = nodes.entry(node).or_default();
        files.is_new |= is_new;
        files.services.extend(services);
        files.checks.extend(checks);
    }
    let settings = api.services.backend.dns_settings();
    let criteria = InstanceCriteria {
        acl: &call.acl,
        tag: None,
        port_name: None,
        only_passing: call.is_only_passing(&settings),
        policy: call.selection_policy(&settings),
    };
    let now = api.services.backend.now();
    let report =
        Planner { catalog: view, criteria, domain: &api.options.domain, now }.plan(&nodes)?;
    // After a rollback, the catalog still has the marks that the newer agent has written.
    let members = api.services.backend.members();
    match members.iter().find(|it| nodes.contains_key(&it.name) && !it.tags.has_file_marks()) {
        Some(member) => Err(PlanError::TooOld(member.name.clone()).into()),
        None => Ok(report),
    }
}

impl From<PlanError> for ApiError {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::Hidden => Self::Forbidden(
                "Permission denied: the token needs 'node:read' on every named node, and \
                 'service:read' on all their services",
            ),
            error => Self::Invalid(error.to_string()),
        }
    }
}

async fn add_clients_of_lost_services(
    api: &Api,
    call: &ApiCall,
    view: &View,
    report: &mut PlanReport,
) {
    let lost = report.lost_services.iter().filter_map(|name| ServiceName::new(name).ok());
    let lost: BTreeSet<_> = lost.take(ANNOTATED_SERVICES_MAX).collect();
    if lost.is_empty() {
        return;
    }
    let mut clients: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for consumer in collect_recent_consumers(api, call, view, lost).await {
        clients.entry(consumer.service).or_default().extend(consumer.node.or(consumer.address));
    }
    for change in report.changes.iter_mut().filter(|it| it.is_of_whole_service()) {
        change.requested_by.extend(clients.remove(&change.service).unwrap_or_default());
    }
}

/// Points out the new services whose name may be mistyped.
async fn add_similar_names(api: &Api, call: &ApiCall, view: &View, report: &mut PlanReport) {
    let changes = report.changes.iter_mut();
    let new = changes.filter(|it| it.is_of_whole_service() && view.service(&it.service).is_none());
    let new: Vec<_> = new.take(ANNOTATED_SERVICES_MAX).collect();
    if new.is_empty() {
        return;
    }
    let missed = collect_recent_consumers(api, call, view, BTreeSet::new()).await;
    let annotate = || {
        let existing = view.services().filter(|it| call.acl.can_read_service(&it.name));
        let existing = existing.map(|it| it.name.folded());
        let known: Vec<_> = existing.chain(missed.iter().map(|it| it.service.as_str())).collect();
        for change in new.into_iter().filter(|it| !known.contains(&it.service.as_str())) {
            let similar = known.iter().find(|name| is_likely_typo(&change.service, name));
            change.similar_name = similar.map(|name| (*name).to_owned());
        }
    };
    api.read_pool.resume(call.peer, annotate).await;
}

/// Returns the consumers of `services` or, if that is empty, of the names that do not exist.
async fn collect_recent_consumers(
    api: &Api,
    call: &ApiCall,
    view: &View,
    services: BTreeSet<ServiceName>,
) -> Vec<ReportedConsumer> {
    if api.services.consumers.is_none() {
        return Vec::new();
    }
    let (mut found, _) = api.services.backend.collect_consumers(services).await;
    found.records.retain(|it| it.age.is_none_or(|age| age <= RECENT_TIME));
    merge_visible_records(view, call, found.records)
}

/// Names that differ in a number, such as `web1` and `web2`, are deliberate.
fn is_likely_typo(name: &str, known: &str) -> bool {
    let letters = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "");
    name.len().abs_diff(known.len()) <= 1
        && name.len().max(known.len()) >= TYPO_BYTES_MIN
        && strsim::osa_distance(name, known) == 1
        && letters(name) != letters(known)
}

const RECENT_TIME: Duration = Duration::from_hours(1);

/// The number of lost services, and of new ones, that get clients or a similar name.
const ANNOTATED_SERVICES_MAX: usize = 100;

/// Shorter names, such as `db` and `lb`, are similar by chance.
const TYPO_BYTES_MIN: usize = 3;
