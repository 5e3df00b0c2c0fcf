//! Contains lictor's integration tests. They form a single crate, because each additional test
//! crate would link the whole program again.
//!
//! Start with `harness`, which starts agents. Then read one of the runners with its data files:
//! `dns` (`tests/dns/*.dns`), `http` (`tests/http/*.http`) or `cli` (`tests/cli/*.txt`, run by
//! `transcript`). `tidy` enforces the rules for the source layout.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::format_collect,
    reason = "tests report failures by panicking, and their strings are short"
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

mod slips;

mod limits_page;
mod manual;

mod reloads;

mod service_files;

mod external;
mod kubernetes;

mod lifecycle;

mod gossip_pool;

mod discovery;

mod dual_stack;

mod monitor;

mod dashboards;

mod durability;

mod snapshot;

mod restore_safeguards;

mod connections;

#[cfg(target_os = "linux")]
mod memory;

mod raft_threads;

mod moving;
mod old_values;

mod open_files;

mod sessions;

mod exec;

mod watches;

mod cluster;

mod start_over;

mod problems;

mod copies;

mod formats;

mod http_server;

mod checks;

mod fuzz;

mod acl;

mod dns_acl;

mod terminal;

mod secrets;

mod past_bugs;
mod release_files;
mod runners;
mod tidy;

mod rebinding;

mod recipes;

mod tls;

mod tls_settings;

mod two_sites;

mod quic;
