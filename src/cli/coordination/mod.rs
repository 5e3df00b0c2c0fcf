//! Implements the commands for keys, locks, watches, events and remote execution.

pub(crate) mod event;
pub(crate) mod exec;
pub(crate) mod kv;
pub(crate) mod lock;
pub(crate) mod session;
pub(crate) mod watch;
