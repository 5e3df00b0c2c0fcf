//! Provides the agent's logging, metrics, statistics, and process information.

pub(crate) mod log;

pub(crate) mod monitor;

pub(crate) mod catalog_log;

pub(crate) mod panics;

pub(crate) mod metrics;

pub(crate) mod gauges;

pub(crate) mod statsd;

pub(crate) mod statistics;

pub(crate) mod process;

pub(crate) mod service_health;
