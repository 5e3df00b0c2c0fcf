//! Defines an entry of the key/value store.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::name::KvKey;
use crate::model::number::Revision;
use crate::model::session::SessionId;

/// A key with its value and metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvPair {
    pub key: KvKey,
    /// Arbitrary bytes, at most [`crate::model::limits::KV_VALUE_BYTES_MAX`].
    pub value: Bytes,
    /// An opaque number set by the client.
    #[serde(default)]
    pub flags: u64,
    /// Number of times the key's lock has been acquired.
    #[serde(default)]
    pub lock_index: u64,
    /// The session that holds the key's lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

impl KvPair {
    /// Returns whether the key has ever been locked, or belongs to a lock or a semaphore.
    #[must_use]
    pub fn is_used_for_locking(&self) -> bool {
        is_used_for_locking(self.lock_index, self.flags)
    }

    /// Returns an entry with an empty value, to represent a key that does not exist.
    #[must_use]
    pub fn empty(key: KvKey) -> Self {
        Self {
            key,
            value: Bytes::new(),
            flags: 0,
            lock_index: 0,
            session: None,
            create_revision: Revision(0),
            modify_revision: Revision(0),
        }
    }
}

/// Like [`KvPair::is_used_for_locking`], for an entry in another representation.
#[must_use]
pub fn is_used_for_locking(lock_index: u64, flags: u64) -> bool {
    lock_index > 0 || [MUTEX_FLAGS, SEMAPHORE_FLAGS].contains(&flags)
}

/// The key in which `snapshot backup -warn-after` stores when the next backup becomes overdue, as
/// decimal milliseconds since the Unix epoch.
pub const BACKUP_DEADLINE_KEY: &str = "lictor/backup-deadline";

/// The KV flags value by which Consul's clients recognize an exclusive lock.
pub const MUTEX_FLAGS: u64 = 3_304_740_253_564_472_344;

/// The KV flags value by which Consul's clients recognize a semaphore.
pub const SEMAPHORE_FLAGS: u64 = 16_210_313_421_097_356_768;
