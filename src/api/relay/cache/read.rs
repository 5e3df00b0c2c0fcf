//! Recognizes the reads that a client agent can cache, and builds their requests to a server.

use std::net::IpAddr;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, header};
use axum::response::{IntoResponse as _, Response};
use lictor_base::model::config::watch::KV_ROUTE;
use lictor_base::model::limits::CACHED_URL_BYTES_MAX;
use lictor_base::model::name::ServiceName;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::report::consumers::{LookupName, TOOL_HEADER};
use lictor_base::model::time::parse_duration;
use lictor_state::acl::TokenWatch;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::Api;
use crate::error::ApiError;
use crate::relay::cache::table::CacheKey;
use crate::relay::cache::{REPEATABLE_PARAM, REPEATABLE_PREFIX_PARAM};
use crate::relay::{
    RelayBody, RelayError, build_forwarded_request_head, local_agent_forwarding_info,
};
use crate::request::cache_control::CacheControl;
use crate::request::call::{BlockingOptions, client_address};
use crate::request::params::{QueryParams, decode_percent_bytes, decode_percent_lossy};
use crate::request::principal::{TOKEN_HEADER, principal_from_params};
use crate::response::gzip::client_accepts_gzip;

/// A read that goes through the response cache.
#[derive(Clone)]
pub(crate) struct CachedRead {
    pub(super) api: Api,
    pub(super) kind: ReadKind,
    pub(super) key: CacheKey,
    pub(super) control: CacheControl,
    pub(super) blocking: Option<BlockingOptions>,
    /// Whether a server without a leader cannot answer.
    pub(super) needs_leader: bool,
    pub(super) peer: IpAddr,
    /// The name whose consumer the caller is. `None` for lictor's own tools.
    pub(super) consumed: Option<LookupName>,
    pub(super) has_token_changed: bool,
    principal: Principal,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadKind {
    /// `?cached` on a route that can block.
    Refreshed,
    /// `?cached` on a route that cannot block.
    Expiring,
    Key,
}

impl CachedRead {
    /// Returns `None` for a request that is only relayed, which includes a malformed one.
    pub(crate) fn parse(api: &Api, route: &str, head: &Parts, peer: IpAddr) -> Option<Self> {
        let suffix = head.uri.path().strip_prefix(route)?;
        let (kind, kv_path) = classify(api, route, suffix, head)?;
        let mut params = QueryParams::parse(head.uri.query().unwrap_or_default()).ok()?;
        let principal = principal_from_params(&params, &head.headers);
        let blocking =
            BlockingOptions::parse(&params.split_off(&["index", "wait", "token"]), &api.options)
                .ok()?;
        let is_requested = kind == ReadKind::Key || params.has("cached");
        let fits_header =
            principal.secret().is_none_or(|it| it.bytes().all(|byte| byte.is_ascii_graphic()));
        if !is_requested
            || !fits_header
            || params.has("consistent")
            || params.first_value("near") == Some("_ip")
        {
            return None;
        }
        let mut control = CacheControl::parse(head.headers.get(header::CACHE_CONTROL))?;
        let stale_max =
            if kind == ReadKind::Key { params.non_empty_value("max_stale") } else { None };
        if let Some(text) = stale_max {
            control = CacheControl {
                age_max: Some(parse_duration(text).ok()?),
                ..CacheControl::default()
            };
        }
        let is_query = route == QUERY_ROUTE;
        let name = if is_query { suffix.strip_suffix("/execute")? } else { suffix };
        let is_consumer =
            (is_query || route.ends_with("/service/")) && !head.headers.contains_key(TOOL_HEADER);
        let name =
            is_consumer.then(|| ServiceName::new(&decode_percent_lossy(name)).ok()).flatten();
        let is_prefix = params.has("recurse") || params.has("keys");
        let mut target = format!("{}?{}", head.uri.path(), params.to_query_string());
        if kind == ReadKind::Key {
            target += &ask_whether_repeatable(
                &api.services.rules.load().kv_fallback_prefixes,
                &kv_path,
                is_prefix,
            )?;
        }
        let key = CacheKey {
            target,
            secret: None,
            accepts_gzip: client_accepts_gzip(&head.headers),
            client: is_query.then(|| client_address(&head.headers, peer)),
            kv_path,
            is_prefix,
        };
        Some(Self {
            api: api.clone(),
            blocking: if kind == ReadKind::Expiring { None } else { blocking },
            needs_leader: kind == ReadKind::Key && !params.has("stale") && stale_max.is_none(),
            consumed: name.map(|name| LookupName::new(name, is_query)),
            has_token_changed: false,
            peer: peer.to_canonical(),
            kind,
            key,
            control,
            principal,
        })
    }

    /// Returns this read with `max-age=0`, which fails at a server that has lost the leader.
    pub(super) fn confirmed_by_leader(&self) -> Self {
        let control = CacheControl { age_max: Some(Duration::ZERO), ..CacheControl::default() };
        Self { control, ..self.clone() }
    }

    pub(super) fn uses_default_token(&self) -> bool {
        self.principal == Principal::Anonymous
    }

    /// Puts the token that now applies to the caller into the key.
    pub(super) fn select_token(&mut self) -> TokenWatch {
        let default = || self.api.services.tokens.token_secret_for_principal(&Principal::Anonymous);
        self.key.secret = self.principal.secret().map(TokenSecret::new).or_else(default);
        self.watch_token()
    }

    pub(super) fn watch_token(&self) -> TokenWatch {
        let principal = self.key.secret.clone().map_or(Principal::Anonymous, Principal::Token);
        TokenWatch::new(&self.api.services.tokens, principal)
    }

    pub(super) async fn send(&self, blocking: Option<&BlockingOptions>) -> Response {
        let response = self.relay(blocking, RelayBody::Buffered(Bytes::new())).await;
        response.map_err(ApiError::from).into_response()
    }

    pub(super) async fn relay(
        &self,
        blocking: Option<&BlockingOptions>,
        body: RelayBody,
    ) -> Result<Response, RelayError> {
        let servers = self.api.services.relay.as_ref().ok_or(RelayError::NoServers)?;
        servers.relay(self.build_request(blocking).map(|()| body)).await
    }

    fn build_request(&self, blocking: Option<&BlockingOptions>) -> Request<()> {
        let (mut head, ()) = Request::new(()).into_parts();
        let target = &self.key.target;
        let uri = match blocking {
            Some(it) => format!("{target}&index={}&wait={}ns", it.index.0, it.wait.as_nanos()),
            None => target.clone(),
        };
        // Cannot fail: the path was part of a URI, the parameters are encoded, and both are short.
        head.uri = uri.parse().unwrap_or_default();
        let headers = [
            (TOKEN_HEADER, self.key.secret.as_ref().and_then(|it| it.as_str().parse().ok())),
            (header::CACHE_CONTROL, self.control.to_header()),
            (
                header::ACCEPT_ENCODING,
                self.key.accepts_gzip.then(|| HeaderValue::from_static("gzip")),
            ),
        ];
        head.headers.extend(headers.into_iter().filter_map(|(name, value)| Some((name, value?))));
        if self.consumed.is_none() {
            head.headers.insert(TOOL_HEADER, HeaderValue::from_static("cache"));
        }
        let mut agent = local_agent_forwarding_info(&self.api, self.api.services.rules.load_full());
        agent.has_token_changed = self.has_token_changed;
        build_forwarded_request_head(&agent, self.key.client.unwrap_or(self.peer), &head)
    }
}

/// Returns how a route is cached and, for the key/value store, the decoded key or prefix.
fn classify(api: &Api, route: &str, suffix: &str, head: &Parts) -> Option<(ReadKind, Vec<u8>)> {
    api.services.relay.as_ref()?;
    let rules = api.services.rules.load();
    let query = head.uri.query().unwrap_or_default();
    if head.method != Method::GET
        || !rules.allows_cached
        || CACHED_URL_BYTES_MAX < suffix.len() + query.len()
    {
        return None;
    }
    match route {
        KV_ROUTE if !rules.kv_fallback_prefixes.is_empty() => {
            Some((ReadKind::Key, decode_percent_bytes(suffix, "path").ok()?))
        }
        _ if !query.contains("cached") => None,
        QUERY_ROUTE | "/v1/catalog/datacenters" => Some((ReadKind::Expiring, Vec::new())),
        _ => REFRESHED_ROUTES.contains(&route).then(|| (ReadKind::Refreshed, Vec::new())),
    }
}

/// Returns the parameters to append to a read of `path`, or `None` if it can have no `listed` keys.
fn ask_whether_repeatable(listed: &[String], path: &[u8], is_prefix: bool) -> Option<String> {
    if listed.iter().any(|it| path.starts_with(it.as_bytes())) {
        return Some(format!("&{REPEATABLE_PARAM}"));
    }
    let mut params = String::new();
    for prefix in listed.iter().filter(|it| is_prefix && it.as_bytes().starts_with(path)) {
        params.extend(["&", REPEATABLE_PREFIX_PARAM, "="]);
        params.extend(utf8_percent_encode(prefix, NON_ALPHANUMERIC));
    }
    (1..=CACHED_URL_BYTES_MAX).contains(&params.len()).then_some(params)
}

const QUERY_ROUTE: &str = "/v1/query/";

/// The routes that Consul refreshes in the background.
const REFRESHED_ROUTES: [&str; 6] = [
    "/v1/health/service/",
    "/v1/health/connect/",
    "/v1/health/ingress/",
    "/v1/catalog/service/",
    "/v1/catalog/connect/",
    "/v1/catalog/services",
];
