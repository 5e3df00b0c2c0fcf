//! Requests that a browser sends for a page of another website: whoever opens such a page lends it his place in the network.
//!
//! They may not write, unless the operator names the website in the header `Access-Control-Allow-Origin` of answers
//! (`http_config.response_headers`). The browser's preflight request for a website that is named is answered too.

use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ALLOW, CONTENT_TYPE, HOST,
    ORIGIN,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method};

use crate::request::principal::TOKEN_HEADER;

/// Whether a write comes from a page of another website that the headers of answers do not name.
pub(crate) fn is_forbidden(head: &Parts, response_headers: &HeaderMap) -> bool {
    is_cross_site(head)
        && !is_origin_allowed(&head.headers, response_headers)
        && !allows_any_origin_to_write(response_headers)
}

/// Answers a preflight request for a website that is named: the page may use all methods of the path, and the headers that
/// it asks for. What the operator's own headers say of these counts.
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
        if let Some(value) = value.filter(|_| !response.contains_key(&name)) {
            response.insert(name, value);
        }
    }
}

/// Whether a page of another website makes a request. A browser says so itself (`Sec-Fetch-Site`), but only over HTTPS and
/// on its own machine. Elsewhere the two hosts are compared, for what needs no preflight request: a proxy may have changed
/// the agent's host, and all other requests of another website end at the preflight.
fn is_cross_site(head: &Parts) -> bool {
    let headers = &head.headers;
    if let Some(site) = headers.get(FETCH_SITE) {
        return site == "cross-site" || site == "same-site";
    }
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let Some(origin) = text(ORIGIN).filter(|_| is_simple_request(head)) else { return false };
    let origin_host = origin.split_once("://").map_or(origin, |(_, origin_host)| origin_host);
    !origin_host.eq_ignore_ascii_case(text(HOST).unwrap_or_default())
}

/// Whether a form of any website could send a request.
fn is_simple_request(head: &Parts) -> bool {
    let content_type =
        head.headers.get(CONTENT_TYPE).map(|value| value.to_str().unwrap_or_default());
    let is_form = content_type.is_none_or(|content_type| {
        let content_type = content_type.to_ascii_lowercase();
        FORM_CONTENT_TYPES.iter().any(|form_type| content_type.starts_with(form_type))
    });
    head.method == Method::POST && is_form && !head.headers.contains_key(TOKEN_HEADER)
}

/// Whether the headers of answers name exactly the website of a request.
fn is_origin_allowed(request: &HeaderMap, response: &HeaderMap) -> bool {
    let mut allowed = response.get_all(ACCESS_CONTROL_ALLOW_ORIGIN).iter();
    request.get(ORIGIN).is_some_and(|origin| allowed.any(|allowed| allowed == origin))
}

/// `*` lets all websites read. They may write where the operator also says with which methods.
fn allows_any_origin_to_write(response: &HeaderMap) -> bool {
    response.get(ACCESS_CONTROL_ALLOW_ORIGIN).is_some_and(|allowed| allowed == "*")
        && response.contains_key(ACCESS_CONTROL_ALLOW_METHODS)
}

/// Where a browser says whose page makes a request (Fetch Metadata).
pub(crate) const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The types of content that HTML forms send.
const FORM_CONTENT_TYPES: [&str; 3] =
    ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"];
