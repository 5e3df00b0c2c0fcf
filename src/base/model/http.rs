//! Defines the parts of HTTP responses that both the API and the CLI must know.

/// The response header that explains why an agent has no server or no leader. The explanation is
/// not in the body, because clients compare the body with Consul's.
pub const HINT_HEADER: &str = "x-lictor-hint";

/// Marks a list of keys whose token may not read the whole prefix. It depends only on the token's
/// rules, and so reveals nothing about the keys that exist.
pub const PREFIX_DENIED_HEADER: &str = "x-lictor-prefix-denied";

/// The message for a response with [`PREFIX_DENIED_HEADER`].
pub const PREFIX_DENIED_MESSAGE: &str =
    "the token may not read all keys with this prefix, so some may be missing";

/// Consul's response header for a list from which ACLs have removed items. Only a caller with a
/// token receives it.
pub const FILTERED_HEADER: &str = "x-consul-results-filtered-by-acls";

/// The effect of ACLs on a list of keys, as the headers of the response report it.
#[derive(Clone, Copy, Debug)]
pub struct AclMarks {
    /// See [`PREFIX_DENIED_HEADER`].
    pub is_prefix_denied: bool,
    /// See [`FILTERED_HEADER`].
    pub is_filtered: bool,
    /// Whether the request had a token.
    pub has_token: bool,
}

impl AclMarks {
    /// Returns whether keys may exist although the list is empty.
    #[must_use]
    pub fn may_hide_keys(self) -> bool {
        self.is_filtered || (self.is_prefix_denied && !self.has_token)
    }
}

/// The error of a watch whose list of keys is empty only because of ACLs.
pub const LIST_DENIED_MESSAGE: &str =
    "Permission denied: the token may not read the keys with this prefix";

/// Returns whether the name of a namespace or partition of Consul Enterprise selects the only one
/// that lictor has.
#[must_use]
pub fn is_default_tenant(name: &str) -> bool {
    name.is_empty() || name.eq_ignore_ascii_case("default")
}
