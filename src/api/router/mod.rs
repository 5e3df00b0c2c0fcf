//! Routes requests to handlers by path and method.
//!
//! A handler is an `async fn(Api, ApiCall)`, or `async fn(Api, ApiCall, Body)` if it reads the
//! body. axum's router is not used because it clones and boxes services for every request, which
//! costs as much as the endpoint itself.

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
use crate::not_found::{handle_unknown_path, redirect_keeping_query};
use crate::request::audit::AuditedAction;
use crate::request::call::ApiCall;
use crate::request::rate::{RateClass, RequestKind};
use crate::request::rebinding::{FOREIGN_HOST_ERROR, is_foreign_host};
use crate::request_log::RequestLog;
use crate::serve::serve_request;
use crate::telemetry::RouteTimers;
use crate::{Api, HttpCaller, page};

/// Serves HTTP requests from direct clients and forwarding agents alike.
pub trait HttpService: Send + Sync {
    fn respond(&self, request: Request, caller: HttpCaller) -> ResponseFuture;

    /// Returns whether `path` starts with a prefix in `http_config.block_endpoints`. The
    /// DNS-over-HTTPS handler calls this, because it can share a port with the API and must obey
    /// the same setting.
    fn is_endpoint_blocked(&self, _path: &str) -> bool {
        false
    }
}

pub type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;

pub struct Router {
    pub(crate) api: Api,
    routes: Routes,
    /// Length of the longest route path.
    path_bytes_max: usize,
}

/// Maps paths to routes. As in Consul, a path that ends in a slash also matches everything below
/// it, and the longest match wins.
#[derive(Default)]
pub(crate) struct Routes(HashMap<&'static str, RouteMatch, FixedState>);

enum RouteMatch {
    Route(Box<Route>),
    /// The path would match a route if it had a trailing slash.
    MissingSlash,
}

pub(crate) struct Route {
    pub path: &'static str,
    pub methods: MethodRouter,
    /// Request latency histograms.
    pub timers: RouteTimers,
}

/// The attributes of a route that a request keeps.
#[derive(Clone, Copy)]
pub(crate) struct RouteInfo {
    pub path: &'static str,
    pub rate: RateClass,
}

/// The handlers of one route, by HTTP method.
#[derive(Clone, Default)]
pub(crate) struct MethodRouter {
    endpoints: Vec<Endpoint>,
    pub rate: RateClass,
    /// Whether the route only reads, although it needs a method with a body.
    is_read_only: bool,
    /// Whether the response depends on the DNS settings of the agent that received the request.
    pub uses_dns_settings: bool,
}

/// One method of a route.
#[derive(Clone)]
pub(crate) struct Endpoint {
    method: Method,
    pub handler: Arc<DynHandler>,
    /// `None` if the audit log does not record the requests.
    pub action: Option<AuditedAction>,
}

/// A type-erased handler.
pub(crate) type DynHandler = dyn Fn(Api, ApiCall, Body) -> ResponseFuture + Send + Sync;

/// A request handler function. `T` is its argument tuple, which allows one impl per signature.
pub(crate) trait Handler<T>: Send + Sync + 'static {
    fn handle(&self, api: Api, call: ApiCall, body: Body) -> ResponseFuture;
}

impl<F, C: From<ApiCall>, R> Handler<(Api, C)> for F
where
    F: Fn(Api, C) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Response, ApiError>> + Send + 'static,
{
    fn handle(&self, api: Api, call: ApiCall, _body: Body) -> ResponseFuture {
        let respond = result_to_response(&api, &call);
        Box::pin(self(api, call.into()).map(respond))
    }
}

impl<F, R> Handler<(Api, ApiCall, Body)> for F
where
    F: Fn(Api, ApiCall, Body) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Response, ApiError>> + Send + 'static,
{
    fn handle(&self, api: Api, call: ApiCall, body: Body) -> ResponseFuture {
        let respond = result_to_response(&api, &call);
        Box::pin(self(api, call, body).map(respond))
    }
}

/// Returns a function that converts a handler's result, and names the caller's token in a denial.
fn result_to_response(
    api: &Api,
    call: &ApiCall,
) -> impl FnOnce(Result<Response, ApiError>) -> Response + Send + use<> {
    // A caller that may do everything is never denied, so skip the clones for it.
    let caller = (!call.acl.allows_all()).then(|| (api.clone(), call.principal.clone()));
    move |result: Result<Response, ApiError>| {
        result.unwrap_or_else(|error| {
            error.into_response_naming_token(|| {
                caller.and_then(|(api, principal)| api.services.tokens.token_accessor(&principal))
            })
        })
    }
}

impl Route {
    /// Returns whether every agent serves this route itself. Client agents forward all other routes
    /// to a server.
    pub(crate) fn is_served_by_every_agent(&self) -> bool {
        self.first_segment_after_v1().is_none_or(|family| AGENT_LOCAL_FAMILIES.contains(&family))
    }

    /// Returns the path to which a client agent forwards this route, if the route is under
    /// `/v1/agent` but needs a server's data.
    pub(crate) fn server_alias(&self) -> Option<&'static str> {
        (self.path == "/v1/agent/connect/ca/roots").then_some("/v1/connect/ca/roots")
    }

    /// Returns whether `?dc` selects the target datacenter on this route.
    pub(crate) fn accepts_dc_param(&self) -> bool {
        self.first_segment_after_v1().is_some_and(|family| family != "agent")
            && !PATHS_IGNORING_DC.contains(&self.path)
    }

    fn first_segment_after_v1(&self) -> Option<&'static str> {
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

    /// Finds the exact match for `path`, or else its longest matching prefix.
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
    fn is_endpoint_blocked(&self, path: &str) -> bool {
        self.api.services.rules.load().is_endpoint_blocked(path)
    }

    fn respond(&self, mut request: Request, caller: HttpCaller) -> ResponseFuture {
        if !request.uri().path().starts_with("/v1/")
            && let Some(uri) = page::strip_api_path_prefix(&self.api, request.uri())
        {
            *request.uri_mut() = uri;
        }
        let log = RequestLog::start(&request, caller.client);
        let path = request.uri().path();
        // A path without a route is answered directly, without access checks, latency metrics or
        // compression.
        let future: ResponseFuture = match self.match_path(path) {
            _ if is_foreign_host(&self.api, request.headers(), &caller) => {
                Box::pin(std::future::ready(FOREIGN_HOST_ERROR.into_response()))
            }
            Some(RouteMatch::Route(route)) => {
                Box::pin(serve_request(&self.api, route, request, caller))
            }
            Some(RouteMatch::MissingSlash) => {
                let location = format!("{path}/");
                Box::pin(redirect_keeping_query(request, StatusCode::MOVED_PERMANENTLY, location))
            }
            None if caller.agent.is_none() && page::is_ui_path(&self.api, path) => Box::pin(
                page::serve_web_ui(self.api.clone(), request, caller.client.to_canonical()),
            ),
            None => Box::pin(handle_unknown_path(request)),
        };
        match log {
            Some(log) => Box::pin(log.await_and_record_status(future)),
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

    pub(crate) fn merge(mut self, others: Self) -> Self {
        for (path, found) in others.0 {
            assert!(self.0.insert(path, found).is_none(), "two endpoints at {path}");
        }
        self
    }
}

pub(crate) fn get<T>(handler: impl Handler<T>) -> MethodRouter {
    MethodRouter::default().get(handler)
}

pub(crate) fn put<T>(handler: impl Handler<T>) -> MethodRouter {
    MethodRouter::default().put(handler)
}

pub(crate) fn post<T>(handler: impl Handler<T>) -> MethodRouter {
    MethodRouter::default().post(handler)
}

pub(crate) fn delete<T>(handler: impl Handler<T>) -> MethodRouter {
    MethodRouter::default().delete(handler)
}

impl MethodRouter {
    pub(crate) fn get<T>(self, handler: impl Handler<T>) -> Self {
        self.add_handler(Method::GET, handler)
    }

    pub(crate) fn put<T>(self, handler: impl Handler<T>) -> Self {
        self.add_handler(Method::PUT, handler)
    }

    pub(crate) fn post<T>(self, handler: impl Handler<T>) -> Self {
        self.add_handler(Method::POST, handler)
    }

    pub(crate) fn delete<T>(self, handler: impl Handler<T>) -> Self {
        self.add_handler(Method::DELETE, handler)
    }

    pub(crate) fn rate(self, rate: RateClass) -> Self {
        Self { rate, ..self }
    }

    pub(crate) fn read_only(self) -> Self {
        Self { is_read_only: true, ..self }
    }

    pub(crate) fn with_dns_settings(self) -> Self {
        Self { uses_dns_settings: true, ..self }
    }

    pub(crate) fn request_kind(&self, method: &Method) -> RequestKind {
        if self.is_read_only || method.is_safe() { RequestKind::Read } else { RequestKind::Write }
    }

    /// Declares how the audit log describes the requests for the method that was added last.
    pub(crate) fn audit(mut self, action: AuditedAction) -> Self {
        if let Some(endpoint) = self.endpoints.last_mut() {
            endpoint.action = Some(action);
        }
        self
    }

    fn add_handler<T>(mut self, method: Method, handler: impl Handler<T>) -> Self {
        let handle = move |api, call, body| handler.handle(api, call, body);
        self.endpoints.push(Endpoint { method, handler: Arc::new(handle), action: None });
        self
    }

    pub(crate) fn endpoint_for(&self, method: &Method) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.method == method)
    }

    /// Responds to `OPTIONS` or an unsupported method with an `Allow` header that lists the methods
    /// in Consul's order.
    pub(crate) fn options_or_405_response(&self, method: &Method) -> Response {
        let methods = self.endpoints.iter().map(|endpoint| endpoint.method.as_str());
        let allow = std::iter::once("OPTIONS").chain(methods).collect::<Vec<_>>().join(",");
        if method == Method::OPTIONS {
            return (StatusCode::OK, [(header::ALLOW, allow)]).into_response();
        }
        method_not_allowed(method, &allow)
    }
}

/// Builds a 405 response with an `Allow` header.
pub(crate) fn method_not_allowed(method: &Method, allow: &str) -> Response {
    let headers = [(header::ALLOW, allow), (header::CONTENT_TYPE, "text/plain; charset=utf-8")];
    let message = format!("method {method} not allowed");
    (StatusCode::METHOD_NOT_ALLOWED, headers, message).into_response()
}

/// Truncates a path to at most `bytes_max` bytes. This bounds the cost of prefix matching, which
/// does one lookup per slash.
fn truncate_path(path: &str, bytes_max: usize) -> &str {
    // The limit may fall inside a multi-byte character, so back up to a boundary.
    let mut ends = (0..=bytes_max.min(path.len())).rev();
    ends.find_map(|end| path.get(..end)).unwrap_or_default()
}

/// Every agent handles `/v1/agent`, `/v1/dns` and `/v1/event` itself instead of forwarding them to
/// a server. A server must reject forwarded `/v1/agent` requests, or another agent could register
/// script checks on it and so run programs there.
const AGENT_LOCAL_FAMILIES: [&str; 3] = ["agent", "dns", "event"];

/// Paths that ignore `?dc`, as in Consul: either the request body names the datacenter, or the
/// request applies to all datacenters.
const PATHS_IGNORING_DC: [&str; 5] = [
    "/v1/catalog/register",
    "/v1/catalog/deregister",
    "/v1/catalog/datacenters",
    "/v1/coordinate/datacenters",
    "/v1/operator/keyring",
];

#[cfg(test)]
mod tests;
