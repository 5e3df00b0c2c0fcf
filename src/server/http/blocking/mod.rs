//! Recognizes blocking queries by their query parameters.

use axum::http::{Method, Request, Uri};
use percent_encoding::percent_decode_str;

/// Whether a request may be a blocking query. Whether it is one, its endpoint knows.
pub(super) fn may_block<B>(request: &Request<B>) -> bool {
    let query = request.uri().query().unwrap_or_default();
    request.method() == Method::GET && query.split('&').any(is_blocking_param)
}

/// The address of a blocking query without what has it wait; nothing for one that does not wait.
pub(in crate::server) fn strip_blocking_params(uri: &Uri) -> Option<Uri> {
    let (blocking, others): (Vec<_>, Vec<_>) =
        uri.query()?.split('&').partition(|p| is_blocking_param(p));
    let address = format!("{}?{}", uri.path(), others.join("&"));
    Uri::try_from(address).ok().filter(|_| !blocking.is_empty())
}

fn is_blocking_param(parameter: &str) -> bool {
    let parameter = percent_decode_str(parameter).decode_utf8_lossy();
    BLOCKING_PARAMS.iter().any(|name| parameter.starts_with(name))
}

/// Parameters of blocking queries.
const BLOCKING_PARAMS: [&str; 2] = ["index=", "hash="];

#[cfg(test)]
mod tests;
