//! Parses a request's head, parameters and body into types, and checks the caller's permissions.

pub(crate) mod call;

pub(crate) mod params;

pub(crate) mod principal;

pub(crate) mod cache_control;

pub(crate) mod body;

pub mod unread_body;

pub(crate) mod guard;
pub(crate) mod inputs;

pub(crate) mod cross_site;

pub(crate) mod selection;

pub mod filter;

pub mod rate;

pub mod rebinding;

pub(crate) mod tenancy;

pub(crate) mod audit;
