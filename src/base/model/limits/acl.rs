//! Access control.

use std::time::Duration;

/// Secrets whose rights an agent remembers. Beyond that it forgets all, and works them out again.
pub const TOKENS_CACHED_MAX: usize = 20_000;

/// Longest bearer token that somebody may log in with, in bytes. Those of large companies have a few thousand.
pub const BEARER_BYTES_MAX: usize = 64 * 1024;

/// Longest remarks that a login may leave with its token, in bytes, as JSON.
pub const LOGIN_META_BYTES_MAX: usize = 4 * 1024;

/// The shortest time for which a token may be made; Consul's.
pub const TOKEN_TTL_MIN: Duration = Duration::from_secs(60);

/// The longest time for which a token may be made that is not to last for ever; Consul's.
pub const TOKEN_TTL_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Missing rules that an agent remembers.
pub const MISSING_RULES_MAX: usize = 2_000;

/// Missing rules of one token that name one thing each; further names are noted as prefixes.
pub const MISSING_NAMES_MAX: usize = 100;
