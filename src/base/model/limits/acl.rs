//! Defines the limits for ACLs.

use std::time::Duration;

/// Capacity of an agent's cache of resolved tokens. The whole cache is cleared when it is full.
pub const TOKENS_CACHED_MAX: usize = 20_000;

/// Maximum length of a bearer token for login. Tokens in large organizations reach a few thousand
/// bytes.
pub const BEARER_BYTES_MAX: usize = 64 * 1024;

/// Maximum size of the JSON metadata that a login attaches to its token.
pub const LOGIN_META_BYTES_MAX: usize = 4 * 1024;

/// Minimum TTL of a token, as in Consul.
pub const TOKEN_TTL_MIN: Duration = Duration::from_secs(60);

/// Maximum TTL of an expiring token, as in Consul.
pub const TOKEN_TTL_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Maximum number of missing ACL rules that an agent records. A rule is missing if a token would
/// need it under `default_policy = "deny"`.
pub const MISSING_RULES_MAX: usize = 2_000;

/// Number of missing ACL rules recorded per token with an exact resource name. Further names are
/// generalized to prefix rules.
pub const MISSING_NAMES_MAX: usize = 100;
