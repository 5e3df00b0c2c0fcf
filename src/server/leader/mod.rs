//! Runs the tasks that only the Raft leader performs.

pub(crate) mod acl_replication;
pub(crate) mod liveness;

pub(crate) mod autopilot;
pub(crate) mod deadlines;
pub(crate) mod duties;
