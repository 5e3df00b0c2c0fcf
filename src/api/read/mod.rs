//! Provides what all read endpoints share: lookup of the service or node in the path, consistency
//! modes and blocking queries.

pub(crate) mod blocking;

pub(crate) mod list;

pub(crate) mod revocation;

pub(crate) mod topics;

pub(crate) mod target;

pub(crate) mod near;

pub(crate) mod pool;

pub(crate) mod scan;
