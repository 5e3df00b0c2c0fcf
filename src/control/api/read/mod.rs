//! How a read is answered: what it is about, how fresh the answer has to be, and the wait of a blocking query.

pub(in crate::api) mod blocking;

pub(in crate::api) mod topics;

pub(in crate::api) mod find;

pub(in crate::api) mod near;
