//! Defines whether an agent may act for the node with its name.

/// A copy of a machine has the original's name, node ID and tokens, so only gossip can distinguish them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NameClaim {
    /// The agent has not seen the other members yet.
    Unverified,
    /// Another agent has the name or the node ID, and may be alive.
    Yielded,
    #[default]
    Held,
}
