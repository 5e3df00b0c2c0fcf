//! Implements the commands that manage tokens, certificates and gossip keys.

pub(crate) mod acl;
pub(crate) mod audit;
pub(crate) mod invite;
pub(crate) mod keygen;
pub(crate) mod keyring;
pub(crate) mod login;
pub(crate) mod tls;
