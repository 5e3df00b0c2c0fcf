//! Implements the commands that register, list and drain services, and report their health.

pub(crate) mod catalog;
pub(crate) mod consumers;
pub(crate) mod failover;
pub(crate) mod maint;
pub(crate) mod notices;
pub(crate) mod plan;

pub(crate) mod services;
pub(crate) mod status;
