//! Recognizes blocking queries by their query parameters.

use axum::http::{Method, Request, Uri};
use percent_encoding::percent_decode_str;

/// Returns whether a request has the query parameters of a Consul blocking query. Whether it really
/// blocks depends on the endpoint.
pub(super) fn may_block<B>(request: &Request<B>) -> bool {
    let query = request.uri().query().unwrap_or_default();
    request.method() == Method::GET && query.split('&').any(is_blocking_param)
}

/// Returns `uri` without its blocking parameters, or `None` if it has none.
pub(crate) fn strip_blocking_params(uri: &Uri) -> Option<Uri> {
    let (blocking, others): (Vec<_>, Vec<_>) =
        uri.query()?.split('&').partition(|p| is_blocking_param(p));
    let address = format!("{}?{}", uri.path(), others.join("&"));
    if blocking.is_empty() { None } else { Uri::try_from(address).ok() }
}

fn is_blocking_param(parameter: &str) -> bool {
    let parameter = percent_decode_str(parameter).decode_utf8_lossy();
    // The first request of a watch has no index yet, and returns at once.
    !matches!(&*parameter, "index=" | "index=0" | "hash=")
        && BLOCKING_PARAMS.iter().any(|name| parameter.starts_with(name))
}

const BLOCKING_PARAMS: [&str; 2] = ["index=", "hash="];

#[cfg(test)]
mod tests;
