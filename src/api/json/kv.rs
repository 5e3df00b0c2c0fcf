//! Serializes entries of the key/value store.

use std::fmt::{self, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose;
use lictor_base::model::kv::KvPair;
use lictor_base::model::number::Revision;
use lictor_base::model::session::SessionId;
use serde::{Serialize, Serializer};

use crate::json::AsDisplay;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KvPairJson<'a> {
    /// Number of times the key's lock has been acquired.
    lock_index: u64,
    key: LossyKey<'a>,
    /// An opaque number set by the client.
    flags: u64,
    value: Base64OrNull<'a>,
    /// The session that holds the key's lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<AsDisplay<'a, SessionId>>,
    create_index: Revision,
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

/// Serializes a key as a JSON string. As in Go, each byte of invalid UTF-8 becomes a replacement
/// character.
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

/// Serializes bytes as base64 (RFC 4648 §4), or as `null` if they are empty.
pub(crate) struct Base64OrNull<'a>(pub &'a [u8]);

impl Serialize for Base64OrNull<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.is_empty() {
            serializer.serialize_none()
        } else {
            serializer.serialize_str(&encode_base64(self.0))
        }
    }
}

fn encode_base64(bytes: &[u8]) -> String {
    cfg_select! {
        any(target_arch = "x86_64", target_arch = "aarch64") => {
            use std::sync::LazyLock;

            use base64::engine::Simd;

            static ENGINE: LazyLock<Simd> = LazyLock::new(|| Simd::standard(general_purpose::PAD));
            ENGINE.encode(bytes)
        }
        _ => general_purpose::STANDARD.encode(bytes),
    }
}
