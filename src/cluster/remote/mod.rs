//! How a client agent uses the servers. It has no catalog of its own: it follows what it is asked for, and keeps a copy
//! of the other services for outages ([`prefetch`]).
//!
//! [`ServerRoute`] says which server its calls go to. [`CatalogCache`] has the services and nodes that somebody asked
//! for, as [excerpts](lictor_state::catalog::excerpt), and follows them: [`handle_subscription`] is the server's side of that.
//! What takes the whole catalog goes to a server as a [`ResolveRequest`]. [`RemoteProposer`] writes by way of a server,
//! which answers with [`handle_client_request`].

mod route;

mod message;

mod subscription;

mod excerpts;

mod contact;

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

pub use self::cache::{CatalogCache, CatalogCacheOptions, RemoteQueryError, SubscribeOutcome};
#[doc(hidden)]
pub use self::excerpts::ExcerptStore;
pub use self::message::{decode_message, encode_message};
pub use self::prefetch::{PrefetchScope, PrefetchState};
pub use self::proposer::{
    ClientRequest, RemoteProposer, decode_client_request, handle_client_request,
};
pub use self::replication::{ReplicationClient, ReplicationRequest};
pub use self::resolve::{CrossDcQuery, ResolveRequest};
pub use self::route::ServerRoute;
pub use self::subscription::{SubscriberKind, handle_subscription};

#[cfg(test)]
mod tests;
