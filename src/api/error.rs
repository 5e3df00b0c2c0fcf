//! Maps every API error to its HTTP status and message.
//!
//! Messages that clients match on are identical to Consul's. They are plain text without a trailing
//! newline.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use lictor_base::model::marker::NO_DATACENTER_PATH;
use lictor_base::model::report::key_history::KeyHistoryError;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::stored::ANONYMOUS_ACCESSOR;
use lictor_state::acl::{Denial, TokenError};
use lictor_state::catalog::Rejection;
use lictor_state::cluster::ProposeError;

use crate::relay::{NoLeader, RelayError};
use crate::request::audit::DeniedProposal;
use crate::request::filter::{FilterError, SchemaMismatchError};
use lictor_agent::AgentError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    /// The request is malformed (400).
    #[error("{0}")]
    Invalid(String),
    /// The body is not JSON, or a field has the wrong type (400).
    #[error("Request decode failed: {0}")]
    Decode(String),
    /// The caller's token lacks a permission (403).
    #[error(transparent)]
    Denied(#[from] Denial),
    /// The caller's token cannot be resolved (403).
    #[error(transparent)]
    Token(#[from] TokenError),
    /// ACLs are disabled, which clients detect by the status (401).
    #[error("ACL support disabled")]
    AclsDisabled,
    /// The resource in the path does not exist (404).
    #[error("{0}")]
    NotFound(String),
    /// The agent's configuration forbids the request (403).
    #[error("{0}")]
    Forbidden(&'static str),
    /// The requested response format is not available (415).
    #[error("{0}")]
    UnsupportedFormat(&'static str),
    /// The body exceeds its size limit (413).
    #[error("{0}")]
    TooLarge(String),
    /// The agent is temporarily overloaded, e.g. a memory budget is exhausted (503).
    #[error("{0}")]
    Busy(String),
    /// The caller has exceeded a rate limit, or a queue is full (429).
    #[error("{0}")]
    TooManyRequests(&'static str),
    /// The body did not arrive in time (408).
    #[error("{0}")]
    BodyTimeout(String),
    /// A validation failure that Consul reports as 500. Clients rely on that status.
    #[error("{0}")]
    Refused(String),
    /// The filter expression is invalid or does not fit the filtered type (500).
    #[error("Failed to create boolean expression evaluator: {0}")]
    Filter(#[from] FilterError),
    /// The requested datacenter is unknown or unreachable (500).
    #[error("{NO_DATACENTER_PATH}")]
    NoPathToDatacenter,
    /// A write through Raft failed, or a consistent read could not be confirmed with the leader.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The request could not be forwarded to a server.
    #[error(transparent)]
    Relay(#[from] RelayError),
    /// The catalog's state machine rejected the write as invalid.
    #[error("{0}")]
    Rejected(Rejection),
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// The history of keys is turned off (409), or cannot be read (500).
    #[error(transparent)]
    KeyHistory(#[from] KeyHistoryError),
    /// A bug in lictor (500).
    #[error("internal error: {0}")]
    Internal(String),
    /// The handler for this path panicked, which has already been logged (500).
    #[error("internal error: the handler of `{0}` panicked")]
    Panic(&'static str),
}

impl ApiError {
    pub(crate) fn invalid(message: &str) -> Self {
        Self::Invalid(message.to_owned())
    }

    pub(crate) fn refused(message: &str) -> Self {
        Self::Refused(message.to_owned())
    }

    /// Builds Consul's error for an unparsable check-and-set index or flags value.
    pub(crate) fn invalid_number_error(text: &str) -> Self {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let reason = if is_number { "value out of range" } else { "invalid syntax" };
        Self::Refused(format!("strconv.ParseUint: parsing {text:?}: {reason}"))
    }

    /// Builds the response. If the token lacks a permission, the message ends with the token's
    /// accessor ID, provided that `find_accessor` returns one.
    pub(crate) fn into_response_naming_token(
        self,
        find_accessor: impl FnOnce() -> Option<UuidText>,
    ) -> Response {
        let is_denial = matches!(self, Self::Propose(ProposeError::Denied))
            || matches!(
                self.denial(),
                Some(Denial::Undisclosed | Denial::MissingPermission { .. })
            );
        let Some(accessor) = is_denial.then(find_accessor).flatten() else {
            return self.into_response();
        };
        let message = if accessor.as_str() == ANONYMOUS_ACCESSOR {
            format!("{self} (anonymous token)")
        } else {
            format!("{self} (token with AccessorID '{accessor}')")
        };
        self.into_response_with_message(message)
    }

    fn into_response_with_message(self, message: String) -> Response {
        let plain = HeaderValue::from_static("text/plain; charset=utf-8");
        let mut response =
            (self.status(), [(header::CONTENT_TYPE, plain)], message).into_response();
        match self {
            Self::Propose(ProposeError::NoLeader) => _ = response.extensions_mut().insert(NoLeader),
            Self::Propose(ProposeError::Denied | ProposeError::Unauthorized(_)) => {
                response.extensions_mut().insert(DeniedProposal);
            }
            _ => {}
        }
        response
    }

    fn denial(&self) -> Option<&Denial> {
        match self {
            Self::Denied(denial)
            | Self::Propose(ProposeError::Unauthorized(denial))
            | Self::Agent(AgentError::Denied(denial)) => Some(denial),
            _ => None,
        }
    }

    fn status(&self) -> StatusCode {
        match self {
            _ if matches!(self.denial(), Some(Denial::UnknownTarget(_))) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
            Self::Invalid(_) | Self::Decode(_) => StatusCode::BAD_REQUEST,
            Self::AclsDisabled => StatusCode::UNAUTHORIZED,
            Self::Denied(_)
            | Self::Token(_)
            | Self::Forbidden(_)
            | Self::Rejected(Rejection::AclBootstrapped(_)) => StatusCode::FORBIDDEN,
            Self::NotFound(_) | Self::Rejected(Rejection::MaintenanceTargetUnknown(_)) => {
                StatusCode::NOT_FOUND
            }
            Self::UnsupportedFormat(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Busy(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::TooManyRequests(_) => StatusCode::TOO_MANY_REQUESTS,
            Self::BodyTimeout(_) => StatusCode::REQUEST_TIMEOUT,
            Self::KeyHistory(KeyHistoryError::Disabled) => StatusCode::CONFLICT,
            Self::Refused(_)
            | Self::KeyHistory(KeyHistoryError::Unavailable(_))
            | Self::Filter(_)
            | Self::NoPathToDatacenter
            | Self::Rejected(_)
            | Self::Internal(_)
            | Self::Panic(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Propose(error) => match error {
                ProposeError::RateLimited => StatusCode::SERVICE_UNAVAILABLE,
                ProposeError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
                ProposeError::Denied | ProposeError::Unauthorized(_) => StatusCode::FORBIDDEN,
                ProposeError::NoLeader
                | ProposeError::Unknown
                | ProposeError::Unconfirmed(_)
                | ProposeError::Storage(_)
                | ProposeError::Peers(_)
                | ProposeError::Stopping => StatusCode::INTERNAL_SERVER_ERROR,
            },
            Self::Relay(error) => match error {
                RelayError::IncompleteBody => StatusCode::BAD_REQUEST,
                RelayError::Busy => StatusCode::SERVICE_UNAVAILABLE,
                RelayError::NoServers | RelayError::ConnectionLost => {
                    StatusCode::INTERNAL_SERVER_ERROR
                }
            },
            Self::Agent(error) => match error {
                AgentError::UnknownService(_) => StatusCode::NOT_FOUND,
                AgentError::Denied(_) => StatusCode::FORBIDDEN,
                AgentError::OwnedByContainer(_) => StatusCode::BAD_REQUEST,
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
        if let Self::Internal(text) = &self {
            tracing::error!(error = text.as_str(), "internal error while handling a request");
        }
        let message = self.to_string();
        self.into_response_with_message(message)
    }
}
