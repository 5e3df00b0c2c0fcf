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

use crate::fault::Fault;
use crate::meter::Times;
use crate::not_found::{not_found, redirect};
use crate::request::call::Call;
use crate::request_log::RequestLog;
use crate::serve::serve_request;
use crate::{Api, Caller, page};

/// Answers requests, whoever asks.
pub trait Respond: Send + Sync {
    fn respond(&self, request: Request, caller: Caller) -> Responding;

    /// Whether `http_config.block_endpoints` covers a path; for endpoints that share a port with the API.
    fn is_blocked(&self, _path: &str) -> bool {
        false
    }
}

/// A response that is being made.
pub type Responding = Pin<Box<dyn Future<Output = Response> + Send>>;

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
    LacksSlash,
}

pub(crate) struct Route {
    pub path: &'static str,
    pub methods: Methods,
    /// How long that took.
    pub times: Times,
}

/// Who answers which method.
#[derive(Clone, Default)]
pub(crate) struct Methods(Vec<(Method, Arc<Handle>)>);

/// A handler, whatever it takes.
pub(crate) type Handle = dyn Fn(Api, Call, Body) -> Responding + Send + Sync;

/// A function that answers calls. `T` is what it takes, so that there can be one for each.
pub(crate) trait Handler<T>: Send + Sync + 'static {
    fn handle(&self, api: Api, call: Call, body: Body) -> Responding;
}

impl<F, R> Handler<(Api, Call)> for F
where
    F: Fn(Api, Call) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Response, Fault>> + Send + 'static,
{
    fn handle(&self, api: Api, call: Call, _body: Body) -> Responding {
        Box::pin(self(api, call).map(IntoResponse::into_response))
    }
}

impl<F, R> Handler<(Api, Call, Body)> for F
where
    F: Fn(Api, Call, Body) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Response, Fault>> + Send + 'static,
{
    fn handle(&self, api: Api, call: Call, body: Body) -> Responding {
        Box::pin(self(api, call, body).map(IntoResponse::into_response))
    }
}

impl Route {
    /// Whether this is about one agent alone, so that each answers by itself. All else is a matter of the servers.
    pub(crate) fn is_of_agent(&self) -> bool {
        self.subject().is_none_or(|subject| OF_AGENT.contains(&subject))
    }

    /// Whether a request may name the datacenter that it is for (`?dc`).
    pub(crate) fn has_datacenters(&self) -> bool {
        self.subject().is_some_and(|it| it != "agent") && !WITHOUT_DATACENTER.contains(&self.path)
    }

    fn subject(&self) -> Option<&'static str> {
        self.path.split('/').nth(2)
    }
}

impl Router {
    pub(crate) fn new(api: Api, mut routes: Routes) -> Self {
        let path_bytes_max = routes.0.keys().map(|path| path.len()).max().unwrap_or(0);
        let paths: Vec<&'static str> = routes.0.keys().copied().collect();
        for path in paths.iter().filter_map(|path| path.strip_suffix('/')) {
            routes.0.entry(path).or_insert(RouteMatch::LacksSlash);
        }
        Self { api, routes, path_bytes_max }
    }

    /// What is at a path, or else at the closest one that it is below.
    fn find(&self, path: &str) -> Option<&RouteMatch> {
        let Routes(routes) = &self.routes;
        if let Some(found) = routes.get(path) {
            return Some(found);
        }
        let mut above = cut(path, self.path_bytes_max);
        while let Some(at) = above.rfind('/') {
            if let Some(found) = routes.get(path.get(..=at)?) {
                return Some(found);
            }
            above = path.get(..at)?;
        }
        None
    }
}

impl Respond for Router {
    fn is_blocked(&self, path: &str) -> bool {
        self.api.services.rules.load().is_blocked(path)
    }

    fn respond(&self, mut request: Request, caller: Caller) -> Responding {
        if !request.uri().path().starts_with("/v1/")
            && let Some(uri) = page::api_beside(&self.api, request.uri())
        {
            *request.uri_mut() = uri;
        }
        let log = RequestLog::begin(&request, caller.client);
        let path = request.uri().path();
        // A path that is unknown has nothing to forbid, to time or to compress.
        let responding: Responding = match self.find(path) {
            Some(RouteMatch::Route(route)) => {
                Box::pin(serve_request(&self.api, route, request, caller))
            }
            Some(RouteMatch::LacksSlash) => {
                let location = format!("{path}/");
                Box::pin(redirect(request, StatusCode::MOVED_PERMANENTLY, location))
            }
            None if caller.agent.is_none() && page::is_at(&self.api, path) => {
                Box::pin(page::serve(self.api.clone(), request, caller.client.to_canonical()))
            }
            None => Box::pin(not_found(request)),
        };
        match log {
            Some(log) => Box::pin(log.watch(responding)),
            None => responding,
        }
    }
}

impl Routes {
    pub(crate) fn route(mut self, path: &'static str, methods: Methods) -> Self {
        let route = Box::new(Route { path, methods, times: Times::default() });
        let before = self.0.insert(path, RouteMatch::Route(route));
        assert!(before.is_none(), "two endpoints at {path}");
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
pub(crate) fn get<T>(handler: impl Handler<T>) -> Methods {
    Methods::default().get(handler)
}

/// An endpoint that is written.
pub(crate) fn put<T>(handler: impl Handler<T>) -> Methods {
    Methods::default().put(handler)
}

/// An endpoint that is asked with a body.
pub(crate) fn post<T>(handler: impl Handler<T>) -> Methods {
    Methods::default().post(handler)
}

/// An endpoint at which things are deleted.
pub(crate) fn delete<T>(handler: impl Handler<T>) -> Methods {
    Methods::default().delete(handler)
}

impl Methods {
    /// Has a handler answer GET too.
    pub(crate) fn get<T>(self, handler: impl Handler<T>) -> Self {
        self.on(Method::GET, handler)
    }

    /// Has a handler answer PUT too.
    pub(crate) fn put<T>(self, handler: impl Handler<T>) -> Self {
        self.on(Method::PUT, handler)
    }

    /// Has a handler answer POST too.
    pub(crate) fn post<T>(self, handler: impl Handler<T>) -> Self {
        self.on(Method::POST, handler)
    }

    /// Has a handler answer DELETE too.
    pub(crate) fn delete<T>(self, handler: impl Handler<T>) -> Self {
        self.on(Method::DELETE, handler)
    }

    fn on<T>(mut self, method: Method, handler: impl Handler<T>) -> Self {
        let handle = move |api, call, body| handler.handle(api, call, body);
        self.0.push((method, Arc::new(handle)));
        self
    }

    /// Who answers a method.
    pub(crate) fn find(&self, method: &Method) -> Option<&Arc<Handle>> {
        let own = self.0.iter().find(|(known, _)| known == method);
        own.map(|(_, handle)| handle)
    }

    /// Tells the methods that are answered, in Consul's order, to who asks for them or for another one.
    pub(crate) fn tell(&self, method: &Method) -> Response {
        let methods = self.0.iter().map(|(known, _)| known.as_str());
        let allow = std::iter::once("OPTIONS").chain(methods).collect::<Vec<_>>().join(",");
        if method == Method::OPTIONS {
            return (StatusCode::OK, [(header::ALLOW, allow)]).into_response();
        }
        refuse_method(method, &allow)
    }
}

/// Says which methods there are instead.
pub(crate) fn refuse_method(method: &Method, allow: &str) -> Response {
    let headers = [(header::ALLOW, allow), (header::CONTENT_TYPE, "text/plain; charset=utf-8")];
    let text = format!("method {method} not allowed");
    (StatusCode::METHOD_NOT_ALLOWED, headers, text).into_response()
}

/// The beginning of a path, however long that is; all of it is looked at as often as it has slashes.
fn cut(path: &str, bytes_max: usize) -> &str {
    // It may be any text, and a character of up to four bytes stand there.
    let mut ends = (0..=bytes_max.min(path.len())).rev();
    ends.find_map(|end| path.get(..end)).unwrap_or_default()
}

/// What stands behind `/v1/` in paths that each agent answers itself. No other agent may ask below `agent` over the port of
/// the servers: it would register checks, which may run programs.
const OF_AGENT: [&str; 3] = ["agent", "dns", "event"];

/// Paths where `?dc` does not count, as in Consul: the body says it, or the answer is about all datacenters.
const WITHOUT_DATACENTER: [&str; 5] = [
    "/v1/catalog/register",
    "/v1/catalog/deregister",
    "/v1/catalog/datacenters",
    "/v1/coordinate/datacenters",
    "/v1/operator/keyring",
];

#[cfg(test)]
mod tests;
