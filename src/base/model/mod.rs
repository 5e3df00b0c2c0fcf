//! Defines the types that all other modules share: validated names, numbers with units, and catalog
//! entries.
//!
//! Values of these types are valid by construction, so other modules do not validate them again.
//! Names are case-folded once, here, and compared in folded form.
//!
//! This module deliberately has no I/O, clocks or randomness.

pub mod limits;

pub mod field_size;

pub mod version;

pub mod uuid_text;

pub mod name;

pub mod number;

pub mod time;

pub mod address;

pub mod health;

pub mod report;

pub mod config;

pub mod locality;

pub mod named_port;

pub mod node;

pub mod meta;

pub mod mesh;

pub mod service;

pub mod cause;
pub mod check;

pub mod imported_node;

pub mod kv;

pub mod session;

pub mod prepared_query;

pub mod definition;

pub mod cluster;

pub mod principal;

pub mod transport;

pub mod http;

pub mod zone_update;

pub mod external;
pub mod maintenance;
pub mod marker;

pub mod failover;
