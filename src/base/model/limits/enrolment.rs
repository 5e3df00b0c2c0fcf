//! Defines the limits for join tokens and the cluster CA's certificates.

use std::time::Duration;

/// Maximum number of stored join tokens, including expired and revoked ones.
pub const JOIN_TOKENS_MAX: usize = 10_000;

/// How long a join token is stored after it expires, so that a late machine gets a precise error.
pub const JOIN_TOKEN_RETENTION: Duration = Duration::from_hours(7 * 24);

/// Minimum of the `certificate_ttl` setting.
pub const CERTIFICATE_TTL_MIN: Duration = Duration::from_secs(10);

/// Default of the `certificate_ttl` setting.
pub const CERTIFICATE_TTL_DEFAULT: Duration = Duration::from_hours(72);

/// Maximum of the `certificate_ttl` setting. A removed machine's key stays revoked for at least
/// this long, so that all of its certificates expire first.
pub const CERTIFICATE_TTL_MAX: Duration = Duration::from_hours(720);
