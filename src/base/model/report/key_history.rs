//! Defines the queries for the history of keys, and the responses of `/v1/kv-history`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::name::{KvKey, KvPrefix};
use crate::model::number::Revision;
use crate::model::time::{Now, Rfc3339Time};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyHistoryQuery {
    /// Lists the versions of a key, or only the one with `index`.
    Versions { key: KvKey, index: Option<Revision> },
    /// Finds the writes that would undo the changes at or after `since`.
    Undo { scope: KeyScope, since: Now, after: Option<KvKey> },
    /// Lists the deleted keys.
    Deleted { prefix: KvPrefix, after: Option<KvKey> },
}

/// One key, or all keys with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyScope {
    Key(KvKey),
    Prefix(KvPrefix),
}

/// The response to the [`KeyHistoryQuery`] of the same name.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyHistoryReport {
    Versions(KeyVersions),
    Undo(UndoPage),
    Deleted(DeletedKeysPage),
}

/// The reason why a server does not answer a [`KeyHistoryQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum KeyHistoryError {
    #[error("the history of keys is turned off by `key_history.enabled`")]
    Disabled,
    #[error("the history of keys is unavailable: {0}")]
    Unavailable(String),
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyVersions {
    /// The index of the current entry, or 0 if the key does not exist.
    pub modify_index: Revision,
    /// Whether the key is used for locking, or was until its deletion.
    pub is_locked: bool,
    pub can_read_values: bool,
    /// Whether the latest change has restored the value that the change before it had replaced.
    pub is_reversal: bool,
    /// The newest version comes first.
    pub versions: Vec<KeyVersion>,
    /// The reason why older versions are missing.
    pub gap: Option<KeyHistoryGap>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyVersion {
    pub index: Revision,
    /// `None` if the version is older than the history.
    pub time: Option<Rfc3339Time>,
    pub by: Option<String>,
    pub action: KeyAction,
    pub size: usize,
    pub flags: u64,
    pub is_restorable: bool,
    /// In base64. `None` if the token may not read it, or if the response is large.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyAction {
    Set,
    Delete,
    /// Removes the older values from the history, and does not change the key.
    Forget,
    /// Starts or ends the key's use for locking. No list of versions includes it.
    Lock,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UndoPage {
    pub keys: Vec<KeyUndo>,
    /// The gaps that may hide changes of any key in the scope.
    pub gaps: Vec<KeyHistoryGap>,
    /// Whether keys may have changed that the token may not read.
    pub has_hidden_keys: bool,
    /// The value of `?after` for the next page.
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyUndo {
    pub key: KvKey,
    /// The index of the current entry, or 0 if the key does not exist.
    pub modify_index: Revision,
    #[serde(flatten)]
    pub step: UndoStep,
}

/// The write that returns a key to its earlier state, or the reason why there is none.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Step", rename_all = "snake_case", rename_all_fields = "PascalCase")]
pub enum UndoStep {
    /// `value` is in base64.
    Set {
        value: String,
        flags: u64,
    },
    Delete,
    Locked,
    /// The token may not write the key.
    Denied,
    Unknown {
        gap: KeyHistoryGap,
    },
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeletedKeysPage {
    pub keys: Vec<DeletedKey>,
    /// The value of `?after` for the next page.
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeletedKey {
    pub key: KvKey,
    pub time: Rfc3339Time,
    pub by: String,
}

/// A period for which the history lacks changes. Every gap begins in the distant past.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyHistoryGap {
    pub cause: KeyGapCause,
    /// `None` if the gap has not ended.
    pub until: Option<Rfc3339Time>,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyGapCause {
    NotStarted,
    Interrupted,
    Restored,
    Recovered,
    StorageFailed,
    Expired,
    SizeLimit,
    VersionLimit,
    Excluded,
    Forgotten,
}

impl KeyHistoryQuery {
    #[must_use]
    pub fn scope(&self) -> KeyScope {
        match self {
            Self::Versions { key, .. } => KeyScope::Key(key.clone()),
            Self::Undo { scope, .. } => scope.clone(),
            Self::Deleted { prefix, .. } => KeyScope::Prefix(prefix.clone()),
        }
    }

    /// Returns the last key of the previous page.
    #[must_use]
    pub fn cursor(&self) -> Option<&KvKey> {
        match self {
            Self::Versions { .. } => None,
            Self::Undo { after, .. } | Self::Deleted { after, .. } => after.as_ref(),
        }
    }
}

impl KeyScope {
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Key(key) => key.as_bytes(),
            Self::Prefix(prefix) => prefix.as_bytes(),
        }
    }

    #[must_use]
    pub fn contains(&self, key: &KvKey) -> bool {
        match self {
            Self::Key(own) => own == key,
            Self::Prefix(prefix) => key.starts_with(prefix.as_bytes()),
        }
    }

    /// Returns whether any key with `prefix` belongs to the scope.
    #[must_use]
    pub fn overlaps(&self, prefix: &[u8]) -> bool {
        self.as_bytes().starts_with(prefix)
            || (matches!(self, Self::Prefix(_)) && prefix.starts_with(self.as_bytes()))
    }
}

impl KeyHistoryGap {
    #[must_use]
    pub fn new(cause: KeyGapCause, until: Now) -> Self {
        let message =
            format!("the history has a gap until {}: {cause}", until.to_rfc3339_with_millis());
        Self { cause, until: Some(Rfc3339Time(until)), message }
    }

    /// `until` is `None` if the prefix is still excluded.
    #[must_use]
    pub fn for_excluded_prefix(prefix: &str, until: Option<Now>) -> Self {
        let cause = KeyGapCause::Excluded;
        let period = until.map_or_default(|it| format!(" until {}", it.to_rfc3339_with_millis()));
        let message = format!("the history has a gap for the prefix {prefix:?}{period}: {cause}");
        Self { cause, until: until.map(Rfc3339Time), message }
    }

    /// Returns whether a change at or after `time` may be missing.
    #[must_use]
    pub fn reaches(&self, time: Now) -> bool {
        self.until.is_none_or(|until| time <= until.0)
    }
}

impl fmt::Display for KeyGapCause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::NotStarted => "the servers did not record changes before then",
            Self::Interrupted => "no reachable server has applied all changes before then",
            Self::Restored => "a snapshot was restored",
            Self::Recovered => "the cluster was recovered, and may have lost writes",
            Self::StorageFailed => "the disk was full or has failed",
            Self::Expired => "earlier changes are older than `key_history.retention`",
            Self::SizeLimit => "the old values exceeded `key_history.max_size_mb`",
            Self::VersionLimit => "the key's versions exceeded `key_history.max_versions`",
            Self::Excluded => "it is excluded by `key_history.excluded_prefixes`",
            Self::Forgotten => "the old values were removed with `kv history -forget`",
        })
    }
}

impl fmt::Display for KeyAction {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Set => "set",
            Self::Delete => "delete",
            Self::Forget => "forget",
            Self::Lock => "lock",
        })
    }
}
