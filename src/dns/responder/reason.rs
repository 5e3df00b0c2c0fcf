//! Why an answer is what it is, in numbers and words: extended errors (RFC 8914), and what `explain` shows.

use std::fmt;
use std::time::Duration;

use hickory_proto::op::ResponseCode;

use crate::responder::target::InvalidNameReason;
use crate::responder::upstream::UpstreamError;

/// What an answer says about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExtendedErrorKind {
    /// The catalog is not known yet.
    NotReady,
    /// The name is in no domain of ours, and nobody is there to ask.
    NotAuthoritative,
    /// The name is in no domain of ours, and the client did not want others to be asked (RD).
    RecursionNotDesired,
    /// The client may not ask.
    Prohibited,
    /// Nobody of those who were asked answered.
    UpstreamFailed(UpstreamError),
    /// The name does not exist.
    NxDomain(NxDomainReason),
    /// It was last known to be true so long ago (RFC 8767).
    Stale(Duration),
    /// That the name does not exist was last known to be true so long ago.
    StaleNxDomain(Duration),
    /// The template that answers the name cannot be rendered with it.
    TemplateFailed,
    /// The token that the prepared query brings itself opens nothing.
    TokenRejected,
    /// What is known was last known to be true so long ago that it is not told.
    TooOld(Duration),
    /// This agent does not hold what was asked for, and no server says it.
    NoServer,
}

impl ExtendedErrorKind {
    /// What was last known to be true so long ago, by the code of the answer that tells it.
    pub(super) fn stale(age: Duration, rcode: ResponseCode) -> Self {
        if rcode == ResponseCode::NXDomain { Self::StaleNxDomain(age) } else { Self::Stale(age) }
    }

    /// The registered number (RFC 8914 §4).
    pub(super) fn code(self) -> u16 {
        match self {
            Self::NxDomain(NxDomainReason::Hidden) => 17,
            Self::NxDomain(_) | Self::TemplateFailed | Self::TokenRejected => 0,
            Self::Stale(_) => 3,
            Self::StaleNxDomain(_) => 19,
            Self::NotReady | Self::TooOld(_) => 14,
            Self::Prohibited => 18,
            Self::NotAuthoritative | Self::RecursionNotDesired => 20,
            Self::UpstreamFailed(UpstreamError::Useless | UpstreamError::Loop) => 22,
            Self::UpstreamFailed(UpstreamError::Unreachable | UpstreamError::Overloaded)
            | Self::NoServer => 23,
        }
    }
}

impl fmt::Display for ExtendedErrorKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReady => out.write_str("this agent does not know the catalog yet"),
            Self::NotAuthoritative => out.write_str("the name is in no domain of this agent"),
            Self::RecursionNotDesired => out.write_str("recursion was not asked for"),
            Self::UpstreamFailed(failure) => failure.fmt(out),
            Self::Prohibited => out.write_str("this client may not ask"),
            Self::NxDomain(reason) => reason.fmt(out),
            Self::TemplateFailed => {
                out.write_str("the prepared query's template cannot be rendered with this name")
            }
            Self::TokenRejected => out.write_str("the prepared query's own token opens nothing"),
            Self::Stale(age) | Self::StaleNxDomain(age) => {
                write!(out, "this was true {} s ago", age.as_secs())
            }
            Self::NoServer => out.write_str("this agent does not know it, and no server says it"),
            Self::TooOld(age) => {
                write!(out, "the catalog was last current {} s ago", age.as_secs())
            }
        }
    }
}

/// Why a name does not exist: told to the client as an extended error (RFC 8914). Holds no text of the
/// client's, so that its length is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NxDomainReason {
    /// The name cannot exist.
    InvalidName(InvalidNameReason),
    /// No such service is registered.
    UnknownService,
    /// The service has no instance with the tag.
    UnknownTag { instances: usize },
    /// All instances are left out because of their checks.
    Unhealthy(UnhealthyCounts),
    /// No healthy instance has the label that was asked for.
    UnknownInstance,
    /// There is no such prepared query.
    UnknownQuery,
    /// The prepared query means none of the service's instances.
    NoMatchingInstance { instances: usize },
    /// No such machine is registered.
    UnknownNode,
    /// Nobody is registered at the address.
    UnknownAddress,
    /// The agent's token may not see such a name, whether it is there or not.
    Hidden,
}

/// A service of which nobody may be told, by its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnhealthyCounts {
    /// Instances that were asked for.
    pub(super) instances: usize,
    /// Those that warn, which `only_passing` leaves out.
    pub(super) warning: usize,
}

impl fmt::Display for UnhealthyCounts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { instances, warning } = self;
        write!(out, "0 of {instances} instances passing")?;
        if 0 < *warning { write!(out, ", {warning} warning") } else { Ok(()) }
    }
}

impl fmt::Display for NxDomainReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidName(InvalidNameReason::Form) => out.write_str("no name has this form"),
            Self::InvalidName(InvalidNameReason::Datacenter) => out.write_str("no such datacenter"),
            Self::InvalidName(InvalidNameReason::Address) => {
                out.write_str("the name spells no address")
            }
            Self::InvalidName(InvalidNameReason::Mesh) => out.write_str("there is no service mesh"),
            Self::UnknownService => out.write_str("no such service"),
            Self::UnknownTag { instances } => {
                write!(out, "0 of {instances} instances carry the tag")
            }
            Self::Unhealthy(unhealthy) => unhealthy.fmt(out),
            Self::UnknownInstance => out.write_str("no healthy instance has this name"),
            Self::UnknownQuery => out.write_str("no such prepared query"),
            Self::NoMatchingInstance { instances } => {
                write!(out, "0 of {instances} instances fit the prepared query")
            }
            Self::UnknownNode => out.write_str("no such node"),
            Self::UnknownAddress => out.write_str("nobody is registered at this address"),
            Self::Hidden => out.write_str("the token of this agent may not see this"),
        }
    }
}
