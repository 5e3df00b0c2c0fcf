//! Everything that is tested from outside: one crate, since each further one links the program again.
//!
//! Suggested reading: `harness` (starts agents), then a runner and any of its data files: `dns`
//! (`tests/dns/*.dns`), `http` (`tests/http/*.http`), `cli` (`tests/cli/*.txt`, run by
//! `transcript`); `tidy` is what may stand where.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::format_collect,
    reason = "a test says what is wrong by panicking, and its texts are short"
)]

#[macro_use]
mod each_file;

mod harness;

mod ports;

mod dev_cluster;

mod sample_data;

mod dns;

mod http;

mod transcript;

mod cli;

mod manual;

mod reloads;

mod lifecycle;

mod gossip_pool;

mod dual_stack;

mod monitor;

mod durability;

mod snapshot;

mod connections;

mod moving;
mod open_files;

mod sessions;

mod exec;

mod cluster;

mod start_over;

mod formats;

mod http_server;

mod checks;

mod fuzz;

mod acl;

mod dns_acl;

mod terminal;

mod secrets;

mod tidy;

mod recipes;

mod tls;

mod tls_settings;

mod quic;
