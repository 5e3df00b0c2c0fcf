//! The simulator: scripts or seeds → servers, agents, clients and faults on virtual time → what no correct cluster does.
//!
//! It runs the program's own code, as `server/fixture.rs` puts it together: consensus, data dir, catalog, calls between
//! agents, gossip, what the leader does by itself, and DNS. Only the edges are simulated: datagrams and streams
//! ([`network`]), what syncs take and a power loss leaves (`raft/fixture/disk.rs`), clocks and processes
//! (`supervise/process`). What is a model here is untested. A run depends on nothing but its script, so that a failure can
//! be repeated.
//!
//! `cargo sim -- --help` says how to use it. What happens in a run is described in [`script`], what is checked in
//! [`oracle`], of client agents in [`agent_history`], of dynamic zones in [`updater`], of DNS during
//! the faults in [`dns_monitor`], and in [`convergence`] that all is as before some seconds after the last fault.

mod network;

mod servers;

mod agents;

mod script;

mod simulation;

mod convergence;

mod faults;

mod client;

mod instance_workload;

mod updater;

mod membership;

mod history;

mod oracle;

mod agent_history;

mod dns_monitor;

mod panics;

mod generate;

mod shrink;

mod command;

mod tests;

pub(crate) use self::network::SimHost;
pub(crate) use self::servers::SimServers;
