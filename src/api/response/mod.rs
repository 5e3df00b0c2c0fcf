//! Builds responses: JSON in Consul's layout, index headers, and the few non-JSON bodies.

pub(crate) mod chunked;

pub(crate) mod translate;

pub(crate) mod gzip;

pub mod guarded_body;

pub(crate) mod budget;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use lictor_base::model::http::FILTERED_HEADER;
use lictor_base::model::number::Revision;
use lictor_state::cluster::ReadConsistency;
use serde::Serialize;
use serde_json::ser::PrettyFormatter;

use crate::error::ApiError;
use crate::request::cache_control::CacheStatus;
use crate::request::call::ApiCall;

/// Metadata about a read, reported in the `X-Consul-*` response headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueryMeta {
    /// The value that the client passes as `index` in its next blocking query.
    pub revision: Revision,
    pub has_leader: bool,
    /// Time since the last contact with the leader.
    pub last_contact_ms: u128,
    /// The consistency mode that was actually used.
    pub consistency: ReadConsistency,
    /// Set only for `?cached` reads.
    pub cache: Option<CacheStatus>,
}

impl QueryMeta {
    /// Returns `X-Consul-Index`, `X-Consul-KnownLeader` and `X-Consul-LastContact`, plus the header
    /// that reports that ACLs hid results, if they did.
    pub(crate) fn index_and_leader_headers(&self, call: &ApiCall) -> HeaderMap {
        let mut headers = self.leader_contact_headers(call);
        headers.insert(INDEX, HeaderValue::from(self.revision.0));
        headers
    }

    /// Returns the headers for a read that does not support blocking, and so has no index.
    pub(crate) fn leader_contact_headers(&self, call: &ApiCall) -> HeaderMap {
        let mut headers = acl_filter_headers(call);
        set_leader_contact(&mut headers, self.has_leader, self.last_contact_ms);
        headers.insert(QUERY_BACKEND, HeaderValue::from_static("blocking-query"));
        headers
    }

    /// Returns the index and leader contact headers, plus `X-Consul-Effective-Consistency` and, for
    /// `?cached` reads, `X-Cache` and `Age`. Not used for KV reads, where Consul omits these
    /// additions.
    pub(crate) fn headers_with_consistency(&self, call: &ApiCall) -> HeaderMap {
        let mut headers = self.index_and_leader_headers(call);
        let consistency = HeaderValue::from_static(self.consistency_name());
        headers.insert(EFFECTIVE_CONSISTENCY, consistency);
        set_cache_status(&mut headers, self.cache);
        headers
    }

    /// Returns Consul's name for the consistency mode.
    pub(crate) fn consistency_name(&self) -> &'static str {
        match self.consistency {
            ReadConsistency::Stale => "stale",
            ReadConsistency::Lease => "leader",
            ReadConsistency::Linearizable => "consistent",
        }
    }

    /// Builds a JSON response with the index and consistency headers.
    pub(crate) fn json_response<T: Serialize>(
        &self,
        call: &ApiCall,
        value: &T,
    ) -> Result<Response, ApiError> {
        json_with_headers(call.pretty, self.headers_with_consistency(call), value)
    }
}

/// A serialized body that several responses can share.
#[derive(Clone)]
pub(crate) struct JsonBody {
    bytes: Bytes,
    is_compressed: bool,
    pub is_empty_list: bool,
}

impl JsonBody {
    pub(crate) fn new(json: Vec<u8>, should_compress: bool) -> Self {
        let is_empty_list = json.starts_with(b"[]");
        let compressed = should_compress.then(|| gzip::compress_bytes(&json)).flatten();
        Self {
            is_compressed: compressed.is_some(),
            bytes: compressed.unwrap_or(json).into(),
            is_empty_list,
        }
    }

    pub(crate) fn into_response(self, mut headers: HeaderMap) -> Response {
        if self.is_compressed {
            gzip::set_gzip_headers(&mut headers);
        }
        response_from_json_bytes(headers, self.bytes)
    }
}

/// Builds a JSON response: on one line, or if `pretty`, indented by four spaces with a trailing
/// newline.
pub(crate) fn json<T: Serialize>(pretty: bool, value: &T) -> Result<Response, ApiError> {
    json_response_with_headers(pretty, StatusCode::OK, HeaderMap::new(), value)
}

pub(crate) fn json_with_headers(
    pretty: bool,
    headers: HeaderMap,
    value: &impl Serialize,
) -> Result<Response, ApiError> {
    json_response_with_headers(pretty, StatusCode::OK, headers, value)
}

/// Builds a JSON response for a list that does not come from the catalog, such as the agent's local
/// services. It has no index headers, but reports whether ACLs hid any items.
pub(crate) fn json_response_without_index<T: Serialize>(
    call: &ApiCall,
    value: &T,
) -> Result<Response, ApiError> {
    json_response_with_headers(call.pretty, StatusCode::OK, acl_filter_headers(call), value)
}

pub(crate) fn set_leader_contact(headers: &mut HeaderMap, has_leader: bool, last_contact_ms: u128) {
    let has_leader = if has_leader { "true" } else { "false" };
    headers.insert(KNOWN_LEADER, HeaderValue::from_static(has_leader));
    let last_contact_ms = u64::try_from(last_contact_ms).unwrap_or(u64::MAX);
    let last_contact =
        if last_contact_ms == 0 { HeaderValue::from_static("0") } else { last_contact_ms.into() };
    headers.insert(LAST_CONTACT, last_contact);
}

pub(crate) fn set_cache_status(headers: &mut HeaderMap, cache: Option<CacheStatus>) {
    match cache {
        None => {}
        Some(CacheStatus::Miss) => {
            headers.insert(CACHE, HeaderValue::from_static("MISS"));
            headers.remove(header::AGE);
        }
        Some(CacheStatus::Hit { age }) => {
            headers.insert(CACHE, HeaderValue::from_static("HIT"));
            headers.insert(header::AGE, HeaderValue::from(age.as_secs()));
        }
    }
}

/// Returns the header with which newer Consul versions report ACL-filtered results, if it applies.
pub(crate) fn acl_filter_headers(call: &ApiCall) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if call.is_filtered() {
        headers.insert(FILTERED, HeaderValue::from_static("true"));
    }
    headers
}

pub(crate) fn json_response_with_headers<T: Serialize>(
    pretty: bool,
    status: StatusCode,
    headers: HeaderMap,
    value: &T,
) -> Result<Response, ApiError> {
    let bytes = to_json_bytes(pretty, value)?;
    let mut response = response_from_json_bytes(headers, bytes);
    *response.status_mut() = status;
    Ok(response)
}

/// Builds a response from already serialized JSON.
pub(crate) fn response_from_json_bytes(mut headers: HeaderMap, bytes: impl Into<Body>) -> Response {
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let mut response = Response::new(bytes.into());
    *response.headers_mut() = headers;
    response
}

pub(crate) fn to_json_bytes<T: Serialize>(pretty: bool, value: &T) -> Result<Vec<u8>, ApiError> {
    let internal_error = |error: serde_json::Error| {
        ApiError::Internal(format!("cannot serialize the response as JSON: {error}"))
    };
    if !pretty {
        let mut bytes = Vec::with_capacity(BODY_CAPACITY_BYTES);
        serde_json::to_writer(&mut bytes, value).map_err(internal_error)?;
        return Ok(bytes);
    }
    let mut bytes = Vec::with_capacity(BODY_CAPACITY_BYTES);
    let indented = PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, indented);
    value.serialize(&mut serializer).map_err(internal_error)?;
    bytes.push(b'\n');
    Ok(bytes)
}

/// Builds a `text/plain` response without a charset, as Consul does for health statuses.
pub(crate) fn plain_text_response(status: StatusCode, text: &str) -> Response {
    let plain = [(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"))];
    (status, plain, text.to_owned()).into_response()
}

/// Builds the empty 200 response that agent writes return.
pub(crate) fn empty_ok_response() -> Response {
    StatusCode::OK.into_response()
}

pub(crate) fn not_found_response(headers: HeaderMap) -> Response {
    (StatusCode::NOT_FOUND, headers).into_response()
}

/// Initial capacity of the buffer for a JSON response. It is cheap to allocate, yet fits one KV
/// entry or a few service instances.
const BODY_CAPACITY_BYTES: usize = 1_000;

/// The header in which `/v1/agent/health/service/*` explains its status code.
pub(crate) const REASON: HeaderName = HeaderName::from_static("x-consul-reason");

/// The header with the hash of a local service's definition, which the client passes as `?hash` to
/// block until the service changes.
pub(crate) const CONTENT_HASH: HeaderName = HeaderName::from_static("x-consul-contenthash");

/// The index that the client passes to its next blocking query.
pub(crate) const INDEX: HeaderName = HeaderName::from_static("x-consul-index");

const FILTERED: HeaderName = HeaderName::from_static(FILTERED_HEADER);

/// The `default_policy` setting, on every response of the API.
pub(crate) const DEFAULT_ACL_POLICY: HeaderName =
    HeaderName::from_static("x-consul-default-acl-policy");

/// How a read was served. Consul's other value is `streaming`, which lictor does not have.
const QUERY_BACKEND: HeaderName = HeaderName::from_static("x-consul-query-backend");

pub(crate) const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");

/// Milliseconds since the last contact with the leader.
pub(crate) const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");

/// `HIT` or `MISS`, for `?cached` reads.
const CACHE: HeaderName = HeaderName::from_static("x-cache");

const EFFECTIVE_CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
