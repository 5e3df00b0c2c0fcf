//! Implements the commands that query DNS, create signing keys and set up resolvers.

pub(crate) mod dig;
pub(crate) mod dnssec;
pub(crate) mod resolver;
