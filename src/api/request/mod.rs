//! How a call is read: head, parameters and body → types, and whether the caller may ask for it.

pub(crate) mod call;

pub(crate) mod params;

pub(crate) mod principal;

pub(crate) mod cache_control;

pub(crate) mod body;

pub(crate) mod unread_body;

pub(crate) mod guard;

pub(crate) mod authorize;

pub(crate) mod cross_site;

pub(crate) mod selection;

pub mod filter;
