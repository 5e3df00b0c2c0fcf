//! Defines the limits for ACLs.

use std::time::Duration;

/// Capacity of an agent's cache of resolved tokens. The whole cache is cleared when it is full.
pub const TOKENS_CACHED_MAX: usize = 20_000;

/// Maximum length of a bearer token for login. Tokens in large organizations reach a few thousand
/// bytes.
pub const BEARER_BYTES_MAX: usize = 64 * 1024;

/// Maximum size of the JSON metadata that a login attaches to its token.
pub const LOGIN_META_BYTES_MAX: usize = 4 * 1024;

/// Maximum length of a token's name, and of an auth method's `TokenNameFormat`.
pub const TOKEN_NAME_BYTES_MAX: usize = 4 * 1024;

/// Minimum TTL of a token, as in Consul.
pub const TOKEN_TTL_MIN: Duration = Duration::from_secs(60);

/// Maximum number of missing ACL rules that an agent records, to show operators which rules they
/// must add to their tokens before switching to `default_policy = "deny"`.
pub const MISSING_RULES_MAX: usize = 2_000;

/// Maximum number of missing ACL rules that are recorded for one token under an exact name, such as
/// `key "app/1"`. Further ones are recorded as prefix rules, such as `key_prefix "app/"`.
pub const MISSING_NAMES_MAX: usize = 100;

/// Lifetime of a join token whose request sets none.
pub const JOIN_TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(3_600);

/// Minimum lifetime of a join token.
pub const JOIN_TOKEN_TTL_MIN: Duration = Duration::from_secs(1);

/// Maximum number of service names and prefixes in one join token.
pub const JOIN_TOKEN_SERVICES_MAX: usize = 64;

/// Maximum number of removed tokens that the cluster remembers for restores. The oldest records are
/// dropped first.
pub const REMOVED_TOKENS_MAX: usize = 20_000;
