//! Handles unknown paths with a 404, or with a redirect to the same path without double slashes.

use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use lictor_base::model::marker::UNKNOWN_PATH_MESSAGE;

use crate::error::ApiError;
use crate::request::unread_body;

/// Responds with 404, unless the path is an API path with repeated slashes: `//v1//status/…` is
/// redirected to `/v1/status/…`, as in Consul. Clients send such paths if their base URL ends in a
/// slash. Methods other than GET get a 308, so that the client does not switch to GET.
pub(crate) async fn handle_unknown_path(request: Request) -> Response {
    let path = request.uri().path();
    let collapsed = collapse_slashes(path);
    if collapsed == path || collapsed.split('/').nth(1) != Some("v1") {
        let error = ApiError::NotFound(UNKNOWN_PATH_MESSAGE.to_owned());
        return drain_body_and_respond(request, error.into_response()).await;
    }
    let is_read = request.method() == Method::GET;
    let status =
        if is_read { StatusCode::MOVED_PERMANENTLY } else { StatusCode::PERMANENT_REDIRECT };
    redirect_keeping_query(request, status, collapsed).await
}

/// Redirects to `path`, preserving the query string.
pub(crate) async fn redirect_keeping_query(
    request: Request,
    status: StatusCode,
    path: String,
) -> Response {
    let query = request.uri().query().map_or_default(|query| format!("?{query}"));
    let location = [(header::LOCATION, path + &query)];
    drain_body_and_respond(request, (status, location).into_response()).await
}

async fn drain_body_and_respond(request: Request, mut response: Response) -> Response {
    let (head, body) = request.into_parts();
    let (body, unread) = unread_body::wrap_body_for_draining(&head.headers, body);
    drop(body);
    if let Some(unread) = unread {
        unread_body::drain_unread_body(unread, &mut response).await;
    }
    response
}

/// Collapses repeated slashes, except inside a KV key.
pub(crate) fn collapse_slashes(path: &str) -> String {
    let mut collapsed = String::with_capacity(path.len());
    let mut rest = path;
    while let Some((segment, tail)) = rest.split_once('/') {
        collapsed.push_str(segment);
        collapsed.push('/');
        if collapsed == "/v1/kv/" {
            return collapsed + tail;
        }
        rest = tail.trim_start_matches('/');
    }
    collapsed + rest
}
