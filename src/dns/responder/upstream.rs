//! Defines the upstream lookups that an answer may need, and their results.
//!
//! The responder returns a [`PendingLookup`]. Its caller performs the lookup and calls the
//! responder again.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, Record, RecordType};
use lictor_base::model::config::dns::SelectionPolicy;
use lictor_base::model::name::Datacenter;
use lictor_base::model::prepared_query::{PreparedQuery, QueryFailover};
use lictor_state::catalog::ExcerptKey;
use lictor_state::catalog::prepared::ResolvedQuery;
use smallvec::SmallVec;

/// A class IN query for a recursor or server. Names compare case-insensitively.
#[derive(Clone, Debug, Eq)]
pub struct UpstreamQuery {
    pub name: Name,
    pub qtype: RecordType,
    /// The DO flag, which requests DNSSEC records (RFC 3225).
    pub dnssec_ok: bool,
    /// The CD flag, which requests data even if it fails DNSSEC validation (RFC 4035 §3.2.2).
    pub checking_disabled: bool,
}

impl UpstreamQuery {
    /// Creates a query without the flags DO and CD.
    #[must_use]
    pub fn new(name: Name, qtype: RecordType) -> Self {
        Self { name, qtype, dnssec_ok: false, checking_disabled: false }
    }
}

// `Name` compares and hashes one byte at a time, which dominates the cost of a cache lookup.
impl PartialEq for UpstreamQuery {
    fn eq(&self, other: &Self) -> bool {
        (self.qtype, self.dnssec_ok, self.checking_disabled)
            == (other.qtype, other.dnssec_ok, other.checking_disabled)
            && has_same_labels(&self.name, other.name.iter())
    }
}

impl Hash for UpstreamQuery {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let mut folded = SmallVec::<u8, 128>::new();
        for label in &self.name {
            folded.extend_from_slice_copy(label);
            folded.push(b'.');
        }
        folded.make_ascii_lowercase();
        folded.extend_from_slice_copy(&u16::from(self.qtype).to_ne_bytes());
        hasher.write(&folded);
    }
}

/// Compares labels without regard to their case.
pub(crate) fn has_same_labels<'a>(name: &Name, mut labels: impl Iterator<Item = &'a [u8]>) -> bool {
    name.iter().all(|own| labels.next().is_some_and(|it| it.eq_ignore_ascii_case(own)))
        && labels.next().is_none()
}

/// A lookup that the caller must perform before a query can be answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingLookup {
    /// Send a query to the servers of its forwarded zone, or else to the recursors.
    Recursor(UpstreamQuery),
    /// Fetch a service or node that this client agent has not cached yet.
    Excerpt(ExcerptKey),
    /// Forward a query that needs the full catalog to a server.
    Server(UpstreamQuery),
    /// Forward a query to the datacenter with this lowercase name.
    Datacenter(String, UpstreamQuery),
    /// Run a prepared query in each of these datacenters in turn, until one has instances.
    Failover(Arc<PreparedQuery>, Vec<Datacenter>, UpstreamQuery),
}

/// The extra parameters of a DNS query that a lictor server in another datacenter forwarded to this
/// one.
#[derive(Clone, Debug, Default)]
pub struct RemoteCaller {
    /// Whether the answer should use WAN addresses.
    pub wants_wan: bool,
    /// The prepared query to run, if the other datacenter is failing over to this one. It is sent
    /// along because it is stored only there.
    pub query: Option<ResolvedQuery>,
}

/// Gives the responder access to the results of upstream lookups.
pub trait UpstreamSource {
    /// Returns the result of a recursor query if it is already available. Does not block.
    fn recursor_result(&self, query: &UpstreamQuery) -> Option<UpstreamResult>;

    /// Returns whether the responder may repeat a recent answer instead of calling
    /// [`Self::recursor_result`]. If so, this counts as a hit in the cache of forwarded answers.
    fn reuse_recursor_answer(&self) -> bool {
        false
    }

    /// Returns why a client agent could not cache the service or node with this key, or `None` if
    /// it has not tried to fetch it yet.
    fn catalog_cache_fill_failure(&self, _: &ExcerptKey) -> Option<ExcerptMiss> {
        None
    }

    /// Returns the result of a [`PendingLookup::Server`], [`PendingLookup::Datacenter`] or
    /// [`PendingLookup::Failover`], if it is available.
    fn server_result(&self, _: &UpstreamQuery) -> Option<UpstreamResult> {
        None
    }

    /// Returns whether this agent can forward queries to the datacenter with the given lowercase
    /// name.
    fn can_reach_datacenter(&self, _folded_datacenter: &str) -> bool {
        false
    }

    /// Returns the datacenters that a prepared query fails over to, in the order in which to try
    /// them.
    fn failover_datacenters(&self, _: &QueryFailover) -> Vec<Datacenter> {
        Vec::new()
    }

    /// Returns the forwarding datacenter's parameters if the query came from another datacenter.
    fn forwarding_datacenter_params(&self) -> Option<&RemoteCaller> {
        None
    }

    /// Returns the `prefer` and `fail_open` settings of the agent that forwarded the query, which
    /// apply instead of this agent's.
    fn forwarding_agent_policy(&self) -> Option<&SelectionPolicy> {
        None
    }

    /// Returns whether this is a client agent that has failed to reach all of its servers.
    fn has_lost_all_servers(&self) -> bool {
        false
    }

    /// Returns whether another agent forwarded the query. That agent has already applied its
    /// `allow_clients` and `deny_clients` to the DNS client, so they are not applied here.
    fn is_client_access_already_checked(&self) -> bool {
        false
    }

    /// Returns whether the response goes to another agent, which builds its client's from it.
    fn is_response_for_agent(&self) -> bool {
        false
    }
}

/// The reason why a client agent could not cache a service or node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExcerptMiss {
    /// A server reported that the service or node does not exist.
    NotFound,
    /// The data of the service or node is too large to cache, so queries for it are forwarded to a
    /// server.
    TooLarge,
    /// No server answered.
    Failed,
}

/// An `UpstreamSource` that has no results.
#[derive(Clone, Copy, Debug)]
pub struct NoUpstream;

impl UpstreamSource for NoUpstream {
    fn recursor_result(&self, _: &UpstreamQuery) -> Option<UpstreamResult> {
        None
    }
}

/// The result of an [`UpstreamQuery`].
#[derive(Clone, Debug)]
pub enum UpstreamResult {
    Answered(Arc<UpstreamAnswer>),
    Failed(UpstreamError),
}

/// A response from a recursor or server.
#[derive(Clone, Debug, PartialEq)]
pub struct UpstreamAnswer {
    /// NOERROR or NXDOMAIN. Another rcode occurs only if `answers` has a CNAME, whose target the
    /// responder may be able to resolve.
    pub rcode: ResponseCode,
    /// The answer section, with the remaining TTLs. Names that equal the query name or share its
    /// suffix may be lowercase, regardless of the case of the query.
    pub answers: Vec<Record>,
    pub authorities: Vec<Record>,
    /// The additional section, without the OPT record and message signatures.
    pub additionals: Vec<Record>,
    /// Time since the answer expired, if it is served stale because it could not be refreshed (RFC
    /// 8767).
    pub stale_for: Option<Duration>,
    /// The recursor, or the server of a forwarded zone, that gave the answer.
    pub server: Option<SocketAddr>,
}

impl UpstreamAnswer {
    /// Creates a fresh answer without records.
    #[must_use]
    pub fn empty(rcode: ResponseCode) -> Self {
        Self {
            rcode,
            answers: Vec::new(),
            authorities: Vec::new(),
            additionals: Vec::new(),
            stale_for: None,
            server: None,
        }
    }

    #[must_use]
    pub fn is_error(&self) -> bool {
        !matches!(self.rcode, ResponseCode::NoError | ResponseCode::NXDomain)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpstreamError {
    /// Every recursor timed out or was unreachable.
    Unreachable,
    /// The recursors returned only errors or invalid responses.
    Useless,
    /// A recursor forwarded the query back to this agent.
    Loop,
    /// Too many upstream queries are in flight.
    Overloaded,
}

impl fmt::Display for UpstreamError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Unreachable => "no recursor could be reached",
            Self::Useless => "no recursor gave an answer",
            Self::Loop => "the recursors forward to this agent",
            Self::Overloaded => "too many queries are in progress",
        })
    }
}
