//! Defines the codes and texts of Extended DNS Errors (RFC 8914), which `lictor dig -explain` also
//! shows.

use std::fmt;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use lictor_base::model::prepared_query::UnsupportedScope;
use lictor_state::catalog::selection::FailOpenCounts;

use crate::responder::target::{InvalidNameReason, MatchedZone};
use crate::responder::upstream::UpstreamError;

/// An Extended DNS Error (RFC 8914) attached to a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExtendedErrorKind {
    /// The catalog has not been loaded yet.
    NotReady,
    /// The permissions of the DNS token are unknown, because no server has returned them.
    TokenUnresolved,
    /// The answer would be negative, but an earlier cluster may have the name.
    DuplicateCluster,
    /// The name is in a zone of `dns_signing` that has no signatures yet.
    NotSigned,
    /// The name is in a zone whose file has never been valid.
    InvalidZone,
    /// The name is outside the served domains and cannot be forwarded to a recursor.
    NotAuthoritative,
    /// The name is outside the served domains, and the query does not have the RD flag.
    RecursionNotDesired,
    /// `allow_clients` or `deny_clients` blocks the client's address.
    Prohibited,
    /// No recursor returned a usable answer.
    UpstreamFailed(UpstreamError),
    /// No server of the name's forwarded zone returned a usable answer.
    ForwardedZoneFailed(UpstreamError),
    NxDomain(NxDomainReason),
    /// The answer may contain failing instances (`fail_open`).
    FailingOpen(FailOpenCounts),
    /// The answer is stale (RFC 8767); the value is its age.
    Stale(Duration),
    /// The NXDOMAIN answer is stale; the value is its age.
    StaleNxDomain(Duration),
    /// The prepared query template cannot be rendered for the query name.
    TemplateFailed,
    /// The ACL token stored in the prepared query was rejected.
    TokenRejected,
    /// This agent's catalog data has been out of date for longer than the configured limit, so it
    /// is not used. The value is its age.
    TooOld(Duration),
    /// The answer needs data from a lictor server, but no server responded.
    NoServer,
    /// The answer would be negative, but the service may have instances that this agent lacks.
    IncompleteService,
}

impl ExtendedErrorKind {
    /// Returns the variant for a stale answer with the given rcode.
    pub(super) fn stale(age: Duration, rcode: ResponseCode) -> Self {
        if rcode == ResponseCode::NXDomain { Self::StaleNxDomain(age) } else { Self::Stale(age) }
    }

    /// Returns the variant for a name in `zone` that could not be forwarded.
    pub(super) fn forwarding_failed(failure: UpstreamError, zone: MatchedZone<'_>) -> Self {
        if matches!(zone, MatchedZone::Forwarded(_)) {
            Self::ForwardedZoneFailed(failure)
        } else {
            Self::UpstreamFailed(failure)
        }
    }

    pub(super) fn is_stale(self) -> bool {
        matches!(self, Self::Stale(_) | Self::StaleNxDomain(_))
    }

    /// Returns the INFO-CODE (RFC 8914 §4).
    pub(super) fn code(self) -> u16 {
        match self {
            Self::NxDomain(NxDomainReason::Hidden) => 17,
            Self::NxDomain(_)
            | Self::FailingOpen(_)
            | Self::TemplateFailed
            | Self::TokenRejected => 0,
            Self::Stale(_) => 3,
            Self::StaleNxDomain(_) => 19,
            Self::NotReady
            | Self::TokenUnresolved
            | Self::DuplicateCluster
            | Self::IncompleteService
            | Self::NotSigned
            | Self::InvalidZone
            | Self::TooOld(_) => 14,
            Self::Prohibited => 18,
            Self::NotAuthoritative | Self::RecursionNotDesired => 20,
            Self::UpstreamFailed(failure) | Self::ForwardedZoneFailed(failure) => match failure {
                UpstreamError::Useless | UpstreamError::Loop => 22,
                UpstreamError::Unreachable | UpstreamError::Overloaded => 23,
            },
            Self::NoServer => 23,
        }
    }
}

impl fmt::Display for ExtendedErrorKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReady => out.write_str("the agent has not loaded the catalog yet"),
            Self::TokenUnresolved => out.write_str("no server has resolved the agent's DNS token"),
            Self::DuplicateCluster => {
                out.write_str("this cluster may duplicate an earlier one, or is superseded")
            }
            Self::NotSigned => out.write_str("the zone has not been signed yet"),
            Self::InvalidZone => out.write_str("the zone's file is invalid"),
            Self::NotAuthoritative => out.write_str("the name is outside the served domains"),
            Self::RecursionNotDesired => out.write_str("recursion was not requested"),
            Self::UpstreamFailed(failure) => failure.fmt(out),
            Self::ForwardedZoneFailed(failure) => out.write_str(match failure {
                UpstreamError::Unreachable => "no server of the forwarded zone could be reached",
                UpstreamError::Useless => "no server of the forwarded zone gave an answer",
                UpstreamError::Loop => "the servers of the forwarded zone forward to this agent",
                UpstreamError::Overloaded => {
                    "too many queries for the forwarded zone are in progress"
                }
            }),
            Self::Prohibited => out.write_str("client is not permitted"),
            Self::NxDomain(reason) => reason.fmt(out),
            Self::FailingOpen(FailOpenCounts { healthy, instances }) => {
                write!(out, "failing open: {healthy} of {instances} instances healthy")
            }
            Self::TemplateFailed => {
                out.write_str("the prepared query's template cannot be rendered with this name")
            }
            Self::TokenRejected => out.write_str("the token of the prepared query was rejected"),
            Self::Stale(age) | Self::StaleNxDomain(age) => {
                write!(out, "current as of {} s ago", age.as_secs())
            }
            Self::NoServer => out.write_str("the name is not cached, and no server has answered"),
            Self::IncompleteService => {
                out.write_str("the service is new, and this agent may not know all its instances")
            }
            Self::TooOld(age) => {
                write!(out, "the catalog was last current {} s ago", age.as_secs())
            }
        }
    }
}

/// The reason for an NXDOMAIN answer, sent as an Extended DNS Error (RFC 8914). It contains no
/// client-supplied text, so its length is bounded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NxDomainReason {
    InvalidName(InvalidNameReason),
    UnknownService,
    /// No instance of the service has the requested tag.
    UnknownTag {
        instances: usize,
    },
    /// No instance with the requested tag has the requested named port.
    UnknownPort {
        instances: usize,
    },
    /// All instances are excluded by their health checks.
    Unhealthy(UnhealthyCounts),
    /// No healthy instance has the requested DNS-SD label.
    UnknownInstance,
    UnknownQuery,
    /// The prepared query selects a service outside the catalog.
    UnsupportedScope(UnsupportedScope),
    /// None of the service's instances matches the prepared query.
    NoMatchingInstance {
        instances: usize,
    },
    UnknownNode,
    /// No node or service has the address of a reverse lookup.
    UnknownAddress,
    /// The agent's token may not read the name. This does not reveal whether the name exists.
    Hidden,
}

/// Instance counts for a service that has no healthy instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnhealthyCounts {
    /// Number of instances that match the query, apart from their health.
    pub(super) instances: usize,
    /// Number of instances with the status warning, which `only_passing` excludes.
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
            Self::InvalidName(InvalidNameReason::Form) => out.write_str("unknown lookup format"),
            Self::InvalidName(InvalidNameReason::Datacenter) => out.write_str("no such datacenter"),
            Self::InvalidName(InvalidNameReason::Address) => {
                out.write_str("the name is not an address")
            }
            Self::InvalidName(InvalidNameReason::Mesh) => out.write_str("there is no service mesh"),
            Self::UnknownService => out.write_str("no such service"),
            Self::UnknownTag { instances } => {
                write!(out, "0 of {instances} instances carry the tag")
            }
            Self::UnknownPort { instances } => {
                write!(out, "0 of {instances} instances have the named port")
            }
            Self::Unhealthy(unhealthy) => unhealthy.fmt(out),
            Self::UnknownInstance => out.write_str("no healthy instance has this name"),
            Self::UnknownQuery => out.write_str("no such prepared query"),
            Self::UnsupportedScope(scope) => {
                write!(out, "the query names a {scope}, which is not supported")
            }
            Self::NoMatchingInstance { instances } => {
                write!(out, "0 of {instances} instances match the query filter")
            }
            Self::UnknownNode => out.write_str("no such node"),
            Self::UnknownAddress => out.write_str("no node or service uses this address"),
            Self::Hidden => out.write_str("the agent's token may not read this name"),
        }
    }
}
