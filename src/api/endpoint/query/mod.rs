//! Handles `/v1/query`, which stores and executes prepared queries.

mod failover;

use std::sync::Arc;

use axum::body::Body;
use axum::http::Method;
use axum::response::Response;
use lictor_base::model::name::ServiceName;
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::{PreparedQuery, PreparedQueryId};
use lictor_base::model::principal::Principal;
use lictor_base::model::report::audit::AuditKind;
use lictor_base::model::uuid_text::UuidError;
use lictor_base::supervise::process::new_rng;
use lictor_state::catalog::command::PreparedQueryDelete;
use lictor_state::catalog::prepared::{
    InstanceFilter, ResolvedQuery, TemplateError, validate_template,
};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, Instance, Rejection, View};
use tokio::time::Instant;
use uuid::Uuid;

use crate::Api;
use crate::endpoint::consumers::ServiceRead;
use crate::error::ApiError;
use crate::json::prepared_query::{
    PreparedQueryInput, PreparedQueryJson, QueryCreatedJson, QueryExplanationJson, QueryMetaJson,
    QueryResultJson, parse_prepared_query,
};
use crate::json::service::InstanceJson;
use crate::read::blocking::read_view;
use crate::read::list::{BlockingQuery, TopicScope, respond_json};
use crate::read::near::build_near_context;
use crate::read::scan::{Scan, SharedCall};
use crate::read::topics::service_key_and_topics;
use crate::relay::cache::REVISION_HEADER;
use crate::request::audit::AuditedAction;
use crate::request::body::read_json_body_bytes;
use crate::request::call::{ApiCall, ReadOptions, parse_bool};
use crate::request::guard::deny_unless;
use crate::response::{QueryMeta, empty_ok_response, json, translate};
use crate::router::{Routes, get as on_get, method_not_allowed};
use crate::telemetry::record_elapsed_ms;

pub(crate) fn routes() -> Routes {
    let change = AuditedAction::proposed(AuditKind::Query, "change a query");
    Routes::default()
        .route("/v1/query", on_get(list_queries).post(create_query).audit(change))
        .route(
            "/v1/query/",
            on_get(get_execute_or_explain_query)
                .put(update_query)
                .audit(change)
                .delete(delete_query)
                .audit(change),
        )
}

async fn list_queries(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let options = call.parse_read_options(&api.options)?;
    let revision_of = |view: &View| view.table_revisions().prepared_queries;
    let query = BlockingQuery {
        topics: vec![Topic::PreparedQueries],
        revision_of,
        scope: TopicScope::Full,
    };
    respond_json(&api, &call, options, query, |view| {
        let items = view.prepared_queries().filter(|query| call.can_see_query(query));
        let items: Vec<_> = items.map(|query| PreparedQueryJson::new(query, &call)).collect();
        call.serialize_body(&items)
    })
    .await
}

/// Stores a prepared query under a newly generated ID.
async fn create_query(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let uuid = Uuid::new_v4().to_string();
    let id = PreparedQueryId::new(&uuid).map_err(|error| ApiError::Internal(error.to_string()))?;
    let input = parse_prepared_query(&read_json_body_bytes(body).await?, id)?;
    if !input.id.is_empty() {
        return Err(ApiError::refused("ID must be empty when creating a new prepared query"));
    }
    let query = validate_query(input)?;
    let id = query.id.clone();
    api.propose_unconditional(&call, Command::PreparedQueryCreate(Box::new(query))).await?;
    json(call.pretty, &QueryCreatedJson { id: id.as_str() })
}

/// Returns, executes (`/execute`) or explains (`/explain`) a prepared query, depending on the path.
async fn get_execute_or_explain_query(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let path = call.path_suffix()?;
    match QueryAction::split_name_and_action(&path) {
        (name, QueryAction::Execute) => {
            let started = Instant::now();
            let executed = execute_query(&api, &call, name).await;
            record_elapsed_ms("consul.prepared-query.execute", started);
            executed
        }
        (name, QueryAction::Explain) => {
            let started = Instant::now();
            let explained = explain_query(&api, &call, name).await;
            record_elapsed_ms("consul.prepared-query.explain", started);
            explained
        }
        (id, QueryAction::None) => get_query(&api, &call, id).await,
    }
}

/// Replaces the query whose ID is in the path. Also receives failover requests (`/execute`) from
/// other datacenters.
async fn update_query(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    let path = call.path_suffix()?;
    let (id, action) = QueryAction::split_name_and_action(&path);
    if action == QueryAction::Execute && call.is_cross_dc() {
        return failover::execute_failover_query(&api, &call, body).await;
    }
    if action != QueryAction::None {
        return Ok(method_not_allowed_use_get(&Method::PUT));
    }
    call.require_local_datacenter(&api.options)?;
    let body = read_json_body_bytes(body).await?;
    let id = PreparedQueryId::new(id);
    // Errors in the body take precedence over an invalid or unknown query ID, so parse the body
    // first, with the nil UUID as a placeholder for an invalid ID. An empty body is parsed as an
    // empty query.
    let body_id = id.clone().or_else(|_| PreparedQueryId::new(&Uuid::nil().to_string()));
    let body_id = body_id.map_err(|error| ApiError::Internal(error.to_string()))?;
    let body = if body.is_empty() { &b"null"[..] } else { &body };
    let input = parse_prepared_query(body, body_id)?;
    let id = id.map_err(invalid_id_error)?;
    // Like Consul, report an unknown ID before an invalid query.
    if api.services.reader.load().prepared_query(&id).is_none() {
        return Err(ApiError::Rejected(Rejection::PreparedQueryUnknown(id)));
    }
    api.propose_unconditional(
        &call,
        Command::PreparedQueryUpdate(Box::new(validate_query(input)?)),
    )
    .await?;
    Ok(empty_ok_response())
}

async fn delete_query(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let path = call.path_suffix()?;
    let (id, QueryAction::None) = QueryAction::split_name_and_action(&path) else {
        return Ok(method_not_allowed_use_get(&Method::DELETE));
    };
    call.require_local_datacenter(&api.options)?;
    let id = PreparedQueryId::new(id).map_err(invalid_id_error)?;
    api.propose_unconditional(&call, Command::PreparedQueryDelete(PreparedQueryDelete { id }))
        .await?;
    Ok(empty_ok_response())
}

async fn get_query(api: &Api, call: &ApiCall, id: &str) -> Result<Response, ApiError> {
    let id =
        PreparedQueryId::new(id).map_err(|error| ApiError::Refused(invalid_id_message(error)))?;
    let options = call.parse_read_options(&api.options)?;
    let topics = vec![Topic::PreparedQuery(id.clone())];
    // Give a deleted prepared query the highest revision, so that a blocking query for it returns
    // immediately. IDs are never reused, so it cannot reappear.
    let gone = Revision(u64::MAX);
    let revision = |view: &View| view.prepared_query(&id).map_or(gone, |q| q.modify_revision);
    let (view, index) = read_view(api, options, topics, revision).await?;
    let query = view.prepared_query(&id).ok_or_else(query_not_found_error)?;
    // No ACL rule applies to a prepared query without a name, so any caller that knows its ID may
    // read it.
    deny_unless(query.name_for_acl_rules().is_none() || call.can_see_query(query))?;
    index.json_response(call, &[PreparedQueryJson::new(query, call)])
}

async fn execute_query(api: &Api, call: &ApiCall, name: &str) -> Result<Response, ApiError> {
    let limit = parse_limit(call)?;
    let is_mesh = match call.params.non_empty_value("connect") {
        None => false,
        Some(text) => parse_bool(text).ok_or_else(|| {
            let reason = format!("strconv.ParseBool: parsing {text:?}: invalid syntax");
            ApiError::Refused(format!("Error parsing 'connect' value: {reason}"))
        })?,
    };
    let (view, index) =
        read_view_ignoring_wait_params(api, call.parse_cacheable_read_options(&api.options)?)
            .await?;
    let ResolvedQuery { query, filter, .. } = resolve_query_by_name(&view, name)?;
    let filter =
        if is_mesh { Arc::new(InstanceFilter::clone(&filter).only_mesh_proxies()) } else { filter };
    ServiceRead::begin(api, call, &filter.service, false);
    let near = call.params.non_empty_value("near").unwrap_or(&query.service.near);
    let execution = QueryExecution { query: &query, filter: &filter, near, limit, failovers: 0 };
    let executed = execution.run(api, call, &view, &index).await?;
    // If no local instance was found, try the failover datacenters. Skip that if service mesh
    // instances were requested, because no lictor datacenter has any.
    if executed.is_empty
        && !is_mesh
        && query.service.can_fail_over()
        && let Some(response) = failover::query_failover_datacenters(api, call, &execution).await
    {
        return Ok(response);
    }
    Ok(executed.response)
}

/// The parameters of one execution of a prepared query.
struct QueryExecution<'a> {
    query: &'a PreparedQuery,
    filter: &'a InstanceFilter,
    /// The node to sort the instances by distance from, or empty for none.
    near: &'a str,
    /// Maximum number of instances to return.
    limit: usize,
    /// Number of remote datacenters queried so far.
    failovers: usize,
}

struct QueryResponse {
    response: Response,
    /// True if no instance was found.
    is_empty: bool,
}

impl QueryExecution<'_> {
    async fn run(
        &self,
        api: &Api,
        call: &ApiCall,
        view: &View,
        index: &QueryMeta,
    ) -> Result<QueryResponse, ApiError> {
        let query = self.query;
        // If the query has its own token, it is used instead of the caller's.
        let query_auth = Principal::from_secret(Some(&query.token));
        let has_token = query_auth != Principal::Anonymous;
        if let Some(lookup) = api.services.tokens.fetch_token(&query_auth)
            && has_token
        {
            lookup.await?;
        }
        let query_auth =
            has_token.then(|| api.services.tokens.authorizer(&query_auth)).transpose()?;
        let acl = query_auth.as_ref().unwrap_or(&call.acl);
        let respond = || {
            let is_readable =
                |it: &Instance| acl.can_read_instance(&it.node.name, &it.service.name);
            let mut instances = view.matching_instances(self.filter);
            instances.retain(|it| is_readable(it));
            // The header must not reveal whether the query's filters match a hidden instance.
            let service = view.service(&self.filter.service).filter(|_| !acl.allows_all());
            call.record_if_hidden_by_acl(
                service.is_none_or(|service| service.instances.values().all(|it| is_readable(it))),
            );
            shuffle_instances(&mut instances);
            if let Some(near) =
                view.resolve_near_parameter(self.near, &build_near_context(api, call))
            {
                view.sort_by_proximity(&mut instances, &near);
            }
            instances.truncate(self.limit);
            let mut buffer = Vec::new();
            let translated = translate::translate_instance_addresses(call, instances, &mut buffer);
            let datacenter = api.options.datacenter.folded();
            // The query's token does not extend to the credentials of checks.
            let items = translated
                .iter()
                .map(|instance| InstanceJson::new(instance, datacenter, &call.acl))
                .collect();
            let name = ServiceName::new(&query.service.service);
            let is_service_visible = call.record_if_hidden_by_acl(
                name.is_err() || name.is_ok_and(|name| acl.can_read_service(&name)),
            );
            let executed = QueryResultJson::new(query, items, datacenter, query_meta_json(index));
            let executed = executed.with_failover_count(self.failovers);
            let executed =
                if is_service_visible { executed } else { executed.without_service_name() };
            let mut response = index.json_response(call, &executed)?;
            if index.cache.is_some() && call.agent().is_some() {
                response.headers_mut().insert(REVISION_HEADER, view.revision().0.into());
            }
            Ok(QueryResponse { response, is_empty: translated.is_empty() })
        };
        let (_, topics) = service_key_and_topics(&query.service.service);
        Scan::new(api, call, &topics).run_alone(respond).await
    }
}

async fn explain_query(api: &Api, call: &ApiCall, name: &str) -> Result<Response, ApiError> {
    // `?limit` has no effect here, but Consul still rejects a non-numeric value.
    parse_limit(call)?;
    let (view, index) =
        read_view_ignoring_wait_params(api, call.parse_read_options(&api.options)?).await?;
    let query = resolve_query_by_name(&view, name)?.query;
    deny_unless(call.can_see_query(&query))?;
    let freshness = query_meta_json(&index);
    index.json_response(
        call,
        &QueryExplanationJson { query: PreparedQueryJson::new(&query, call), freshness },
    )
}

/// The optional `/execute` or `/explain` suffix of a prepared query's URL path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QueryAction {
    None,
    Execute,
    Explain,
}

impl QueryAction {
    /// Splits a path into the query's name or ID and the trailing action.
    fn split_name_and_action(path: &str) -> (&str, Self) {
        // As in Consul, `/v1/query/execute` executes the prepared query named `execute`, and
        // likewise for `explain`.
        let (name, action) = path.rsplit_once('/').unwrap_or((path, path));
        match action {
            "execute" => (name, Self::Execute),
            "explain" => (name, Self::Explain),
            _ => (path, Self::None),
        }
    }
}

/// Loads a view with the requested consistency, ignoring any blocking parameters.
async fn read_view_ignoring_wait_params(
    api: &Api,
    options: ReadOptions,
) -> Result<(Arc<View>, QueryMeta), ApiError> {
    let options = ReadOptions { blocking: None, ..options };
    read_view(api, options, Vec::new(), |_| Revision(1)).await
}

fn resolve_query_by_name(view: &View, name: &str) -> Result<ResolvedQuery, ApiError> {
    let refused = |error: TemplateError| ApiError::Refused(error.to_string());
    view.resolve_prepared_query(name).map_err(refused)?.ok_or_else(query_not_found_error)
}

/// Validates a prepared query and its template before it is proposed to Raft.
fn validate_query(input: PreparedQueryInput) -> Result<PreparedQuery, ApiError> {
    let query = input.query;
    query
        .validate()
        .map_err(|error| ApiError::Refused(format!("Invalid prepared query: {error}")))?;
    let compile_error =
        |reason: String| ApiError::Refused(format!("failed compiling template: {reason}"));
    if let Some(kind) = input.unknown_template {
        return Err(compile_error(format!("Bad Template.Type '{kind}'")));
    }
    validate_template(&query).map_err(|error| compile_error(error.to_string()))?;
    Ok(query)
}

/// Parses `?limit`, the maximum number of instances to return. A missing, zero or negative value
/// means no limit.
fn parse_limit(call: &ApiCall) -> Result<usize, ApiError> {
    let Some(text) = call.params.non_empty_value("limit") else { return Ok(usize::MAX) };
    let limit: i64 = text.parse().map_err(|_| {
        let reason = format!("strconv.Atoi: parsing {text:?}: invalid syntax");
        ApiError::Refused(format!("Bad limit: {reason}"))
    })?;
    Ok(usize::try_from(limit).ok().filter(|limit| 0 < *limit).unwrap_or(usize::MAX))
}

/// A random order spreads clients across instances.
fn shuffle_instances<T>(instances: &mut [T]) {
    new_rng().shuffle(instances);
}

fn query_meta_json(index: &QueryMeta) -> QueryMetaJson {
    QueryMetaJson {
        index: 0,
        last_contact: index.last_contact_ms * 1_000_000,
        known_leader: index.has_leader,
        consistency_level: index.consistency_name(),
    }
}

fn method_not_allowed_use_get(method: &Method) -> Response {
    method_not_allowed(method, "GET")
}

fn query_not_found_error() -> ApiError {
    ApiError::NotFound("Query not found".to_owned())
}

fn invalid_id_message(error: UuidError) -> String {
    format!("failed prepared query lookup: index error: {error}")
}

fn invalid_id_error(error: UuidError) -> ApiError {
    ApiError::Refused(format!("Prepared Query lookup failed: {}", invalid_id_message(error)))
}
