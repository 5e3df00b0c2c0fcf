//! Forwards queries for external names to recursors and caches the answers.
//!
//! The `Forwarder` first looks up an `UpstreamQuery` in the `cache`. If the entry is missing or
//! stale, `upstreams` starts one fetch for all identical queries, `selector` chooses the recursor
//! and query format, and `exchange` sends the query and waits for a matching reply. `wire` encodes
//! queries and validates replies, `probe` detects loops, and `address` turns the configuration into
//! addresses. `health` decides when no recursor is usable. `cache`, `selector`, `health`, `wire`,
//! `probe` and `address` perform no I/O.
//!
//! Invariants:
//! - A reply with the wrong source address, port, ID, question or (over UDP) letter case is not
//!   accepted as an answer (RFC 5452 §9). The forwarder keeps waiting, and retries over TCP after
//!   [`MISMATCHED_REPLIES_MAX`] such replies.
//! - If a recursor does not echo the case of the name, this is confirmed over TCP, where off-path
//!   spoofing is impossible. From then on it is queried in lowercase. A recursor that supports
//!   neither case echoing nor TCP is unusable.
//! - An answer is cached and served as a whole, and only for its own question. Its records are
//!   never used for other names, so no bailiwick check is needed.
//! - Identical concurrent queries share one fetch. An undetected loop therefore causes a timeout
//!   rather than a query storm, because the looped query waits for itself.
//! - A recursor that fails a query and a probe is never dropped, only queried last. One that forwards
//!   back to this agent is excluded for as long as probes detect the loop.
//! - Record data passes through unchanged, except that its names are decompressed.
//! - A client's EDNS options and cookies are not forwarded.
//!
//! Limits: [`RECURSORS_MAX`] recursors, [`FORWARDS_MAX`] queries in flight, [`FORWARD_TIME_MAX`]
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

mod upstreams;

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
pub use self::forwarder::{Forwarder, ForwarderStats};
pub use self::selector::RecursorStatus;
pub use self::system::is_resolved_stub;
pub use self::telemetry::count_cached_answer;
pub use self::wire::ServerQuery;
#[doc(hidden)]
pub use self::wire::{FuzzedReply, classify_fuzzed_reply};
