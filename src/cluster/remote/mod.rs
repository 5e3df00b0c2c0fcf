//! How a client agent uses the servers. It has no catalog of its own: it follows what it is asked for, and keeps a copy
//! of the other services for outages ([`prefetch`]).
//!
//! [`ServerRoute`] says which server its calls go to. [`HeldCatalog`] has the services and nodes that somebody asked
//! for, as [excerpts](lictor_state::catalog::excerpt), and follows them: [`answer_follower`] is the server's side of that.
//! What takes the whole catalog goes to a server as a [`ResolveRequest`]. [`RemoteServers`] writes by way of a server,
//! which answers with [`answer_order`].

mod route;

mod message;

mod follow;

mod excerpts;

mod contact;

mod file;

mod held;

mod state;

mod upkeep;

mod switch;

mod prefetch;

mod primary;

mod replication;

mod resolve;

mod order;

#[doc(hidden)]
pub use self::excerpts::Excerpts;
pub use self::follow::{Audience, answer_follower};
pub use self::held::{FollowFault, Followed, HeldCatalog, HeldOptions};
pub use self::message::{decode, encode};
pub use self::order::{OrderMessage, RemoteServers, answer_order, read_order};
pub use self::prefetch::{PrefetchScope, PrefetchState};
pub use self::replication::{ReplicationClient, ReplicationRequest};
pub use self::resolve::{ResolveRequest, Visit};
pub use self::route::ServerRoute;

#[cfg(test)]
mod tests;
