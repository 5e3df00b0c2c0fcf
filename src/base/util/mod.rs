//! Provides small utilities that know nothing of service discovery, and do no I/O.

pub mod backoff;
pub mod base64;
pub mod config_error;
pub mod error_chain;
pub mod go_escape;
pub mod list;
pub mod pattern;
pub mod rate;
pub mod redact;
pub mod secret_name;
pub mod synonyms;
pub mod terminal;
pub mod text;

/// For `skip_serializing_if`.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
