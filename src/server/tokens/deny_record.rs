//! Remembers in the data directory that ACLs have denied by default, so that neither a lost
//! configuration file nor an outage of the servers opens access.
//!
//! A server records its own settings, and a client agent those of its servers. The file exists only
//! while they deny by default.

use std::io;
use std::path::{Path, PathBuf};

use lictor_base::durable;
use lictor_config::Config;
use serde::{Deserialize, Serialize};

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
        "this server has enforced ACLs that deny by default, but its configuration no longer sets \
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
    if acl.is_enabled_set && acl.is_default_policy_set {
        return Ok(());
    }
    if dir.join(FILE_NAME).exists() {
        return Err(AclSettingsError::Lost(dir.clone()));
    }
    if acl.enabled && matches!(dir.join("raft").try_exists(), Ok(false)) {
        return Err(AclSettingsError::NoDefaultPolicy);
    }
    Ok(())
}

impl DenyRecord {
    /// Reads the record. A file that cannot be read counts as the strictest settings.
    pub(crate) fn load(data_dir: &Path) -> Option<Self> {
        let bytes =
            durable::read_if_exists(&data_dir.join(FILE_NAME), FILE_BYTES_MAX).transpose()?;
        let record = bytes.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Some(record.unwrap_or(Self { enable_key_list_policy: true, dns_reads_all: false }))
    }

    /// Writes or deletes the record, and returns whether that succeeded. A failure is only logged,
    /// because an agent must also start on a full disk.
    pub(crate) fn store(record: Option<Self>, data_dir: &Path) -> bool {
        if Self::load(data_dir) == record {
            return true;
        }
        let path = data_dir.join(FILE_NAME);
        let write = || -> io::Result<()> {
            match record {
                Some(record) => durable::write_atomically(&path, &serde_json::to_vec(&record)?)?,
                None => fs_err::remove_file(&path)?,
            }
            fs_err::File::open(data_dir)?.sync_all()
        };
        let result = write();
        if let Err(error) = &result {
            tracing::warn!(%error, "cannot record the ACL settings in the data directory");
        }
        result.is_ok()
    }
}

const FILE_NAME: &str = "acl-deny.json";

const FILE_BYTES_MAX: u64 = 4096;
