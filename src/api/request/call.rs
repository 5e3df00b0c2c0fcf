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

use crate::answer::to_bytes;
use crate::fault::Fault;
use crate::relay::RelayingAgent;
use crate::request::cache_control::CacheControl;
use crate::request::filter::{Filter, Shape};
use crate::request::params::{Params, decode_percent_bytes};
use crate::request::principal::{needs_no_token, principal_in};
use crate::{Api, ApiOptions, Caller};

/// A request without its body.
pub(crate) struct Call {
    pub params: Params,
    /// Where it comes from.
    pub client: IpAddr,
    path: Box<str>,
    /// The path of the route that answers, with which `path` begins.
    route: &'static str,
    /// Whether JSON is indented.
    pub pretty: bool,
    /// Whether plain text is liked better than anything else.
    pub likes_text: bool,
    /// How old a cached answer may be; nothing where the header says nothing sensible.
    cache_control: Option<CacheControl>,
    /// Who asks: each write is proposed for it.
    pub principal: Principal,
    /// What the caller may see and do; `guard` asks it.
    pub acl: Authorizer,
    /// Whether something was left out of the answer because the caller may not see it.
    pub(crate) is_filtered: AtomicBool,
    /// Whether its path may hold control characters.
    takes_unprintable: bool,
    /// Whether `?cached` counts.
    takes_cached: bool,
    /// The View in which the caller's rights changed while this query waited, if they did.
    pub(crate) rights_changed_in: Option<Revision>,
    /// The agent that passes the request on for its client, if one does.
    agent: Option<Arc<RelayingAgent>>,
}

/// How a read is to be done.
#[derive(Clone)]
pub(crate) struct ReadOptions {
    pub freshness: Freshness,
    /// What a blocking query has seen already.
    pub block: Option<Block>,
}

/// How fresh a read has to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// As a consistency says.
    Is(ReadConsistency),
    /// Whatever is here, unless the leader was not heard for so long (`?max_stale`).
    StaleUpTo(Duration),
    /// Whatever is here, as long as it is young enough (`?cached`).
    Cached(CacheControl),
}

/// What a blocking query waits for.
#[derive(Clone)]
pub(crate) struct Block {
    /// A result newer than this.
    pub index: Revision,
    /// At most so long.
    pub wait: Duration,
    /// The View in which the caller's rights changed during the wait: the answer may be another one since then.
    pub rights_changed_in: Option<Revision>,
}

impl Call {
    /// Reads the head of a request.
    ///
    /// # Errors
    /// [`Fault::Invalid`], where its query string cannot be decoded; [`Fault::Token`], where its token opens nothing.
    pub(crate) fn new(
        api: &Api,
        route: &'static str,
        head: &Parts,
        caller: Caller,
    ) -> Result<Self, Fault> {
        let params = Params::parse(head.uri.query().unwrap_or_default())?;
        let principal = principal_in(&params, &head.headers);
        let acl = match api.services.tokens.authorizer(&principal) {
            Err(TokenError::Unknown | TokenError::Denied) if needs_no_token(head.uri.path()) => {
                Authorizer::deny_all()
            }
            decided => decided?,
        };
        let rules = caller.rules(api);
        let accepted = head.headers.get(header::ACCEPT);
        Ok(Self {
            pretty: api.options.pretty || params.has("pretty"),
            likes_text: accepted.is_some_and(|types| types.as_bytes().starts_with(b"text/plain")),
            client: client_address(&head.headers, caller.client),
            // Copied: a part of the head keeps the whole buffer that it was read into, for as long as a query blocks.
            path: Box::from(head.uri.path()),
            cache_control: CacheControl::parse(head.headers.get(header::CACHE_CONTROL)),
            is_filtered: AtomicBool::new(false),
            takes_unprintable: rules.takes_unprintable,
            takes_cached: rules.takes_cached,
            rights_changed_in: None,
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
    let said = headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok());
    let first = said.and_then(|list| list.split(',').next()?.trim().parse().ok());
    first.unwrap_or(connected)
}

impl Call {
    /// What stands in the path behind the route, decoded; may be empty and may hold slashes. A slash too many in front
    /// of it is no part of it.
    ///
    /// # Errors
    /// [`Fault::Invalid`], where it cannot be decoded or holds control characters, which Consul refuses
    /// in paths too unless `disable_http_unprintable_char_filter` is set.
    pub(crate) fn rest(&self) -> Result<String, Fault> {
        self.text(self.behind_route().trim_start_matches('/'))
    }

    /// As [`Call::rest`], of any bytes.
    ///
    /// # Errors
    /// [`Fault::Invalid`], where it cannot be decoded or holds control characters.
    pub(crate) fn rest_bytes(&self) -> Result<Vec<u8>, Fault> {
        self.decode(self.behind_route())
    }

    fn behind_route(&self) -> &str {
        self.path.strip_prefix(self.route).unwrap_or_default()
    }

    fn text(&self, piece: &str) -> Result<String, Fault> {
        String::from_utf8(self.decode(piece)?)
            .map_err(|_| Fault::Invalid("Invalid path: the decoded bytes are no UTF-8".to_owned()))
    }

    fn decode(&self, piece: &str) -> Result<Vec<u8>, Fault> {
        let bytes = decode_percent_bytes(piece, "path")?;
        let has_control = |chunk: Utf8Chunk<'_>| chunk.valid().chars().any(char::is_control);
        if !self.takes_unprintable && bytes.utf8_chunks().any(has_control) {
            return Err(Fault::Invalid("Invalid path: it holds control characters".to_owned()));
        }
        Ok(bytes)
    }

    /// A name, as [`Call::rest`], refused with `missing` where none stands there.
    pub(crate) fn named(&self, missing: &str) -> Result<String, Fault> {
        let name = self.rest()?;
        if name.is_empty() { Err(Fault::Invalid(missing.to_owned())) } else { Ok(name) }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// The agent that passes it on, if one does.
    pub(crate) fn agent(&self) -> Option<&RelayingAgent> {
        self.agent.as_deref()
    }

    /// The secret that the client himself shows.
    pub(crate) fn own_secret(&self) -> Option<&str> {
        let is_lent = self.agent().is_some_and(|agent| agent.lends_secret);
        self.principal.secret().filter(|_| !is_lent)
    }

    /// Whether the client is in another datacenter.
    pub(crate) fn is_from_abroad(&self) -> bool {
        self.agent().is_some_and(|agent| agent.is_abroad)
    }

    /// Whether the client is in another datacenter, and wants addresses that it can reach.
    pub(crate) fn wants_wan(&self) -> bool {
        self.agent.as_ref().is_some_and(|agent| agent.is_abroad && agent.translates_wan)
    }

    /// The node of the agent that the client asked.
    pub(crate) fn agent_node<'a>(&'a self, options: &'a ApiOptions) -> &'a NodeName {
        self.agent.as_ref().and_then(|agent| agent.node.as_ref()).unwrap_or(&options.node)
    }

    /// Refuses another datacenter than ours.
    pub(crate) fn check_datacenter(&self, options: &ApiOptions) -> Result<(), Fault> {
        match self.params.stated("dc") {
            Some(dc) => check_datacenter(dc, options),
            None => Ok(()),
        }
    }

    /// How a read is to be done.
    pub(crate) fn read_options(&self, options: &ApiOptions) -> Result<ReadOptions, Fault> {
        let freshness = Freshness::Is(self.consistency()?);
        let freshness = self.max_stale()?.unwrap_or(freshness);
        let block = self.block(options)?;
        self.check_datacenter(options)?;
        Ok(ReadOptions { freshness, block })
    }

    /// How a read that may be cached is to be done.
    pub(crate) fn cacheable_options(&self, options: &ApiOptions) -> Result<ReadOptions, Fault> {
        let stated = self.read_options(options)?;
        if !self.may_be_cached() {
            return Ok(stated);
        }
        Ok(ReadOptions { freshness: Freshness::Cached(self.cache_control()?), ..stated })
    }

    /// How a read of the catalog is to be done: where the client does not say how fresh, as the operator set
    /// (`discovery_max_stale`); and it may be cached.
    pub(crate) fn discovery_options(&self, options: &ApiOptions) -> Result<ReadOptions, Fault> {
        let stated = self.cacheable_options(options)?;
        let names_freshness = ["consistent", "leader", "stale"].iter().any(|p| self.params.has(p));
        let stale_max = match &self.agent {
            Some(agent) => agent.discovery_stale_max,
            None => options.discovery_stale_max,
        };
        let freshness = if let (Freshness::Is(ReadConsistency::Lease), false, Some(age_max)) =
            (stated.freshness, names_freshness, stale_max)
        {
            Freshness::StaleUpTo(age_max)
        } else {
            stated.freshness
        };
        Ok(ReadOptions { freshness, ..stated })
    }

    /// Which items of an answer stay; all, where no filter is stated.
    ///
    /// # Errors
    /// [`Fault::Filter`].
    pub(crate) fn filter(&self, shape: Shape) -> Result<Filter, Fault> {
        let Some(text) = self.params.stated("filter") else { return Ok(Filter::NONE) };
        Ok(Filter::parse(text, shape)?)
    }

    fn may_be_cached(&self) -> bool {
        self.takes_cached && self.params.has("cached")
    }

    /// Whether another cluster's services are asked for (`?peer`), of which we know none.
    pub(crate) fn names_peer(&self) -> bool {
        self.params.stated("peer").is_some()
    }

    /// A value as the body of an answer.
    pub(crate) fn body<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, Fault> {
        to_bytes(self.pretty, value)
    }

    fn consistency(&self) -> Result<ReadConsistency, Fault> {
        let params = &self.params;
        let conflict = |flag: &str| {
            let text = format!("Cannot specify {flag} with ?consistent, conflicting semantics.");
            Err(Fault::Invalid(text))
        };
        self.cache_control()?;
        if !params.has("consistent") {
            let is_stale = params.has("stale");
            return Ok(if is_stale { ReadConsistency::Stale } else { ReadConsistency::Lease });
        }
        if params.has("stale") || self.max_stale()?.is_some() {
            return conflict("?stale");
        }
        if self.may_be_cached() {
            return conflict("?cached");
        }
        Ok(ReadConsistency::Linearizable)
    }

    /// What `max_stale` says; no time at all is as good as nothing said.
    fn max_stale(&self) -> Result<Option<Freshness>, Fault> {
        let Some(text) = self.params.stated("max_stale") else { return Ok(None) };
        match parse_duration(text) {
            Ok(age_max) if age_max.is_zero() => Ok(None),
            Ok(age_max) => Ok(Some(Freshness::StaleUpTo(age_max))),
            Err(DurationError::Negative) => Ok(None),
            Err(_) => Err(Fault::Invalid(format!("Invalid max_stale value {text:?}"))),
        }
    }

    fn cache_control(&self) -> Result<CacheControl, Fault> {
        let invalid = || Fault::Invalid("Invalid Cache-Control header.".to_owned());
        self.cache_control.ok_or_else(invalid)
    }

    /// What a query that waits for another content has seen, and how long it waits at most: `hash` and `wait`.
    pub(crate) fn hash_block(
        &self,
        options: &ApiOptions,
    ) -> Result<Option<(&str, Duration)>, Fault> {
        // An index is not waited for, but has to be one.
        self.block(options)?;
        let wait = self.wait(options)?.unwrap_or(HASH_WAIT_DEFAULT.min(options.wait_max));
        Ok(self.params.stated("hash").map(|hash| (hash, wait)))
    }

    fn block(&self, options: &ApiOptions) -> Result<Option<Block>, Fault> {
        let wait = self.wait(options)?.unwrap_or(options.wait_default);
        let Some(index) = self.params.stated("index") else { return Ok(None) };
        // Rust's parser takes a plus sign, Go's does not.
        let index = if index.starts_with('+') { None } else { index.parse().ok() };
        let index = index.ok_or_else(|| Fault::Invalid("Invalid index".to_owned()))?;
        let wait = wait.min(options.wait_max);
        Ok((0 < index).then_some(Block {
            index: Revision(index),
            wait,
            rights_changed_in: self.rights_changed_in,
        }))
    }

    /// How long a blocking query waits at most, if it says so.
    fn wait(&self, options: &ApiOptions) -> Result<Option<Duration>, Fault> {
        match self.params.stated("wait").map(parse_duration) {
            Some(Ok(wait)) if !wait.is_zero() => Ok(Some(wait.min(options.wait_max))),
            // Go knows negative durations, and Consul takes the default for them.
            None | Some(Ok(_) | Err(DurationError::Negative)) => Ok(None),
            Some(Err(_)) => Err(Fault::Invalid("Invalid wait time".to_owned())),
        }
    }

    /// A switch that is on when it is named, unless its value says otherwise.
    pub(crate) fn switch(&self, name: &str) -> Result<bool, Fault> {
        match self.params.first(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(value) => parse_bool(value)
                .ok_or_else(|| Fault::Invalid(format!("Invalid value for ?{name}"))),
        }
    }
}

/// Refuses another datacenter than ours; none stated is ours.
pub(crate) fn check_datacenter(stated: &str, options: &ApiOptions) -> Result<(), Fault> {
    if stated.is_empty() || stated == options.datacenter.folded() {
        Ok(())
    } else {
        Err(Fault::Datacenter)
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
