//! Implements the commands that form, inspect, back up and migrate a cluster.

pub(crate) mod dev;
pub(crate) mod join;
pub(crate) mod leave;
pub(crate) mod members;
pub(crate) mod migration;
pub(crate) mod operator;
pub(crate) mod rtt;
pub(crate) mod snapshot;
