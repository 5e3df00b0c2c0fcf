//! Reads service and check definitions from files, request bodies and Consul's data directory.

pub(crate) mod body;
pub(crate) mod check;
pub(crate) mod consul_dir;
pub(crate) mod mesh;
pub(crate) mod probe;
pub(crate) mod service;
