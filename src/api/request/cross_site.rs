//! Rejects cross-site writes from browsers. Otherwise any website could use a visitor's browser to
//! write to an agent on the visitor's network.
//!
//! A website may write only if the operator lists its origin in the `Access-Control-Allow-Origin`
//! response header (`http_config.response_headers`). CORS preflight requests from such origins are
//! answered too.

use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ALLOW, CONTENT_TYPE, HOST,
    ORIGIN,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method};

use crate::request::principal::TOKEN_HEADER;

/// Returns whether a request is cross-site and the configured response headers do not let its
/// origin write.
pub(crate) fn is_forbidden_cross_site_request(head: &Parts, response_headers: &HeaderMap) -> bool {
    is_cross_site(head)
        && !is_origin_allowed(&head.headers, response_headers)
        && !allows_any_origin_to_write(response_headers)
}

/// Answers a CORS preflight from an allowed origin by permitting all of the path's methods and all
/// requested headers. Configured response headers take precedence.
pub(crate) fn add_preflight_headers(head: &Parts, response: &mut HeaderMap) {
    let is_preflight =
        head.method == Method::OPTIONS && head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    if !is_preflight || !is_origin_allowed(&head.headers, response) {
        return;
    }
    let methods = response.get(ALLOW).cloned();
    let headers = head.headers.get(ACCESS_CONTROL_REQUEST_HEADERS).cloned();
    for (name, value) in
        [(ACCESS_CONTROL_ALLOW_METHODS, methods), (ACCESS_CONTROL_ALLOW_HEADERS, headers)]
    {
        if !response.contains_key(&name)
            && let Some(value) = value
        {
            response.insert(name, value);
        }
    }
}

/// Returns whether a browser sent this request on behalf of another website.
///
/// `Sec-Fetch-Site` decides if it is present, but browsers send it only over HTTPS and to
/// localhost. The fallback compares `Origin` with `Host`, which gives false positives behind a
/// proxy that rewrites `Host`. It is therefore used only for form-like POST requests. For other
/// writes, the browser's CORS preflight already provides the protection.
fn is_cross_site(head: &Parts) -> bool {
    let headers = &head.headers;
    if let Some(site) = headers.get(FETCH_SITE) {
        return site == "cross-site" || site == "same-site";
    }
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let Some(origin) = text(ORIGIN) else { return false };
    if !is_post_without_preflight(head) {
        return false;
    }
    let origin_host = origin.split_once("://").map_or(origin, |(_, origin_host)| origin_host);
    !origin_host.eq_ignore_ascii_case(text(HOST).unwrap_or_default())
}

/// Returns whether this is a POST that a browser sends without a CORS preflight, as it does for an
/// HTML form: it has a form content type or none, and no token header.
fn is_post_without_preflight(head: &Parts) -> bool {
    let content_type =
        head.headers.get(CONTENT_TYPE).map(|value| value.to_str().unwrap_or_default());
    let is_form = content_type.is_none_or(|content_type| {
        let content_type = content_type.to_ascii_lowercase();
        FORM_CONTENT_TYPES.iter().any(|form_type| content_type.starts_with(form_type))
    });
    head.method == Method::POST && is_form && !head.headers.contains_key(TOKEN_HEADER)
}

/// Returns whether `Access-Control-Allow-Origin` lists exactly the request's origin.
fn is_origin_allowed(request: &HeaderMap, response: &HeaderMap) -> bool {
    let mut allowed = response.get_all(ACCESS_CONTROL_ALLOW_ORIGIN).iter();
    request.get(ORIGIN).is_some_and(|origin| allowed.any(|allowed| allowed == origin))
}

/// Returns whether the configured response headers let every website write. That requires both
/// `Access-Control-Allow-Origin: *` and an `Access-Control-Allow-Methods` header.
fn allows_any_origin_to_write(response: &HeaderMap) -> bool {
    response.get(ACCESS_CONTROL_ALLOW_ORIGIN).is_some_and(|allowed| allowed == "*")
        && response.contains_key(ACCESS_CONTROL_ALLOW_METHODS)
}

/// The Fetch Metadata header in which a browser reports whether a request is cross-site.
pub(crate) const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

const FORM_CONTENT_TYPES: [&str; 3] =
    ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"];
