//! Reads and writes snapshot files in Consul's format.
//!
//! A snapshot is a gzipped tar archive of `meta.json`, `state.bin` ([`mod@records`]) and
//! `SHA256SUMS`. Snapshots of format 1, whose `state.bin` is a backup, can still be read.
//!
//! lictor appends a trailer: an empty gzip member, which other tools skip, whose comment is the
//! SHA-256 of all preceding bytes. Decompressors ignore some bits of a gzip file, so no checksum
//! inside the archive can cover them. With the trailer, any truncation or bit flip is detected.
//!
//! Both directions stream: writing needs memory for one row, and reading for the resulting catalog.
//! [`read()`] succeeds only after verifying the gzip and tar layers, the checksums, the state, the
//! invariants and the trailer.
//!
//! Limits:
//! [`lictor_base::model::limits::SNAPSHOT_STATE_BYTES_MAX`], [`lictor_base::model::limits::SNAPSHOT_META_BYTES_MAX`], [`lictor_base::model::limits::SNAPSHOT_PADDING_BYTES_MAX`].
//! Together they bound the unpacked size. The compression ratio has no limit, since values of keys
//! may compress arbitrarily well.

mod write;

mod read;

mod decode;

mod records;

mod checksum;

mod trailer;

mod stats;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_base::model::cluster::gossip_key::GossipKey;
use lictor_base::model::name::Datacenter;
use lictor_base::model::time::Now;
use serde::{Deserialize, Serialize};

pub use self::decode::decode;
pub use self::read::{Archive, ArchiveError, read, read_meta};
pub use self::records::{AclRuleParser, ArchiveProvenance, SkippedRecords, read_last_index};
pub use self::stats::{KeyPrefixStats, TableStats, key_prefix_stats, table_stats};
pub use self::write::{write, write_with_state_file};

/// The contents of `meta.json`, with Consul's field names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ArchiveMeta {
    pub version: u32,
    /// `<term>-<index>-<Unix time in milliseconds>`.
    #[serde(rename = "ID")]
    pub id: String,
    /// The last revision included in the snapshot.
    pub index: u64,
    /// The Raft term in which the snapshot was taken.
    pub term: u64,
    /// The server addresses in Consul's encoding: base64 of a MessagePack array.
    #[serde(default)]
    pub peers: Option<String>,
    #[serde(default)]
    pub configuration: ArchivedRaftConfig,
    /// Index of the last Raft membership change. Consul writes it; lictor does not use it.
    #[serde(default)]
    pub configuration_index: u64,
    /// The size of `state.bin`, in bytes.
    pub size: u64,
    /// The ID of the cluster that took the snapshot. Use [`Self::cluster_id`], which also covers the
    /// backups of 0.19.0 and earlier.
    #[serde(rename = "LictorClusterID", default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<u64>,
    /// Whether the server that took the snapshot had ACLs that deny by default.
    #[serde(rename = "LictorDeniesByDefault", default, skip_serializing_if = "std::ops::Not::not")]
    pub denies_by_default: bool,
    /// Only a backup has this field. Consul and older versions ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoverySettings>,
}

/// The state outside the catalog that a server needs to take the place of a lost cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecoverySettings {
    #[serde(rename = "ClusterID")]
    pub cluster_id: u64,
    pub datacenter: Datacenter,
    pub domain: String,
    /// The gossip keyring, primary key first.
    pub gossip_keys: Vec<GossipKey>,
}

/// The Raft membership of the cluster that took the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ArchivedRaftConfig {
    #[serde(default)]
    pub servers: Vec<ArchivedServer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ArchivedServer {
    /// 0 for a voter, 1 for a non-voter.
    pub suffrage: u8,
    #[serde(rename = "ID")]
    pub id: String,
    pub address: String,
}

impl ArchiveMeta {
    /// Creates snapshot metadata. `size` is 0 until the writer fills it in.
    #[must_use]
    pub fn new(index: u64, term: u64, time_ms: u64, servers: Vec<ArchivedServer>) -> Self {
        let addresses: Vec<&str> = servers.iter().map(|server| server.address.as_str()).collect();
        Self {
            version: META_VERSION,
            id: format!("{term}-{index}-{time_ms}"),
            index,
            term,
            peers: rmp_serde::to_vec(&addresses).ok().map(|bytes| STANDARD.encode(bytes)),
            configuration: ArchivedRaftConfig { servers },
            configuration_index: 1,
            size: 0,
            cluster: None,
            denies_by_default: false,
            recovery: None,
        }
    }

    /// Returns the ID of the cluster that took the snapshot, if the file has it.
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        self.cluster.or_else(|| Some(self.recovery.as_ref()?.cluster_id))
    }

    /// Returns the time at which the snapshot was taken, if its ID has the usual form.
    #[must_use]
    pub fn time(&self) -> Option<Now> {
        self.id.rsplit_once('-')?.1.parse().ok().map(Now)
    }
}

/// The `meta.json` format version, which matches Consul's.
const META_VERSION: u32 = 1;

const META_FILE: &str = "meta.json";

const STATE_FILE: &str = "state.bin";

/// Lists the SHA-256 of `meta.json` and `state.bin`, one per line.
const SUMS_FILE: &str = "SHA256SUMS";

#[cfg(test)]
mod tests;
