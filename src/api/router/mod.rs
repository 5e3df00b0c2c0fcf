//! Path × method → handler, and what is answered where there is none for the method.
//!
//! A handler is a function: `async fn(Api, Call)`, or `async fn(Api, Call, Body)` where it reads one. axum's router would
//! wrap each in services that are cloned and boxed for every request, and cost as much as an endpoint does.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use foldhash::fast::FixedState;
use futures_util::FutureExt as _;

use crate::error::ApiError;
use crate::not_found::{not_found, redirect};
use crate::request::call::ApiCall;
use crate::request_log::RequestLog;
use crate::serve::serve_request;
use crate::telemetry::RouteTimers;
use crate::{Api, HttpCaller, page};

/// Answers requests, whoever asks.
pub trait HttpService: Send + Sync {
    fn respond(&self, request: Request, caller: HttpCaller) -> ResponseFuture;

    /// Whether `http_config.block_endpoints` covers a path; for endpoints that share a port with the API.
    fn is_blocked(&self, _path: &str) -> bool {
        false
    }
}

/// A response that is being made.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;

pub struct Router {
    /// What handlers are handed.
    api: Api,
    routes: Routes,
    /// Bytes of the longest path that there is an endpoint for.
    path_bytes_max: usize,
}

/// What is found at each path. An endpoint whose path ends in a slash answers all that is below it too, unless there is a
/// closer one: as in Consul.
#[derive(Default)]
pub(crate) struct Routes(HashMap<&'static str, RouteMatch, FixedState>);

/// What is found at a path.
enum RouteMatch {
    Route(Box<Route>),
    /// Nothing; with a slash at its end it would be one's.
    MissingSlash,
}

pub(crate) struct Route {
    pub path: &'static str,
    pub methods: MethodRouter,
    /// How long that took.
    pub timers: RouteTimers,
}

/// Who answers which method.
#[derive(Clone, Default)]
pub(crate) struct MethodRouter(Vec<(Method, Arc<DynHandler>)>);

/// A handler, whatever it takes.
pub(crate) type DynHandler = dyn Fn(Api, ApiCall, Body) -> ResponseFuture + Send + Sync;

/// A function that answers calls. `T` is what it takes, so that there can be one for each.
pub(crate) trait Handler<T>: Send + Sync + 'static {
    fn handle(&self, api: Api, call: ApiCall, body: Body) -> ResponseFuture;
}

impl<F, R> Handler<(Api, ApiCall)> for F
where
    F: Fn(Api, ApiCall) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Response, ApiError>> + Send + 'static,
{
    fn handle(&self, api: Api, call: ApiCall, _body: Body) -> ResponseFuture {
        Box::pin(self(api, call).map(IntoResponse::into_response))
    }
}

impl<F, R> Handler<(Api, ApiCall, Body)> for F
where
    F: Fn(Api, ApiCall, Body) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Response, ApiError>> + Send + 'static,
{
    fn handle(&self, api: Api, call: ApiCall, body: Body) -> ResponseFuture {
        Box::pin(self(api, call, body).map(IntoResponse::into_response))
    }
}

impl Route {
    /// Whether this is about one agent alone, so that each answers by itself. All else is a matter of the servers.
    pub(crate) fn is_agent_local(&self) -> bool {
        self.endpoint_family().is_none_or(|family| AGENT_LOCAL_FAMILIES.contains(&family))
    }

    /// Whether a request may name the datacenter that it is for (`?dc`).
    pub(crate) fn accepts_dc_param(&self) -> bool {
        self.endpoint_family().is_some_and(|family| family != "agent")
            && !PATHS_IGNORING_DC.contains(&self.path)
    }

    fn endpoint_family(&self) -> Option<&'static str> {
        self.path.split('/').nth(2)
    }
}

impl Router {
    pub(crate) fn new(api: Api, mut routes: Routes) -> Self {
        let path_bytes_max = routes.0.keys().map(|path| path.len()).max().unwrap_or(0);
        let paths: Vec<&'static str> = routes.0.keys().copied().collect();
        for path in paths.iter().filter_map(|path| path.strip_suffix('/')) {
            routes.0.entry(path).or_insert(RouteMatch::MissingSlash);
        }
        Self { api, routes, path_bytes_max }
    }

    /// What is at a path, or else at the closest one that it is below.
    fn match_path(&self, path: &str) -> Option<&RouteMatch> {
        let Routes(routes) = &self.routes;
        if let Some(found) = routes.get(path) {
            return Some(found);
        }
        let mut prefix = truncate_path(path, self.path_bytes_max);
        while let Some(at) = prefix.rfind('/') {
            if let Some(found) = routes.get(path.get(..=at)?) {
                return Some(found);
            }
            prefix = path.get(..at)?;
        }
        None
    }
}

impl HttpService for Router {
    fn is_blocked(&self, path: &str) -> bool {
        self.api.services.rules.load().is_blocked(path)
    }

    fn respond(&self, mut request: Request, caller: HttpCaller) -> ResponseFuture {
        if !request.uri().path().starts_with("/v1/")
            && let Some(uri) = page::rewrite_api_uri(&self.api, request.uri())
        {
            *request.uri_mut() = uri;
        }
        let log = RequestLog::start(&request, caller.client);
        let path = request.uri().path();
        // A path that is unknown has nothing to forbid, to time or to compress.
        let future: ResponseFuture = match self.match_path(path) {
            Some(RouteMatch::Route(route)) => {
                Box::pin(serve_request(&self.api, route, request, caller))
            }
            Some(RouteMatch::MissingSlash) => {
                let location = format!("{path}/");
                Box::pin(redirect(request, StatusCode::MOVED_PERMANENTLY, location))
            }
            None if caller.agent.is_none() && page::is_ui_path(&self.api, path) => {
                Box::pin(page::serve(self.api.clone(), request, caller.client.to_canonical()))
            }
            None => Box::pin(not_found(request)),
        };
        match log {
            Some(log) => Box::pin(log.record_status(future)),
            None => future,
        }
    }
}

impl Routes {
    pub(crate) fn route(mut self, path: &'static str, methods: MethodRouter) -> Self {
        let route = Box::new(Route { path, methods, timers: RouteTimers::default() });
        let previous = self.0.insert(path, RouteMatch::Route(route));
        assert!(previous.is_none(), "two endpoints at {path}");
        self
    }

    /// Adds those of others.
    pub(crate) fn merge(mut self, others: Self) -> Self {
        for (path, found) in others.0 {
            assert!(self.0.insert(path, found).is_none(), "two endpoints at {path}");
        }
        self
    }
}

/// An endpoint that is read.
pub(crate) fn get<T>(handler: impl Handler<T>) -> MethodRouter {
    MethodRouter::default().get(handler)
}

/// An endpoint that is written.
pub(crate) fn put<T>(handler: impl Handler<T>) -> MethodRouter {
    MethodRouter::default().put(handler)
}

/// An endpoint that is asked with a body.
pub(crate) fn post<T>(handler: impl Handler<T>) -> MethodRouter {
    MethodRouter::default().post(handler)
}

/// An endpoint at which things are deleted.
pub(crate) fn delete<T>(handler: impl Handler<T>) -> MethodRouter {
    MethodRouter::default().delete(handler)
}

impl MethodRouter {
    /// Has a handler answer GET too.
    pub(crate) fn get<T>(self, handler: impl Handler<T>) -> Self {
        self.add_handler(Method::GET, handler)
    }

    /// Has a handler answer PUT too.
    pub(crate) fn put<T>(self, handler: impl Handler<T>) -> Self {
        self.add_handler(Method::PUT, handler)
    }

    /// Has a handler answer POST too.
    pub(crate) fn post<T>(self, handler: impl Handler<T>) -> Self {
        self.add_handler(Method::POST, handler)
    }

    /// Has a handler answer DELETE too.
    pub(crate) fn delete<T>(self, handler: impl Handler<T>) -> Self {
        self.add_handler(Method::DELETE, handler)
    }

    fn add_handler<T>(mut self, method: Method, handler: impl Handler<T>) -> Self {
        let handle = move |api, call, body| handler.handle(api, call, body);
        self.0.push((method, Arc::new(handle)));
        self
    }

    /// Who answers a method.
    pub(crate) fn handler_for(&self, method: &Method) -> Option<&Arc<DynHandler>> {
        let entry = self.0.iter().find(|(registered, _)| registered == method);
        entry.map(|(_, handle)| handle)
    }

    /// Tells the methods that are answered, in Consul's order, to who asks for them or for another one.
    pub(crate) fn allow_response(&self, method: &Method) -> Response {
        let methods = self.0.iter().map(|(registered, _)| registered.as_str());
        let allow = std::iter::once("OPTIONS").chain(methods).collect::<Vec<_>>().join(",");
        if method == Method::OPTIONS {
            return (StatusCode::OK, [(header::ALLOW, allow)]).into_response();
        }
        method_not_allowed(method, &allow)
    }
}

/// Says which methods there are instead.
pub(crate) fn method_not_allowed(method: &Method, allow: &str) -> Response {
    let headers = [(header::ALLOW, allow), (header::CONTENT_TYPE, "text/plain; charset=utf-8")];
    let message = format!("method {method} not allowed");
    (StatusCode::METHOD_NOT_ALLOWED, headers, message).into_response()
}

/// The beginning of a path, however long that is; all of it is looked at as often as it has slashes.
fn truncate_path(path: &str, bytes_max: usize) -> &str {
    // It may be any text, and a character of up to four bytes stand there.
    let mut ends = (0..=bytes_max.min(path.len())).rev();
    ends.find_map(|end| path.get(..end)).unwrap_or_default()
}

/// What stands behind `/v1/` in paths that each agent answers itself. No other agent may ask below `agent` over the port of
/// the servers: it would register checks, which may run programs.
const AGENT_LOCAL_FAMILIES: [&str; 3] = ["agent", "dns", "event"];

/// Paths where `?dc` does not count, as in Consul: the body says it, or the answer is about all datacenters.
const PATHS_IGNORING_DC: [&str; 5] = [
    "/v1/catalog/register",
    "/v1/catalog/deregister",
    "/v1/catalog/datacenters",
    "/v1/coordinate/datacenters",
    "/v1/operator/keyring",
];

#[cfg(test)]
mod tests;
