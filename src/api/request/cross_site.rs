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

use crate::request::principal::TOKEN;

/// Whether a write comes from a page of another website that the headers of answers do not name.
pub(crate) fn is_forbidden(head: &Parts, answer_headers: &HeaderMap) -> bool {
    is_cross_site(head)
        && !is_named(&head.headers, answer_headers)
        && !lets_all_write(answer_headers)
}

/// Answers a preflight request for a website that is named: the page may use all methods of the path, and the headers that
/// it asks for. What the operator's own headers say of these counts.
pub(crate) fn answer_preflight(head: &Parts, answer: &mut HeaderMap) {
    let is_preflight =
        head.method == Method::OPTIONS && head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    if !is_preflight || !is_named(&head.headers, answer) {
        return;
    }
    let methods = answer.get(ALLOW).cloned();
    let headers = head.headers.get(ACCESS_CONTROL_REQUEST_HEADERS).cloned();
    for (name, value) in
        [(ACCESS_CONTROL_ALLOW_METHODS, methods), (ACCESS_CONTROL_ALLOW_HEADERS, headers)]
    {
        if let Some(value) = value.filter(|_| !answer.contains_key(&name)) {
            answer.insert(name, value);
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
    let Some(origin) = text(ORIGIN).filter(|_| needs_no_preflight(head)) else { return false };
    let website = origin.split_once("://").map_or(origin, |(_, website)| website);
    !website.eq_ignore_ascii_case(text(HOST).unwrap_or_default())
}

/// Whether a form of any website could send a request.
fn needs_no_preflight(head: &Parts) -> bool {
    let content = head.headers.get(CONTENT_TYPE).map(|value| value.to_str().unwrap_or_default());
    let is_of_form = content.is_none_or(|content| {
        let content = content.to_ascii_lowercase();
        OF_FORMS.iter().any(|of_form| content.starts_with(of_form))
    });
    head.method == Method::POST && is_of_form && !head.headers.contains_key(TOKEN)
}

/// Whether the headers of answers name exactly the website of a request.
fn is_named(request: &HeaderMap, answer: &HeaderMap) -> bool {
    let mut named = answer.get_all(ACCESS_CONTROL_ALLOW_ORIGIN).iter();
    request.get(ORIGIN).is_some_and(|origin| named.any(|named| named == origin))
}

/// `*` lets all websites read. They may write where the operator also says with which methods.
fn lets_all_write(answer: &HeaderMap) -> bool {
    answer.get(ACCESS_CONTROL_ALLOW_ORIGIN).is_some_and(|named| named == "*")
        && answer.contains_key(ACCESS_CONTROL_ALLOW_METHODS)
}

/// Where a browser says whose page makes a request (Fetch Metadata).
pub(crate) const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The types of content that HTML forms send.
const OF_FORMS: [&str; 3] =
    ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"];
