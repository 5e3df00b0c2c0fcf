//! Who answers where: a file for each family of paths. Its function `routes` lists them.

pub(in crate::api) mod status;

pub(in crate::api) mod dns;

mod drain;

pub(in crate::api) mod catalog;

pub(in crate::api) mod health;

pub(in crate::api) mod kv;

pub(in crate::api) mod session;

pub(in crate::api) mod coordinate;

pub(in crate::api) mod event;

pub(in crate::api) mod txn;

pub(in crate::api) mod query;

pub(in crate::api) mod agent;

pub(in crate::api) mod acl;

pub(in crate::api) mod ui;

pub(in crate::api) mod mesh;

pub(in crate::api) mod snapshot;

pub(in crate::api) mod operator;

pub(in crate::api) mod metrics;
