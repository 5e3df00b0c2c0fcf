//! Wraps every endpoint with access rules, forwarding, configured headers, timing, panic recovery
//! and compression.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt as _;
use futures_util::future::{Either, ready};
use ipnet::IpNet;
use lictor_base::model::http::HINT_HEADER;
use lictor_base::model::principal::Principal;
use lictor_base::supervise::{CaughtPanic, catch_panic, catch_panic_async};
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{TokenError, TokenWatch};
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::ReadConsistency;

use crate::endpoint::kv_history::HISTORY_ROUTE;
use crate::error::ApiError;
use crate::not_found::collapse_slashes;
use crate::read::revocation::{
    is_blocking_query_with_acls, unless_permissions_change, watch_default_token,
};
use crate::relay::cache::{CachedRead, can_change_cached_keys, relay_key_write};
use crate::relay::{
    Relay, RelayingAgent, add_local_dns_settings, build_forwarded_request_head,
    copy_forwarded_head, local_agent_forwarding_info, prepare_cross_datacenter_forward,
    relay_request,
};
use crate::request::audit::AuditedRequest;
use crate::request::call::{ApiCall, require_local_datacenter};
use crate::request::params::{QueryParams, decode_percent_lossy};
use crate::request::principal::{has_token, path_ignores_invalid_token, principal_from_head};
use crate::request::rate::{RateClass, RequestKind, RequestLimiter, check_route_rate};
use crate::request::rebinding::TrustedHosts;
use crate::request::tenancy::require_default_tenant;
use crate::request::{cross_site, unread_body};
use crate::response::chunked::{ChunkedList, produce_chunks_on_read_pool};
use crate::response::{DEFAULT_ACL_POLICY, budget, gzip, translate};
use crate::router::{DynHandler, ResponseFuture, Route, RouteInfo};
use crate::telemetry::CatalogRequestCounter;
use crate::{Api, HttpCaller};

/// The configured HTTP restrictions and response headers, which apply to all endpoints. A
/// configuration reload replaces them.
#[derive(Clone, Debug)]
pub struct HttpRules {
    /// Path prefixes of blocked endpoints.
    pub blocked_prefixes: Vec<String>,
    /// Headers added to every response.
    pub response_headers: HeaderMap,
    /// Networks from which clients may write. If empty, all clients may write.
    pub write_networks: Vec<IpNet>,
    /// The host names under which the API answers on loopback.
    pub trusted_hosts: TrustedHosts,
    /// Whether paths may contain control characters.
    pub allows_unprintable: bool,
    /// Whether `?cached` is honored.
    pub allows_cached: bool,
    /// The key prefixes whose reads a client agent repeats during an outage.
    pub kv_fallback_prefixes: Vec<String>,
    /// The template for the web UI's link to a service's dashboard.
    pub dashboard_url: String,
    /// `None` unless request rates are limited.
    pub limiter: Option<Arc<RequestLimiter>>,
}

impl Default for HttpRules {
    fn default() -> Self {
        Self {
            blocked_prefixes: Vec::new(),
            response_headers: HeaderMap::new(),
            write_networks: Vec::new(),
            trusted_hosts: TrustedHosts::default(),
            allows_unprintable: false,
            allows_cached: true,
            kv_fallback_prefixes: Vec::new(),
            dashboard_url: String::new(),
            limiter: None,
        }
    }
}

impl HttpRules {
    pub(crate) fn is_endpoint_blocked(&self, path: &str) -> bool {
        if self.blocked_prefixes.is_empty() {
            return false;
        }
        // Normalize the path, so that neither percent-encoding nor a repeated slash bypasses
        // `blocked_prefixes`.
        let path = collapse_slashes(&decode_percent_lossy(path));
        let is_blocked = |path: &str| self.blocked_prefixes.iter().any(|it| path.starts_with(it));
        // A rule that blocks keys also blocks their old values.
        let key = path.strip_prefix(HISTORY_ROUTE);
        is_blocked(&path) || key.is_some_and(|key| is_blocked(&format!("/v1/kv/{key}")))
    }
}

/// Serves a request whose path matches a route, whatever its method.
///
/// The access checks run synchronously, so that the returned future need not own the request head.
/// Otherwise thousands of waiting blocking queries would each keep a connection's read buffer in
/// memory.
pub(crate) fn serve_request(
    api: &Api,
    route: &Route,
    request: Request,
    caller: HttpCaller,
) -> impl Future<Output = Response> + use<> {
    let (mut head, body) = request.into_parts();
    let rules = caller.effective_http_rules(api);
    let accepts_gzip = gzip::client_accepts_gzip(&head.headers);
    let client = caller.client.to_canonical();
    let (body, unread) = unread_body::wrap_body_for_draining(&head.headers, body);
    let is_relayed = server_relay_for_request(api, route, &head).is_some();
    let kind = route.methods.request_kind(&head.method);
    let rejection = access_restriction_error(&rules, client, &head, kind)
        .or_else(|| forwarded_local_endpoint_error(route, &caller))
        .or_else(|| cross_site_write_error(&rules, &head).filter(|_| caller.agent.is_none()));
    if is_relayed
        && let Some(path) = route.server_alias()
        && let Ok(uri) = format!("{path}?{}", head.uri.query().unwrap_or_default()).parse()
    {
        head.uri = uri;
    }
    let preflight = (head.method == Method::OPTIONS).then(|| head.clone());
    let future = match rejection {
        Some(error) => Either::Left(ready(error.into_response())),
        None => {
            // Leave a forwarded request out of the metrics, because the forwarding agent has
            // already counted it.
            let is_counted = caller.agent.is_none();
            let timer =
                is_counted.then(|| route.timers.start_request_timer(&head.method, route.path));
            let counter =
                is_counted.then(|| CatalogRequestCounter::start(&api.options.node, route.path));
            let start_handler = || forward_or_call_handler(api, route, &head, caller, body);
            let future = recover_from_panic(route.path, catch_panic(start_handler));
            Either::Right(future.inspect(move |response| {
                drop(timer);
                if let Some(counter) = counter.flatten() {
                    counter.count_outcome(response.status());
                }
            }))
        }
    };
    let api = api.clone();
    async move {
        let mut response = future.await;
        if let Some(unread) = unread {
            unread_body::drain_unread_body(unread, &mut response).await;
        }
        translate::add_translate_addresses_header(&api, &mut response);
        add_unavailability_hint(&api, &mut response);
        let default_policy =
            HeaderValue::from_static(api.services.tokens.default_policy().as_str());
        response.headers_mut().insert(DEFAULT_ACL_POLICY, default_policy);
        for (name, value) in &rules.response_headers {
            response.headers_mut().insert(name.clone(), value.clone());
        }
        if let Some(head) = preflight {
            cross_site::add_preflight_headers(&head, response.headers_mut());
        }
        if is_relayed {
            // This response was forwarded from a server, which has already compressed it and
            // buffers whatever the client has not read. So skip compression and the memory limit
            // for unread responses.
            return response;
        }
        if accepts_gzip {
            response = gzip::compress_response(response).await;
        }
        if response.extensions().get::<ChunkedList>().is_some() {
            return response.map(|body| produce_chunks_on_read_pool(api, client, body));
        }
        budget::reserve_response_memory(client, response)
    }
}

/// Adds the reason why this agent has no server or no leader to a 500 response, and to a 403
/// response, because such an agent cannot resolve tokens. A forwarded response keeps the server's
/// reason.
fn add_unavailability_hint(api: &Api, response: &mut Response) {
    if matches!(response.status().as_u16(), 403 | 500)
        && let Some(hint) = api.services.backend.unavailability_hint()
        && let Ok(value) = HeaderValue::from_str(&hint)
    {
        response.headers_mut().entry(HINT_HEADER).or_insert(value);
    }
}

/// Checks the method, then either forwards the request or serves it.
fn forward_or_call_handler(
    api: &Api,
    route: &Route,
    head: &Parts,
    caller: HttpCaller,
    body: Body,
) -> ResponseFuture {
    let immediate = |response| -> ResponseFuture { Box::pin(ready(response)) };
    let Some(endpoint) = route.methods.endpoint_for(&head.method) else {
        return immediate(route.methods.options_or_405_response(&head.method));
    };
    if let Err(error) = require_default_tenant(head) {
        return immediate(error.into_response());
    }
    if has_revoked_token_in_outage(api, route, head) {
        return immediate(ApiError::Token(TokenError::Unknown).into_response());
    }
    if let Some(read) = CachedRead::parse(api, route.path, head, caller.client) {
        return Box::pin(read.serve());
    }
    let is_blocking = is_blocking_query_with_acls(api, head);
    let rate = route.methods.rate;
    if let Some((relay, agent)) = select_relay(api, route, head, &caller) {
        if is_blocking && caller.agent.is_none() && !has_token(head) {
            return relay_query_with_default_token(api, relay, agent, caller.client, head, rate);
        }
        let head = build_forwarded_request_head(&agent, caller.client, head);
        if can_change_cached_keys(api, route.path, head.method()) {
            let response = relay_key_write(api.clone(), relay, head, body, rate);
            return Box::pin(response.map(IntoResponse::into_response));
        }
        return Box::pin(relay_request(relay, head, body, rate).map(IntoResponse::into_response));
    }
    if let Err(error) = check_route_rate(api, route, &head.method, caller.client) {
        return immediate(error.into_response());
    }
    let audited =
        endpoint.action.and_then(|it| AuditedRequest::begin(api, route.path, it, head, &caller));
    let request = LocalRequest { route: RouteInfo { path: route.path, rate }, head, is_blocking };
    let response = call_handler(api, request, &endpoint.handler, caller, body);
    match audited {
        Some(audited) => Box::pin(response.inspect(|response| audited.finish(response))),
        None => response,
    }
}

/// A request that this agent serves itself.
#[derive(Clone, Copy)]
struct LocalRequest<'a> {
    route: RouteInfo,
    head: &'a Parts,
    is_blocking: bool,
}

/// Resolves the request's token, parses the request, and calls the endpoint's handler.
fn call_handler(
    api: &Api,
    LocalRequest { route, head, is_blocking }: LocalRequest<'_>,
    handler: &Arc<DynHandler>,
    caller: HttpCaller,
    body: Body,
) -> ResponseFuture {
    if is_blocking || api.services.tokens.needs_server_lookup() {
        // Only this branch needs the request head after the function returns, so clone it here
        // rather than for every request.
        let api = api.clone();
        let head = head.clone();
        let handler = Arc::clone(handler);
        return Box::pin(async move {
            if is_blocking {
                return serve_blocking_query(&api, route, &head, &handler, &caller).await;
            }
            match resolve_token_and_parse_call(&api, route, &head, caller).await {
                Ok(call) => handler(api.clone(), call, body).await,
                Err(error) => error.into_response(),
            }
        });
    }
    match ApiCall::new(api, route, head, caller.clone()) {
        Ok(call) => handler(api.clone(), call, body),
        Err(ApiError::Token(TokenError::Unknown)) => {
            let api = api.clone();
            let head = head.clone();
            let handler = Arc::clone(handler);
            Box::pin(async move {
                match await_replication_and_parse_call(&api, route, &head, caller).await {
                    Ok(call) => handler(api.clone(), call, body).await,
                    Err(error) => error.into_response(),
                }
            })
        }
        Err(error) => Box::pin(ready(error.into_response())),
    }
}

/// Returns whether a client agent without a leader knows that the token of a request no longer exists.
/// A server that was down during the revocation would accept it.
fn has_revoked_token_in_outage(api: &Api, route: &Route, head: &Parts) -> bool {
    let tokens = &api.services.tokens;
    tokens.needs_server_lookup()
        && server_relay_for_request(api, route, head).is_some()
        && !api.services.proposer.leader_contact().has_leader
        && !api.services.proposer.is_view_from_previous_cluster()
        && !path_ignores_invalid_token(head.uri.path())
        && matches!(tokens.authorizer(&principal_from_head(head)), Err(TokenError::Unknown))
}

/// Waits until this server has caught up with the Raft leader, then parses the request and resolves
/// its token again. Used if the token is unknown, since it may have just been created and not yet
/// replicated here.
async fn await_replication_and_parse_call(
    api: &Api,
    route: RouteInfo,
    head: &Parts,
    caller: HttpCaller,
) -> Result<ApiCall, ApiError> {
    let secret = principal_from_head(head).secret().map(SecretHash::from_secret);
    let caught_up = async {
        // If catching up fails, e.g. because there is no leader, resolve the token against the
        // possibly stale local state.
        if api.services.proposer.read_barrier(ReadConsistency::Lease).await.is_ok()
            && secret.is_some()
            && secret == api.options.initial_management
            && !secret.is_some_and(|it| api.services.reader.load().is_initial_secret_used(it))
        {
            // The leader creates this token only after the election, when `/v1/status/leader`
            // already reports a leader.
            tokio::time::sleep(INITIAL_MANAGEMENT_TIMEOUT).await;
        }
    };
    tokio::select! {
        biased;
        // A restarted server may load the token from its disk long before it finds a leader.
        () = wait_for_token(api, secret) => {}
        () = caught_up => {}
    }
    ApiCall::new(api, route, head, caller)
}

/// Waits until this agent's catalog has the token of `secret`. Never returns without a secret.
async fn wait_for_token(api: &Api, secret: Option<SecretHash>) {
    let has_token = |view: &View| secret.is_some_and(|it| view.acl_token_by_secret(it).is_some());
    api.services.reader.wait_until(Topic::Acl, has_token).await;
}

/// Fetches the request's token from a server if necessary, then parses the request into an
/// `ApiCall`.
async fn resolve_token_and_parse_call(
    api: &Api,
    route: RouteInfo,
    head: &Parts,
    caller: HttpCaller,
) -> Result<ApiCall, ApiError> {
    if !path_ignores_invalid_token(head.uri.path())
        && let Some(lookup) = api.services.tokens.fetch_token(&principal_from_head(head))
    {
        match lookup.await {
            // On a server, a new token may not have been replicated yet.
            Err(TokenError::Unknown) if api.options.is_server => {
                let caught_up = await_replication_and_parse_call(api, route, head, caller).await;
                return caught_up.map_err(|_| TokenError::Unknown.into());
            }
            lookup_result => lookup_result?,
        }
    }
    match ApiCall::new(api, route, head, caller.clone()) {
        Err(ApiError::Token(TokenError::Unknown)) => {
            await_replication_and_parse_call(api, route, head, caller).await
        }
        result => result,
    }
}

/// Serves a blocking query, and returns early if the token's permissions change during the wait.
async fn serve_blocking_query(
    api: &Api,
    route: RouteInfo,
    head: &Parts,
    handler: &Arc<DynHandler>,
    caller: &HttpCaller,
) -> Response {
    let mut acl_changed_at = None;
    loop {
        let mut call = match resolve_token_and_parse_call(api, route, head, caller.clone()).await {
            Ok(call) => call,
            Err(error) => return error.into_response(),
        };
        call.acl_changed_at = acl_changed_at.or(call.acl_changed_at);
        let token = TokenWatch::new(&api.services.tokens, call.principal.clone());
        let acl = call.acl.clone();
        let response = handler(api.clone(), call, Body::empty());
        if let Some(response) = unless_permissions_change(&token, &acl, response).await {
            return response;
        }
        acl_changed_at = Some(api.services.reader.load().revision());
    }
}

/// Forwards a blocking query that has no token of its own. If the agent's default token is replaced
/// during the wait, repeats the query with the new one, for an immediate response.
fn relay_query_with_default_token(
    api: &Api,
    relay: Arc<dyn Relay>,
    mut agent: RelayingAgent,
    client: IpAddr,
    head: &Parts,
    rate: RateClass,
) -> ResponseFuture {
    let api = api.clone();
    let head = copy_forwarded_head(head);
    Box::pin(async move {
        loop {
            let replaced = watch_default_token(&api);
            agent.default_secret =
                api.services.tokens.token_secret_for_principal(&Principal::Anonymous);
            let request = build_forwarded_request_head(&agent, client, &head);
            tokio::select! {
                biased;
                () = replaced => agent.has_token_changed = true,
                response = relay_request(Arc::clone(&relay), request, Body::empty(), rate) => {
                    return response.into_response();
                }
            }
        }
    })
}

/// Returns the relay for a request that this agent does not serve, and the description of the agent
/// that first received it.
fn select_relay(
    api: &Api,
    route: &Route,
    head: &Parts,
    caller: &HttpCaller,
) -> Option<(Arc<dyn Relay>, RelayingAgent)> {
    let Some(servers) = server_relay_for_request(api, route, head) else {
        return remote_datacenter_relay(api, route, head, caller);
    };
    let mut agent = local_agent_forwarding_info(api, caller.effective_http_rules(api));
    if route.methods.uses_dns_settings {
        add_local_dns_settings(api, &mut agent);
    }
    Some((Arc::clone(servers), agent))
}

/// Returns the relay to the servers if this is a client agent and it cannot serve the request
/// itself.
fn server_relay_for_request<'a>(
    api: &'a Api,
    route: &Route,
    head: &Parts,
) -> Option<&'a Arc<dyn Relay>> {
    let servers = api.services.relay.as_ref()?;
    let is_remote_dc = || {
        requested_datacenter(route, head)
            .is_some_and(|name| require_local_datacenter(&name, &api.options).is_err())
    };
    let needs_server = !route.is_served_by_every_agent() || route.server_alias().is_some();
    (needs_server || is_remote_dc()).then_some(servers)
}

/// Returns the value of `?dc`, if the route supports it.
fn requested_datacenter(route: &Route, head: &Parts) -> Option<String> {
    // Most requests have no `dc` parameter, so avoid parsing their query string twice.
    let query =
        head.uri.query().filter(|query| query.contains("dc") && route.accepts_dc_param())?;
    QueryParams::parse(query).ok()?.non_empty_value("dc").map(str::to_owned)
}

/// Returns a relay to the requested datacenter, if it is remote and reachable.
fn remote_datacenter_relay(
    api: &Api,
    route: &Route,
    head: &Parts,
    caller: &HttpCaller,
) -> Option<(Arc<dyn Relay>, RelayingAgent)> {
    let name = requested_datacenter(route, head)?;
    prepare_cross_datacenter_forward(
        api,
        caller.agent.as_deref(),
        caller.effective_http_rules(api),
        &name,
    )
}

impl HttpCaller {
    /// Returns the HTTP settings for this request: this agent's own, or for a forwarded request,
    /// those that the forwarding agent sent with it.
    pub(crate) fn effective_http_rules(&self, api: &Api) -> Arc<HttpRules> {
        match &self.agent {
            Some(agent) => Arc::clone(&agent.rules),
            None => api.services.rules.load_full(),
        }
    }
}

/// Rejects a forwarded request for an endpoint that only concerns the local agent.
fn forwarded_local_endpoint_error(route: &Route, caller: &HttpCaller) -> Option<ApiError> {
    // `/v1/event` and `/v1/dns` requests may be forwarded, because `?dc` can direct them to another
    // datacenter.
    let is_local_only = route.is_served_by_every_agent() && !route.accepts_dc_param();
    let is_forbidden = caller.agent.is_some() && is_local_only;
    is_forbidden.then_some(ApiError::Forbidden("Each agent answers this endpoint itself"))
}

/// Returns an error if the endpoint is blocked or the client's network may not write.
pub(crate) fn access_restriction_error(
    rules: &HttpRules,
    client: IpAddr,
    head: &Parts,
    kind: RequestKind,
) -> Option<ApiError> {
    if rules.is_endpoint_blocked(head.uri.path()) {
        return Some(ApiError::Forbidden("Endpoint is blocked by agent configuration"));
    }
    if kind == RequestKind::Read || rules.write_networks.is_empty() {
        return None;
    }
    let can_write = rules.write_networks.iter().any(|network| network.contains(&client));
    (!can_write).then_some(ApiError::Forbidden("Access is restricted"))
}

/// Rejects cross-site writes. For a forwarded request, the forwarding agent has already checked
/// this.
fn cross_site_write_error(rules: &HttpRules, head: &Parts) -> Option<ApiError> {
    let is_forbidden = !head.method.is_safe()
        && cross_site::is_forbidden_cross_site_request(head, &rules.response_headers);
    is_forbidden.then_some(ApiError::Forbidden(CROSS_SITE_MESSAGE))
}

/// Converts a handler panic into a 500, so that one bad request does not close its connection.
async fn recover_from_panic(
    path: &'static str,
    started: Result<ResponseFuture, CaughtPanic>,
) -> Response {
    let result = match started {
        Ok(future) => catch_panic_async(future).await,
        Err(panic) => Err(panic),
    };
    result.unwrap_or_else(|panic| {
        let CaughtPanic { reason, location } = panic;
        tracing::error!(
            path,
            reason,
            place = location,
            "a request handler panicked; please report this bug and include this line"
        );
        ApiError::Panic(path).into_response()
    })
}

const INITIAL_MANAGEMENT_TIMEOUT: Duration = Duration::from_secs(5);

const CROSS_SITE_MESSAGE: &str = "Cross-site writes are not allowed. To allow them, set Access-Control-Allow-Origin in \
     `http_config.response_headers` to that website";
