//! Creates a server's data directory from a snapshot, after all servers of a cluster were lost.
//!
//! A Raft node without a network restores the snapshot, so the result is an ordinary single-server
//! cluster. It has a new cluster ID, and therefore rejects the old servers if they return. It knows
//! no member's address, so a rehearsal cannot disturb the cluster that made the backup.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fs_err as fs;
use lictor_base::durable;
use lictor_base::model::cluster::enrolment::CREDENTIALS_FILE;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_cluster::raft::{self, DataDir, RaftOptions};
use lictor_state::acl::AclsDisabled;
use lictor_state::catalog::archive::{Archive, ArchiveMeta, RecoverySettings};
use lictor_state::catalog::command::{Deregistration, RestoreSettings};
use lictor_state::catalog::{Catalog, Command, Reply};
use lictor_state::cluster::{NullTransport, Proposer as _};
use lictor_state::publish::view_channel;

use crate::diagnostics::audit::recoveries::{
    RecoveryKind, UNRECORDED_RECOVERIES_FILE, note_recovery,
};
use crate::enrolment::{RecoveredIdentity, write_keyrings};
use crate::start::identity;
use crate::tokens::DenyRecord;
use crate::{ServerError, clock};

/// The identity of a recovered server in a cluster with join tokens.
pub struct RecoveredMachine {
    pub node: NodeName,
    /// The other servers, which remain machines until the operator replaces them.
    pub lost_servers: Vec<NodeName>,
    /// Whether the data directory has the file `management.token`.
    pub has_management_token: bool,
}

/// Creates the data directory `path` from `archive`. In a cluster with join tokens, the server takes
/// the place of the machine `node`. No agent starts on the directory after an interruption.
///
/// # Errors
/// Fails if `path` is in use, or the snapshot lacks what its machines need.
pub fn recover_from_snapshot(
    Archive { meta, mut catalog, .. }: Archive,
    node: Option<&NodeName>,
    path: &Path,
) -> Result<Option<RecoveredMachine>, ServerError> {
    let identity = RecoveredIdentity::create(&mut catalog, meta.recovery.as_ref(), node)?;
    let _lock = DataDir::open(path)?;
    if path.join("raft").exists() || path.join("held").exists() {
        let reason = format!("{} contains an agent's data; use an empty directory", path.display());
        return Err(ServerError::Recovery(reason));
    }
    let staging = path.join(STAGING_DIR);
    if staging.exists() {
        fs::remove_dir_all(&staging).map_err(ServerError::File)?;
    }
    let node = match &identity {
        Some(identity) => identity.machine.node.clone(),
        None => identity::resolve_node_name(node)?,
    };
    let commands = plan_commands(&catalog).map_err(ServerError::File)?;
    drop(catalog);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let apply = apply_commands(DataDir::open(&staging)?, node, commands);
    runtime.map_err(ServerError::Runtime)?.block_on(apply)?;

    install_files(&staging, path, &meta, identity.as_ref()).map_err(ServerError::File)?;
    Ok(identity.map(|identity| identity.machine))
}

/// Fails if a recovery into `data_dir` was interrupted. A server would start an empty cluster.
pub(crate) fn reject_unfinished_recovery(data_dir: &Path) -> Result<(), ServerError> {
    if !data_dir.join(STAGING_DIR).exists() {
        return Ok(());
    }
    Err(ServerError::Recovery(format!(
        "`lictor operator recover` did not finish; empty {}, and run it again",
        data_dir.display()
    )))
}

/// Awaits `start_raft`. If that has applied `raft/peers.json`, notes the recovery for the audit log.
/// The file comes from `operator recover`, or from the operator's editor.
pub(crate) async fn start_and_note_recovery<T>(
    data_dir: Option<&Path>,
    start_raft: impl Future<Output = T>,
) -> T {
    let has_peers_file = |dir: &&Path| dir.join("raft/peers.json").exists();
    let recovering = data_dir.filter(has_peers_file);
    let started = start_raft.await;
    if let Some(dir) = recovering.filter(|dir| !has_peers_file(dir))
        && let Err(error) = note_recovery(dir, RecoveryKind::PeersFile)
    {
        tracing::warn!(%error, "cannot add a recovery to the audit log");
    }
    started
}

/// Returns the ID of the cluster whose backup this data directory was created from.
pub(crate) fn read_recovered_cluster_id(data_dir: &Path) -> Option<u64> {
    fs::read_to_string(data_dir.join(RECOVERED_FILE)).ok()?.trim().parse().ok()
}

/// Returns the commands that restore `catalog`, and take the lost servers' nodes out of DNS.
fn plan_commands(catalog: &Catalog) -> io::Result<Vec<Command>> {
    let mut commands = catalog.plan_restore("recovery", RestoreSettings::default())?;
    for entry in catalog.nodes() {
        if entry.services.get(CONSUL_SERVICE).is_some_and(|service| service.is_leader_managed()) {
            commands.push(Command::Deregister(Deregistration::of_node(entry.node.name.clone())));
        }
    }
    Ok(commands)
}

/// Bootstraps a cluster in `data_dir`. A sole voter corrects its name and address at every start.
async fn apply_commands(
    data_dir: DataDir,
    node: NodeName,
    commands: Vec<Command>,
) -> Result<(), ServerError> {
    let options = RaftOptions {
        data_dir: Some(data_dir),
        node,
        transport: Arc::new(NullTransport),
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        bootstrap: true,
        leader_timeout: LEADER_TIMEOUT,
        multiplier_min: TIMEOUT_MULTIPLIER,
        clock: clock::now,
        tokens: Arc::new(AclsDisabled),
        key_history: None,
    };
    let raft = raft::start(options, view_channel().0).await?;
    for command in commands {
        let reason = match raft.propose(&Principal::Agent, command).await {
            Ok(Reply::Done(_)) => continue,
            Ok(reply) => format!("the restore was rejected: {reply:?}"),
            Err(error) => error.to_string(),
        };
        return Err(ServerError::Recovery(reason));
    }
    Ok(raft.shutdown().await?)
}

/// Moves the Raft state from `staging` to `data_dir`, and adds the other files.
fn install_files(
    staging: &Path,
    data_dir: &Path,
    meta: &ArchiveMeta,
    identity: Option<&RecoveredIdentity>,
) -> io::Result<()> {
    for name in RAFT_ENTRIES {
        fs::rename(staging.join(name), data_dir.join(name))?;
    }
    if let Some(RecoverySettings { cluster_id, gossip_keys, .. }) = &meta.recovery {
        let id = cluster_id.to_string();
        durable::write_atomically(&data_dir.join(RECOVERED_FILE), id.as_bytes())?;
        raft::record_recovery(data_dir, *cluster_id, clock::now())?;
        if !gossip_keys.is_empty() {
            write_keyrings(data_dir, gossip_keys, true)?;
        }
    }
    if meta.denies_by_default {
        DenyRecord::STRICTEST.write(data_dir)?;
    }
    identity.map(|identity| identity.save(data_dir)).transpose()?;
    note_recovery(data_dir, RecoveryKind::Snapshot)?;
    // root usually runs this command, and the agent runs as the directory's owner.
    if nix::unistd::geteuid().is_root() {
        let directory = fs::metadata(data_dir)?;
        let created = RAFT_ENTRIES.iter().chain(&OTHER_ENTRIES).map(|name| data_dir.join(name));
        for path in created.filter(|path| path.exists()) {
            change_owner_recursively(&path, directory.uid(), directory.gid())?;
        }
    }
    let directory = fs::File::open(data_dir)?;
    directory.sync_all()?;
    fs::remove_dir_all(staging)?;
    directory.sync_all()
}

fn change_owner_recursively(path: &Path, user: u32, group: u32) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        for entry in fs::read_dir(path)? {
            change_owner_recursively(&entry?.path(), user, group)?;
        }
    }
    lchown(path, Some(user), Some(group))
}

const RAFT_ENTRIES: [&str; 4] = ["raft", "state", "watermark", "cluster"];

/// The other files and directories that a recovery may create.
const OTHER_ENTRIES: [&str; 10] = [
    DenyRecord::FILE_NAME,
    "LOCK",
    "format",
    "lineage",
    RECOVERED_FILE,
    UNRECORDED_RECOVERIES_FILE,
    "serf",
    "node-id",
    "management.token",
    CREDENTIALS_FILE,
];

/// The file that holds the ID of the cluster that made the backup.
const RECOVERED_FILE: &str = "recovered-from";

/// The subdirectory in which the Raft state is built.
const STAGING_DIR: &str = "recovering";

const LEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// The highest multiplier, so that a slow disk does not end the leader's term.
const TIMEOUT_MULTIPLIER: u32 = 10;
