//! lictor: a DNS-first service-discovery server.
//!
//! # The map
//! A query comes down on the left, a write on the right; both meet in the published View.
//! ```text
//!         reads                                                writes
//!   socket bytes                                        HTTP · JSON/HCL files · CLI
//!       │ server/dns/{udp,stream}                           │ api/ · intake/ · agent/ · cli/
//!       ▼                                                   ▼
//!   dns/question.rs   bytes → Question                  catalog/command.rs   Command
//!   dns/target        Question → Target                     │ cluster::Propose → raft/node
//!   dns/resolve       Target × View → Outcome ◄ zone/       ▼
//!   dns/answer.rs     Outcome → Answer        ◄ forward/  raft/log → raft/machine
//!   dns/{sheet,fit}.rs  Answer → bytes ≤ budget             │ catalog/apply/*   pure
//!       │                                                   ▼
//!       ▼                                               publish/   View (one Arc swap a batch) + wake-ups
//!   socket bytes  ◄────────── dns/ and api/ read ───────────┘   → blocking queries
//! ```
//! Only [`lictor_state::catalog::apply::apply`] changes the catalog, only
//! [`lictor_state::publish::Reader::load`] shows it to others, and only
//! [`lictor_dns::responder::respond`] makes DNS answers.
//!
//! A path without `.rs` is a folder, which begins with its `mod.rs`. `cli/manual/development.md`
//! has the recipes for a new table, configuration key, kind of check and route.
//!
//! | to see how | read |
//! |---|---|
//! | the program starts and stops | `server/start.rs`, `server/running` |
//! | a DNS question finds instances in the catalog | `dns/responder/resolve` looks the name up, `dns/responder/instances` picks the instances that the answer names, by the rule of `dns/responder/eligibility.rs` |
//! | a zone is transferred, or changed by an update | `dns/responder/primary` checks and writes messages, `server/dns/primary.rs` waits and bounds, `state/catalog/apply/zones.rs` judges updates, `server/dns/secondaries.rs` sends NOTIFY |
//! | DNS travels over TLS, HTTPS or QUIC | `server/dns/stream`, `server/http/https.rs` |
//! | a key is written | `api/endpoint/kv.rs` takes the request, `state/catalog/apply/kv.rs` changes the catalog |
//! | a blocking query waits for a change | `api/read/blocking.rs`, `state/publish/wait` |
//! | a health check runs | `agent/schedule`, `agent/probe` |
//! | the result of a check reaches the catalog | `agent/sync` finds what differs, `agent/sync/task.rs` sends it |
//! | a write at a follower reaches the leader | `cluster/raft/node/propose.rs`, `cluster/raft/node/leader_request.rs`; `state/cluster/attempt.rs` decides whether it is repeated |
//! | a server comes to count as dead | `cluster/gossip/membership/failure.rs` finds it failed, `cluster/leader/reconcile` takes it out of DNS, `cluster/leader/servers` out of Raft; if it led, `cluster/raft/node/failover.rs` begins an election |
//! | a client agent learns of a service | `dns/responder/remote.rs`, `cluster/remote/cache.rs`, `cluster/remote/subscription.rs`; for outages, `cluster/remote/prefetch` |
//! | an agent that was cut off counts as alive again | `cluster/gossip/membership/reconnect.rs` |
//! | empty servers wait for a cluster that may return | `cluster/leader/servers/identity.rs` has the rule, `server/cluster/bootstrap.rs` applies it, `cluster/remote/cluster_switch.rs` moves a client agent |
//! | servers of two versions stay identical | `state/catalog/level.rs`, `cluster/raft/node/levels.rs` |
//! | a program runs on many nodes | `base/model/remote_job`, `cli/exec`, `agent/remote_job` |
//! | data comes from Consul | `state/catalog/archive/records` reads snapshots, `server/takeover.rs` the data dir of an agent, `cli/migration` a running cluster |
//! | a session expires | `cluster/leader/sessions`, `server/leading.rs` |
//!
//! # Floors and rooms
//! A floor is a crate in a folder of `src`, and a room is one of its modules: `dns` is
//! `src/dns/responder`. The rooms of the last floor, this crate, are in `src` itself. A floor
//! imports only from floors before it in this list, which the compiler ensures; `tests/it/tidy.rs`
//! has the finer rules for rooms.
//!
//! | floor | room | what it does |
//! |---|---|---|
//! | [base](lictor_base) | `model` | defines the vocabulary: names, numbers, time, limits, nodes, services, checks |
//! | | `supervise` | catches panics, and restarts the parts of the program that they end |
//! | | `accept` | takes connections from listeners, and bounds how many each client has |
//! | | `durable` | replaces small files so that a crash leaves the old one or the new one |
//! | | `tls` | encrypts connections, and finds out who is at their other end: rustls |
//! | [state](lictor_state) | `acl` | decides what a token may see and do: `Policy → Authorizer` |
//! | | `catalog` | holds the replicated state, and changes it: `Command × Catalog → Reply + Changes`, pure |
//! | | `publish` | shows each new state to readers as an immutable View, and wakes those that wait for a change |
//! | | `cluster` | is how the rest of the program uses the servers: agreed writes, fresh reads, who leads |
//! | [names](lictor_dns) | `zone` | reads zone files, and looks names up in them |
//! | | `dns` | turns a DNS query into its answer, without sockets or a clock |
//! | | `forward` | asks recursors about names that are not ours |
//! | [consensus](lictor_cluster) | `outbound` | opens TCP connections to other agents from `bind_addr` |
//! | | `rpc` | carries calls between agents over the network |
//! | | `gossip` | knows the agents of the datacenter, and which of them are alive: foca |
//! | | `raft` | has the servers agree on Commands, and stores them: openraft, fjall |
//! | | `remote` | lets an agent that is no server use the servers, and hold what it is asked for |
//! | | `leader` | decides what the leader does by itself: `View × Members × Now → Commands` |
//! | [intake](lictor_config) | `intake` | reads configuration, service definitions and zone files; errors name file, line and column |
//! | [control](lictor_control) | `agent` | runs the health checks of this machine, and keeps its services and their checks in the catalog |
//! | | `login` | finds out who shows a bearer token of another system: JWT, Kubernetes |
//! | | `api` | answers Consul's HTTP API, and serves the web page |
//! | lictor | `server` | is the running program: sockets, start and stop, log, metrics |
//! | | `sim` | runs simulated servers and agents with faults, and checks what their clients saw; only tests have it |
//! | | `cli` | is the command line: commands, tables, errors with a hint |
//!
//! A public module `fixture` has what the tests of other floors need. It is built with the program,
//! so that `cargo test` uses the crates that `cargo run` has built; the linker leaves it out.
//!
//! # One word, one thing
//! Words that a newcomer may take for something else. Each type in this table has a name of its own
//! within the workspace; `tests/it/tidy.rs` checks it. The other words of a room stand in its
//! `mod.rs`.
//!
//! | word in code | means | not to be confused with |
//! |---|---|---|
//! | `Node` | a machine that runs services, as the catalog has it | `Member`: an agent that the gossip sees · `RaftPeer`: a server that votes or replicates the log |
//! | `Instance` | a service on one node, joined with that node and its checks | `Service`: only what was registered |
//! | `ServiceDefinition`, `CheckDefinition` | what a file or a call to the agent states | `Service`, `Check`: what the catalog holds |
//! | `Probe` | how a check finds out: a request, a program, a TTL | `Check`: the result |
//! | `View` | an immutable, published catalog | `LocalView`: the services and checks of this agent |
//! | `Excerpt` | what the catalog says of one service or node, for an agent that is no server | `View`: there it is made of all Excerpts that the agent holds |
//! | `Revision` | the number that Consul calls index (`X-Consul-Index`) | the index of an entry in Raft's log |
//! | `Replica` | the catalog together with its position in Raft's log | `View`: what readers see of it |
//! | `Archive` | what a snapshot file holds | `View` · Raft's own snapshots, which never leave the data dir |
//! | `Question → Target → Outcome → Answer → bytes` | the steps of a DNS query: what was asked, what it means in our name grammar, what the catalog knows, rcode and sections, the message | "request" and "response" are words for HTTP and RPC |
//! | `Command → Reply` and `Changes` | the steps of a write: what to do, the result for the caller, the topics that wake blocking queries | `Reject`: a Reply that refuses, by a rule |
//! | `Propose` | the only way to write: has the servers agree on a Command | [`lictor_state::catalog::apply::apply`]: changes the catalog, once they have |
//! | `Principal` | who asks: a client by its token, or this agent | `Authorizer`: what a principal may do · `Identity`: name, id and address of this machine |
//! | `Cluster` | the servers, their leader, and how far the log is | `LeaderContact`: when this machine last heard the leader · `ClusterHealth`: which servers work |
//! | `PreparedQuery` | a stored search for instances of a service, run by its name | `Question`: what a DNS client asks |
//! | `StaticZone` | the records of a zone, ready for lookups | `DynamicZone`: a zone that takes updates, as the catalog has it · `Domain`: the suffix that the catalog answers for (`consul.`) |
//! | `Relay` | has a server answer the HTTP requests of an agent that is none | `forward`: DNS queries for recursors |
//! | `Recursor` | a DNS server that answers for all other names | a server of the cluster |
//! | `UserEvent` | an event that `consul event` fires for all agents | an event of `tracing`, which is a line of the log |
//! | `ChangeLog`, `CatalogChangeLogger` | what the program's log says of this agent's definitions, and of the rest of the catalog | `SharedLogState`: Raft's log |
//! | `RemoteJob` | a program that `exec` has agents run | `Probe`: may run a program too, for a check |
//! | `Mesh` | what a service states for Consul's service mesh: stored and shown, without effect | |

pub mod server;

#[cfg(test)]
mod sim;

pub mod cli;
