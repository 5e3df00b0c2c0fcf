//! Compresses responses with gzip if the client accepts it (RFC 9110 §12.5.3, RFC 1952).
//!
//! As in Consul, buffered responses are compressed however small they are. So are lists that are
//! chunked because of their size. Other streams are never compressed, because each message must
//! reach the client immediately.

use std::io::Write as _;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody as _, to_bytes};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{StreamExt as _, stream};

use crate::response::chunked::ChunkedList;

/// Returns whether `Accept-Encoding` lists `gzip` or `*` with a non-zero weight.
pub(crate) fn client_accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter();
    let lists = values.filter_map(|value| value.to_str().ok());
    let mut rest = None;
    for item in lists.flat_map(|text| text.split(',')) {
        let (coding, weight) = item.split_once(';').unwrap_or((item, ""));
        let weight = weight.trim().strip_prefix("q=").map(str::trim);
        let is_wanted = weight.is_none_or(|weight| weight.parse().is_ok_and(|q: f32| 0.0 < q));
        match coding.trim() {
            coding if coding.eq_ignore_ascii_case("gzip") => return is_wanted,
            "*" => rest = Some(is_wanted),
            _ => {}
        }
    }
    rest.unwrap_or(false)
}

/// Compresses a non-empty buffered response or a `ChunkedList`, and returns any other response
/// unchanged.
pub(crate) async fn compress_response(response: Response) -> Response {
    if response.extensions().get::<ChunkedList>().is_some() {
        return compress_streamed_response(response);
    }
    let is_complete = response.body().size_hint().exact().is_some_and(|bytes| 0 < bytes);
    if !is_complete || response.headers().contains_key(header::CONTENT_ENCODING) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    // The body is already in memory, so no size limit is needed.
    let Ok(plain) = to_bytes(body, usize::MAX).await else {
        return response_with_empty_body(parts);
    };
    let compressed = if plain.len() < INLINE_COMPRESSION_BYTES_MAX {
        compress_bytes(&plain)
    } else {
        // Compress large bodies on a blocking thread, so that other requests are not delayed.
        let plain = plain.clone();
        tokio::task::spawn_blocking(move || compress_bytes(&plain)).await.unwrap_or(None)
    };
    let Some(compressed) = compressed else {
        return Response::from_parts(parts, Body::from(plain));
    };
    set_gzip_headers(&mut parts.headers);
    Response::from_parts(parts, Body::from(compressed))
}

pub(super) fn set_gzip_headers(headers: &mut HeaderMap) {
    headers.remove(header::CONTENT_LENGTH);
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// Compresses a streamed body lazily, one chunk at a time.
fn compress_streamed_response(response: Response) -> Response {
    let (mut parts, body) = response.into_parts();
    set_gzip_headers(&mut parts.headers);
    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let compressed =
        stream::try_unfold(Some((body.into_data_stream(), encoder)), compress_next_chunk);
    Response::from_parts(parts, Body::from_stream(compressed))
}

/// The remaining input and the encoder; `None` after the last chunk.
type GzipState = Option<(BodyDataStream, GzEncoder<Vec<u8>>)>;

async fn compress_next_chunk(rest: GzipState) -> Result<Option<(Bytes, GzipState)>, axum::Error> {
    let Some((mut plain, mut encoder)) = rest else { return Ok(None) };
    while let Some(chunk) = plain.next().await {
        encoder.write_all(&chunk?).map_err(axum::Error::new)?;
        let compressed = std::mem::take(encoder.get_mut());
        if !compressed.is_empty() {
            return Ok(Some((Bytes::from(compressed), Some((plain, encoder)))));
        }
    }
    let compressed = encoder.finish().map_err(axum::Error::new)?;
    Ok(Some((Bytes::from(compressed), None)))
}

/// Builds the fallback response for a body that could not be read.
fn response_with_empty_body(parts: axum::http::response::Parts) -> Response {
    Response::from_parts(parts, Body::empty())
}

pub(super) fn compress_bytes(plain: &[u8]) -> Option<Vec<u8>> {
    let buffer = Vec::with_capacity(plain.len() / 4 + 32);
    let mut encoder = GzEncoder::new(buffer, Compression::fast());
    encoder.write_all(plain).ok()?;
    encoder.finish().ok()
}

/// Smaller responses are compressed on the async thread, which takes a fraction of a millisecond.
const INLINE_COMPRESSION_BYTES_MAX: usize = 64 * 1024;

#[cfg(test)]
mod tests;
