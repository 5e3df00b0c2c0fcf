//! Defines the parts of HTTP responses that both the API and the CLI must know.

/// The response header that explains why an agent has no server or no leader. The explanation is
/// not in the body, because clients compare the body with Consul's.
pub const HINT_HEADER: &str = "x-lictor-hint";
