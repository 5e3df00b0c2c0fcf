//! Request head → who makes the request, by the secret that it shows.

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, header};
use lictor_base::model::principal::Principal;

use crate::request::params::QueryParams;

/// Whether a request shows a secret.
pub(crate) fn has_token(head: &Parts) -> bool {
    principal_from_head(head) != Principal::Anonymous
}

/// Who makes a request.
pub(crate) fn principal_from_head(head: &Parts) -> Principal {
    let params = QueryParams::parse(head.uri.query().unwrap_or_default()).unwrap_or_default();
    principal_from_params(&params, &head.headers)
}

pub(crate) fn principal_from_params(params: &QueryParams, headers: &HeaderMap) -> Principal {
    Principal::from_secret(find_secret(params, headers))
}

/// The secret that a request shows: a parameter, else a header of Consul's, else a bearer's (RFC 6750 §2.1).
fn find_secret<'a>(params: &'a QueryParams, headers: &'a HeaderMap) -> Option<&'a str> {
    let header = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let bearer = || {
        let (scheme, secret) = header(header::AUTHORIZATION)?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| secret.trim())
    };
    let is_set = |secret: &&str| !secret.is_empty();
    let token = params.non_empty("token").or_else(|| header(TOKEN_HEADER).filter(is_set));
    token.or_else(|| bearer().filter(is_set))
}

/// Whether an endpoint answers whatever token is shown.
pub(crate) fn is_token_exempt(path: &str) -> bool {
    TOKEN_EXEMPT_PATHS.contains(&path)
}

/// Where clients of Consul put a secret.
pub(crate) const TOKEN_HEADER: HeaderName = HeaderName::from_static("x-consul-token");

/// Endpoints that Consul answers whatever token is shown. Programs ask some of them whether an agent works.
const TOKEN_EXEMPT_PATHS: [&str; 7] = [
    // Who has lost the first token may show one that is gone.
    "/v1/acl/bootstrap",
    // Nor does a new login need what an old one gave.
    "/v1/acl/login",
    "/v1/status/leader",
    "/v1/status/peers",
    "/v1/catalog/datacenters",
    "/v1/coordinate/datacenters",
    "/v1/acl/replication",
];
