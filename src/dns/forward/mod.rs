//! Forwards queries for external names to other DNS servers, and caches the answers.
//!
//! A *route* is a forwarded zone with its servers, or the recursors for all other names. Routes share
//! all code, so "recursor" below also means a server of a forwarded zone.
//!
//! The `Forwarder` selects the route of an `UpstreamQuery` in `routes`, and looks the query up in the
//! `cache`. If the entry is missing or stale, these modules fetch an answer:
//!
//! | module | job | decides with |
//! |---|---|---|
//! | `upstreams` | starts one fetch for all identical queries | `quota` |
//! | `failover` | tries the servers in turn | `selector`, `health` |
//! | `attempt` | tries one server in simpler and simpler forms | `form`, `mixed_case` |
//! | `exchange` | sends one message and waits for a matching reply | `wire` |
//!
//! `prober` tests the servers in the background, and `probe` recognizes loops. `address` turns the
//! configuration into addresses. These last two, `cache` and the third column perform no I/O.
//!
//! Invariants:
//! - A name of a forwarded zone is sent only to that zone's servers, and never gets an answer that
//!   other servers have given. A route whose servers do not reply cannot delay another one.
//! - A reply with the wrong source address, port, ID or question is not accepted as an answer (RFC
//!   5452 §9). The forwarder keeps waiting, and retries over TCP after [`MISMATCHED_REPLIES_MAX`] such
//!   replies.
//! - Whatever the C library resolves through a recursor also resolves through the forwarder. A query
//!   that fails with EDNS and random letter case is repeated without them, with a new port and ID.
//!   Neither a forged reply nor a slow name makes that the first choice for later queries.
//! - An answer is cached and served as a whole, and only for its own question. Its records are
//!   never used for other names, so no bailiwick check is needed.
//! - Identical concurrent queries share one fetch. An undetected loop therefore causes a timeout
//!   rather than a query storm, because the looped query waits for itself.
//! - A recursor that fails a query and a probe is never dropped, only queried last. One that forwards
//!   back to this agent is excluded for as long as probes detect the loop.
//! - Record data passes through unchanged, except that its names are decompressed.
//! - A client's EDNS options and cookies are not forwarded.
//!
//! Limits: [`RECURSORS_MAX`] recursors per route, [`FORWARDS_MAX`] queries in flight, [`FORWARD_TIME_MAX`]
//! per query, and [`FORWARD_CACHE_BYTES_MAX`] of cached answers. Answers are cached for at most
//! [`FORWARD_TTL_MAX_SECS`], and served stale for another [`FORWARD_STALE_MAX`] if no recursor
//! responds.
//!
//! Deliberately not implemented: recursion from the root, DNSSEC validation, prefetching, DNS over
//! TLS, cookies for recursors (RFC 7873 helps if many parties share a path, but our recursors are
//! few and nearby), and persistent TCP connections (TCP is only for the rare oversized answer).
//! hickory-proto encodes and decodes the messages. hickory-resolver is not used because it
//! validates, searches and caches by its own rules, which do not cover stale answers, our limits or
//! the order of recursors.
//!
//! [`MISMATCHED_REPLIES_MAX`]: lictor_base::model::limits::MISMATCHED_REPLIES_MAX
//! [`RECURSORS_MAX`]: lictor_base::model::limits::RECURSORS_MAX
//! [`FORWARDS_MAX`]: lictor_base::model::limits::FORWARDS_MAX
//! [`FORWARD_TIME_MAX`]: lictor_base::model::limits::FORWARD_TIME_MAX
//! [`FORWARD_CACHE_BYTES_MAX`]: lictor_base::model::limits::FORWARD_CACHE_BYTES_MAX
//! [`FORWARD_TTL_MAX_SECS`]: lictor_base::model::limits::FORWARD_TTL_MAX_SECS
//! [`FORWARD_STALE_MAX`]: lictor_base::model::limits::FORWARD_STALE_MAX

mod forwarder;

mod routes;

mod upstreams;

mod quota;

mod failover;

mod attempt;

mod form;

mod mixed_case;

mod exchange;

mod sockets;

mod wire;

mod cache;

mod selector;

mod health;

mod probe;

mod prober;

mod address;

mod hosts;

mod system;

mod clock;

mod telemetry;

mod error;

#[cfg(test)]
mod scripted;

pub use self::address::parse_name_servers;
pub use self::error::ForwardError;
pub use self::forwarder::{Forwarder, ForwarderHost, PreparedRoutes};
pub use self::system::is_resolved_stub;
pub use self::telemetry::count_cached_answer;
pub use self::wire::ServerQuery;
#[doc(hidden)]
pub use self::wire::{FuzzedReply, classify_fuzzed_reply};
