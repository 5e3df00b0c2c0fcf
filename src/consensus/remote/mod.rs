//! How an agent that is no server uses the servers: it has no catalog of its own, and holds only what it is asked for.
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

mod primary;

mod resolve;

mod order;

#[doc(hidden)]
pub use self::excerpts::Excerpts;
pub use self::follow::{Audience, answer_follower};
pub use self::held::{FollowFault, Followed, HeldCatalog, HeldOptions};
pub use self::message::{decode, encode};
pub use self::order::{OrderMessage, RemoteServers, answer_order, read_order};
pub use self::resolve::{ResolveRequest, Visit};
pub use self::route::ServerRoute;

#[cfg(test)]
mod tests;
