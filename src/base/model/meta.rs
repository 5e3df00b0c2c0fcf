//! Validates node and service metadata, with the same error messages as Consul.

use std::fmt;

use crate::model::limits::{META_ENTRIES_MAX, META_KEY_BYTES_MAX, META_VALUE_BYTES_MAX};
use crate::model::node::{Meta, SEGMENT_META_KEY, VERSION_META_KEY};
use crate::util::redact::{HIDDEN, redact};
use crate::util::secret_name::is_secret_name;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetaError {
    /// There are more than [`META_ENTRIES_MAX`] pairs.
    TooMany,
    InvalidPair {
        key: String,
        /// The value, truncated to the maximum length.
        value: String,
        reason: MetaPairError,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetaPairError {
    EmptyKey,
    /// The key contains a character other than ASCII letters, digits, `_` and `-`.
    InvalidKey,
    /// The key is longer than [`META_KEY_BYTES_MAX`] bytes.
    KeyTooLong,
    /// The key starts with `consul-`.
    ReservedKey,
    /// The value is longer than [`META_VALUE_BYTES_MAX`] bytes.
    ValueTooLong,
}

/// Validates the metadata of a service or of an agent's node, including the key syntax.
///
/// # Errors
/// Returns an error if there are too many pairs or a pair is invalid.
pub fn parse(meta: Meta) -> Result<Meta, MetaError> {
    validate_keys_and_sizes(meta, find_key_error)
}

/// Validates node metadata in a catalog registration. Like Consul, this accepts any key, since
/// programs register keys such as `consul-network-segment`.
///
/// # Errors
/// Returns an error if the metadata exceeds a size limit.
pub fn parse_lenient(meta: Meta) -> Result<Meta, MetaError> {
    validate_keys_and_sizes(meta, |_| None)
}

/// Validates the node metadata filter of a prepared query. Keys may start with `consul-`, since
/// nodes can have such keys.
///
/// # Errors
/// Returns an error if there are too many pairs or a pair is invalid.
pub fn validate_node_meta_filter(meta: Meta) -> Result<Meta, MetaError> {
    validate_keys_and_sizes(meta, |key| {
        find_key_error(key).filter(|reason| *reason != MetaPairError::ReservedKey)
    })
}

/// Returns the reason why `key` is invalid, if any.
fn find_key_error(key: &str) -> Option<MetaPairError> {
    let is_key_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    if key.is_empty() {
        Some(MetaPairError::EmptyKey)
    } else if !key.bytes().all(is_key_byte) {
        Some(MetaPairError::InvalidKey)
    } else if key.starts_with("consul-") {
        Some(MetaPairError::ReservedKey)
    } else {
        None
    }
}

fn validate_keys_and_sizes(
    meta: Meta,
    key_error: impl Fn(&str) -> Option<MetaPairError>,
) -> Result<Meta, MetaError> {
    // Agents add these keys themselves, so a client must be able to write back a node that has the
    // maximum number of other keys.
    let is_automatic = |key: &str| [SEGMENT_META_KEY, VERSION_META_KEY].contains(&key);
    if META_ENTRIES_MAX < meta.keys().filter(|key| !is_automatic(key)).count() {
        return Err(MetaError::TooMany);
    }
    for (key, value) in &meta {
        let long_key = (META_KEY_BYTES_MAX < key.len()).then_some(MetaPairError::KeyTooLong);
        let long_value =
            (META_VALUE_BYTES_MAX < value.len()).then_some(MetaPairError::ValueTooLong);
        let Some(reason) = key_error(key).or(long_key).or(long_value) else { continue };
        let value = value.chars().take(META_VALUE_BYTES_MAX).collect();
        return Err(MetaError::InvalidPair { key: key.clone(), value, reason });
    }
    Ok(meta)
}

impl fmt::Display for MetaError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooMany => write!(
                out,
                "Node metadata cannot contain more than {META_ENTRIES_MAX} key/value pairs"
            ),
            Self::InvalidPair { key, value, reason } => {
                let value = if is_secret_name(key) { HIDDEN.into() } else { redact(value) };
                write!(out, "Couldn't load metadata pair ('{key}', '{value}'): {reason}")
            }
        }
    }
}

impl fmt::Display for MetaPairError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EmptyKey => out.write_str("Key cannot be blank"),
            Self::InvalidKey => out.write_str("Key contains invalid characters"),
            Self::KeyTooLong => {
                write!(out, "Key is too long (limit: {META_KEY_BYTES_MAX} characters)")
            }
            Self::ReservedKey => out.write_str("Key prefix 'consul-' is reserved for internal use"),
            Self::ValueTooLong => {
                write!(out, "Value is too long (limit: {META_VALUE_BYTES_MAX} characters)")
            }
        }
    }
}

impl std::error::Error for MetaError {}
