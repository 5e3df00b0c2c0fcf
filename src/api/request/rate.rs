//! Enforces `limits.request_limits` on the API requests that a server handles, including those that
//! client agents forward. The leader also counts the writes that other servers forward.
//!
//! DNS and the agents' own writes are exempt, so a flood cannot keep a failed instance in DNS.

use std::net::IpAddr;

use axum::http::Method;
use lictor_base::model::config::request_rates::{RateLimitMode, RequestRate, RequestRates};
use lictor_base::supervise::{LogThrottle, Throttle};
use lictor_state::cluster::ProposeError;

use crate::Api;
use crate::error::ApiError;
use crate::router::Route;

/// The allowances that all clients of one server share.
#[derive(Debug)]
pub struct RequestLimiter {
    mode: RateLimitMode,
    reads: Option<Throttle>,
    writes: Option<Throttle>,
    warnings: LogThrottle,
}

impl RequestLimiter {
    /// Returns `None` if the limits are disabled.
    #[must_use]
    pub fn new(rates: RequestRates) -> Option<Self> {
        let throttle = |rate: RequestRate| Throttle::new(rate.to_bucket());
        (rates.mode != RateLimitMode::Disabled).then(|| Self {
            mode: rates.mode,
            reads: rates.read.map(throttle),
            writes: rates.write.map(throttle),
            warnings: LogThrottle::default(),
        })
    }

    /// Counts a write that another server has forwarded, and returns whether to accept it.
    pub fn admit_forwarded_write(&self) -> bool {
        self.admit(RequestKind::Write, "forwarded", None)
    }

    fn admit(&self, kind: RequestKind, route: &'static str, client: Option<IpAddr>) -> bool {
        let (throttle, limit_type, setting) = match kind {
            RequestKind::Read => (&self.reads, "global/read", "read_rate"),
            RequestKind::Write => (&self.writes, "global/write", "write_rate"),
        };
        if throttle.as_ref().is_none_or(Throttle::try_take) {
            return true;
        }
        let mode = self.mode.as_str();
        let labels = [("limit_type", limit_type), ("op", route), ("mode", mode)];
        metrics::counter!("consul.rpc.rate_limit.exceeded", &labels).increment(1);
        if self.warnings.should_log() {
            let client = client.map(tracing::field::display);
            tracing::warn!(
                client,
                route,
                mode,
                "requests exceed `limits.request_limits.{setting}`"
            );
        }
        self.mode != RateLimitMode::Enforcing
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Read,
    Write,
}

/// How the requests of a route count toward the rates. A relayed request has it as an extension.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RateClass {
    #[default]
    ByMethod,
    /// Only the body shows whether a request writes, so the handler counts it.
    ByHandler,
    /// An operator needs the route to inspect and repair an overloaded cluster.
    Exempt,
}

/// Counts a request against the rate for its method, unless its route is exempt.
///
/// # Errors
/// See [`check_request_rate`].
pub(crate) fn check_route_rate(
    api: &Api,
    route: &Route,
    method: &Method,
    client: IpAddr,
) -> Result<(), ApiError> {
    if api.services.rules.load().limiter.is_none()
        || route.is_served_by_every_agent()
        || route.methods.rate != RateClass::ByMethod
    {
        return Ok(());
    }
    check_request_rate(api, route.methods.request_kind(method), route.path, client)
}

/// Counts a request against its rate.
///
/// # Errors
/// If the rate is exceeded and enforced, returns the status and message that Consul's clients match.
pub(crate) fn check_request_rate(
    api: &Api,
    kind: RequestKind,
    route: &'static str,
    client: IpAddr,
) -> Result<(), ApiError> {
    let rules = api.services.rules.load();
    if rules.limiter.as_ref().is_none_or(|limiter| limiter.admit(kind, route, Some(client))) {
        Ok(())
    } else if kind == RequestKind::Write && api.services.proposer.cluster_status().is_leader {
        Err(ProposeError::RateLimited.into())
    } else {
        Err(ApiError::TooManyRequests(RETRY_ELSEWHERE))
    }
}

const RETRY_ELSEWHERE: &str = "rate limit exceeded, try again later or against a different server";
