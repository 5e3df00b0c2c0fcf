//! Request → response: what happens around every endpoint. The operator's rules and headers, the time that it takes, a
//! handler's panic, compression.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt as _;
use futures_util::future::{Either, ready};
use ipnet::IpNet;
use lictor_base::supervise::{CaughtPanic, catch_panic, catch_panic_async};
use lictor_state::acl::TokenError;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::ReadConsistency;

use crate::answer::gzip;
use crate::answer::translate;
use crate::answer::unread;
use crate::fault::Fault;
use crate::meter::CatalogCall;
use crate::not_found::single_slashes;
use crate::relay::{Relay, RelayingAgent, own_agent, relay, relayed_head, way_abroad};
use crate::request::call::{Call, check_datacenter};
use crate::request::cross_site;
use crate::request::leftover;
use crate::request::params::{Params, decode_lossy};
use crate::request::principal::{needs_no_token, principal_of};
use crate::router::{Handle, Responding, Route};
use crate::{Api, Caller, Services};

/// What an operator decided about all endpoints; a reload replaces it.
#[derive(Clone, Debug)]
pub struct Rules {
    /// What the paths of refused endpoints begin with.
    pub blocked: Vec<String>,
    /// Headers of every answer.
    pub headers: HeaderMap,
    /// Who may write; everybody where it is empty.
    pub writers: Vec<IpNet>,
    /// Whether paths may hold control characters.
    pub takes_unprintable: bool,
    /// Whether `?cached` counts.
    pub takes_cached: bool,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            blocked: Vec::new(),
            headers: HeaderMap::new(),
            writers: Vec::new(),
            takes_unprintable: false,
            takes_cached: true,
        }
    }
}

impl Rules {
    pub(crate) fn is_blocked(&self, path: &str) -> bool {
        if self.blocked.is_empty() {
            return false;
        }
        // Normalized, so that neither percent-encoding nor a repeated slash bypasses the list.
        let path = single_slashes(&decode_lossy(path));
        self.blocked.iter().any(|prefix| path.starts_with(prefix))
    }
}

/// Serves a request of a known path, whatever its method.
///
/// All checks run before the future is made, so that thousands of waiting futures do not hold the request's head and the
/// buffer that it was read into.
pub(crate) fn serve_request(
    api: &Api,
    route: &Route,
    request: Request,
    caller: Caller,
) -> impl Future<Output = Response> + use<> {
    let (head, body) = request.into_parts();
    let rules = caller.rules(api);
    let takes_gzip = gzip::is_asked_for(&head.headers);
    let client = caller.client.to_canonical();
    let (body, leftover) = leftover::lend(&head.headers, body);
    let is_relayed = way_to_server(api, route, &head).is_some();
    let refused = refuse(&rules, client, &head)
        .or_else(|| refuse_agent(route, &caller))
        .or_else(|| refuse_other_website(&rules, &head).filter(|_| caller.agent.is_none()));
    let preflight = (head.method == Method::OPTIONS).then(|| head.clone());
    let answering = match refused {
        Some(fault) => Either::Left(ready(fault.into_response())),
        None => {
            // The agent that passes a request on has counted it.
            let is_counted = caller.agent.is_none();
            let timed = is_counted.then(|| route.times.begin(&head.method, route.path));
            let counted = is_counted.then(|| CatalogCall::begin(&api.options.node, route.path));
            let answer = || answer(api, route, &head, caller, body);
            let answering = survive(route.path, catch_panic(answer));
            Either::Right(answering.inspect(move |response| {
                drop(timed);
                if let Some(counted) = counted.flatten() {
                    counted.end(response.status());
                }
            }))
        }
    };
    let api = api.clone();
    async move {
        let mut response = answering.await;
        if let Some(leftover) = leftover {
            leftover::drain(leftover, &mut response).await;
        }
        translate::mark(&api, &mut response);
        for (name, value) in &rules.headers {
            response.headers_mut().insert(name.clone(), value.clone());
        }
        if let Some(head) = preflight {
            cross_site::answer_preflight(&head, response.headers_mut());
        }
        if is_relayed {
            // The server has compressed it, and holds what the client has not read.
            return response;
        }
        unread::count(client, if takes_gzip { gzip::compress(response).await } else { response })
    }
}

/// Calls the endpoint's handler, if the method is allowed and the parameters can be read; or has a server do so.
fn answer(api: &Api, route: &Route, head: &Parts, caller: Caller, body: Body) -> Responding {
    let at_once = |response| -> Responding { Box::pin(ready(response)) };
    let Some(handle) = route.methods.find(&head.method) else {
        return at_once(route.methods.tell(&head.method));
    };
    if let Some(servers) = way_to_server(api, route, head) {
        let agent = own_agent(api, caller.rules(api));
        let head = relayed_head(&agent, caller.client, head);
        let relayed = relay(Arc::clone(servers), head, body);
        return Box::pin(relayed.map(IntoResponse::into_response));
    }
    if let Some((way, agent)) = other_datacenter(api, route, head, &caller) {
        let relayed = relay(way, relayed_head(&agent, caller.client, head), body);
        return Box::pin(relayed.map(IntoResponse::into_response));
    }
    let (route, tokens) = (route.path, &api.services.tokens);
    let is_blocking = tokens.is_acl_enabled()
        && head.method == Method::GET
        && head.uri.query().is_some_and(|query| query.contains("index="));
    if is_blocking || tokens.needs_server_lookup() {
        // Only these need the head for longer.
        let (api, head, handle) = (api.clone(), head.clone(), Arc::clone(handle));
        return Box::pin(async move {
            if is_blocking {
                return answer_as_allowed(&api, route, &head, &handle, &caller).await;
            }
            match look_up_call(&api, route, &head, caller).await {
                Ok(call) => handle(api.clone(), call, body).await,
                Err(fault) => fault.into_response(),
            }
        });
    }
    match Call::new(api, route, head, caller.clone()) {
        Ok(call) => handle(api.clone(), call, body),
        Err(Fault::Token(TokenError::Unknown)) => {
            let (api, head, handle) = (api.clone(), head.clone(), Arc::clone(handle));
            Box::pin(async move {
                match catch_up(&api, route, &head, caller).await {
                    Ok(call) => handle(api.clone(), call, body).await,
                    Err(fault) => fault.into_response(),
                }
            })
        }
        Err(fault) => at_once(fault.into_response()),
    }
}

/// Reads a call whose token nobody has, as far as this server knows. Another one may have stored it a moment ago.
async fn catch_up(
    api: &Api,
    route: &'static str,
    head: &Parts,
    caller: Caller,
) -> Result<Call, Fault> {
    // Without a leader, what is known here is the answer.
    let _ = api.services.propose.read_barrier(ReadConsistency::Lease).await;
    Call::new(api, route, head, caller)
}

/// Reads a call, once it is known what its token grants.
async fn look_up_call(
    api: &Api,
    route: &'static str,
    head: &Parts,
    caller: Caller,
) -> Result<Call, Fault> {
    if !needs_no_token(head.uri.path())
        && let Some(looked_up) = api.services.tokens.fetch_token(&principal_of(head))
    {
        match looked_up.await {
            // At a server, the news may be under way from another one.
            Err(TokenError::Unknown) if api.options.is_server => {
                let caught_up = catch_up(api, route, head, caller).await;
                return caught_up.map_err(|_| TokenError::Unknown.into());
            }
            answered => answered?,
        }
    }
    match Call::new(api, route, head, caller.clone()) {
        Err(Fault::Token(TokenError::Unknown)) => catch_up(api, route, head, caller).await,
        read => read,
    }
}

/// Answers a blocking query; at once, as soon as its token may do something else from then on.
async fn answer_as_allowed(
    api: &Api,
    route: &'static str,
    head: &Parts,
    handle: &Arc<Handle>,
    caller: &Caller,
) -> Response {
    let Services { reader, tokens, .. } = &api.services;
    let mut rights_changed_in = None;
    loop {
        // Before the token is looked at, so that no change is missed between the two.
        let mut acls = reader.register_waiter(vec![Topic::Acl]);
        let mut elsewhere = tokens.remote_tokens_changed();
        let mut call = match look_up_call(api, route, head, caller.clone()).await {
            Ok(call) => call,
            Err(fault) => return fault.into_response(),
        };
        call.rights_changed_in = rights_changed_in;
        let (principal, before) = (call.principal.clone(), call.acl.clone());
        let is_alike = || tokens.authorizer(&principal).is_ok_and(|now| now.is_same(&before));
        let changed = async {
            loop {
                match &mut elsewhere {
                    None => acls.changed().await,
                    Some(elsewhere) => tokio::select! {
                        () = acls.changed() => {}
                        () = elsewhere => {}
                    },
                }
                elsewhere = tokens.remote_tokens_changed();
                if !is_alike() {
                    return;
                }
            }
        };
        tokio::select! {
            // An answer that is there was allowed when it was made.
            biased;
            response = handle(api.clone(), call, Body::empty()) => return response,
            () = changed => rights_changed_in = Some(reader.load().revision()),
        }
    }
}

/// The way to a server, for what this agent cannot answer by itself.
fn way_to_server<'a>(api: &'a Api, route: &Route, head: &Parts) -> Option<&'a Arc<dyn Relay>> {
    let servers = api.services.relay.as_ref()?;
    let is_elsewhere = || {
        datacenter(route, head).is_some_and(|name| check_datacenter(&name, &api.options).is_err())
    };
    (!route.is_of_agent() || is_elsewhere()).then_some(servers)
}

/// The datacenter that a request names.
fn datacenter(route: &Route, head: &Parts) -> Option<String> {
    // Most requests name none, and need not be read twice.
    let query = head.uri.query().filter(|query| query.contains("dc") && route.has_datacenters())?;
    Params::parse(query).ok()?.stated("dc").map(str::to_owned)
}

/// The way to the datacenter that a request names, if it is another one and can be reached.
fn other_datacenter(
    api: &Api,
    route: &Route,
    head: &Parts,
    caller: &Caller,
) -> Option<(Arc<dyn Relay>, RelayingAgent)> {
    let name = datacenter(route, head)?;
    way_abroad(api, caller.agent.as_deref(), caller.rules(api), &name)
}

impl Caller {
    /// What an operator decided about the request, as far as it was not applied before.
    pub(crate) fn rules(&self, api: &Api) -> Arc<Rules> {
        match &self.agent {
            Some(agent) => Arc::clone(&agent.rules),
            None => api.services.rules.load_full(),
        }
    }
}

/// Keeps other agents from what is about this one alone.
fn refuse_agent(route: &Route, caller: &Caller) -> Option<Fault> {
    // Events are fired and DNS is explained for other datacenters, too.
    let is_alone = route.is_of_agent() && !route.has_datacenters();
    let is_forbidden = caller.agent.is_some() && is_alone;
    is_forbidden.then_some(Fault::Forbidden("Each agent answers this endpoint itself"))
}

/// The rule that forbids a request.
pub(crate) fn refuse(rules: &Rules, client: IpAddr, head: &Parts) -> Option<Fault> {
    if rules.is_blocked(head.uri.path()) {
        return Some(Fault::Forbidden("Endpoint is blocked by agent configuration"));
    }
    if is_read(head) || rules.writers.is_empty() {
        return None;
    }
    let may_write = rules.writers.iter().any(|network| network.contains(&client));
    (!may_write).then_some(Fault::Forbidden("Access is restricted"))
}

/// Refuses to write for a page of another website. The agent that passes a request on has decided that.
fn refuse_other_website(rules: &Rules, head: &Parts) -> Option<Fault> {
    let is_forbidden = !is_read(head) && cross_site::is_forbidden(head, &rules.headers);
    is_forbidden.then_some(Fault::Forbidden(OF_WEBSITE))
}

fn is_read(head: &Parts) -> bool {
    [Method::GET, Method::HEAD, Method::OPTIONS].contains(&head.method)
}

/// Turns a panic into a 500: one bad request must not cost its connection.
async fn survive(path: &'static str, begun: Result<Responding, CaughtPanic>) -> Response {
    let ended = match begun {
        Ok(responding) => catch_panic_async(responding).await,
        Err(panic) => Err(panic),
    };
    ended.unwrap_or_else(|panic| {
        let CaughtPanic { reason, location: place } = panic;
        tracing::error!(
            path,
            reason,
            place,
            "a request met a bug; please report it with this line"
        );
        Fault::Panic(path).into_response()
    })
}

const OF_WEBSITE: &str = "A page of another website may not write. To allow it, set Access-Control-Allow-Origin in \
    `http_config.response_headers` to that website";
