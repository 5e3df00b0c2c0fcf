//! Gives a client agent access to the servers' catalog.
//!
//! A client agent has no catalog of its own. It subscribes to the services and nodes that it is
//! queried for. It also stores the other services in serialized form, to answer queries during an
//! outage (see `prefetch`).
//!
//! - `ServerRoute` selects the server for RPC calls.
//! - `CatalogCache` caches the queried services and nodes. The data of one service or node is an
//!   `Excerpt`. Servers send updates from `handle_subscription`.
//! - A `ResolveRequest` forwards a DNS query that needs the full catalog to a server.
//! - `RemoteProposer` sends writes to a server, which executes them in `handle_client_request`.

mod route;

mod message;

mod subscription;

mod encoder;

mod pack;

mod pacing;

mod baseline;

mod excerpts;

mod eviction;

mod forwarding;

mod contact;

mod outage;

mod outdated;

mod mismatch;

mod file;

mod cache;

mod state;

mod tasks;

mod cluster_switch;

mod prefetch;

mod primary;

mod replication;

mod resolve;

mod proposer;

pub use self::cache::{
    CatalogCache, CatalogCacheOptions, OwnTokens, RemoteQueryError, SubscribeOutcome,
};
#[doc(hidden)]
pub use self::excerpts::ExcerptStore;
pub use self::message::{decode_message, encode_message};
pub use self::prefetch::{PrefetchScope, PrefetchState};
pub use self::proposer::{RemoteProposer, handle_client_request};
pub use self::replication::{ReplicationClient, ReplicationRequest};
pub use self::resolve::{CrossDcQuery, ReplyVersion, ResolveRequest, prepend_revision};
pub use self::route::ServerRoute;
pub use self::subscription::{
    PublisherStatus, SharedSubscriberState, SubscriberKind, handle_subscription,
};

#[cfg(test)]
mod tests;
