//! How a call is read: head, parameters and body → types, and whether the caller may ask for it.

pub(in crate::api) mod call;

pub(in crate::api) mod params;

pub(in crate::api) mod principal;

pub(in crate::api) mod cache_control;

pub(in crate::api) mod body;

pub(in crate::api) mod leftover;

pub(in crate::api) mod guard;

pub(in crate::api) mod vet;

pub(in crate::api) mod cross_site;

pub(in crate::api) mod select;

pub mod filter;
