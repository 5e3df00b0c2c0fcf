//! Parses a request head into an `ApiCall`, with the parameters, caller identity and validation
//! that all endpoints share.

use std::net::IpAddr;
use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, header};
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::consumers::TOOL_HEADER;
use lictor_base::model::time::{DurationError, parse_duration};
use lictor_state::acl::{Authorizer, TokenError};
use lictor_state::cluster::ReadConsistency;

use crate::error::ApiError;
use crate::relay::RelayingAgent;
use crate::request::cache_control::CacheControl;
use crate::request::inputs::ReadInputs;
use crate::request::params::{QueryParams, parse_number};
use crate::request::principal::{path_ignores_invalid_token, principal_from_params};
use crate::response::gzip;
use crate::router::RouteInfo;
use crate::{Api, ApiOptions, HttpCaller};

/// A parsed request, without its body.
pub(crate) struct ApiCall {
    inputs: ReadInputs,
    /// `index`, `wait` and `token`, which may differ between requests that share a result.
    pub unshared_params: QueryParams,
    /// The address of the connected client or forwarding agent, which limits apply to.
    pub peer: IpAddr,
    /// Whether one of lictor's commands or the web UI sent the request.
    pub is_from_tool: bool,
    /// Whether the `Accept` header lists `text/plain` first.
    pub prefers_text: bool,
    /// `None` if the `Cache-Control` header is malformed.
    cache_control: Option<CacheControl>,
    /// The caller's identity (its token, if any), which accompanies each write that this request
    /// proposes to Raft.
    pub principal: Principal,
    /// Whether `?cached` is honored.
    allows_cached: bool,
    /// If the caller's permissions changed while this blocking query was waiting, the catalog
    /// revision at that time. The query then returns immediately.
    pub(crate) acl_changed_at: Option<Revision>,
}

impl Deref for ApiCall {
    type Target = ReadInputs;

    fn deref(&self) -> &ReadInputs {
        &self.inputs
    }
}

/// The consistency and blocking options of a read.
#[derive(Clone)]
pub(crate) struct ReadOptions {
    pub freshness: ReadFreshness,
    /// `None` unless this is a blocking query.
    pub blocking: Option<BlockingOptions>,
}

/// How fresh the data of a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadFreshness {
    /// An explicit or default consistency mode.
    Mode(ReadConsistency),
    /// Use local state if the last leader contact is at most this old (`?max_stale`).
    StaleUpTo(Duration),
    /// Use local state if `Cache-Control` allows its age (`?cached`).
    Cached(CacheControl),
}

/// The `index` and `wait` parameters of a blocking query.
#[derive(Clone)]
pub(crate) struct BlockingOptions {
    /// The query blocks until its result is newer than this revision.
    pub index: Revision,
    /// Maximum time to block.
    pub wait: Duration,
    /// If the caller's permissions changed during the wait, the catalog revision at that time. The
    /// query then returns immediately, because the caller may now see different results.
    pub acl_changed_at: Option<Revision>,
    /// Whether another agent forwarded the query, and can repeat it at another server.
    pub is_relayed: bool,
}

impl ReadFreshness {
    /// Returns the age up to which a server without a leader may answer from its catalog, or `None`
    /// if there is no limit.
    pub(crate) fn age_max_without_leader(self) -> Option<Duration> {
        match self {
            Self::Mode(ReadConsistency::Stale) => None,
            Self::Mode(ReadConsistency::Lease | ReadConsistency::Linearizable) => {
                Some(Duration::ZERO)
            }
            Self::StaleUpTo(age_max) => Some(age_max),
            Self::Cached(control) => Some(control.age_max?.saturating_add(control.stale_if_error)),
        }
    }
}

impl ApiCall {
    /// Parses a request head and resolves its token.
    ///
    /// # Errors
    /// Returns an error if the query string cannot be decoded or the token cannot be resolved.
    pub(crate) fn new(
        api: &Api,
        route: RouteInfo,
        head: &Parts,
        caller: HttpCaller,
    ) -> Result<Self, ApiError> {
        let mut params = QueryParams::parse(head.uri.query().unwrap_or_default())?;
        let principal = principal_from_params(&params, &head.headers);
        let acl = match api.services.tokens.authorizer(&principal) {
            Err(TokenError::Unknown | TokenError::Denied)
                if path_ignores_invalid_token(head.uri.path()) =>
            {
                Authorizer::deny_all()
            }
            result => result?,
        };
        let rules = caller.effective_http_rules(api);
        let accepted = head.headers.get(header::ACCEPT);
        let has_token_changed = caller.agent.as_ref().is_some_and(|it| it.has_token_changed);
        let unshared_params = params.split_off(&["index", "wait", "token"]);
        let inputs = ReadInputs {
            pretty: api.options.pretty || params.has("pretty"),
            client: client_address(&head.headers, caller.client),
            accepts_gzip: gzip::client_accepts_gzip(&head.headers),
            // Copy the path: a slice of the head would keep the whole read buffer alive while a
            // query blocks.
            path: Box::from(head.uri.path()),
            is_filtered: AtomicBool::new(false),
            allows_unprintable: rules.allows_unprintable,
            agent: caller.agent,
            route,
            params,
            acl,
        };
        Ok(Self {
            inputs,
            unshared_params,
            prefers_text: accepted.is_some_and(|types| types.as_bytes().starts_with(b"text/plain")),
            peer: caller.client.to_canonical(),
            is_from_tool: head.headers.contains_key(const { HeaderName::from_static(TOOL_HEADER) }),
            cache_control: CacheControl::parse(head.headers.get(header::CACHE_CONTROL)),
            allows_cached: rules.allows_cached,
            acl_changed_at: has_token_changed.then(|| api.services.reader.load().revision()),
            principal,
        })
    }

    pub(crate) fn all_params(&self) -> QueryParams {
        self.params.join(&self.unshared_params)
    }
}

/// Returns the first address in `X-Forwarded-For`, or else the peer's address.
pub(crate) fn client_address(headers: &HeaderMap, connected: IpAddr) -> IpAddr {
    let forwarded_for = headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok());
    let first = forwarded_for.and_then(|list| list.split(',').next()?.trim().parse().ok());
    first.unwrap_or(connected)
}

impl ApiCall {
    /// Returns the client's address, taken from `X-Forwarded-For` if present.
    pub(crate) fn client(&self) -> IpAddr {
        self.client
    }

    /// Returns the agent that forwarded the request, if any.
    pub(crate) fn agent(&self) -> Option<&RelayingAgent> {
        self.agent.as_deref()
    }

    /// Returns the token secret that the client itself sent, ignoring a forwarding agent's default
    /// token.
    pub(crate) fn token_sent_by_client(&self) -> Option<&str> {
        let is_agent_default = self.agent().is_some_and(|agent| agent.uses_default_secret);
        if is_agent_default { None } else { self.principal.secret() }
    }

    /// Returns the caller's secret for a definition, or an empty string if the servers need none.
    pub(crate) fn secret_for_definition(&self, api: &Api) -> String {
        let tokens = &api.services.tokens;
        let is_needed = tokens.is_acl_enabled() || tokens.depends_on_server_acls();
        self.principal.secret().filter(|_| is_needed).unwrap_or_default().to_owned()
    }

    /// Returns whether the client is in another datacenter.
    pub(crate) fn is_cross_dc(&self) -> bool {
        self.agent().is_some_and(|agent| agent.is_cross_dc)
    }

    /// Returns the node name of the agent that the client sent its request to: the forwarding agent
    /// if there is one, otherwise this agent.
    pub(crate) fn origin_agent_node<'a>(&'a self, options: &'a ApiOptions) -> &'a NodeName {
        self.origin(options).agent
    }

    /// Parses the consistency and blocking parameters of a read.
    pub(crate) fn parse_read_options(&self, options: &ApiOptions) -> Result<ReadOptions, ApiError> {
        let freshness = ReadFreshness::Mode(self.parse_consistency_mode()?);
        let freshness = self.parse_max_stale()?.unwrap_or(freshness);
        let blocking = self.parse_blocking_options(options)?;
        self.require_local_datacenter(options)?;
        Ok(ReadOptions { freshness, blocking })
    }

    /// Parses the options of a read that supports `?cached`.
    pub(crate) fn parse_cacheable_read_options(
        &self,
        options: &ApiOptions,
    ) -> Result<ReadOptions, ApiError> {
        let requested = self.parse_read_options(options)?;
        if !self.wants_cached_read() {
            return Ok(requested);
        }
        Ok(ReadOptions { freshness: ReadFreshness::Cached(self.cache_control()?), ..requested })
    }

    /// Parses the options of a catalog read, which supports `?cached` and applies
    /// `discovery_max_stale` if the client chose no consistency mode.
    pub(crate) fn parse_catalog_read_options(
        &self,
        options: &ApiOptions,
    ) -> Result<ReadOptions, ApiError> {
        let requested = self.parse_cacheable_read_options(options)?;
        let has_consistency_param =
            ["consistent", "leader", "stale"].iter().any(|p| self.params.has(p));
        let stale_max = match &self.agent {
            Some(agent) => agent.discovery_stale_max,
            None => options.discovery_stale_max,
        };
        let freshness = if let (ReadFreshness::Mode(ReadConsistency::Lease), false, Some(age_max)) =
            (requested.freshness, has_consistency_param, stale_max)
        {
            ReadFreshness::StaleUpTo(age_max)
        } else {
            requested.freshness
        };
        Ok(ReadOptions { freshness, ..requested })
    }

    fn wants_cached_read(&self) -> bool {
        self.allows_cached && self.params.has("cached")
    }

    fn parse_consistency_mode(&self) -> Result<ReadConsistency, ApiError> {
        let params = &self.params;
        let conflict = |flag: &str| {
            let text = format!("Cannot specify {flag} with ?consistent, conflicting semantics.");
            Err(ApiError::Invalid(text))
        };
        self.cache_control()?;
        if !params.has("consistent") {
            let is_stale = params.has("stale");
            return Ok(if is_stale { ReadConsistency::Stale } else { ReadConsistency::Lease });
        }
        if params.has("stale") || self.parse_max_stale()?.is_some() {
            return conflict("?stale");
        }
        if self.wants_cached_read() {
            return conflict("?cached");
        }
        Ok(ReadConsistency::Linearizable)
    }

    /// Parses `?max_stale`. A zero or negative duration is treated as absent.
    fn parse_max_stale(&self) -> Result<Option<ReadFreshness>, ApiError> {
        let Some(text) = self.params.non_empty_value("max_stale") else { return Ok(None) };
        match parse_duration(text) {
            Ok(age_max) if age_max.is_zero() => Ok(None),
            Ok(age_max) => Ok(Some(ReadFreshness::StaleUpTo(age_max))),
            Err(DurationError::Negative) => Ok(None),
            Err(_) => Err(ApiError::Invalid(format!("Invalid max_stale value {text:?}"))),
        }
    }

    fn cache_control(&self) -> Result<CacheControl, ApiError> {
        let invalid = || ApiError::invalid("Invalid Cache-Control header.");
        self.cache_control.ok_or_else(invalid)
    }

    /// Parses `?hash` and `?wait`, for a query that blocks until the content hash changes.
    pub(crate) fn parse_hash_blocking_options(
        &self,
        options: &ApiOptions,
    ) -> Result<Option<(&str, Duration)>, ApiError> {
        // A query that blocks on `?hash` ignores `?index`, but a malformed index is still an error.
        self.parse_blocking_options(options)?;
        let wait = parse_wait_time(&self.unshared_params, options)?
            .unwrap_or(HASH_WAIT_DEFAULT.min(options.wait_max));
        if self.acl_changed_at.is_some() {
            return Ok(None);
        }
        Ok(self.params.non_empty_value("hash").map(|hash| (hash, wait)))
    }

    fn parse_blocking_options(
        &self,
        options: &ApiOptions,
    ) -> Result<Option<BlockingOptions>, ApiError> {
        let acl_changed_at = self.acl_changed_at;
        let is_relayed = self.agent.is_some();
        let parsed = BlockingOptions::parse(&self.unshared_params, options)?;
        Ok(parsed.map(|parsed| BlockingOptions { acl_changed_at, is_relayed, ..parsed }))
    }
}

impl BlockingOptions {
    pub(crate) fn parse(
        params: &QueryParams,
        options: &ApiOptions,
    ) -> Result<Option<Self>, ApiError> {
        let wait = parse_wait_time(params, options)?.unwrap_or(options.wait_default);
        let Some(index) = params.non_empty_value("index") else { return Ok(None) };
        let index = Revision(parse_number(index).map_err(|_| ApiError::invalid("Invalid index"))?);
        let wait = wait.min(options.wait_max);
        Ok((0 < index.0).then_some(Self { index, wait, acl_changed_at: None, is_relayed: false }))
    }
}

/// Parses `?wait`, capped at the configured maximum. Returns `None` if the default applies.
fn parse_wait_time(
    params: &QueryParams,
    options: &ApiOptions,
) -> Result<Option<Duration>, ApiError> {
    match params.non_empty_value("wait").map(parse_duration) {
        Some(Ok(wait)) if !wait.is_zero() => Ok(Some(wait.min(options.wait_max))),
        // Go parses negative durations, and Consul uses the default for them.
        None | Some(Ok(_) | Err(DurationError::Negative)) => Ok(None),
        Some(Err(_)) => Err(ApiError::invalid("Invalid wait time")),
    }
}

/// Fails if `requested` names another datacenter. An empty string means the local one.
pub(crate) fn require_local_datacenter(
    requested: &str,
    options: &ApiOptions,
) -> Result<(), ApiError> {
    if requested.is_empty() || requested == options.datacenter.folded() {
        Ok(())
    } else {
        Err(ApiError::NoPathToDatacenter)
    }
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Lists the original client, followed by any proxies.
pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Default wait of a hash-based blocking query. Same as in Consul.
const HASH_WAIT_DEFAULT: Duration = Duration::from_secs(600);
