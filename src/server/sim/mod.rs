//! Simulates a cluster on virtual time, injects faults from a script or a seed, and checks for
//! violations.
//!
//! Every agent starts from a configuration file through `run_agent`, as `lictor agent` does. Only
//! its host is simulated (`server/fixture.rs`): datagrams and streams ([`network`]), fsync latency
//! and power loss (`raft/fixture/disk.rs`), and clocks, signals and processes (`supervise/process`).
//! DNS messages go directly to the responder, without a listener. The real implementations of these
//! are not tested here.
//!
//! A run depends only on its script, so failures are reproducible. The exceptions are keys, which
//! stay random, and the threads that encode and decode snapshot files. Both can reorder the events of
//! one instant.
//!
//! For usage, run `cargo sim -- --help`. [`script`] describes the steps of a run. The checks are
//! in:
//! - [`oracle`]: the main safety checks;
//! - [`api`]: services, checks, locks and blocking queries, through the HTTP API;
//! - [`agent_history`]: external services, and the caches of client agents;
//! - [`updater`]: dynamic zones;
//! - [`dns_monitor`]: DNS availability during faults;
//! - [`node_health`]: no reachable node fails, and no dead one stays in DNS;
//! - [`problems`]: the servers report exactly the problems that the agents have;
//! - [`evidence`]: the site works whenever the servers report no problem;
//! - [`copies`]: a copy of a machine does no harm, and replicas never differ;
//! - [`convergence`]: full recovery within seconds of the last fault.

mod network;

mod process;

mod site;

mod servers;

mod agents;

mod hosts;

mod script;

mod syntax;

mod simulation;

mod convergence;

mod rest;

mod traffic;

mod service_history;

mod faults;

mod copies;

mod client;

mod instance_workload;

mod updater;

mod api;

mod problems;

mod evidence;

mod membership;

mod operator;

mod history;

mod oracle;

mod agent_history;

mod dns_monitor;

mod node_health;

mod panics;

mod generate;

mod events;

mod fleet;

mod lasting;

mod databases;

mod shrink;

mod command;

mod tests;

pub(crate) use self::network::{SimHost, SimListener};
pub(crate) use self::servers::SimServers;
