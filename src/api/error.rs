//! Fault → status and text: the one place that knows what a refused request is answered with.
//!
//! The texts are Consul's wherever clients search for them; they are plain text, without a newline.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use lictor_state::acl::TokenError;
use lictor_state::catalog::Rejection;
use lictor_state::cluster::ProposeError;

use crate::relay::RelayError;
use crate::request::filter::{FilterError, SchemaMismatchError};
use lictor_agent::AgentError;

/// Why a request is not answered as it wished.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    /// The request is not well formed: 400.
    #[error("{0}")]
    Invalid(String),
    /// The body is no JSON, or says something of the wrong type: 400.
    #[error("Request decode failed: {0}")]
    Decode(String),
    /// The caller's token does not allow it: 403.
    #[error("Permission denied")]
    Denied,
    /// The same, where the caller may know what it is about: 403.
    #[error("Permission denied: token lacks permission '{permission}'{on}")]
    MissingPermission {
        /// As `lictor acl why` takes it: `key:write`.
        permission: &'static str,
        /// ` on "NAME"`, if it has one.
        on: String,
    },
    /// The caller's token opens nothing: 403.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// There are no tokens: 401, by which clients tell that ACLs are off.
    #[error("ACL support disabled")]
    AclsDisabled,
    /// What the path names is not there: 404.
    #[error("{0}")]
    NotFound(String),
    /// The operator does not want it: 403.
    #[error("{0}")]
    Forbidden(&'static str),
    /// The answer is not to be had in the form that was asked for: 415.
    #[error("{0}")]
    UnsupportedFormat(&'static str),
    /// The body is larger than is allowed: 413.
    #[error("{0}")]
    TooLarge(String),
    /// Others have taken all that there is of it: 503.
    #[error("{0}")]
    Busy(String),
    /// The body did not arrive in time: 408.
    #[error("{0}")]
    BodyTimeout(String),
    /// Consul answers most rules with 500, and clients rely on it.
    #[error("{0}")]
    Refused(String),
    /// The filter is none, or none for what it shall filter: 500.
    #[error("Failed to create boolean expression evaluator: {0}")]
    Filter(#[from] FilterError),
    /// Another datacenter was asked for: 500.
    #[error("No path to datacenter")]
    NoPathToDatacenter,
    /// The write or the barrier came to nothing: 500.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// This agent is no server, and has no answer of one.
    #[error(transparent)]
    Relay(#[from] RelayError),
    /// A rule of the catalog forbids it: 500.
    #[error("{0}")]
    Rejected(Rejection),
    /// The agent could not do it.
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// A bug of ours: 500.
    #[error("internal error: {0}")]
    Internal(String),
    /// The handler of this path panicked, of which the log has been told: 500.
    #[error("internal error: the handler of `{0}` panicked")]
    Panic(&'static str),
}

impl ApiError {
    /// A check-and-set or flag number that is none, in the words that clients see from Consul.
    pub(crate) fn invalid_number(text: &str) -> Self {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let reason = if is_number { "value out of range" } else { "invalid syntax" };
        Self::Refused(format!("strconv.ParseUint: parsing {text:?}: {reason}"))
    }

    fn status(&self) -> StatusCode {
        match self {
            Self::Invalid(_) | Self::Decode(_) => StatusCode::BAD_REQUEST,
            Self::AclsDisabled => StatusCode::UNAUTHORIZED,
            Self::Denied
            | Self::MissingPermission { .. }
            | Self::Token(_)
            | Self::Forbidden(_)
            | Self::Rejected(Rejection::AclBootstrapped(_)) => StatusCode::FORBIDDEN,
            Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::UnsupportedFormat(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Busy(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::BodyTimeout(_) => StatusCode::REQUEST_TIMEOUT,
            Self::Refused(_)
            | Self::Filter(_)
            | Self::NoPathToDatacenter
            | Self::Rejected(_)
            | Self::Internal(_)
            | Self::Panic(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Propose(error) => match error {
                ProposeError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
                ProposeError::Denied => StatusCode::FORBIDDEN,
                ProposeError::NoLeader
                | ProposeError::Unknown
                | ProposeError::Unconfirmed(_)
                | ProposeError::Storage(_)
                | ProposeError::Peers(_)
                | ProposeError::Stopping => StatusCode::INTERNAL_SERVER_ERROR,
            },
            Self::Relay(error) => match error {
                RelayError::Busy => StatusCode::SERVICE_UNAVAILABLE,
                RelayError::NoServers | RelayError::ConnectionLost => {
                    StatusCode::INTERNAL_SERVER_ERROR
                }
            },
            Self::Agent(error) => match error {
                AgentError::UnknownService(_) => StatusCode::NOT_FOUND,
                AgentError::ScriptsDisabled
                | AgentError::RemoteScriptsDisabled
                | AgentError::UnknownCheck(_)
                | AgentError::NotTtl(_)
                | AgentError::ServiceMissing(_)
                | AgentError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
            },
        }
    }
}

impl From<SchemaMismatchError> for ApiError {
    fn from(error: SchemaMismatchError) -> Self {
        Self::Internal(error.to_string())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = self.status();
        if let Self::Internal(text) = &self {
            tracing::error!(error = text.as_str(), "a request met a bug");
        }
        let plain = HeaderValue::from_static("text/plain; charset=utf-8");
        (status, [(header::CONTENT_TYPE, plain)], self.to_string()).into_response()
    }
}
