//! Simulates a cluster on virtual time, injects faults from a script or a seed, and checks for
//! violations.
//!
//! The simulator runs the production code, assembled by `server/fixture.rs`: Raft, the data
//! directory, the catalog, RPC, gossip, the leader's background tasks and DNS. Only the I/O is
//! simulated: datagrams and streams ([`network`]), fsync latency and power loss
//! (`raft/fixture/disk.rs`), and clocks and processes (`supervise/process`). The real
//! implementations of these are not tested here. A run depends only on its script, so failures are
//! reproducible.
//!
//! For usage, run `cargo sim -- --help`. [`script`] describes the steps of a run. The checks are
//! in:
//! - [`oracle`]: the main safety checks;
//! - [`agent_history`]: client agents;
//! - [`updater`]: dynamic zones;
//! - [`dns_monitor`]: DNS availability during faults;
//! - [`convergence`]: full recovery within seconds of the last fault.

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
