//! Forwards requests from a client agent to a server, or to another datacenter, along with a
//! description of the forwarding agent.
//!
//! The forwarding agent applies its own HTTP rules: who may write, blocked endpoints and response
//! headers. The server does not apply its rules on top. If a request refers to "this agent"
//! (`?near=_agent`, a session without a node), the server uses the forwarding agent's node.

pub(crate) mod cache;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, header};
use axum::response::Response;
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::config::dns::{AnswerFormat, SelectionPolicy};
use lictor_base::model::limits::HTTP_BODY_EXEMPT_BYTES;
use lictor_base::model::marker::NO_SERVERS;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_state::acl::DnsPermissions;
use lictor_state::catalog::selection::DnsProfile;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::request::body::read_json_body_bytes;
use crate::request::call::{ApiCall, FORWARDED_FOR};
use crate::request::cross_site::FETCH_SITE;
use crate::request::principal::{TOKEN_HEADER, has_token};
use crate::request::rate::RateClass;
use crate::{Api, HttpRules};

/// Forwards HTTP requests to the servers of one datacenter.
pub trait Relay: Send + Sync {
    /// Sends a request to a server and returns its response.
    fn relay(&self, request: Request<RelayBody>) -> RelayFuture;
}

/// Lists the datacenters that a server knows, and provides relays that forward requests to them.
pub trait DatacenterDirectory: Send + Sync {
    /// Returns all datacenters: the local one first, then by distance.
    fn list_datacenters(&self) -> Vec<DatacenterServers>;
    /// Returns a handle that forwards HTTP requests to another datacenter, given its lowercase
    /// name. Returns `None` if none of that datacenter's servers is alive.
    fn relay_to_datacenter(&self, datacenter: &str) -> Option<Arc<dyn Relay>>;
}

/// A datacenter and its servers in the WAN pool.
#[derive(Clone, Debug)]
pub struct DatacenterServers {
    pub datacenter: Datacenter,
    /// Each server's name (`NODE.DATACENTER`) and its network coordinate, if known.
    pub servers: Vec<(NodeName, Option<Coordinate>)>,
}

/// The body of a forwarded request.
pub enum RelayBody {
    /// A small or empty body, which allows retrying on another server.
    Buffered(Bytes),
    /// A body that is forwarded as it arrives.
    Streaming(Body),
    /// For a caller that must see each failure.
    EmptyWithoutRetries,
}

/// Resolves once the server's response head arrives.
pub type RelayFuture = Pin<Box<dyn Future<Output = Result<Response, RelayError>> + Send>>;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelayError {
    /// No server is reachable. Clients match on this message, which is Consul's.
    #[error("{NO_SERVERS}")]
    NoServers,
    /// The connection was lost after the server received the request.
    #[error(
        "the connection to the server was lost before it responded: a write may or may not have been applied, read before you retry"
    )]
    ConnectionLost,
    /// The caller stopped sending a body that was already being forwarded.
    #[error("The request's body is incomplete or malformed")]
    IncompleteBody,
    /// Too many forwarded requests are in flight.
    #[error("Too many requests on this agent are waiting for a server")]
    Busy,
}

/// A response extension: the request failed because this server has no leader, so another server
/// may be able to answer it.
#[derive(Clone, Copy, Debug)]
pub struct NoLeader;

/// Describes an agent that forwards requests on behalf of its clients.
#[derive(Clone, Debug)]
pub struct RelayingAgent {
    /// `None` if the agent did not send its node name.
    pub(crate) node: Option<NodeName>,
    /// The agent's `discovery_max_stale` setting.
    pub(crate) discovery_stale_max: Option<Duration>,
    /// The forwarding agent's HTTP settings. The server receives only `allows_unprintable` and
    /// `allows_cached`, because the forwarding agent enforces the other settings itself.
    pub(crate) rules: Arc<HttpRules>,
    /// The agent's `translate_wan_addrs` setting.
    pub(crate) translates_wan: bool,
    /// Whether the agent is in another datacenter.
    pub(crate) is_cross_dc: bool,
    /// The token secret that the agent sends for clients without a token.
    pub(crate) default_secret: Option<TokenSecret>,
    /// Whether this request carries the agent's default token rather than the client's own.
    pub(crate) uses_default_secret: bool,
    /// Whether this request repeats a blocking query whose token has changed, and must not block.
    pub(crate) has_token_changed: bool,
    /// The permissions and rules with which the forwarding agent answers DNS queries. They are sent
    /// with the requests that report what is in DNS, so that the receiving server computes
    /// the answer that the agent would give.
    pub(crate) dns_profile: Option<Arc<DnsProfile>>,
    /// The forwarding agent's `dns_config.only_passing`, if it sent `dns_profile` and is new enough.
    pub(crate) dns_only_passing: Option<bool>,
}

/// The JSON value of the [`RELAYED_BY`] header, which describes the forwarding agent.
#[derive(Serialize, Deserialize)]
#[serde(default)]
struct RelayedByHeader {
    node: Option<NodeName>,
    discovery_stale_max_ms: u64,
    takes_unprintable: bool,
    takes_cached: bool,
    translates_wan: bool,
    is_abroad: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    lends_secret: bool,
    /// The default token of a 0.19.0 client agent without ACLs, which does not use the token header.
    #[serde(skip_serializing)]
    fallback_secret: Option<TokenSecret>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_token_changed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    dns_rights: Option<DnsPermissions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dns_selection: Option<Arc<SelectionPolicy>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dns_only_passing: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dns_format: Option<Arc<AnswerFormat>>,
}

impl Default for RelayedByHeader {
    fn default() -> Self {
        let HttpRules {
            allows_unprintable: takes_unprintable, allows_cached: takes_cached, ..
        } = HttpRules::default();
        Self {
            node: None,
            discovery_stale_max_ms: 0,
            takes_unprintable,
            takes_cached,
            translates_wan: false,
            is_abroad: false,
            lends_secret: false,
            fallback_secret: None,
            has_token_changed: false,
            dns_rights: None,
            dns_selection: None,
            dns_format: None,
            dns_only_passing: None,
        }
    }
}

impl RelayingAgent {
    /// Removes the `X-Lictor-Relayed-By` header and parses it.
    pub fn take_from_headers(headers: &mut HeaderMap) -> Self {
        let header_value = headers.remove(RELAYED_BY);
        let header_value =
            header_value.and_then(|value| serde_json::from_slice(value.as_bytes()).ok());
        let header_value: RelayedByHeader = header_value.unwrap_or_default();
        if let Some(secret) = header_value.fallback_secret.and_then(|it| it.as_str().parse().ok()) {
            headers.insert(TOKEN_HEADER, secret);
        }
        let RelayedByHeader { node, discovery_stale_max_ms, translates_wan, is_abroad, .. } =
            header_value;
        let RelayedByHeader { takes_unprintable, takes_cached, lends_secret, .. } = header_value;
        let selection = header_value.dns_selection.unwrap_or_default();
        let dns_rights = if is_abroad { None } else { header_value.dns_rights };
        let age_max = Duration::from_millis(discovery_stale_max_ms);
        Self {
            node,
            discovery_stale_max: Some(age_max).filter(|age| !age.is_zero()),
            rules: Arc::new(HttpRules {
                allows_unprintable: takes_unprintable,
                allows_cached: takes_cached,
                ..HttpRules::default()
            }),
            translates_wan,
            is_cross_dc: is_abroad,
            default_secret: None,
            uses_default_secret: lends_secret,
            has_token_changed: header_value.has_token_changed,
            dns_profile: dns_rights.map(|permissions| {
                Arc::new(DnsProfile { permissions, selection, format: header_value.dns_format })
            }),
            dns_only_passing: if is_abroad { None } else { header_value.dns_only_passing },
        }
    }
}

/// Forwards a request to a server, buffering the body if it is small.
pub(crate) async fn relay_request(
    relay: Arc<dyn Relay>,
    mut request: Request<()>,
    body: Body,
    rate: RateClass,
) -> Result<Response, ApiError> {
    if rate != RateClass::default() {
        request.extensions_mut().insert(rate);
    }
    let bytes = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
    let is_small = bytes.is_some_and(|bytes| bytes <= HTTP_BODY_EXEMPT_BYTES);
    let relay_body = if is_small {
        RelayBody::Buffered(read_json_body_bytes(body).await?)
    } else {
        RelayBody::Streaming(body)
    };
    Ok(relay.relay(request.map(|()| relay_body)).await?)
}

/// Collects this agent's node name and settings, which are sent along with each request that it
/// forwards to a server.
pub(crate) fn local_agent_forwarding_info(api: &Api, rules: Arc<HttpRules>) -> RelayingAgent {
    RelayingAgent {
        node: Some(api.options.node.clone()),
        discovery_stale_max: api.options.discovery_stale_max,
        rules,
        translates_wan: api.options.translate_wan_addrs,
        is_cross_dc: false,
        default_secret: api.services.tokens.token_secret_for_principal(&Principal::Anonymous),
        uses_default_secret: false,
        has_token_changed: false,
        dns_profile: None,
        dns_only_passing: None,
    }
}

/// Prepares forwarding to another datacenter. Returns the relay to its servers, and the details of
/// the agent that first received the request: `caller` if the request was already forwarded,
/// otherwise this agent.
///
/// Returns `None` if the datacenter is unknown or unreachable. Also does so if the request already
/// came from another datacenter, which prevents forwarding loops.
pub(crate) fn prepare_cross_datacenter_forward(
    api: &Api,
    caller: Option<&RelayingAgent>,
    rules: Arc<HttpRules>,
    datacenter: &str,
) -> Option<(Arc<dyn Relay>, RelayingAgent)> {
    let relay = api.services.datacenters.as_ref()?.relay_to_datacenter(datacenter)?;
    let agent = caller.cloned().unwrap_or_else(|| local_agent_forwarding_info(api, rules));
    (!agent.is_cross_dc).then_some((relay, RelayingAgent { is_cross_dc: true, ..agent }))
}

pub(crate) async fn forward_to_datacenter(
    api: &Api,
    call: &ApiCall,
    datacenter: &str,
    method: Method,
    body: Bytes,
) -> Result<Response, ApiError> {
    let rules = api.services.rules.load_full();
    let relay = prepare_cross_datacenter_forward(api, call.agent(), rules, datacenter)
        .ok_or(ApiError::NoPathToDatacenter)?;
    forward_via_relay(call, relay, method, body).await
}

/// Forwards a request to the primary datacenter, even one that came from another datacenter.
pub(crate) async fn forward_to_primary(
    api: &Api,
    call: &ApiCall,
    method: Method,
    body: Bytes,
) -> Result<Response, ApiError> {
    if call.params.has(FOR_PRIMARY) {
        return Err(ApiError::refused("The datacenters disagree about `primary_datacenter`"));
    }
    let directory = api.services.datacenters.as_ref().zip(api.options.primary_datacenter.as_ref());
    let relay =
        directory.and_then(|(directory, primary)| directory.relay_to_datacenter(primary.folded()));
    let agent = call.agent().cloned();
    let agent =
        agent.unwrap_or_else(|| local_agent_forwarding_info(api, api.services.rules.load_full()));
    let relay =
        (relay.ok_or(ApiError::NoPathToDatacenter)?, RelayingAgent { is_cross_dc: true, ..agent });
    let mut target = format!("{}?{FOR_PRIMARY}", call.path());
    let params = call.all_params();
    for name in ["index", "wait", "stale", "consistent", "pretty", "expanded"] {
        if let Some(value) = params.first_value(name) {
            target.extend(["&", name, "="]);
            target.extend(utf8_percent_encode(value, NON_ALPHANUMERIC));
        }
    }
    forward_with_caller_token(call, relay, (method, &target), body).await
}

/// Forwards a `/v1/dns/*` GET request to a lictor server, along with the permissions and rules
/// that this agent uses to answer DNS queries.
pub(crate) async fn forward_dns_api_request(
    api: &Api,
    call: &ApiCall,
    servers: &Arc<dyn Relay>,
) -> Result<Response, ApiError> {
    let target = format!("{}?{}", call.path(), call.all_params().to_query_string());
    let mut agent = local_agent_forwarding_info(api, api.services.rules.load_full());
    add_local_dns_settings(api, &mut agent);
    forward_with_caller_token(
        call,
        (Arc::clone(servers), agent),
        (Method::GET, &target),
        Bytes::new(),
    )
    .await
}

/// Adds the permissions and rules with which this agent answers DNS queries.
pub(crate) fn add_local_dns_settings(api: &Api, agent: &mut RelayingAgent) {
    let settings = api.services.backend.dns_settings();
    let permissions = DnsPermissions::from_token_resolver(&*api.services.tokens);
    let format = api.services.backend.forwarded_dns_format();
    agent.dns_profile =
        Some(Arc::new(DnsProfile { permissions, selection: settings.selection, format }));
    agent.dns_only_passing = Some(settings.only_passing);
}

/// Forwards the request through `relay` to the same path, with the given method and body.
pub(crate) async fn forward_via_relay(
    call: &ApiCall,
    relay: (Arc<dyn Relay>, RelayingAgent),
    method: Method,
    body: Bytes,
) -> Result<Response, ApiError> {
    forward_with_caller_token(call, relay, (method, call.path()), body).await
}

async fn forward_with_caller_token(
    call: &ApiCall,
    (relay, agent): (Arc<dyn Relay>, RelayingAgent),
    (method, target): (Method, &str),
    body: Bytes,
) -> Result<Response, ApiError> {
    let agent = RelayingAgent { has_token_changed: call.acl_changed_at.is_some(), ..agent };
    let mut request = Request::new(());
    *request.method_mut() = method;
    *request.uri_mut() = target.parse().unwrap_or_default();
    if let Some(secret) = call.principal.secret().and_then(|secret| secret.parse().ok()) {
        request.headers_mut().insert(TOKEN_HEADER, secret);
    }
    let head = build_forwarded_request_head(&agent, call.client(), &request.into_parts().0);
    Ok(relay.relay(head.map(|()| RelayBody::Buffered(body))).await?)
}

/// Builds the request head to forward to a server.
pub(crate) fn build_forwarded_request_head(
    agent: &RelayingAgent,
    client: IpAddr,
    head: &Parts,
) -> Request<()> {
    let mut request = Request::from_parts(copy_forwarded_head(head), ());
    let headers = request.headers_mut();
    if !headers.contains_key(FORWARDED_FOR)
        && let Ok(client) = HeaderValue::from_str(&client.to_canonical().to_string())
    {
        headers.insert(FORWARDED_FOR, client);
    }
    let default_secret = agent.default_secret.as_ref().filter(|_| !has_token(head));
    let default_secret =
        default_secret.and_then(|secret| HeaderValue::from_str(secret.as_str()).ok());
    let lends_secret = agent.uses_default_secret || default_secret.is_some();
    if let Some(secret) = default_secret {
        headers.insert(TOKEN_HEADER, secret);
    }
    let stale_max = agent.discovery_stale_max.unwrap_or_default();
    let relayed_by = RelayedByHeader {
        node: agent.node.clone(),
        discovery_stale_max_ms: u64::try_from(stale_max.as_millis()).unwrap_or(u64::MAX),
        takes_unprintable: agent.rules.allows_unprintable,
        takes_cached: agent.rules.allows_cached,
        translates_wan: agent.translates_wan,
        is_abroad: agent.is_cross_dc,
        lends_secret,
        fallback_secret: None,
        has_token_changed: agent.has_token_changed,
        dns_rights: agent.dns_profile.as_ref().map(|profile| profile.permissions.clone()),
        dns_selection: agent.dns_profile.as_ref().and_then(|it| it.selection_if_configured()),
        dns_only_passing: agent.dns_only_passing,
        dns_format: agent.dns_profile.as_ref().and_then(|it| it.format.clone()),
    };
    let relayed_by = serde_json::to_vec(&relayed_by).unwrap_or_default();
    if let Ok(relayed_by) = HeaderValue::from_bytes(&relayed_by) {
        headers.insert(RELAYED_BY, relayed_by);
    }
    request
}

/// Copies the parts of the client's head that are forwarded. It is a deep copy, because slices of
/// that head would keep its whole read buffer alive while a query blocks.
pub(crate) fn copy_forwarded_head(head: &Parts) -> Parts {
    let mut request = Request::new(());
    *request.method_mut() = head.method.clone();
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    // Cannot fail: `target` was already parsed as part of a URI.
    *request.uri_mut() = Uri::try_from(target).unwrap_or_default();
    let headers = request.headers_mut();
    let is_stripped = |name: &HeaderName| {
        UNFORWARDED_HEADERS.contains(name) || is_listed_in_connection_header(&head.headers, name)
    };
    for (name, value) in head.headers.iter().filter(|(name, _)| !is_stripped(name)) {
        // Cannot fail: the bytes come from a valid header value.
        if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
            headers.append(name, copy);
        }
    }
    request.into_parts().0
}

/// Returns whether the `Connection` header lists `name` as hop-by-hop (RFC 9110 §7.6.1).
fn is_listed_in_connection_header(headers: &HeaderMap, name: &HeaderName) -> bool {
    let options = headers.get_all(header::CONNECTION).iter();
    let mut names = options.filter_map(|value| value.to_str().ok()).flat_map(|v| v.split(','));
    names.any(|option| option.trim().eq_ignore_ascii_case(name.as_str()))
}

/// Header that marks a prepared query's failover response without instances, so that the requesting
/// server can try the next datacenter without parsing the body.
pub(crate) const EMPTY_RESULT_HEADER: HeaderName = HeaderName::from_static("x-lictor-empty");

/// Headers that are not forwarded: the hop-by-hop headers, and those that this agent has already
/// used to check for cross-site requests.
const UNFORWARDED_HEADERS: [HeaderName; 11] = [
    header::CONNECTION,
    header::HOST,
    header::ORIGIN,
    FETCH_SITE,
    header::EXPECT,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// A query parameter that is added when a request is forwarded to the primary datacenter. A request
/// that has it is never forwarded to a primary again, which prevents a loop if datacenters disagree
/// about `primary_datacenter`.
const FOR_PRIMARY: &str = "for-primary";

/// The header that carries the forwarding agent's node name and settings as JSON.
const RELAYED_BY: HeaderName = HeaderName::from_static("x-lictor-relayed-by");

#[cfg(test)]
mod tests;
