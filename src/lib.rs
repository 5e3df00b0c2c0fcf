//! lictor: a DNS-first service-discovery server.
//!
//! This is the map of the code. `manual/architecture.md` follows a query, a write and a check
//! result through it and gives the reasons for the design. `manual/development.md` has the steps
//! for adding a table, a configuration key, a check type or a route.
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
//! # Where to read
//! Paths are relative to `src`. For a directory, start at its `mod.rs`.
//!
//! | topic | code |
//! |---|---|
//! | startup and shutdown | `server/start/mod.rs`, `server/running` |
//! | answering a service query | `dns/responder/resolve` looks up the name; `dns/responder/answer/instances` selects instances by the rules in `state/catalog/selection.rs` |
//! | zone transfers and dynamic updates | `dns/responder/primary` parses and encodes messages; `server/dns/primary.rs` does the I/O; `state/catalog/apply/zones.rs` applies updates; `server/dns/secondaries.rs` sends NOTIFY |
//! | DNSSEC signing | `config/dns/signing.rs` loads the keys; `dns/signer` signs; `server/dns/zone_files.rs` renews the signatures |
//! | DNS over TLS, HTTPS and QUIC | `server/dns/stream`, `server/http/https.rs` |
//! | writing a key | `api/endpoint/kv.rs` handles the request; `state/catalog/apply/kv.rs` changes the catalog |
//! | authorizing a write | `state/catalog/authorize` has the rules; `cluster/raft/node/gate.rs` applies them on the leader; `agent/task/authorize.rs` checks changes to an agent's own definitions |
//! | deleted tokens | `state/catalog/revocation` records them and edits a restore; `server/leader/initial_token.rs` creates the initial token once |
//! | the ACL settings in effect | `server/tokens/settings.rs` selects them; `server/tokens/follower.rs` follows the servers; `server/tokens/deny_record.rs` guards a server's start |
//! | blocking queries | `api/read/blocking.rs`, `state/publish/wait` |
//! | running health checks | `agent/schedule`, `agent/probe` |
//! | sending check results to the catalog | `agent/sync` computes the difference; `agent/sync/propose.rs` proposes it |
//! | forwarding a write to the leader | `cluster/raft/node/propose.rs`, `cluster/raft/node/leader_request.rs`; `state/cluster/attempt.rs` decides on retries |
//! | detecting a dead agent | `cluster/gossip/membership/failure.rs` accuses it, and `cluster/leader/liveness` confirms the failure; `cluster/leader/reconcile` removes it from DNS and `cluster/leader/servers` from Raft; `cluster/raft/node/failover.rs` starts an election if it was the leader |
//! | a client agent's catalog cache | `dns/responder/remote.rs`, `cluster/remote/cache.rs`, `cluster/remote/subscription.rs`; for outages, `cluster/remote/prefetch` |
//! | DNS during and after an outage | `server/dns/overlay.rs` builds the overlay; `state/catalog/apply/overlay.rs` has its rules; `cluster/remote/outage.rs` times the grace period |
//! | finding servers in a cloud | `config/network/join_provider.rs` parses the entry; `server/cluster/discovery` queries the provider |
//! | rejoining after a partition | `cluster/gossip/membership/reconnect.rs`, `cluster/gossip/membership/exchange.rs` |
//! | bootstrap and cluster identity | `cluster/leader/servers/identity.rs` has the rule; `server/cluster/bootstrap.rs` applies it; `cluster/remote/cluster_switch.rs` moves a client agent to a new cluster |
//! | enrolment and the cluster CA | `server/enrolment` requests, issues and renews certificates, and fetches missed gossip keys; `base/tls/authority.rs` signs them; `state/catalog/apply/pki` stores join tokens and machines; `config/security/identity.rs` derives the settings |
//! | recovery from a backup | `cli/cluster/snapshot/backup.rs` saves it; `server/recovery.rs` creates the data directory; `cluster/raft/node/succession.rs` supersedes old servers that return |
//! | `failback = false` | `state/catalog/apply/failover` decides; `server/leader/deadlines.rs` proposes its deadlines; `cluster/leader/liveness/takeover.rs` confirms that a standby is alive; `agent/sync/startup.rs` recognizes a primary that is still starting |
//! | clusters with mixed versions | `state/catalog/level.rs` and `state/catalog/fields.rs` assign the levels; `cluster/raft/node/levels.rs` enforces them; `agent/sync/fields.rs` omits newer fields |
//! | `lictor status` | `base/problems.rs` holds an agent's problems; `server/diagnostics/problems.rs` brings them to the servers; `cluster/raft/node/progress.rs` and `agent/sync/lag.rs` find symptoms; `api/summary.rs` collects them; `base/model/report/severity.rs` ranks them |
//! | the history and recent changes | `state/catalog/timeline` derives them; `server/diagnostics/timeline` stores them; `base/model/report/timeline` merges the servers' records |
//! | the audit log | `state/audit` creates the records of commands, and `api/request/audit.rs` those of other requests; `server/diagnostics/audit` stores them |
//! | why a check is not passing | `base/model/cause.rs` |
//! | remote execution | `base/model/cluster/remote_job`, `cli/coordination/exec`, `agent/remote_job` |
//! | importing from Consul | `state/catalog/archive/records` reads snapshots, `server/start/takeover.rs` a data dir, and `cli/cluster/migration` a running cluster |
//! | session expiry | `cluster/leader/sessions`, `server/leader/duties.rs` |
//! | the leader's tasks | `cluster/raft/node/leadership.rs` publishes the term; `server/leader` runs them |
//! | external services | `api/endpoint/external.rs` registers them; `agent/external.rs` schedules their checks; `server/external.rs` confirms failures; `api/caveats.rs` finds those that nothing checks |
//! | containers | `agent/containers` |
//! | cluster maintenance | `api/endpoint/maintenance.rs`, `state/catalog/apply/maintenance` |
//! | consumers of a service | `base/model/report/consumers`, `server/diagnostics/consumers.rs` |
//! | large reads, HTTP/2 | `api/read/pool`, `api/read/scan.rs`; `server/http/http2` |
//! | Kubernetes Services | `server/kubernetes` |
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
//! | | `audit` | describes each requested change, and queues its record for the audit log |
//! | [dns](lictor_dns) | `zone` | parses zone files and looks up names in them |
//! | | `signer` | signs the zones of files, with hickory-server |
//! | | `responder` | turns a DNS query into its response, without sockets or a clock |
//! | | `forward` | forwards queries for other domains to recursors and caches the answers |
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
//! | `Excerpt` | the catalog's data about one service or node, which a client agent caches | `View`: on a client agent, the union of its excerpts |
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
#[must_use]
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
