//! Entries of the key/value store.

use std::fmt::{self, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_base::model::kv::KvPair;
use lictor_base::model::number::Revision;
use lictor_base::model::session::SessionId;
use serde::{Serialize, Serializer};

use crate::json::AsDisplay;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KvPairJson<'a> {
    /// How often a lock on it was acquired.
    lock_index: u64,
    key: LossyKey<'a>,
    /// A number that the client chose.
    flags: u64,
    /// What stands there, in base64 (RFC 4648 §4); `null` for nothing.
    value: Base64OrNull<'a>,
    /// Who holds its lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<AsDisplay<'a, SessionId>>,
    /// When it was created.
    create_index: Revision,
    /// When it last changed.
    modify_index: Revision,
}

impl<'a> KvPairJson<'a> {
    pub(crate) fn new(entry: &'a KvPair) -> Self {
        Self {
            lock_index: entry.lock_index,
            key: LossyKey(entry.key.as_bytes()),
            flags: entry.flags,
            value: Base64OrNull(&entry.value),
            session: entry.session.as_ref().map(AsDisplay),
            create_index: entry.create_revision,
            modify_index: entry.modify_revision,
        }
    }
}

/// A key as text: JSON can hold nothing else, so each byte that is none is a replacement character, as in Go.
#[derive(PartialEq, Eq)]
pub(crate) struct LossyKey<'a>(pub &'a [u8]);

impl Serialize for LossyKey<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(self.0) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => serializer.collect_str(self),
        }
    }
}

impl fmt::Display for LossyKey<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.0.utf8_chunks() {
            out.write_str(chunk.valid())?;
            for _ in chunk.invalid() {
                out.write_char(char::REPLACEMENT_CHARACTER)?;
            }
        }
        Ok(())
    }
}

/// Bytes in base64 (RFC 4648 §4); `null` for none.
pub(crate) struct Base64OrNull<'a>(pub &'a [u8]);

impl Serialize for Base64OrNull<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.is_empty() {
            serializer.serialize_none()
        } else {
            serializer.serialize_str(&STANDARD.encode(self.0))
        }
    }
}
