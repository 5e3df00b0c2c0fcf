//! Request head → Call: parameters parsed once into types, who calls, and the refusals that all endpoints
//! share.

use std::net::IpAddr;
use std::str::Utf8Chunk;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, header};
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_base::model::time::{DurationError, parse_duration};
use lictor_state::acl::{Authorizer, TokenError};
use lictor_state::cluster::ReadConsistency;
use serde::Serialize;

use crate::error::ApiError;
use crate::relay::RelayingAgent;
use crate::request::cache_control::CacheControl;
use crate::request::filter::{Filter, FilterSchema};
use crate::request::params::{QueryParams, decode_percent_bytes};
use crate::request::principal::{is_token_exempt, principal_from_params};
use crate::response::to_json_bytes;
use crate::{Api, ApiOptions, HttpCaller};

/// A request without its body.
pub(crate) struct ApiCall {
    pub params: QueryParams,
    /// Where it comes from.
    pub client: IpAddr,
    path: Box<str>,
    /// The path of the route that answers, with which `path` begins.
    route: &'static str,
    /// Whether JSON is indented.
    pub pretty: bool,
    /// Whether plain text is liked better than anything else.
    pub prefers_text: bool,
    /// How old a cached answer may be; nothing where the header says nothing sensible.
    cache_control: Option<CacheControl>,
    /// Who asks: each write is proposed for it.
    pub principal: Principal,
    /// What the caller may see and do; `guard` asks it.
    pub acl: Authorizer,
    /// Whether something was left out of the answer because the caller may not see it.
    pub(crate) is_filtered: AtomicBool,
    /// Whether its path may hold control characters.
    allows_unprintable: bool,
    /// Whether `?cached` counts.
    allows_cached: bool,
    /// The View in which the caller's rights changed while this query waited, if they did.
    pub(crate) acl_changed_at: Option<Revision>,
    /// The agent that passes the request on for its client, if one does.
    agent: Option<Arc<RelayingAgent>>,
}

/// How a read is to be done.
#[derive(Clone)]
pub(crate) struct ReadOptions {
    pub freshness: ReadFreshness,
    /// What a blocking query has seen already.
    pub blocking: Option<BlockingOptions>,
}

/// How fresh a read has to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadFreshness {
    /// As a consistency says.
    Mode(ReadConsistency),
    /// Whatever is here, unless the leader was not heard for so long (`?max_stale`).
    StaleUpTo(Duration),
    /// Whatever is here, as long as it is young enough (`?cached`).
    Cached(CacheControl),
}

/// What a blocking query waits for.
#[derive(Clone)]
pub(crate) struct BlockingOptions {
    /// A result newer than this.
    pub index: Revision,
    /// At most so long.
    pub wait: Duration,
    /// The View in which the caller's rights changed during the wait: the answer may be another one since then.
    pub acl_changed_at: Option<Revision>,
}

impl ApiCall {
    /// Reads the head of a request.
    ///
    /// # Errors
    /// [`ApiError::Invalid`], where its query string cannot be decoded; [`ApiError::Token`], where its token opens nothing.
    pub(crate) fn new(
        api: &Api,
        route: &'static str,
        head: &Parts,
        caller: HttpCaller,
    ) -> Result<Self, ApiError> {
        let params = QueryParams::parse(head.uri.query().unwrap_or_default())?;
        let principal = principal_from_params(&params, &head.headers);
        let acl = match api.services.tokens.authorizer(&principal) {
            Err(TokenError::Unknown | TokenError::Denied) if is_token_exempt(head.uri.path()) => {
                Authorizer::deny_all()
            }
            result => result?,
        };
        let rules = caller.rules(api);
        let accepted = head.headers.get(header::ACCEPT);
        Ok(Self {
            pretty: api.options.pretty || params.has("pretty"),
            prefers_text: accepted.is_some_and(|types| types.as_bytes().starts_with(b"text/plain")),
            client: client_address(&head.headers, caller.client),
            // Copied: a part of the head keeps the whole buffer that it was read into, for as long as a query blocks.
            path: Box::from(head.uri.path()),
            cache_control: CacheControl::parse(head.headers.get(header::CACHE_CONTROL)),
            is_filtered: AtomicBool::new(false),
            allows_unprintable: rules.allows_unprintable,
            allows_cached: rules.allows_cached,
            acl_changed_at: None,
            agent: caller.agent,
            route,
            params,
            principal,
            acl,
        })
    }
}

/// Where a request comes from: what the first proxy says, else who is connected.
fn client_address(headers: &HeaderMap, connected: IpAddr) -> IpAddr {
    let forwarded_for = headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok());
    let first = forwarded_for.and_then(|list| list.split(',').next()?.trim().parse().ok());
    first.unwrap_or(connected)
}

impl ApiCall {
    /// What stands in the path behind the route, decoded; may be empty and may hold slashes. A slash too many in front
    /// of it is no part of it.
    ///
    /// # Errors
    /// [`ApiError::Invalid`], where it cannot be decoded or holds control characters, which Consul refuses
    /// in paths too unless `disable_http_unprintable_char_filter` is set.
    pub(crate) fn path_suffix(&self) -> Result<String, ApiError> {
        self.decode_path_string(self.raw_path_suffix().trim_start_matches('/'))
    }

    /// As [`ApiCall::path_suffix`], of any bytes.
    ///
    /// # Errors
    /// [`ApiError::Invalid`], where it cannot be decoded or holds control characters.
    pub(crate) fn path_suffix_bytes(&self) -> Result<Vec<u8>, ApiError> {
        self.decode_path(self.raw_path_suffix())
    }

    fn raw_path_suffix(&self) -> &str {
        self.path.strip_prefix(self.route).unwrap_or_default()
    }

    fn decode_path_string(&self, encoded: &str) -> Result<String, ApiError> {
        String::from_utf8(self.decode_path(encoded)?).map_err(|_| {
            ApiError::Invalid("Invalid path: the decoded bytes are no UTF-8".to_owned())
        })
    }

    fn decode_path(&self, encoded: &str) -> Result<Vec<u8>, ApiError> {
        let bytes = decode_percent_bytes(encoded, "path")?;
        let has_control = |chunk: Utf8Chunk<'_>| chunk.valid().chars().any(char::is_control);
        if !self.allows_unprintable && bytes.utf8_chunks().any(has_control) {
            return Err(ApiError::Invalid("Invalid path: it holds control characters".to_owned()));
        }
        Ok(bytes)
    }

    /// A name, as [`ApiCall::path_suffix`], refused with `missing` where none stands there.
    pub(crate) fn required_path_suffix(&self, missing_message: &str) -> Result<String, ApiError> {
        let name = self.path_suffix()?;
        if name.is_empty() { Err(ApiError::Invalid(missing_message.to_owned())) } else { Ok(name) }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// The agent that passes it on, if one does.
    pub(crate) fn agent(&self) -> Option<&RelayingAgent> {
        self.agent.as_deref()
    }

    /// The secret that the client himself shows.
    pub(crate) fn client_secret(&self) -> Option<&str> {
        let is_agent_default = self.agent().is_some_and(|agent| agent.uses_default_secret);
        self.principal.secret().filter(|_| !is_agent_default)
    }

    /// Whether the client is in another datacenter.
    pub(crate) fn is_cross_dc(&self) -> bool {
        self.agent().is_some_and(|agent| agent.is_cross_dc)
    }

    /// Whether the client is in another datacenter, and wants addresses that it can reach.
    pub(crate) fn wants_wan_addresses(&self) -> bool {
        self.agent.as_ref().is_some_and(|agent| agent.is_cross_dc && agent.translates_wan)
    }

    /// The node of the agent that the client asked.
    pub(crate) fn agent_node<'a>(&'a self, options: &'a ApiOptions) -> &'a NodeName {
        self.agent.as_ref().and_then(|agent| agent.node.as_ref()).unwrap_or(&options.node)
    }

    /// Refuses another datacenter than ours.
    pub(crate) fn check_datacenter(&self, options: &ApiOptions) -> Result<(), ApiError> {
        match self.params.non_empty("dc") {
            Some(dc) => check_datacenter(dc, options),
            None => Ok(()),
        }
    }

    /// How a read is to be done.
    pub(crate) fn read_options(&self, options: &ApiOptions) -> Result<ReadOptions, ApiError> {
        let freshness = ReadFreshness::Mode(self.consistency()?);
        let freshness = self.max_stale()?.unwrap_or(freshness);
        let blocking = self.blocking_options(options)?;
        self.check_datacenter(options)?;
        Ok(ReadOptions { freshness, blocking })
    }

    /// How a read that may be cached is to be done.
    pub(crate) fn cacheable_options(&self, options: &ApiOptions) -> Result<ReadOptions, ApiError> {
        let requested = self.read_options(options)?;
        if !self.wants_cached() {
            return Ok(requested);
        }
        Ok(ReadOptions { freshness: ReadFreshness::Cached(self.cache_control()?), ..requested })
    }

    /// How a read of the catalog is to be done: where the client does not say how fresh, as the operator set
    /// (`discovery_max_stale`); and it may be cached.
    pub(crate) fn discovery_options(&self, options: &ApiOptions) -> Result<ReadOptions, ApiError> {
        let requested = self.cacheable_options(options)?;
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

    /// Which items of an answer stay; all, where no filter is stated.
    ///
    /// # Errors
    /// [`ApiError::Filter`].
    pub(crate) fn parse_filter(&self, schema: FilterSchema) -> Result<Filter, ApiError> {
        let Some(text) = self.params.non_empty("filter") else { return Ok(Filter::NONE) };
        Ok(Filter::parse(text, schema)?)
    }

    fn wants_cached(&self) -> bool {
        self.allows_cached && self.params.has("cached")
    }

    /// Whether another cluster's services are asked for (`?peer`), of which we know none.
    pub(crate) fn has_peer_param(&self) -> bool {
        self.params.non_empty("peer").is_some()
    }

    /// A value as the body of an answer.
    pub(crate) fn serialize_body<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, ApiError> {
        to_json_bytes(self.pretty, value)
    }

    fn consistency(&self) -> Result<ReadConsistency, ApiError> {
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
        if params.has("stale") || self.max_stale()?.is_some() {
            return conflict("?stale");
        }
        if self.wants_cached() {
            return conflict("?cached");
        }
        Ok(ReadConsistency::Linearizable)
    }

    /// What `max_stale` says; no time at all is as good as nothing said.
    fn max_stale(&self) -> Result<Option<ReadFreshness>, ApiError> {
        let Some(text) = self.params.non_empty("max_stale") else { return Ok(None) };
        match parse_duration(text) {
            Ok(age_max) if age_max.is_zero() => Ok(None),
            Ok(age_max) => Ok(Some(ReadFreshness::StaleUpTo(age_max))),
            Err(DurationError::Negative) => Ok(None),
            Err(_) => Err(ApiError::Invalid(format!("Invalid max_stale value {text:?}"))),
        }
    }

    fn cache_control(&self) -> Result<CacheControl, ApiError> {
        let invalid = || ApiError::Invalid("Invalid Cache-Control header.".to_owned());
        self.cache_control.ok_or_else(invalid)
    }

    /// What a query that waits for another content has seen, and how long it waits at most: `hash` and `wait`.
    pub(crate) fn hash_blocking_options(
        &self,
        options: &ApiOptions,
    ) -> Result<Option<(&str, Duration)>, ApiError> {
        // An index is not waited for, but has to be one.
        self.blocking_options(options)?;
        let wait = self.wait_time(options)?.unwrap_or(HASH_WAIT_DEFAULT.min(options.wait_max));
        Ok(self.params.non_empty("hash").map(|hash| (hash, wait)))
    }

    fn blocking_options(&self, options: &ApiOptions) -> Result<Option<BlockingOptions>, ApiError> {
        let wait = self.wait_time(options)?.unwrap_or(options.wait_default);
        let Some(index) = self.params.non_empty("index") else { return Ok(None) };
        // Rust's parser takes a plus sign, Go's does not.
        let index = if index.starts_with('+') { None } else { index.parse().ok() };
        let index = index.ok_or_else(|| ApiError::Invalid("Invalid index".to_owned()))?;
        let wait = wait.min(options.wait_max);
        Ok((0 < index).then_some(BlockingOptions {
            index: Revision(index),
            wait,
            acl_changed_at: self.acl_changed_at,
        }))
    }

    /// How long a blocking query waits at most, if it says so.
    fn wait_time(&self, options: &ApiOptions) -> Result<Option<Duration>, ApiError> {
        match self.params.non_empty("wait").map(parse_duration) {
            Some(Ok(wait)) if !wait.is_zero() => Ok(Some(wait.min(options.wait_max))),
            // Go knows negative durations, and Consul takes the default for them.
            None | Some(Ok(_) | Err(DurationError::Negative)) => Ok(None),
            Some(Err(_)) => Err(ApiError::Invalid("Invalid wait time".to_owned())),
        }
    }

    /// A switch that is on when it is named, unless its value says otherwise.
    pub(crate) fn bool_param(&self, name: &str) -> Result<bool, ApiError> {
        match self.params.first(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(value) => parse_bool(value)
                .ok_or_else(|| ApiError::Invalid(format!("Invalid value for ?{name}"))),
        }
    }
}

/// Refuses another datacenter than ours; none stated is ours.
pub(crate) fn check_datacenter(requested: &str, options: &ApiOptions) -> Result<(), ApiError> {
    if requested.is_empty() || requested == options.datacenter.folded() {
        Ok(())
    } else {
        Err(ApiError::NoPathToDatacenter)
    }
}

/// The words that Go's `strconv.ParseBool` knows.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Whom a proxy asks for, and through whom.
pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// How long a query waits for another content at most, where it does not say (Consul's).
const HASH_WAIT_DEFAULT: Duration = Duration::from_secs(600);
