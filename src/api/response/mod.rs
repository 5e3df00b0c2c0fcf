//! Value → response: JSON in Consul's layout, index headers, and the few answers that are no JSON.

pub(crate) mod chunked;

pub(crate) mod translate;

pub(crate) mod gzip;

pub mod guarded_body;

pub(crate) mod budget;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use lictor_base::model::number::Revision;
use lictor_state::cluster::ReadConsistency;
use serde::Serialize;
use serde_json::ser::PrettyFormatter;

use crate::error::ApiError;
use crate::request::cache_control::CacheStatus;
use crate::request::call::ApiCall;

/// What the index headers say of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueryMeta {
    /// What a blocking query hands back as `index`.
    pub revision: Revision,
    /// Whether there is a leader.
    pub has_leader: bool,
    /// How long ago the leader was heard.
    pub last_contact_ms: u128,
    /// How fresh the answer is.
    pub consistency: ReadConsistency,
    /// Whether the leader was asked, where the client said that it need not be (`?cached`).
    pub cache: Option<CacheStatus>,
}

impl QueryMeta {
    /// The headers of a read.
    pub(crate) fn headers(&self, call: &ApiCall) -> HeaderMap {
        let mut headers = self.contact_headers(call);
        headers.insert(INDEX, HeaderValue::from(self.revision.0));
        headers
    }

    /// The headers of a read that cannot be waited for.
    pub(crate) fn contact_headers(&self, call: &ApiCall) -> HeaderMap {
        let mut headers = acl_filter_headers(call);
        let has_leader = if self.has_leader { "true" } else { "false" };
        headers.insert(KNOWN_LEADER, HeaderValue::from_static(has_leader));
        let last_contact_ms = u64::try_from(self.last_contact_ms).unwrap_or(u64::MAX);
        headers.insert(LAST_CONTACT, HeaderValue::from(last_contact_ms));
        headers
    }

    /// The headers of a read that says how fresh it is; Consul's KV reads do not.
    pub(crate) fn headers_with_consistency(&self, call: &ApiCall) -> HeaderMap {
        let mut headers = self.headers(call);
        let consistency = HeaderValue::from_static(self.consistency_name());
        headers.insert(EFFECTIVE_CONSISTENCY, consistency);
        match self.cache {
            None => {}
            Some(CacheStatus::Miss) => {
                headers.insert(CACHE, HeaderValue::from_static("MISS"));
            }
            Some(CacheStatus::Hit { age }) => {
                headers.insert(CACHE, HeaderValue::from_static("HIT"));
                headers.insert(header::AGE, HeaderValue::from(age.as_secs()));
            }
        }
        headers
    }

    /// How fresh the answer is, in Consul's word.
    pub(crate) fn consistency_name(&self) -> &'static str {
        match self.consistency {
            ReadConsistency::Stale => "stale",
            ReadConsistency::Lease => "leader",
            ReadConsistency::Linearizable => "consistent",
        }
    }

    /// A value that was read, under the headers of a read that says how fresh it is.
    pub(crate) fn json_response<T: Serialize>(
        &self,
        call: &ApiCall,
        value: &T,
    ) -> Result<Response, ApiError> {
        json_with_headers(call.pretty, StatusCode::OK, self.headers_with_consistency(call), value)
    }
}

/// A value as JSON: on one line, or indented by four spaces with a newline at its end.
pub(crate) fn json<T: Serialize>(pretty: bool, value: &T) -> Result<Response, ApiError> {
    json_with_headers(pretty, StatusCode::OK, HeaderMap::new(), value)
}

/// A list that is read from elsewhere than a View, as JSON: without index headers.
pub(crate) fn json_list<T: Serialize>(call: &ApiCall, value: &T) -> Result<Response, ApiError> {
    json_with_headers(call.pretty, StatusCode::OK, acl_filter_headers(call), value)
}

/// What says that something was left out of an answer, as newer versions of Consul do.
pub(crate) fn acl_filter_headers(call: &ApiCall) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if call.is_filtered() {
        headers.insert(FILTERED, HeaderValue::from_static("true"));
    }
    headers
}

/// A value as JSON, with a status and more headers.
pub(crate) fn json_with_headers<T: Serialize>(
    pretty: bool,
    status: StatusCode,
    headers: HeaderMap,
    value: &T,
) -> Result<Response, ApiError> {
    let bytes = to_json_bytes(pretty, value)?;
    let mut response = json_bytes(headers, bytes);
    *response.status_mut() = status;
    Ok(response)
}

/// JSON that was made already, under headers.
pub(crate) fn json_bytes(mut headers: HeaderMap, bytes: Vec<u8>) -> Response {
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let mut response = Response::new(Body::from(bytes));
    *response.headers_mut() = headers;
    response
}

/// A value as the bytes of an answer.
pub(crate) fn to_json_bytes<T: Serialize>(pretty: bool, value: &T) -> Result<Vec<u8>, ApiError> {
    let internal_error =
        |error: serde_json::Error| ApiError::Internal(format!("an answer is no JSON: {error}"));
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

/// Plain text without a charset, as Consul's health words are.
pub(crate) fn plain_text(status: StatusCode, text: &str) -> Response {
    let plain = [(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"))];
    (status, plain, text.to_owned()).into_response()
}

/// The answer of agent writes: nothing at all.
pub(crate) fn empty() -> Response {
    StatusCode::OK.into_response()
}

/// The answer to something that is not there.
pub(crate) fn not_found(headers: HeaderMap) -> Response {
    (StatusCode::NOT_FOUND, headers).into_response()
}

/// Room that a body has at first: one key or a few instances fit, and an allocator has so much at hand.
const BODY_CAPACITY_BYTES: usize = 1_000;

/// Why a health answer has its status.
pub(crate) const REASON: HeaderName = HeaderName::from_static("x-consul-reason");

/// A number that changes with the content of an agent's service.
pub(crate) const CONTENT_HASH: HeaderName = HeaderName::from_static("x-consul-contenthash");

/// What a blocking query hands back.
pub(crate) const INDEX: HeaderName = HeaderName::from_static("x-consul-index");

/// Whether the caller's token left something out.
const FILTERED: HeaderName = HeaderName::from_static("x-consul-results-filtered-by-acls");

/// Whether there is a leader.
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");

/// Milliseconds since the leader was heard.
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");

/// Whether the leader was asked.
const CACHE: HeaderName = HeaderName::from_static("x-cache");

/// How fresh the answer is.
const EFFECTIVE_CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
