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

pub mod lock;

pub mod config_error;

pub mod text;

pub mod uuid_text;

pub mod terminal;

pub mod name;

pub mod number;

pub mod time;

pub mod address;

pub mod health;

pub mod severity;

pub mod agent_problem;

pub mod container_config;

pub mod locality;

pub mod named_port;

pub mod node;

pub mod meta;

pub mod mesh;

pub mod service;

pub mod check;

pub mod imported_node;

pub mod kv;

pub mod session;

pub mod coordinate;

pub mod gossip_key;

pub mod enrolment;

pub mod event;

pub mod remote_job;

pub mod prepared_query;

pub mod definition;

pub mod dns_config;

pub mod forward_config;

pub mod tls_config;

pub mod telemetry_config;

pub mod member;

pub mod principal;

pub mod autopilot;

pub mod transport;

pub mod http;

pub mod repeats;

pub mod explanation;

pub mod drain;

pub mod history;

pub mod watch;

pub mod zone_update;

pub mod primary_config;

pub mod secret_name;

pub mod invitation;

pub mod redact;

pub mod rate_limit;

pub mod maintenance;

pub mod failover;

pub mod consumers;
