//! How a read is answered: what it is about, how fresh the answer has to be, and the wait of a blocking query.

pub(crate) mod blocking;

pub(crate) mod topics;

pub(crate) mod target;

pub(crate) mod near;
