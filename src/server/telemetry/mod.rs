//! Provides the agent's logging, metrics, statistics, and process information.

pub(in crate::server) mod log;

pub(in crate::server) mod monitor;

pub(in crate::server) mod catalog_log;

pub(in crate::server) mod panics;

pub(in crate::server) mod metrics;

pub(in crate::server) mod gauges;

pub(in crate::server) mod statsd;

pub(in crate::server) mod statistics;

pub(in crate::server) mod process;

pub(in crate::server) mod service_health;
