//! Recognizes the flags and `-hcl` fragments that other local users must not see.
//!
//! A false positive only hides a harmless value, so these tests are generous.

use std::sync::Arc;

use lictor_base::util::redact::redact;

use crate::outline::is_secret_key;
use crate::security::exposure::SECRET_KEYS;
use crate::syntax::hcl::parse_hcl;
use crate::syntax::value::{ConfigValue, ValueKind};

/// Returns whether a flag that sets `key` to `value` contains a secret.
#[must_use]
pub fn is_secret_setting(key: &str, value: &str) -> bool {
    !value.is_empty() && (SECRET_KEYS.contains(&key) || has_credentials(value))
}

/// Returns whether the value of an `-hcl` flag may contain a secret.
#[must_use]
pub fn is_secret_fragment(fragment: &str) -> bool {
    // An agent with an invalid fragment exits at once.
    parse_hcl(&Arc::from("-hcl"), fragment).is_ok_and(|document| has_secret(&document, false))
}

fn has_secret(value: &ConfigValue, is_under_secret_key: bool) -> bool {
    match &value.kind {
        ValueKind::Object(fields) => fields.iter().any(|field| {
            has_secret(&field.value, is_under_secret_key || is_secret_key(&field.key))
        }),
        ValueKind::List(items) | ValueKind::Blocks(items) => {
            items.iter().any(|item| has_secret(item, is_under_secret_key))
        }
        ValueKind::Text(text) => is_under_secret_key || has_credentials(text),
        ValueKind::Number(_) => is_under_secret_key,
        ValueKind::Null | ValueKind::Bool(_) => false,
    }
}

fn has_credentials(text: &str) -> bool {
    redact(text) != text
}
