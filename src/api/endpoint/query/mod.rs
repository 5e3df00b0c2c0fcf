//! `/v1/query`: prepared queries, stored and asked.

mod failover;

use std::sync::Arc;

use axum::body::Body;
use axum::http::Method;
use axum::response::Response;
use lictor_base::model::name::ServiceName;
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::{PreparedQuery, PreparedQueryId};
use lictor_base::model::principal::Principal;
use lictor_base::model::uuid_text::UuidError;
use lictor_state::catalog::command::PreparedQueryDelete;
use lictor_state::catalog::prepared::{
    InstanceFilter, ResolvedQuery, TemplateError, validate_template,
};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, Rejection, View};
use tokio::time::Instant;
use uuid::Uuid;

use crate::Api;
use crate::answer::{Index, empty, json, translate};
use crate::fault::Fault;
use crate::json::prepared_query::{
    CreatedJson, ExecutedJson, ExplainedJson, FreshnessJson, PreparedQueryJson, StatedQuery,
    read as read_query,
};
use crate::json::service::InstanceJson;
use crate::meter::time_since;
use crate::read::blocking::read;
use crate::read::near::seeker;
use crate::request::body::read_json;
use crate::request::call::{Call, ReadOptions, parse_bool};
use crate::request::guard::permit;
use crate::router::{Routes, get as on_get, refuse_method};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/query", on_get(list).post(create))
        .route("/v1/query/", on_get(get).put(put).delete(delete))
}

async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.read_options(&api.options)?;
    let revision = |view: &View| view.tables().prepared_queries;
    let (view, index) = read(&api, options, vec![Topic::PreparedQueries], revision).await?;
    let shown = view.prepared_queries().filter(|query| call.shows_query(query));
    let shown: Vec<_> = shown.map(|query| PreparedQueryJson::new(query, &call)).collect();
    index.answer(&call, &shown)
}

/// Stores a query under a new id.
async fn create(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    call.check_datacenter(&api.options)?;
    let stamp = Uuid::new_v4().to_string();
    let id = PreparedQueryId::new(&stamp).map_err(|fault| Fault::Bug(fault.to_string()))?;
    let stated = read_query(&read_json(body).await?, id)?;
    if !stated.id.is_empty() {
        let text = "ID must be empty when creating a new prepared query";
        return Err(Fault::Refused(text.to_owned()));
    }
    call.permit_query(&stated.query)?;
    let query = check(stated)?;
    let id = query.id.clone();
    api.change(&call, Command::PreparedQueryCreate(Box::new(query))).await?;
    json(call.pretty, &CreatedJson { id: id.as_str() })
}

/// One query, what comes of it (`/execute`), or what it means (`/explain`).
async fn get(api: Api, call: Call) -> Result<Response, Fault> {
    let path = call.rest()?;
    match Verb::of(&path) {
        (name, Verb::Execute) => {
            let begun = Instant::now();
            let executed = execute(&api, &call, name).await;
            time_since("consul.prepared-query.execute", begun);
            executed
        }
        (name, Verb::Explain) => {
            let begun = Instant::now();
            let explained = explain(&api, &call, name).await;
            time_since("consul.prepared-query.explain", begun);
            explained
        }
        (id, Verb::None) => one(&api, &call, id).await,
    }
}

/// Puts a query in the place of the one with the path's id.
async fn put(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    let path = call.rest()?;
    let (id, verb) = Verb::of(&path);
    if verb == Verb::Execute && call.is_from_abroad() {
        return failover::execute_for(&api, &call, body).await;
    }
    if verb != Verb::None {
        return Ok(only_read(&Method::PUT));
    }
    call.check_datacenter(&api.options)?;
    let body = read_json(body).await?;
    let id = PreparedQueryId::new(id);
    // What cannot be read is said before what cannot be found; an empty body is a query without anything.
    let read_as = id.clone().or_else(|_| PreparedQueryId::new(&Uuid::nil().to_string()));
    let read_as = read_as.map_err(|fault| Fault::Bug(fault.to_string()))?;
    let body = if body.is_empty() { &b"null"[..] } else { &body };
    let stated = read_query(body, read_as)?;
    let id = id.map_err(modified_id)?;
    call.permit_query(&stated.query)?;
    let before = existing(&api, &id)?;
    call.permit_query(&before)?;
    api.change(&call, Command::PreparedQueryUpdate(Box::new(check(stated)?))).await?;
    Ok(empty())
}

/// Takes a query away.
async fn delete(api: Api, call: Call) -> Result<Response, Fault> {
    let path = call.rest()?;
    let (id, Verb::None) = Verb::of(&path) else { return Ok(only_read(&Method::DELETE)) };
    call.check_datacenter(&api.options)?;
    let id = PreparedQueryId::new(id).map_err(modified_id)?;
    let before = existing(&api, &id)?;
    call.permit_query(&before)?;
    api.change(&call, Command::PreparedQueryDelete(PreparedQueryDelete { id })).await?;
    Ok(empty())
}

async fn one(api: &Api, call: &Call, id: &str) -> Result<Response, Fault> {
    let id = PreparedQueryId::new(id).map_err(|fault| Fault::Refused(unreadable_id(fault)))?;
    let options = call.read_options(&api.options)?;
    let topics = vec![Topic::PreparedQuery(id.clone())];
    // There is nothing to wait for in a query that is gone: its id never comes back.
    let gone = Revision(u64::MAX);
    let revision = |view: &View| view.prepared_query(&id).map_or(gone, |q| q.modify_revision);
    let (view, index) = read(api, options, topics, revision).await?;
    let query = view.prepared_query(&id).ok_or_else(not_found)?;
    // Who knows the id of a query without a name may see it.
    permit(query.acl_name().is_none() || call.shows_query(query))?;
    index.answer(call, &[PreparedQueryJson::new(query, call)])
}

async fn execute(api: &Api, call: &Call, name: &str) -> Result<Response, Fault> {
    let limit = limit(call)?;
    let is_mesh = match call.params.stated("connect") {
        None => false,
        Some(text) => parse_bool(text).ok_or_else(|| {
            let why = format!("strconv.ParseBool: parsing {text:?}: invalid syntax");
            Fault::Refused(format!("Error parsing 'connect' value: {why}"))
        })?,
    };
    let (view, index) = latest(api, call.cacheable_options(&api.options)?).await?;
    let ResolvedQuery { query, filter, .. } = find(&view, name)?;
    let filter = if is_mesh { Arc::new(InstanceFilter::clone(&filter).for_mesh()) } else { filter };
    let near = call.params.stated("near").unwrap_or(&query.service.near);
    let execution = Execution { query: &query, filter: &filter, near, limit, failovers: 0 };
    let executed = execution.run(api, call, &view, &index).await?;
    // There is no mesh anywhere.
    if executed.is_empty
        && !is_mesh
        && let Some(response) = failover::fail_over(api, call, &execution).await
    {
        return Ok(response);
    }
    Ok(executed.response)
}

/// What is to be found, and for whom.
struct Execution<'a> {
    query: &'a PreparedQuery,
    /// Which instances are meant.
    filter: &'a InstanceFilter,
    /// The node that they shall be near to, if any.
    near: &'a str,
    /// How many are told at most.
    limit: usize,
    /// How many datacenters were asked besides the first one.
    failovers: usize,
}

/// What came of it.
struct ExecutedQuery {
    response: Response,
    /// Whether no instance was found.
    is_empty: bool,
}

impl Execution<'_> {
    async fn run(
        &self,
        api: &Api,
        call: &Call,
        view: &View,
        index: &Index,
    ) -> Result<ExecutedQuery, Fault> {
        let query = self.query;
        // A query's own token decides, if it has one.
        let own = Principal::from_secret(Some(&query.token));
        let is_own = own != Principal::Anonymous;
        if let Some(looked_up) = api.services.tokens.fetch_token(&own).filter(|_| is_own) {
            looked_up.await?;
        }
        let own = is_own.then(|| api.services.tokens.authorizer(&own)).transpose()?;
        let acl = own.as_ref().unwrap_or(&call.acl);
        let mut instances = view.matching_instances(self.filter);
        instances.retain(|i| call.shows(acl.can_read_instance(&i.node.name, &i.service.name)));
        shuffle(&mut instances);
        if let Some(near) = view.resolve_near(self.near, &seeker(api, call)) {
            view.sort_by_proximity(&mut instances, &near);
        }
        instances.truncate(self.limit);
        let mut room = Vec::new();
        let told = translate::instances(call, instances, &mut room);
        let datacenter = api.options.datacenter.folded();
        let shown = told.iter().map(|instance| InstanceJson::new(instance, datacenter)).collect();
        let name = ServiceName::new(&query.service.service);
        let is_named =
            call.shows(name.is_err() || name.is_ok_and(|name| acl.can_read_service(&name)));
        let executed = ExecutedJson::new(query, shown, datacenter, freshness(index));
        let executed = executed.after(self.failovers);
        let executed = if is_named { executed } else { executed.without_service() };
        Ok(ExecutedQuery { response: index.answer(call, &executed)?, is_empty: told.is_empty() })
    }
}

async fn explain(api: &Api, call: &Call, name: &str) -> Result<Response, Fault> {
    // It limits nothing here, and has to be a number all the same, as for Consul.
    limit(call)?;
    let (view, index) = latest(api, call.read_options(&api.options)?).await?;
    let query = find(&view, name)?.query;
    permit(call.shows_query(&query))?;
    let freshness = freshness(&index);
    index.answer(call, &ExplainedJson { query: PreparedQueryJson::new(&query, call), freshness })
}

/// What the path asks for beside the query itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    None,
    /// What comes of it.
    Execute,
    Explain,
}

impl Verb {
    /// The verb at the end of a path, and what stands before it.
    fn of(path: &str) -> (&str, Self) {
        // As in Consul, a verb alone is a query's name too.
        let (name, verb) = path.rsplit_once('/').unwrap_or((path, path));
        match verb {
            "execute" => (name, Self::Execute),
            "explain" => (name, Self::Explain),
            _ => (path, Self::None),
        }
    }
}

/// The View, which is not waited for, as fresh as the read asks for.
async fn latest(api: &Api, options: ReadOptions) -> Result<(Arc<View>, Index), Fault> {
    let options = ReadOptions { block: None, ..options };
    read(api, options, Vec::new(), |_| Revision(1)).await
}

fn find(view: &View, name: &str) -> Result<ResolvedQuery, Fault> {
    let refused = |fault: TemplateError| Fault::Refused(fault.to_string());
    view.resolve_prepared_query(name).map_err(refused)?.ok_or_else(not_found)
}

/// The query that is to be changed.
fn existing(api: &Api, id: &PreparedQueryId) -> Result<Arc<PreparedQuery>, Fault> {
    let found = api.services.reader.load().prepared_query(id).cloned();
    found.ok_or_else(|| Fault::Reject(Rejection::PreparedQueryUnknown(id.clone())))
}

/// What must be true before a query is proposed.
fn check(stated: StatedQuery) -> Result<PreparedQuery, Fault> {
    let query = stated.query;
    query.validate().map_err(|fault| Fault::Refused(format!("Invalid prepared query: {fault}")))?;
    let uncompiled = |why: String| Fault::Refused(format!("failed compiling template: {why}"));
    if let Some(kind) = stated.unknown_template {
        return Err(uncompiled(format!("Bad Template.Type '{kind}'")));
    }
    validate_template(&query).map_err(|fault| uncompiled(fault.to_string()))?;
    Ok(query)
}

/// How many instances are told at most.
fn limit(call: &Call) -> Result<usize, Fault> {
    let Some(text) = call.params.stated("limit") else { return Ok(usize::MAX) };
    let limit: i64 = text.parse().map_err(|_| {
        let why = format!("strconv.Atoi: parsing {text:?}: invalid syntax");
        Fault::Refused(format!("Bad limit: {why}"))
    })?;
    Ok(usize::try_from(limit).ok().filter(|limit| 0 < *limit).unwrap_or(usize::MAX))
}

#[expect(clippy::disallowed_methods, reason = "clients spread over instances by chance")]
fn shuffle<T>(instances: &mut [T]) {
    fastrand::shuffle(instances);
}

fn freshness(index: &Index) -> FreshnessJson {
    FreshnessJson {
        index: 0,
        last_contact: index.last_contact_ms * 1_000_000,
        known_leader: index.has_leader,
        consistency_level: index.consistency_word(),
    }
}

fn only_read(method: &Method) -> Response {
    refuse_method(method, "GET")
}

fn not_found() -> Fault {
    Fault::NotFound("Query not found".to_owned())
}

fn unreadable_id(fault: UuidError) -> String {
    format!("failed prepared query lookup: index error: {fault}")
}

fn modified_id(fault: UuidError) -> Fault {
    Fault::Refused(format!("Prepared Query lookup failed: {}", unreadable_id(fault)))
}
