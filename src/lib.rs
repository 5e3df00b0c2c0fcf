//! lictor: a DNS-first service-discovery server.
//!
//! This is the map of the code. `manual/architecture.md` follows a query, a write and a check
//! result through it, gives the reasons for the design, and lists the files of each topic.
//! `manual/development.md` has the steps for adding a table, a configuration key, a check type or a
//! route.
//!
//! # Reads and writes
//! ```text
//!         DNS query                                    write
//!   server/dns/{udp,stream}                    HTTP API, service files, CLI
//!       │                                          │ api, config, agent, cli
//!       ▼ dns/responder                            ▼
//!   question.rs  bytes → Question              state/catalog/command.rs  Command
//!   target       Question → Target                 │ Proposer → cluster/raft/node
//!   resolve      look it up in the View            ▼
//!   answer       rcode and sections            raft/log → raft/state_machine
//!   wire         encode within the size limit      │ state/catalog/apply
//!       │              ▲                           ▼
//!       ▼              └────── reads ───────── state/publish  a new View for each batch,
//!   response                                                  which wakes blocking queries
//! ```
//! Only [`lictor_state::catalog::apply`] changes the catalog, only
//! [`lictor_state::publish::ViewReader`] exposes it to readers, and only
//! [`lictor_dns::responder`] builds DNS responses.
//!
//! # Crates and modules
//! Each crate is a directory of `src`, except this one, whose files are in `src` itself. A crate
//! depends only on crates above it in this table. `tests/it/tidy.rs` has the finer rules for
//! modules.
//!
//! | crate | module | responsibility |
//! |---|---|---|
//! | [base](lictor_base) | `util` | utilities for text, patterns, errors, backoff and rate limits |
//! | | `model` | shared types: names, numbers, time, limits, nodes, services, checks |
//! | | `supervise` | catches panics and restarts the task that panicked |
//! | | `problems` | the agent's current problems, which components raise and end |
//! | | `accept` | accepts connections and limits them per client |
//! | | `network` | opens TCP connections on the system's network or the simulator's |
//! | | `durable` | replaces files atomically |
//! | | `platform` | everything that differs between Linux and macOS: UDP batches, `/proc`, limits |
//! | | `tls` | certificates and peer verification, with rustls |
//! | | `http_client` | builds HTTP clients, and limits their responses |
//! | | `fixture` | selects the short or the long variant of a test |
//! | [state](lictor_state) | `acl` | compiles ACL policies into an `Authorizer` |
//! | | `catalog` | the replicated state, and the pure function that applies a `Command` to it |
//! | | `publish` | publishes each new state as an immutable `View` and wakes blocking queries |
//! | | `cluster` | the traits through which other crates write, read consistently and find the leader |
//! | | `key_history` | derives the old values of keys from the commands, and answers queries for them |
//! | | `audit` | describes each requested change, and queues its record for the audit log |
//! | | `diagnosis` | finds the cluster's problems in what one server knows, without I/O |
//! | [dns](lictor_dns) | `zone` | parses zone files and looks up names in them |
//! | | `signer` | signs the zones of files, with hickory-server |
//! | | `responder` | turns a DNS query into its response, without sockets or a clock |
//! | | `forward` | forwards queries for other domains to their servers or to recursors, and caches the answers |
//! | [cluster](lictor_cluster) | `outbound` | opens TCP connections to other agents from `bind_addr` |
//! | | `rpc` | RPC between agents |
//! | | `raft_threads` | the runtime that isolates Raft from the load of clients |
//! | | `gossip` | membership and failure detection, with foca |
//! | | `raft` | replicates and stores commands, with openraft and fjall |
//! | | `remote` | a client agent's access to the servers, and its catalog cache |
//! | | `leader` | the leader's periodic duties, as pure functions that return commands |
//! | [config](lictor_config) | `config` | loads configuration, service definitions and zone files; errors name file, line and column |
//! | [agent](lictor_agent) | `agent` | runs this node's health checks and syncs its services and checks to the catalog |
//! | [api](lictor_api) | `api` | Consul's HTTP API, ACL login and the web UI |
//! | [server](lictor_server) | `server` | the running agent: sockets, startup and shutdown, log, metrics |
//! | | `sim` | the cluster simulator with fault injection, for tests only |
//! | [cli](lictor_cli) | `cli` | the command line; it does not depend on `server`, so both build in parallel |
//! | lictor | `recover` | `lictor operator recover`; this file connects `cli` to `server` |
//!
//! Public modules named `fixture` contain helpers for the tests of other crates. They are always
//! compiled, so that `cargo test` reuses the crates that `cargo run` built; the linker drops them.
//!
//! # Glossary
//! Each type in this table is unique in the workspace, which `tests/it/tidy.rs` checks.
//!
//! | type | meaning | not to be confused with |
//! |---|---|---|
//! | `Node` | a machine in the catalog | `Member`: an agent in the gossip pool · `RaftPeer`: a server in the Raft configuration |
//! | `Instance` | a service joined with its node and its checks | `Service`: the registration alone |
//! | `ServiceDefinition`, `CheckDefinition` | a definition from a file or the agent API | `Service`, `Check`: the rows in the catalog |
//! | `Probe` | how a check is run: a request, a script or a TTL | `Check`: its current result |
//! | `View` | an immutable, published version of the catalog | `LocalView`: this agent's own services and checks |
//! | `Excerpt` | the catalog's data about one service or node, which a client agent caches | `View`: on a client agent, all of its excerpts |
//! | `Revision` | Consul's index (`X-Consul-Index`) | the index of a Raft log entry |
//! | `Replica` | the catalog with its position in the Raft log | `View`: the part that readers see |
//! | `Archive` | the content of a snapshot file | Raft's own snapshots, which stay in the data dir |
//! | `Command` | a replicated write. Applying it returns a `Reply` for the caller, and `Changes` that wake blocking queries | a CLI subcommand |
//! | `Proposer` | the trait that submits a command to Raft | [`lictor_state::catalog::apply::apply`]: runs once the command is committed |
//! | `Principal` | the origin of a request: a client's token, or this agent | `Authorizer`: the principal's permissions |
//! | `ClusterStatus` | the servers, the leader and the log position | `ClusterHealth`: autopilot's report |
//! | `PreparedQuery` | a stored service query, run by name | `Question`: the question of a DNS query |
//! | `StaticZone` | a zone's records, indexed for lookup | `DynamicZone`: an updatable zone in the catalog |
//! | `Relay` | passes a client agent's HTTP requests to a server | `forward`: passes DNS queries to a `Recursor` |
//! | `UserEvent` | an event fired by `lictor event` | a `tracing` event |
//! | `RemoteJob` | a program that `lictor exec` runs on agents | `Probe`: may run a script for a check |

mod recover;

use std::ffi::OsString;
use std::process::ExitCode;

use lictor_cli::{CliError, Output, RecoverFlags, ServerCommands};
use lictor_config::{Config, ConfigSources};
use lictor_server::ServerError;

/// Runs a command line and returns its exit code. Called only by `main`.
pub fn run(arguments: Vec<OsString>) -> ExitCode {
    lictor_server::install_panic_hook();
    lictor_cli::run(arguments, &Server)
}

struct Server;

impl ServerCommands for Server {
    fn run_agent(&self, sources: &ConfigSources) -> Result<ExitCode, CliError> {
        lictor_server::run(sources).map_err(to_cli_error)
    }

    fn recover(&self, flags: &RecoverFlags, output: &mut Output) -> Result<(), CliError> {
        recover::run(flags, output)
    }

    fn describe_next_start(&self, config: &Config) -> Vec<String> {
        lictor_server::describe_next_start(config)
    }
}

fn to_cli_error(error: ServerError) -> CliError {
    CliError::Agent { hint: error.hint(), source: Box::new(error) }
}
