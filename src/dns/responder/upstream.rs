//! What others know: questions that recursors and servers are asked, and what they said, as answers need them.
//!
//! `dns` states what it [lacks](PendingLookup); whoever runs it fetches that and calls it again.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, Record, RecordType};
use lictor_base::model::name::Datacenter;
use lictor_base::model::prepared_query::{PreparedQuery, QueryFailover};
use lictor_state::catalog::ExcerptKey;
use lictor_state::catalog::prepared::ResolvedQuery;

/// A question for somebody else, of class IN. Two are equal if one answer serves both: the case of letters
/// does not matter.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UpstreamQuery {
    pub name: Name,
    /// The type of record.
    pub qtype: RecordType,
    /// Whether DNSSEC records are wanted too (DO, RFC 3225).
    pub dnssec_ok: bool,
    /// Whether what does not validate is wanted all the same (CD, RFC 4035 §3.2.2).
    pub checking_disabled: bool,
}

/// What an answer lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingLookup {
    Recursor(UpstreamQuery),
    /// A part of the catalog, which this agent does not hold yet: it is no server.
    Excerpt(ExcerptKey),
    /// What a server says, since it takes the whole catalog to answer.
    Server(UpstreamQuery),
    /// What a datacenter says of its own names, by its folded name.
    Datacenter(String, UpstreamQuery),
    /// What the first of these datacenters says that has instances for a prepared query.
    Failover(Arc<PreparedQuery>, Vec<Datacenter>, UpstreamQuery),
}

/// A server of another datacenter, which asks for a client of its own.
#[derive(Clone, Debug, Default)]
pub struct RemoteCaller {
    /// Whether it wants the addresses that are meant for other datacenters.
    pub wants_wan: bool,
    /// The prepared query that the question's name means there.
    pub query: Option<ResolvedQuery>,
}

/// Where `dns` looks for what others said.
pub trait UpstreamSource {
    /// What came of a question to recursors, if that is known; it is not waited for.
    fn recursor_result(&self, query: &UpstreamQuery) -> Option<UpstreamResult>;

    /// What came of [`PendingLookup::Excerpt`], where the View still does not have it.
    fn excerpt_miss(&self, _: &ExcerptKey) -> Option<ExcerptMiss> {
        None
    }

    /// What came of [`PendingLookup::Server`], [`PendingLookup::Datacenter`] or [`PendingLookup::Failover`].
    fn server_result(&self, _: &UpstreamQuery) -> Option<UpstreamResult> {
        None
    }

    /// Whether somebody can be asked about the names of another datacenter.
    fn can_reach_datacenter(&self, _folded_datacenter: &str) -> bool {
        false
    }

    /// Which datacenters can be asked for instances that are missing here, in this order.
    fn failover_datacenters(&self, _: &QueryFailover) -> Vec<Datacenter> {
        Vec::new()
    }

    /// Who asks, if it is another datacenter.
    fn remote_caller(&self) -> Option<&RemoteCaller> {
        None
    }

    /// Whether this is a client agent that has failed to reach each of its servers.
    fn has_lost_all_servers(&self) -> bool {
        false
    }

    /// Whether the query comes from another agent, which has checked the client against its own access lists.
    fn is_client_admitted(&self) -> bool {
        false
    }
}

/// Why an agent that is no server does not hold a service or node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExcerptMiss {
    /// A server says that it does not exist.
    NotFound,
    /// It is too large: a server has to answer questions about it.
    TooLarge,
    /// No server answered.
    Failed,
}

/// Nobody outside was asked anything.
#[derive(Clone, Copy, Debug)]
pub struct NoUpstream;

impl UpstreamSource for NoUpstream {
    fn recursor_result(&self, _: &UpstreamQuery) -> Option<UpstreamResult> {
        None
    }
}

/// What came of an [`Ask`].
#[derive(Clone, Debug)]
pub enum UpstreamResult {
    Answered(Arc<UpstreamAnswer>),
    /// Nobody did.
    Failed(UpstreamError),
}

/// An answer of somebody else's.
#[derive(Clone, Debug, PartialEq)]
pub struct UpstreamAnswer {
    /// NOERROR or NXDOMAIN: any other code is no answer.
    pub rcode: ResponseCode,
    /// The answer section; TTLs are what is left of them now. Names that are the question's, or end as it does,
    /// may be in lower case, whatever the question's letters.
    pub answers: Vec<Record>,
    pub authorities: Vec<Record>,
    /// The additional section, without OPT and signatures of the message.
    pub additionals: Vec<Record>,
    /// For how long it should not be told any more, where nobody could be asked again (RFC 8767).
    pub stale_for: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpstreamError {
    /// Each recursor was silent or unreachable.
    Unreachable,
    /// Recursors answered, but with errors or nonsense.
    Useless,
    /// The question came back to us: a recursor forwards to this agent.
    Loop,
    /// Too many questions are under way.
    Overloaded,
}

impl fmt::Display for UpstreamError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Unreachable => "no recursor could be reached",
            Self::Useless => "no recursor gave an answer",
            Self::Loop => "the recursors forward to this agent",
            Self::Overloaded => "too many questions are under way",
        })
    }
}
