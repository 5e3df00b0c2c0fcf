//! Unknown path → 404, or a redirect to the same path without double slashes.

use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};

use crate::request::leftover;

/// Sends `//v1//status/…` to `/v1/status/…`: clients put a path behind an address that ends in a slash, and Consul lets
/// them. A write keeps its method by it.
pub(crate) async fn not_found(request: Request) -> Response {
    let path = request.uri().path();
    let single = single_slashes(path);
    if single == path || single.split('/').nth(1) != Some("v1") {
        return answer(request, StatusCode::NOT_FOUND.into_response()).await;
    }
    let is_read = request.method() == Method::GET;
    let status =
        if is_read { StatusCode::MOVED_PERMANENTLY } else { StatusCode::PERMANENT_REDIRECT };
    redirect(request, status, single).await
}

/// Sends a request to another path.
pub(crate) async fn redirect(request: Request, status: StatusCode, path: String) -> Response {
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let location = [(header::LOCATION, path + &query)];
    answer(request, (status, location).into_response()).await
}

async fn answer(request: Request, mut response: Response) -> Response {
    let (head, body) = request.into_parts();
    let (body, leftover) = leftover::lend(&head.headers, body);
    drop(body);
    if let Some(leftover) = leftover {
        leftover::drain(leftover, &mut response).await;
    }
    response
}

/// A path without slashes that follow another one, but for those in a key.
pub(crate) fn single_slashes(path: &str) -> String {
    let mut single = String::with_capacity(path.len());
    let mut rest = path;
    while let Some((piece, behind)) = rest.split_once('/') {
        single.push_str(piece);
        single.push('/');
        if single == "/v1/kv/" {
            return single + behind;
        }
        rest = behind.trim_start_matches('/');
    }
    single + rest
}
