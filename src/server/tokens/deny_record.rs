//! Remembers in the data directory that ACLs have denied by default, so that neither a lost
//! configuration file nor an outage of the servers opens access.
//!
//! A server records its own settings, and a client agent those of its servers. The file exists only
//! while they deny by default.

use std::io;
use std::path::{Path, PathBuf};

use lictor_base::durable::{self, Durability};
use lictor_base::model::cluster::member::MemberStatus;
use lictor_config::Config;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::api_backend::MainLoopRequest;
use crate::cluster::pool::PoolHandle;
use crate::tokens::settings::ServerAcls;

/// The other ACL settings of servers that deny by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DenyRecord {
    pub(crate) enable_key_list_policy: bool,
    pub(crate) dns_reads_all: bool,
}

/// The reason why a server does not start with its ACL settings.
#[derive(Debug, thiserror::Error)]
pub enum AclSettingsError {
    #[error(
        "this server's cluster has ACLs that deny by default, but its configuration does not set \
         both `acl.enabled` and `acl.default_policy`, so it would open the data in {} to every \
         caller. Restore the `acl` block. To open the data on purpose, set both, for example \
         `acl {{ enabled = false default_policy = \"allow\" }}`",
        .0.display()
    )]
    Lost(PathBuf),
    #[error(
        "`acl.enabled` protects nothing by itself, so a new server also needs \
         `acl.default_policy`. Set it to \"deny\", or to \"allow\" while clients lack tokens"
    )]
    NoDefaultPolicy,
}

/// Refuses settings with which a server would allow requests that its operator expects it to deny.
pub(crate) fn check_server_acls(config: &Config) -> Result<(), AclSettingsError> {
    let Some(dir) = config.data_dir.as_ref().filter(|_| config.server) else { return Ok(()) };
    let acl = &config.acl;
    if acl.is_explicit() {
        return Ok(());
    }
    if dir.join(DenyRecord::FILE_NAME).exists() {
        return Err(AclSettingsError::Lost(dir.clone()));
    }
    if acl.enabled && matches!(dir.join("raft").try_exists(), Ok(false)) {
        return Err(AclSettingsError::NoDefaultPolicy);
    }
    Ok(())
}

/// Stops a server that joins its first cluster without explicit ACL settings if that cluster denies
/// by default. The record then prevents its restart, because it may have received data already.
pub(crate) async fn refuse_denying_cluster(
    mut pool: PoolHandle,
    data_dir: PathBuf,
    requests: mpsc::Sender<MainLoopRequest>,
) {
    // Only the first servers count. Later ones may belong to a rollout of ACLs.
    let servers = loop {
        let members = pool.members();
        let others = members.iter().skip(1);
        let servers = others.filter(|it| it.is_server() && it.status == MemberStatus::Alive);
        match ServerAcls::from_tags(&servers.map(|it| &*it.tags).collect::<Vec<_>>()) {
            ServerAcls::Unknown => pool.changed().await,
            known => break known,
        }
    };
    if let Some(record) = servers.deny_record() {
        DenyRecord::store(Some(record), &data_dir);
        let reason = AclSettingsError::Lost(data_dir).to_string();
        // This fails only if the agent is stopping anyway.
        drop(requests.send(MainLoopRequest::Fail(reason)).await);
    }
    std::future::pending::<()>().await;
}

impl DenyRecord {
    pub(crate) const FILE_NAME: &str = "acl-deny.json";

    pub(crate) const STRICTEST: Self = Self { enable_key_list_policy: true, dns_reads_all: false };

    /// Reads the record. A file that cannot be read counts as the strictest settings.
    pub(crate) fn load(data_dir: &Path) -> Option<Self> {
        let path = data_dir.join(Self::FILE_NAME);
        let bytes = durable::read_if_exists(&path, FILE_BYTES_MAX).transpose()?;
        let record = bytes.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Some(record.unwrap_or(Self::STRICTEST))
    }

    /// Writes or deletes the record, and returns whether that succeeded. A failure is only logged,
    /// because an agent must also start on a full disk.
    pub(crate) fn store(record: Option<Self>, data_dir: &Path) -> bool {
        if Self::load(data_dir) == record {
            return true;
        }
        let result = match record {
            Some(record) => record.write(data_dir),
            None => fs_err::remove_file(data_dir.join(Self::FILE_NAME)),
        };
        if let Err(error) = &result {
            tracing::warn!(%error, "cannot record the ACL settings in the data directory");
        }
        result.is_ok()
    }

    pub(crate) fn write(self, data_dir: &Path) -> io::Result<()> {
        let json = serde_json::to_vec(&self)?;
        durable::write_with_durability(&data_dir.join(Self::FILE_NAME), &json, Durability::New)
    }
}

const FILE_BYTES_MAX: u64 = 4096;
