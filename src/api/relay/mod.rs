//! A request to an agent that is no server → the same request for a server; and what the server learns of the agent.
//!
//! The agent applies what its own operator decided: who may write, which endpoints are blocked, headers of answers. The
//! server applies none of its own rules a second time, and uses the agent's node where a request is about "this agent":
//! `?near=_agent`, sessions that name no node.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, header};
use axum::response::Response;
use lictor_base::model::coordinate::Coordinate;
use lictor_base::model::limits::HTTP_BODY_EXEMPT_BYTES;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_state::acl::DnsPermissions;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::request::body::read_json;
use crate::request::call::{ApiCall, FORWARDED_FOR};
use crate::request::cross_site::FETCH_SITE;
use crate::request::principal::{TOKEN_HEADER, has_token};
use crate::{Api, HttpRules};

/// The way to the servers, for an agent that is none.
pub trait Relay: Send + Sync {
    /// Has a server answer a request.
    fn relay(&self, request: Request<RelayBody>) -> RelayFuture;
}

/// The datacenters, as a server knows them.
pub trait DatacenterDirectory: Send + Sync {
    /// All of them: the server's own first, then the nearest.
    fn list(&self) -> Vec<DatacenterServers>;
    /// The way to the servers of another one, by its folded name; nothing where none of them is alive.
    fn relay_to(&self, datacenter: &str) -> Option<Arc<dyn Relay>>;
}

/// A datacenter and its servers, as their pool has them.
#[derive(Clone, Debug)]
pub struct DatacenterServers {
    pub datacenter: Datacenter,
    /// `NODE.DATACENTER`, and where that is in the network, if it was measured.
    pub servers: Vec<(NodeName, Option<Coordinate>)>,
}

/// The body of a request that is passed on.
pub enum RelayBody {
    /// A small one, or none. It can be sent to several servers, one after the other.
    Buffered(Bytes),
    /// One that arrives while it is passed on.
    Streaming(Body),
}

/// The answer of a server, once it begins.
pub type RelayFuture = Pin<Box<dyn Future<Output = Result<Response, RelayError>> + Send>>;

/// Why no server answered.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelayError {
    /// None could be reached. Clients search for this text of Consul's.
    #[error("No known Consul servers")]
    NoServers,
    /// The server got the request, and was lost before it answered.
    #[error(
        "the server was lost before it answered: a write may have been made or not, read before you repeat it"
    )]
    ConnectionLost,
    /// Too many requests wait for the servers' answers.
    #[error("This agent waits for as many answers of servers as it may")]
    Busy,
}

/// An agent that passes requests of its clients on.
#[derive(Clone, Debug)]
pub struct RelayingAgent {
    /// Its node; nothing where it does not say.
    pub(crate) node: Option<NodeName>,
    /// Its `discovery_max_stale`.
    pub(crate) discovery_stale_max: Option<Duration>,
    /// Its rules; a server gets those that the agent has not applied.
    pub(crate) rules: Arc<HttpRules>,
    /// Its `translate_wan_addrs`.
    pub(crate) translates_wan: bool,
    /// Whether it is in another datacenter.
    pub(crate) is_cross_dc: bool,
    /// The secret that it shows for clients that show none.
    pub(crate) default_secret: Option<TokenSecret>,
    /// Whether it did so with this request: its client has no token of his own.
    pub(crate) uses_default_secret: bool,
    /// The rights of its DNS, if it asks for the explanation of an answer.
    pub(crate) dns_permissions: Option<Arc<DnsPermissions>>,
}

/// What an agent says of itself, in the header [`RELAYED_BY`] as JSON.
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
    #[serde(skip_serializing_if = "Option::is_none")]
    dns_rights: Option<Arc<DnsPermissions>>,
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
            dns_rights: None,
        }
    }
}

impl RelayingAgent {
    /// Reads what the agent says of itself, and removes it from the request.
    pub fn take_from_headers(headers: &mut HeaderMap) -> Self {
        let header_value = headers.remove(RELAYED_BY);
        let header_value =
            header_value.and_then(|value| serde_json::from_slice(value.as_bytes()).ok());
        let header_value: RelayedByHeader = header_value.unwrap_or_default();
        let RelayedByHeader { node, discovery_stale_max_ms, translates_wan, is_abroad, .. } =
            header_value;
        let RelayedByHeader { takes_unprintable, takes_cached, lends_secret, dns_rights, .. } =
            header_value;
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
            dns_permissions: dns_rights.filter(|_| !is_abroad),
        }
    }
}

/// Has a server answer a request with this body.
pub(crate) async fn relay_request(
    relay: Arc<dyn Relay>,
    request: Request<()>,
    body: Body,
) -> Result<Response, ApiError> {
    let bytes = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
    let is_small = bytes.is_some_and(|bytes| bytes <= HTTP_BODY_EXEMPT_BYTES);
    let relay_body = if is_small {
        RelayBody::Buffered(read_json(body).await?)
    } else {
        RelayBody::Streaming(body)
    };
    Ok(relay.relay(request.map(|()| relay_body)).await?)
}

/// This agent, as servers see it to which it passes requests on.
pub(crate) fn local_relaying_agent(api: &Api, rules: Arc<HttpRules>) -> RelayingAgent {
    RelayingAgent {
        node: Some(api.options.node.clone()),
        discovery_stale_max: api.options.discovery_stale_max,
        rules,
        translates_wan: api.options.translate_wan_addrs,
        is_cross_dc: false,
        default_secret: api.services.tokens.secret_for(&Principal::Anonymous),
        uses_default_secret: false,
        dns_permissions: None,
    }
}

/// The way to another datacenter, and who is seen to ask there: this agent, or the one that asks it. Nothing where that
/// datacenter is not known or away, and for requests from abroad: two datacenters may each take a name for the other's.
pub(crate) fn relay_for_datacenter(
    api: &Api,
    caller: Option<&RelayingAgent>,
    rules: Arc<HttpRules>,
    datacenter: &str,
) -> Option<(Arc<dyn Relay>, RelayingAgent)> {
    let relay = api.services.datacenters.as_ref()?.relay_to(datacenter)?;
    let agent = caller.cloned().unwrap_or_else(|| local_relaying_agent(api, rules));
    (!agent.is_cross_dc).then_some((relay, RelayingAgent { is_cross_dc: true, ..agent }))
}

/// Sends a request on to another datacenter.
pub(crate) async fn forward_to_datacenter(
    api: &Api,
    call: &ApiCall,
    datacenter: &str,
    method: Method,
    body: Bytes,
) -> Result<Response, ApiError> {
    let rules = api.services.rules.load_full();
    let relay = relay_for_datacenter(api, call.agent(), rules, datacenter)
        .ok_or(ApiError::NoPathToDatacenter)?;
    forward_via(call, relay, method, body).await
}

/// Forwards a request to the primary datacenter, even one that came from another datacenter.
pub(crate) async fn forward_to_primary(
    api: &Api,
    call: &ApiCall,
    method: Method,
    body: Bytes,
) -> Result<Response, ApiError> {
    if call.params.has(FOR_PRIMARY) {
        let text = "The datacenters disagree about `primary_datacenter`";
        return Err(ApiError::Refused(text.to_owned()));
    }
    let directory = api.services.datacenters.as_ref().zip(api.options.primary_datacenter.as_ref());
    let relay = directory.and_then(|(directory, primary)| directory.relay_to(primary.folded()));
    let agent = call.agent().cloned();
    let agent = agent.unwrap_or_else(|| local_relaying_agent(api, api.services.rules.load_full()));
    let relay =
        (relay.ok_or(ApiError::NoPathToDatacenter)?, RelayingAgent { is_cross_dc: true, ..agent });
    let mut target = format!("{}?{FOR_PRIMARY}", call.path());
    for name in ["index", "wait", "stale", "consistent", "pretty"] {
        if let Some(value) = call.params.first(name) {
            target.extend(["&", name, "="]);
            target.extend(utf8_percent_encode(value, NON_ALPHANUMERIC));
        }
    }
    send_request(call, relay, (method, &target), body).await
}

/// Has a server answer a read about this agent's DNS, under this agent's DNS rights.
pub(crate) async fn forward_dns_read(
    api: &Api,
    call: &ApiCall,
    servers: &Arc<dyn Relay>,
) -> Result<Response, ApiError> {
    let target = format!("{}?{}", call.path(), call.params.to_query_string());
    let dns_rights = Some(Arc::new(DnsPermissions::from_tokens(&*api.services.tokens)));
    let agent = RelayingAgent {
        dns_permissions: dns_rights,
        ..local_relaying_agent(api, api.services.rules.load_full())
    };
    send_request(call, (Arc::clone(servers), agent), (Method::GET, &target), Bytes::new()).await
}

/// Sends a body to the path of a call in another datacenter.
pub(crate) async fn forward_via(
    call: &ApiCall,
    relay: (Arc<dyn Relay>, RelayingAgent),
    method: Method,
    body: Bytes,
) -> Result<Response, ApiError> {
    send_request(call, relay, (method, call.path()), body).await
}

async fn send_request(
    call: &ApiCall,
    (relay, agent): (Arc<dyn Relay>, RelayingAgent),
    (method, target): (Method, &str),
    body: Bytes,
) -> Result<Response, ApiError> {
    let mut request = Request::new(());
    *request.method_mut() = method;
    *request.uri_mut() = target.parse().unwrap_or_default();
    if let Some(secret) = call.principal.secret().and_then(|secret| secret.parse().ok()) {
        request.headers_mut().insert(TOKEN_HEADER, secret);
    }
    let head = build_relay_head(&agent, call.client, &request.into_parts().0);
    Ok(relay.relay(head.map(|()| RelayBody::Buffered(body))).await?)
}

/// The head of the request that this agent sends to a server for a client. It is a copy: parts of the client's head would
/// keep the whole buffer that it was read into, for as long as a query blocks.
pub(crate) fn build_relay_head(agent: &RelayingAgent, client: IpAddr, head: &Parts) -> Request<()> {
    let mut request = Request::new(());
    *request.method_mut() = head.method.clone();
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    // It was parsed as part of an address already.
    *request.uri_mut() = Uri::try_from(target).unwrap_or_default();
    let headers = request.headers_mut();
    let is_stripped = |name: &HeaderName| {
        UNFORWARDED_HEADERS.contains(name) || is_connection_option(&head.headers, name)
    };
    for (name, value) in head.headers.iter().filter(|(name, _)| !is_stripped(name)) {
        // Any bytes of a value are allowed in another one.
        if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
            headers.append(name, copy);
        }
    }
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
        dns_rights: agent.dns_permissions.clone(),
    };
    let relayed_by = serde_json::to_vec(&relayed_by).unwrap_or_default();
    if let Ok(relayed_by) = HeaderValue::from_bytes(&relayed_by) {
        headers.insert(RELAYED_BY, relayed_by);
    }
    request
}

/// Whether a client names a header as one of its connection (RFC 9110 §7.6.1).
fn is_connection_option(headers: &HeaderMap, name: &HeaderName) -> bool {
    let options = headers.get_all(header::CONNECTION).iter();
    let mut names = options.filter_map(|value| value.to_str().ok()).flat_map(|v| v.split(','));
    names.any(|option| option.trim().eq_ignore_ascii_case(name.as_str()))
}

/// Headers that are about one connection, and those by which this agent has seen whose page asks.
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

/// The query parameter that keeps a request for the primary datacenter from being forwarded in a loop.
const FOR_PRIMARY: &str = "for-primary";

/// Where an agent says who it is.
const RELAYED_BY: HeaderName = HeaderName::from_static("x-lictor-relayed-by");

#[cfg(test)]
mod tests;
