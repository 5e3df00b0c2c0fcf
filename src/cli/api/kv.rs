//! Defines the entries that `/v1/kv/*` returns.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::error::CliError;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KvPair {
    pub(crate) lock_index: u64,
    pub(crate) key: String,
    pub(crate) flags: u64,
    /// The value in Base64, or `None` if it is empty.
    pub(crate) value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) session: Option<String>,
    pub(crate) create_index: u64,
    pub(crate) modify_index: u64,
}

impl KvPair {
    /// Decodes the value from Base64. `context` is the prefix of the error message.
    pub(crate) fn value(&self, context: &str) -> Result<Vec<u8>, CliError> {
        let text = self.value.as_deref().unwrap_or_default();
        STANDARD.decode(text).map_err(|error| CliError::InvalidResponse {
            context: context.to_owned(),
            reason: error.to_string(),
        })
    }
}
