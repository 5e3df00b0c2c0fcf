//! Prevents `init` from creating a second cluster on a server that has lost its data directory.
//!
//! The earlier cluster's secrets are lost, so the evidence cannot be authenticated. It therefore
//! affects only a first start, or a new cluster that no other machine has joined. Two files in the
//! data directory persist the evidence and the operator's decision: a service manager restarts the
//! agent until, by chance, no member calls.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_base::accept::find_among_connections;
use lictor_base::durable;
use lictor_base::model::name::NodeName;
use lictor_base::network::TcpConnection;
use lictor_base::util::terminal::quote_for_shell;
use lictor_cluster::gossip::PoolSockets;
use lictor_config::{Config, SeedAddress};
use lictor_state::catalog::reply::Topic;
use lictor_state::publish::ViewReader;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::time::sleep;

use crate::cluster::discovery::SeedDiscovery;
use crate::cluster::pool::PoolHandle;
use crate::cluster::pool_kind::PoolKind;
use crate::cluster::sockets::RpcListener;
use crate::dns::responder::DnsResponder;
use crate::host::Host;
use crate::{ServerError, clock};

/// Fails if an earlier cluster is found within [`SEARCH_TIME`], or was found by a previous start.
pub(super) async fn check_for_earlier_cluster(
    config: &Config,
    host: &dyn Host,
    node: &NodeName,
    data_dir: &Path,
) -> Result<(), ServerError> {
    if is_starting_over(config, data_dir) {
        return Ok(());
    }
    let member = match read_evidence(data_dir) {
        Some(member) => member,
        None => {
            let Some(member) = search(config, host).await? else { return Ok(()) };
            write_file(data_dir, EVIDENCE_FILE, &member.to_string()).map_err(ServerError::File)?;
            member.to_string()
        }
    };
    let decision_file = data_dir.join(DECISION_FILE);
    Err(ServerError::EarlierCluster { member, node: node.to_string(), decision_file })
}

/// Deletes the evidence, once this server belongs to a cluster with other machines.
pub(super) fn forget_earlier_cluster(data_dir: &Path) -> io::Result<()> {
    match fs_err::remove_file(data_dir.join(EVIDENCE_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Marks a new cluster as a duplicate if members of an earlier one appear after the first start.
/// A duplicate gives no negative DNS answers and saves no snapshots.
pub(crate) struct DuplicateGuard {
    node: NodeName,
    data_dir: PathBuf,
    reader: ViewReader,
    responder: Arc<DnsResponder>,
    state: Mutex<GuardState>,
}

#[derive(PartialEq, Eq)]
enum GuardState {
    Watching,
    /// Contains the address of a member of the earlier cluster.
    Duplicate(String),
    /// The operator has kept this cluster, or the guard does not apply to it. This state is final.
    Disabled,
}

impl DuplicateGuard {
    /// Restores the state that the previous process has stored.
    pub(crate) fn new(
        config: &Config,
        node: &NodeName,
        reader: &ViewReader,
        responder: &Arc<DnsResponder>,
    ) -> Arc<Self> {
        let data_dir = config.data_dir.clone().unwrap_or_default();
        let applies = config.server && config.enrolment.is_enrolled;
        let state = if applies && !is_starting_over(config, &data_dir) {
            read_evidence(&data_dir).map_or(GuardState::Watching, GuardState::Duplicate)
        } else {
            GuardState::Disabled
        };
        let node = node.clone();
        let reader = reader.clone();
        let responder = Arc::clone(responder);
        let guard = Self { node, data_dir, reader, responder, state: Mutex::new(state) };
        guard.announce_if_duplicate(&guard.state.lock());
        Arc::new(guard)
    }

    /// Returns a message for the operator while this cluster is a duplicate.
    pub(crate) fn warning(&self) -> Option<String> {
        self.describe(&self.state.lock())
    }

    /// Keeps this cluster for good. Returns whether it was a duplicate.
    pub(crate) fn keep_cluster(&self) -> io::Result<bool> {
        let mut state = self.state.lock();
        if !matches!(*state, GuardState::Duplicate(_)) {
            return Ok(false);
        }
        write_file(&self.data_dir, DECISION_FILE, "")?;
        self.disable(&mut state);
        Ok(true)
    }

    pub(crate) async fn run(self: Arc<Self>, pool: PoolHandle) {
        let Some(mut foreign) = pool.watch_foreign_agent() else { return };
        let mut machines = self.reader.register_waiter(vec![Topic::Pki]);
        loop {
            let member = *foreign.borrow_and_update();
            if !self.update(member) {
                return;
            }
            tokio::select! {
                biased;
                () = machines.changed() => {}
                Ok(()) = foreign.changed() => {}
            }
        }
    }

    /// Applies the catalog's machines, and the latest agent with another gossip key. Returns
    /// whether the state can still change.
    fn update(&self, foreign: Option<IpAddr>) -> bool {
        let view = self.reader.load();
        let now = clock::now();
        let pki = view.pki();
        let has_others =
            pki.machines().any(|it| it.node != self.node) || pki.revoked_keys().next().is_some();
        // A clock that was set back must not make an old cluster new.
        let is_new = pki
            .machine(&self.node)
            .is_some_and(|own| now.since(own.enrolled).max(own.enrolled.since(now)) < NEW_AGE_MAX);
        let mut state = self.state.lock();
        if has_others {
            self.disable(&mut state);
        } else if is_new
            && *state == GuardState::Watching
            && let Some(member) = foreign
        {
            if let Err(error) = write_file(&self.data_dir, EVIDENCE_FILE, &member.to_string()) {
                tracing::error!(%error, "cannot store the address of the earlier cluster");
            }
            *state = GuardState::Duplicate(member.to_string());
            self.announce_if_duplicate(&state);
        }
        *state != GuardState::Disabled
    }

    fn announce_if_duplicate(&self, state: &GuardState) {
        if let Some(warning) = self.describe(state) {
            self.responder.set_duplicate_cluster(true);
            tracing::error!("{warning}");
        }
    }

    fn disable(&self, state: &mut GuardState) {
        if let GuardState::Duplicate(member) = std::mem::replace(state, GuardState::Disabled) {
            self.responder.set_duplicate_cluster(false);
            tracing::warn!(member, "keeping this cluster, and ignoring the earlier one");
            if let Err(error) = forget_earlier_cluster(&self.data_dir) {
                tracing::error!(%error, "cannot delete the address of the earlier cluster");
            }
        }
    }

    fn describe(&self, state: &GuardState) -> Option<String> {
        let GuardState::Duplicate(member) = state else { return None };
        Some(format!(
            "This new cluster may duplicate an earlier one, which has a member at {member}, so it \
             gives no negative DNS answers and saves no snapshots. To keep it, run `lictor \
             operator start-over`. To rejoin instead, stop this server, empty its data directory, \
             run `lictor invite -server -replace {}` on a running member, and start with that \
             join token.",
            quote_for_shell(self.node.as_str())
        ))
    }
}

/// Returns the address of an agent that calls this server's ports, or answers in `retry_join`.
async fn search(config: &Config, host: &dyn Host) -> Result<Option<IpAddr>, ServerError> {
    let sockets = host.bind_cluster_sockets(config)?;
    let (Some(rpc), Some(lan)) = (&sockets.rpc, &sockets.lan) else { return Ok(None) };
    let discovered = async {
        let seeds = SeedDiscovery::new(&config.join).discover(SEARCH_TIME).await;
        probe_seeds(config, host, lan, &seeds).await
    };
    let configured = [&config.join.start_join[..], &config.join.retry_join[..]].concat();
    let member = tokio::select! {
        biased;
        () = sleep(SEARCH_TIME) => None,
        Some(member) = lan.wait_for_encrypted_caller(&config.join.allowed_cidrs) => Some(member),
        Some(member) = wait_for_rpc_caller(config, rpc) => Some(member),
        Some(member) = probe_seeds(config, host, lan, &configured) => Some(member),
        Some(member) = Box::pin(discovered) => Some(member),
    };
    Ok(member.map(|ip| ip.to_canonical()))
}

/// Returns the first of `seeds` at which an agent with a gossip key answers.
async fn probe_seeds(
    config: &Config,
    host: &dyn Host,
    lan: &PoolSockets,
    seeds: &[SeedAddress],
) -> Option<IpAddr> {
    let network = &host.network();
    let default_ports = PoolKind::Lan.seed_ports(config);
    let mut lookups = FuturesUnordered::new();
    for seed in seeds {
        for &port in seed.port.as_ref().map_or(&*default_ports, std::slice::from_ref) {
            lookups.push(network.resolve(&seed.host, port));
        }
    }
    let mut probes = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(member) = probes.next() => return Some(member),
            Some(found) = lookups.next() => {
                probes.extend(found.into_iter().flatten().map(|to| probe_until_answered(lan, to)));
            }
            else => return None,
        }
    }
}

async fn probe_until_answered(lan: &PoolSockets, to: SocketAddr) -> IpAddr {
    while !lan.is_encrypted_agent(to).await {
        sleep(PROBE_INTERVAL).await;
    }
    to.ip()
}

/// Waits for a TLS client that asks for a server of this datacenter, as only a member does. An
/// enrolling machine asks for another name, and a load balancer's health check for none.
async fn wait_for_rpc_caller(config: &Config, listener: &RpcListener) -> Option<IpAddr> {
    let name = &format!("server.{}.", config.datacenter.folded());
    let inspect = |stream, source: SocketAddr| async move {
        let hello = read_handshake_record(stream).await?;
        let mut parts = hello.windows(name.len());
        parts.any(|it| it.eq_ignore_ascii_case(name.as_bytes())).then_some(source.ip())
    };
    find_among_connections(listener, RPC_STREAMS_MAX, inspect).await
}

/// Reads a TLS record of the type `handshake` (RFC 8446 §5.1).
async fn read_handshake_record(mut stream: TcpConnection) -> Option<Vec<u8>> {
    let mut header = [0; 5];
    stream.read_exact(&mut header).await.ok()?;
    let [22, 3, _, high, low] = header else { return None };
    let mut record = vec![0; usize::from(u16::from_be_bytes([high, low]))];
    stream.read_exact(&mut record).await.ok()?;
    Some(record)
}

/// Returns whether the operator has given up any earlier cluster.
fn is_starting_over(config: &Config, data_dir: &Path) -> bool {
    config.settings.bootstrap_wait.is_zero() || data_dir.join(DECISION_FILE).exists()
}

fn read_evidence(data_dir: &Path) -> Option<String> {
    fs_err::read_to_string(data_dir.join(EVIDENCE_FILE)).ok()
}

fn write_file(data_dir: &Path, name: &str, contents: &str) -> io::Result<()> {
    durable::write_atomically(&data_dir.join(name), contents.as_bytes())?;
    fs_err::File::open(data_dir)?.sync_all()
}

/// The file that holds the address of a member of the earlier cluster.
const EVIDENCE_FILE: &str = "earlier-cluster";

/// The file whose existence gives up the earlier cluster. Unlike a setting, it is lost together
/// with the data directory, so the decision does not apply to a later loss.
const DECISION_FILE: &str = "start-over";

/// How long a first start searches. A pool calls each failed member about once per second.
const SEARCH_TIME: Duration = Duration::from_millis(2_500);

const PROBE_INTERVAL: Duration = Duration::from_millis(500);

const RPC_STREAMS_MAX: usize = 64;

/// The age from which a cluster counts as in use, even if it has only one machine.
const NEW_AGE_MAX: Duration = Duration::from_secs(3_600);
