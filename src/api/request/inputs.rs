//! Holds the parts of a request on which the body of a read's response may depend.
//!
//! Requests with equal keys can share one result, so whatever [`ReadInputs`] reveals must be part
//! of [`ReadKey`].

use std::net::IpAddr;
use std::str::Utf8Chunk;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use lictor_base::model::config::dns::{DnsSettings, SelectionPolicy};
use lictor_base::model::name::NodeName;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::coordinates::NearContext;
use serde::Serialize;

use crate::ApiOptions;
use crate::error::ApiError;
use crate::relay::RelayingAgent;
use crate::request::call::{parse_bool, require_local_datacenter};
use crate::request::filter::{Filter, FilterSchema};
use crate::request::params::{QueryParams, decode_percent_bytes};
use crate::response::to_json_bytes;
use crate::router::RouteInfo;

pub(crate) struct ReadInputs {
    /// The parameters other than `index`, `wait` and `token`.
    pub params: QueryParams,
    pub accepts_gzip: bool,
    /// Whether to indent JSON responses.
    pub pretty: bool,
    /// The caller's permissions.
    pub acl: Authorizer,
    /// Set when ACLs hide an item from the response.
    pub is_filtered: AtomicBool,
    /// The matched route, whose path is a prefix of `path`.
    pub route: RouteInfo,
    pub(super) path: Box<str>,
    /// Whether the path may contain control characters.
    pub(super) allows_unprintable: bool,
    pub(super) client: IpAddr,
    /// The agent that forwarded the request, if any.
    pub(super) agent: Option<Arc<RelayingAgent>>,
}

/// Equal for the requests whose [`ReadInputs`] lead to the same result.
#[derive(PartialEq)]
pub(crate) struct ReadKey {
    path: String,
    params: QueryParams,
    accepts_gzip: bool,
    wants_wan_addresses: bool,
    /// The meanings of `_agent` and `_ip` in `?near` and `?node`.
    origin: Option<(NodeName, IpAddr)>,
    dns_selection: Option<Arc<SelectionPolicy>>,
    dns_only_passing: Option<bool>,
    permissions: Permissions,
}

struct Permissions(Authorizer);

impl PartialEq for Permissions {
    fn eq(&self, other: &Self) -> bool {
        self.0.has_same_rules(&other.0)
    }
}

impl ReadInputs {
    pub(crate) fn to_key(&self, options: &ApiOptions) -> ReadKey {
        // The pattern is exhaustive, so that a new field cannot be forgotten. The ignored fields
        // follow from the others, can only cause an error, or are outputs.
        let Self {
            params,
            accepts_gzip,
            acl,
            path,
            agent,
            client: _,
            pretty: _,
            route: _,
            allows_unprintable: _,
            is_filtered: _,
        } = self;
        let dns_profile = agent.as_ref().and_then(|agent| agent.dns_profile.as_ref());
        ReadKey {
            path: path.to_string(),
            params: params.clone(),
            accepts_gzip: *accepts_gzip,
            wants_wan_addresses: self.wants_wan_addresses(),
            origin: self.requested_origin(options).map(|it| (it.agent.clone(), it.client)),
            dns_selection: dns_profile.map(|profile| Arc::clone(&profile.selection)),
            dns_only_passing: agent.as_ref().and_then(|agent| agent.dns_only_passing),
            permissions: Permissions(acl.clone()),
        }
    }

    /// Returns the meanings of `_agent` and `_ip`, if a parameter can refer to them.
    pub(crate) fn requested_origin<'a>(
        &'a self,
        options: &'a ApiOptions,
    ) -> Option<NearContext<'a>> {
        (self.params.has("near") || self.params.has("node")).then(|| self.origin(options))
    }

    pub(super) fn origin<'a>(&'a self, options: &'a ApiOptions) -> NearContext<'a> {
        let forwarder = self.agent.as_ref().and_then(|agent| agent.node.as_ref());
        NearContext { agent: forwarder.unwrap_or(&options.node), client: self.client }
    }

    /// Returns the decoded path after the route, without leading slashes. It may be empty or
    /// contain slashes.
    ///
    /// # Errors
    /// Returns an error if the suffix cannot be decoded or contains control characters. As in
    /// Consul, `disable_http_unprintable_char_filter` allows the latter.
    pub(crate) fn path_suffix(&self) -> Result<String, ApiError> {
        self.decode_path_string(self.raw_path_suffix().trim_start_matches('/'))
    }

    /// Returns the decoded path after the route as bytes, which need not be UTF-8.
    ///
    /// # Errors
    /// Returns an error if the suffix cannot be decoded or contains control characters.
    pub(crate) fn path_suffix_bytes(&self) -> Result<Vec<u8>, ApiError> {
        self.decode_path(self.raw_path_suffix())
    }

    fn raw_path_suffix(&self) -> &str {
        self.path.strip_prefix(self.route.path).unwrap_or_default()
    }

    fn decode_path_string(&self, encoded: &str) -> Result<String, ApiError> {
        String::from_utf8(self.decode_path(encoded)?)
            .map_err(|_| ApiError::invalid("Invalid path: the decoded bytes are not valid UTF-8"))
    }

    fn decode_path(&self, encoded: &str) -> Result<Vec<u8>, ApiError> {
        let bytes = decode_percent_bytes(encoded, "path")?;
        let has_control = |chunk: Utf8Chunk<'_>| chunk.valid().chars().any(char::is_control);
        if !self.allows_unprintable && bytes.utf8_chunks().any(has_control) {
            return Err(ApiError::invalid("Invalid path: it contains control characters"));
        }
        Ok(bytes)
    }

    /// Returns [`Self::path_suffix`], or fails with `missing_message` if it is empty.
    pub(crate) fn required_path_suffix(&self, missing_message: &str) -> Result<String, ApiError> {
        let name = self.path_suffix()?;
        if name.is_empty() { Err(ApiError::invalid(missing_message)) } else { Ok(name) }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether the client is in another datacenter and its agent has `translate_wan_addrs`
    /// enabled.
    pub(crate) fn wants_wan_addresses(&self) -> bool {
        self.agent.as_ref().is_some_and(|agent| agent.is_cross_dc && agent.translates_wan)
    }

    /// Fails if `?dc` names another datacenter.
    pub(crate) fn require_local_datacenter(&self, options: &ApiOptions) -> Result<(), ApiError> {
        match self.params.non_empty_value("dc") {
            Some(dc) => require_local_datacenter(dc, options),
            None => Ok(()),
        }
    }

    /// Parses `?filter`. Without that parameter, the returned filter matches everything.
    ///
    /// # Errors
    /// Returns [`ApiError::Filter`] if the expression is invalid.
    pub(crate) fn parse_filter(&self, schema: FilterSchema) -> Result<Filter, ApiError> {
        let Some(text) = self.params.non_empty_value("filter") else { return Ok(Filter::NONE) };
        Ok(Filter::parse(text, schema)?)
    }

    /// Returns whether `?peer` selects another cluster. lictor has no cluster peers, so such reads
    /// find nothing.
    pub(crate) fn targets_peered_cluster(&self) -> bool {
        self.params.non_empty_value("peer").is_some()
    }

    /// Serializes a value as the JSON response body.
    pub(crate) fn serialize_body<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, ApiError> {
        to_json_bytes(self.pretty, value)
    }

    /// Parses a boolean query parameter. A parameter without a value is true.
    pub(crate) fn bool_param(&self, name: &str) -> Result<bool, ApiError> {
        match self.params.first_value(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(value) => parse_bool(value)
                .ok_or_else(|| ApiError::Invalid(format!("Invalid value for ?{name}"))),
        }
    }

    /// Returns the selection policy of the agent that was asked, which may have forwarded the request
    /// to this server.
    pub(crate) fn selection_policy<'a>(&'a self, own: &'a DnsSettings) -> &'a SelectionPolicy {
        let profile = self.agent.as_ref().and_then(|agent| agent.dns_profile.as_deref());
        profile.map_or(&own.selection, |profile| &profile.selection)
    }

    /// Returns the `only_passing` setting of the agent that was asked.
    pub(crate) fn is_only_passing(&self, own: &DnsSettings) -> bool {
        self.agent.as_ref().and_then(|agent| agent.dns_only_passing).unwrap_or(own.only_passing)
    }
}
