//! Defines the entries that `/v1/kv/*` returns.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::cli::error::CliError;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct KvPair {
    pub(in crate::cli) lock_index: u64,
    pub(in crate::cli) key: String,
    pub(in crate::cli) flags: u64,
    /// The value in Base64, or `None` if it is empty.
    pub(in crate::cli) value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::cli) session: Option<String>,
    pub(in crate::cli) create_index: u64,
    pub(in crate::cli) modify_index: u64,
}

impl KvPair {
    /// Decodes the value from Base64. `context` is the prefix of the error message.
    pub(in crate::cli) fn value(&self, context: &str) -> Result<Vec<u8>, CliError> {
        let text = self.value.as_deref().unwrap_or_default();
        STANDARD.decode(text).map_err(|error| CliError::InvalidResponse {
            context: context.to_owned(),
            reason: error.to_string(),
        })
    }
}
