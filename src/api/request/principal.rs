//! Identifies the caller by the token secret in a request head.

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, header};
use lictor_base::model::principal::Principal;

use crate::request::params::QueryParams;

pub(crate) fn has_token(head: &Parts) -> bool {
    principal_from_head(head) != Principal::Anonymous
}

pub(crate) fn principal_from_head(head: &Parts) -> Principal {
    let params = QueryParams::parse(head.uri.query().unwrap_or_default()).unwrap_or_default();
    principal_from_params(&params, &head.headers)
}

pub(crate) fn principal_from_params(params: &QueryParams, headers: &HeaderMap) -> Principal {
    Principal::from_secret(find_token_secret(params, headers))
}

/// Returns the token secret from `?token`, `X-Consul-Token` or `Authorization: Bearer` (RFC 6750 §2.1),
/// in that order of precedence.
fn find_token_secret<'a>(params: &'a QueryParams, headers: &'a HeaderMap) -> Option<&'a str> {
    let header = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let bearer = || {
        let (scheme, secret) = header(header::AUTHORIZATION)?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| secret.trim())
    };
    let is_set = |secret: &&str| !secret.is_empty();
    let token = params.non_empty_value("token").or_else(|| header(TOKEN_HEADER).filter(is_set));
    token.or_else(|| bearer().filter(is_set))
}

/// Returns whether an endpoint responds even if the token is invalid.
pub(crate) fn path_ignores_invalid_token(path: &str) -> bool {
    TOKEN_EXEMPT_PATHS.contains(&path)
}

pub(crate) const TOKEN_HEADER: HeaderName = HeaderName::from_static("x-consul-token");

/// Endpoints that Consul serves regardless of the token. Some are used as agent liveness checks.
const TOKEN_EXEMPT_PATHS: [&str; 8] = [
    // A unit that reloads the agent may have an outdated token.
    "/v1/agent/reload-count",
    // After the management token is lost, ACLs are bootstrapped again. The operator's client may
    // then still send a token that no longer exists.
    "/v1/acl/bootstrap",
    // A client that logs in again may still send the expired token from its previous login.
    "/v1/acl/login",
    "/v1/status/leader",
    "/v1/status/peers",
    "/v1/catalog/datacenters",
    "/v1/coordinate/datacenters",
    "/v1/acl/replication",
];
