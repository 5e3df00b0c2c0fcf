//! Implements the HTTP endpoints, with one module per path prefix. Each module lists its paths in
//! its `routes` function.

pub(crate) mod status;

pub(crate) mod dns;

mod drain;

mod fail_open;

pub(crate) mod catalog;

pub(crate) mod health;

pub(crate) mod kv;

pub(crate) mod kv_history;

pub(crate) mod deletions;

pub(crate) mod session;

pub(crate) mod coordinate;

pub(crate) mod event;

pub(crate) mod txn;

pub(crate) mod query;

pub(crate) mod agent;

pub(crate) mod acl;

pub(crate) mod ui;

pub(crate) mod mesh;

pub(crate) mod snapshot;

pub(crate) mod operator;

pub(crate) mod metrics;

pub(crate) mod maintenance;

pub(crate) mod failover;

pub(crate) mod plan;

pub(crate) mod external;

pub(crate) mod consumers;

pub(crate) mod history;

pub(crate) mod audit;
