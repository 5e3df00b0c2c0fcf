//! Parses a request's `Cache-Control` header, which limits the age of a `?cached` response.
//!
//! At a server, `?cached` reads the local catalog, whose age is the time since the last contact
//! with the leader. `HIT` means that it was fresh enough, and `MISS` that the leader was consulted.
//! A client agent applies the same limits to the entries of `relay::cache`.

use std::time::Duration;

use axum::http::HeaderValue;

/// The client's limits on the age of a cached response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CacheControl {
    /// The `max-age` directive; `None` allows any age. Zero means that the leader must always be
    /// consulted. `must-revalidate` also sets this to zero.
    pub age_max: Option<Duration>,
    /// The `stale-if-error` directive: how much older than `max-age` a response may be if the
    /// leader is unreachable.
    pub stale_if_error: Duration,
}

/// Whether a `?cached` read was served without consulting the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CacheStatus {
    Miss,
    /// Served from local state.
    Hit {
        /// Time since the last leader contact.
        age: Duration,
    },
}

impl CacheControl {
    /// Parses the header, ignoring directives that are unrelated to age. Returns `None` if a number
    /// is invalid.
    pub(crate) fn parse(header: Option<&HeaderValue>) -> Option<Self> {
        let mut parsed = Self::default();
        let Some(header) = header else { return Some(parsed) };
        let text = header.to_str().ok()?.to_ascii_lowercase();
        for directive in text.split(',') {
            let (name, value) = directive.split_once('=').unwrap_or((directive, ""));
            match (name.trim(), value.trim()) {
                ("must-revalidate", _) => parsed.age_max = Some(Duration::ZERO),
                ("max-age" | "stale-if-error", "") => {}
                ("max-age", value) => {
                    let age = parse_seconds(value)?;
                    parsed.age_max = Some(parsed.age_max.map_or(age, |before| before.min(age)));
                }
                ("stale-if-error", value) => parsed.stale_if_error = parse_seconds(value)?,
                _ => {}
            }
        }
        Some(parsed)
    }

    /// Returns `None` if any age is allowed.
    pub(crate) fn to_header(self) -> Option<HeaderValue> {
        let age = self.age_max?.as_secs();
        let extension = self.stale_if_error.as_secs();
        format!("max-age={age}, stale-if-error={extension}").parse().ok()
    }

    /// Returns whether a response of this age can be served without consulting the leader.
    pub(crate) fn allows_age(&self, age: Duration) -> bool {
        // A maximum age of zero always revalidates, even on the leader itself.
        self.age_max.is_none_or(|age_max| !age_max.is_zero() && age <= age_max)
    }

    /// Returns whether a response of this age can be served if the leader is unreachable.
    pub(crate) fn allows_age_if_leader_unreachable(&self, age: Duration) -> bool {
        let age_max = self.age_max.unwrap_or(Duration::MAX);
        !self.stale_if_error.is_zero() && age <= age_max.saturating_add(self.stale_if_error)
    }
}

/// Parses whole seconds. Negative values, which Consul accepts, are treated as zero.
fn parse_seconds(text: &str) -> Option<Duration> {
    let seconds: i64 = text.parse().ok()?;
    Some(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}

#[cfg(test)]
mod tests;
