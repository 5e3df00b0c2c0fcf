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

use crate::fault::Fault;
use crate::request::body::read_json;
use crate::request::call::{Call, FORWARDED_FOR};
use crate::request::cross_site::FETCH_SITE;
use crate::request::principal::{TOKEN, shows_secret};
use crate::{Api, Rules};

/// The way to the servers, for an agent that is none.
pub trait Relay: Send + Sync {
    /// Has a server answer a request.
    fn relay(&self, request: Request<Content>) -> Relayed;
}

/// The datacenters, as a server knows them.
pub trait Datacenters: Send + Sync {
    /// All of them: the server's own first, then the nearest.
    fn list(&self) -> Vec<Area>;
    /// The way to the servers of another one, by its folded name; nothing where none of them is alive.
    fn relay_to(&self, datacenter: &str) -> Option<Arc<dyn Relay>>;
}

/// A datacenter and its servers, as their pool has them.
#[derive(Clone, Debug)]
pub struct Area {
    pub datacenter: Datacenter,
    /// `NODE.DATACENTER`, and where that is in the network, if it was measured.
    pub servers: Vec<(NodeName, Option<Coordinate>)>,
}

/// The body of a request that is passed on.
pub enum Content {
    /// A small one, or none. It can be sent to several servers, one after the other.
    Whole(Bytes),
    /// One that arrives while it is passed on.
    Arriving(Body),
}

/// The answer of a server, once it begins.
pub type Relayed = Pin<Box<dyn Future<Output = Result<Response, RelayFault>> + Send>>;

/// Why no server answered.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelayFault {
    /// None could be reached. Clients search for this text of Consul's.
    #[error("No known Consul servers")]
    NoServers,
    /// The server got the request, and was lost before it answered.
    #[error(
        "the server was lost before it answered: a write may have been made or not, read before you repeat it"
    )]
    Unanswered,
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
    pub(crate) rules: Arc<Rules>,
    /// Its `translate_wan_addrs`.
    pub(crate) translates_wan: bool,
    /// Whether it is in another datacenter.
    pub(crate) is_abroad: bool,
    /// The secret that it shows for clients that show none.
    pub(crate) default_secret: Option<TokenSecret>,
    /// Whether it did so with this request: its client has no token of his own.
    pub(crate) lends_secret: bool,
    /// The rights of its DNS, if it asks for the explanation of an answer.
    pub(crate) dns_rights: Option<Arc<DnsPermissions>>,
}

/// What an agent says of itself, in the header [`RELAYED_BY`] as JSON.
#[derive(Serialize, Deserialize)]
#[serde(default)]
struct RelayedBy {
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

impl Default for RelayedBy {
    fn default() -> Self {
        let Rules { takes_unprintable, takes_cached, .. } = Rules::default();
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
    pub fn take(headers: &mut HeaderMap) -> Self {
        let said = headers.remove(RELAYED_BY);
        let said = said.and_then(|value| serde_json::from_slice(value.as_bytes()).ok());
        let said: RelayedBy = said.unwrap_or_default();
        let RelayedBy { node, discovery_stale_max_ms, translates_wan, is_abroad, .. } = said;
        let RelayedBy { takes_unprintable, takes_cached, lends_secret, dns_rights, .. } = said;
        let age_max = Duration::from_millis(discovery_stale_max_ms);
        Self {
            node,
            discovery_stale_max: Some(age_max).filter(|age| !age.is_zero()),
            rules: Arc::new(Rules { takes_unprintable, takes_cached, ..Rules::default() }),
            translates_wan,
            is_abroad,
            default_secret: None,
            lends_secret,
            dns_rights: dns_rights.filter(|_| !is_abroad),
        }
    }
}

/// Has a server answer a request with this body.
pub(crate) async fn relay(
    relay: Arc<dyn Relay>,
    request: Request<()>,
    body: Body,
) -> Result<Response, Fault> {
    let bytes = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
    let is_small = bytes.is_some_and(|bytes| bytes <= HTTP_BODY_EXEMPT_BYTES);
    let content =
        if is_small { Content::Whole(read_json(body).await?) } else { Content::Arriving(body) };
    Ok(relay.relay(request.map(|()| content)).await?)
}

/// This agent, as servers see it to which it passes requests on.
pub(crate) fn own_agent(api: &Api, rules: Arc<Rules>) -> RelayingAgent {
    RelayingAgent {
        node: Some(api.options.node.clone()),
        discovery_stale_max: api.options.discovery_stale_max,
        rules,
        translates_wan: api.options.translate_wan_addrs,
        is_abroad: false,
        default_secret: api.services.tokens.secret_for(&Principal::Anonymous),
        lends_secret: false,
        dns_rights: None,
    }
}

/// The way to another datacenter, and who is seen to ask there: this agent, or the one that asks it. Nothing where that
/// datacenter is not known or away, and for requests from abroad: two datacenters may each take a name for the other's.
pub(crate) fn way_abroad(
    api: &Api,
    caller: Option<&RelayingAgent>,
    rules: Arc<Rules>,
    datacenter: &str,
) -> Option<(Arc<dyn Relay>, RelayingAgent)> {
    let way = api.services.datacenters.as_ref()?.relay_to(datacenter)?;
    let agent = caller.cloned().unwrap_or_else(|| own_agent(api, rules));
    (!agent.is_abroad).then_some((way, RelayingAgent { is_abroad: true, ..agent }))
}

/// Sends a request on to another datacenter.
pub(crate) async fn send_on(
    api: &Api,
    call: &Call,
    datacenter: &str,
    method: Method,
    body: Bytes,
) -> Result<Response, Fault> {
    let rules = api.services.rules.load_full();
    let way = way_abroad(api, call.agent(), rules, datacenter).ok_or(Fault::Datacenter)?;
    send_abroad(call, way, method, body).await
}

/// Forwards a request to the primary datacenter, even one that came from another datacenter.
pub(crate) async fn send_to_primary(
    api: &Api,
    call: &Call,
    method: Method,
    body: Bytes,
) -> Result<Response, Fault> {
    if call.params.has(FOR_PRIMARY) {
        let text = "The datacenters disagree about `primary_datacenter`";
        return Err(Fault::Refused(text.to_owned()));
    }
    let known = api.services.datacenters.as_ref().zip(api.options.primary_datacenter.as_ref());
    let way = known.and_then(|(known, primary)| known.relay_to(primary.folded()));
    let agent = call.agent().cloned();
    let agent = agent.unwrap_or_else(|| own_agent(api, api.services.rules.load_full()));
    let way = (way.ok_or(Fault::Datacenter)?, RelayingAgent { is_abroad: true, ..agent });
    let mut target = format!("{}?{FOR_PRIMARY}", call.path());
    for name in ["index", "wait", "stale", "consistent", "pretty"] {
        if let Some(value) = call.params.first(name) {
            target.extend(["&", name, "="]);
            target.extend(utf8_percent_encode(value, NON_ALPHANUMERIC));
        }
    }
    send(call, way, (method, &target), body).await
}

/// Has a server answer a read about this agent's DNS, under this agent's DNS rights.
pub(crate) async fn ask_server(
    api: &Api,
    call: &Call,
    servers: &Arc<dyn Relay>,
) -> Result<Response, Fault> {
    let target = format!("{}?{}", call.path(), call.params.show());
    let dns_rights = Some(Arc::new(DnsPermissions::from_tokens(&*api.services.tokens)));
    let agent = RelayingAgent { dns_rights, ..own_agent(api, api.services.rules.load_full()) };
    send(call, (Arc::clone(servers), agent), (Method::GET, &target), Bytes::new()).await
}

/// Sends a body to the path of a call in another datacenter.
pub(crate) async fn send_abroad(
    call: &Call,
    way: (Arc<dyn Relay>, RelayingAgent),
    method: Method,
    body: Bytes,
) -> Result<Response, Fault> {
    send(call, way, (method, call.path()), body).await
}

async fn send(
    call: &Call,
    (way, agent): (Arc<dyn Relay>, RelayingAgent),
    (method, target): (Method, &str),
    body: Bytes,
) -> Result<Response, Fault> {
    let mut request = Request::new(());
    *request.method_mut() = method;
    *request.uri_mut() = target.parse().unwrap_or_default();
    if let Some(secret) = call.principal.secret().and_then(|secret| secret.parse().ok()) {
        request.headers_mut().insert(TOKEN, secret);
    }
    let head = relayed_head(&agent, call.client, &request.into_parts().0);
    Ok(way.relay(head.map(|()| Content::Whole(body))).await?)
}

/// The head of the request that this agent sends to a server for a client. It is a copy: parts of the client's head would
/// keep the whole buffer that it was read into, for as long as a query blocks.
pub(crate) fn relayed_head(agent: &RelayingAgent, client: IpAddr, head: &Parts) -> Request<()> {
    let mut request = Request::new(());
    *request.method_mut() = head.method.clone();
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    // It was parsed as part of an address already.
    *request.uri_mut() = Uri::try_from(target).unwrap_or_default();
    let headers = request.headers_mut();
    let stays = |name: &HeaderName| OF_CONNECTION.contains(name) || is_named(&head.headers, name);
    for (name, value) in head.headers.iter().filter(|(name, _)| !stays(name)) {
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
    let lent = agent.default_secret.as_ref().filter(|_| !shows_secret(head));
    let lent = lent.and_then(|secret| HeaderValue::from_str(secret.as_str()).ok());
    let lends_secret = agent.lends_secret || lent.is_some();
    if let Some(secret) = lent {
        headers.insert(TOKEN, secret);
    }
    let stale_max = agent.discovery_stale_max.unwrap_or_default();
    let relayed_by = RelayedBy {
        node: agent.node.clone(),
        discovery_stale_max_ms: u64::try_from(stale_max.as_millis()).unwrap_or(u64::MAX),
        takes_unprintable: agent.rules.takes_unprintable,
        takes_cached: agent.rules.takes_cached,
        translates_wan: agent.translates_wan,
        is_abroad: agent.is_abroad,
        lends_secret,
        dns_rights: agent.dns_rights.clone(),
    };
    let relayed_by = serde_json::to_vec(&relayed_by).unwrap_or_default();
    if let Ok(relayed_by) = HeaderValue::from_bytes(&relayed_by) {
        headers.insert(RELAYED_BY, relayed_by);
    }
    request
}

/// Whether a client names a header as one of its connection (RFC 9110 §7.6.1).
fn is_named(headers: &HeaderMap, name: &HeaderName) -> bool {
    let options = headers.get_all(header::CONNECTION).iter();
    let mut named = options.filter_map(|value| value.to_str().ok()).flat_map(|v| v.split(','));
    named.any(|option| option.trim().eq_ignore_ascii_case(name.as_str()))
}

/// Headers that are about one connection, and those by which this agent has seen whose page asks.
const OF_CONNECTION: [HeaderName; 11] = [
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
