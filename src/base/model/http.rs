//! Defines the parts of HTTP responses that both the API and the CLI must know.

/// The response header that explains why an agent has no server or no leader. The explanation is
/// not in the body, because clients compare the body with Consul's.
pub const HINT_HEADER: &str = "x-lictor-hint";

/// Marks a list of keys whose token may not read the whole prefix. It depends only on the token's
/// rules, and so reveals nothing about the keys that exist.
pub const PREFIX_DENIED_HEADER: &str = "x-lictor-prefix-denied";

/// The value of [`PREFIX_DENIED_HEADER`] if the token may read no key with the prefix. Otherwise the
/// value is `true`.
pub const WHOLE_PREFIX_DENIED: &str = "all";

/// The message for a response with [`PREFIX_DENIED_HEADER`].
pub const PREFIX_DENIED_MESSAGE: &str =
    "the token may not read all keys with this prefix, so some may be missing";

/// Consul's response header for a list from which ACLs have removed items.
pub const FILTERED_HEADER: &str = "x-consul-results-filtered-by-acls";

/// The error of a watch whose token may read no key with its prefix.
pub const LIST_DENIED_MESSAGE: &str =
    "Permission denied: the token may not read the keys with this prefix";

/// Returns whether the name of a namespace or partition of Consul Enterprise selects the only one
/// that lictor has.
#[must_use]
pub fn is_default_tenant(name: &str) -> bool {
    name.is_empty() || name.eq_ignore_ascii_case("default")
}
