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
