//! Provides what all read endpoints share: target lookup, consistency modes and blocking queries.

pub(crate) mod blocking;

pub(crate) mod topics;

pub(crate) mod target;

pub(crate) mod near;
