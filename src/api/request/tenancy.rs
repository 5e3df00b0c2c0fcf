//! Refuses requests for a namespace or a partition of Consul Enterprise.
//!
//! lictor has only the default ones. If it ignored the name, a request for `staging` would read or
//! delete the data that all other clients use.

use axum::http::request::Parts;
use axum::http::{HeaderName, Method};
use lictor_base::model::http::is_default_tenant;

use crate::error::ApiError;
use crate::request::params::QueryParams;

pub(crate) fn require_default_tenant(head: &Parts) -> Result<(), ApiError> {
    // Few requests have such a parameter, so avoid parsing the query string of the others twice.
    let query = head.uri.query().filter(|it| it.contains("ns=") || it.contains("partition="));
    let params = query.and_then(|query| QueryParams::parse(query).ok()).unwrap_or_default();
    // A read of all namespaces returns the default one.
    let is_valid =
        |name: &str| is_default_tenant(name) || (name == "*" && head.method == Method::GET);
    for (param, header, feature) in &TENANT_SELECTORS {
        if !params.all_values(param).all(is_valid) {
            return Err(enterprise_error("query parameter", param, feature));
        }
        if head.headers.get(header).is_some_and(|it| !it.to_str().is_ok_and(is_valid)) {
            return Err(enterprise_error("header", header.as_str(), feature));
        }
    }
    Ok(())
}

/// Builds Consul's error for a feature that its community edition lacks.
pub(crate) fn enterprise_error(place: &str, name: &str, feature: &str) -> ApiError {
    ApiError::Invalid(format!(
        "Invalid {place}: {name:?} - {feature} are a Consul Enterprise feature; only `default` exists"
    ))
}

/// The query parameter, the header and the name of each kind of tenant.
static TENANT_SELECTORS: [(&str, HeaderName, &str); 2] = [
    ("ns", HeaderName::from_static("x-consul-namespace"), "Namespaces"),
    ("partition", HeaderName::from_static("x-consul-partition"), "Partitions"),
];
