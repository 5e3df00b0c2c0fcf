//! Response → the same compressed, where the client asks for it (RFC 9110 §12.5.3, RFC 1952).
//!
//! Answers that are whole are compressed, however small, as Consul does it, and so are those that come in pieces for
//! their length; other streams never are: what is said has to arrive.

use std::io::Write as _;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody as _, to_bytes};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{StreamExt as _, stream};

use crate::response::chunked::ChunkedList;

/// Whether a client takes gzip: it names it, or all codings, and not with a weight of nothing.
pub(crate) fn is_accepted(headers: &HeaderMap) -> bool {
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

/// Compresses an answer that is whole and not empty, or comes in pieces for its length.
pub(crate) async fn compress(response: Response) -> Response {
    if response.extensions().get::<ChunkedList>().is_some() {
        return compress_chunked(response);
    }
    let is_complete = response.body().size_hint().exact().is_some_and(|bytes| 0 < bytes);
    if !is_complete || response.headers().contains_key(header::CONTENT_ENCODING) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    // It is in memory already, so its size needs no limit.
    let Ok(plain) = to_bytes(body, usize::MAX).await else { return without_body(parts) };
    let compressed = if plain.len() < INLINE_COMPRESSION_BYTES_MAX {
        compress_bytes(&plain)
    } else {
        // Others' requests must not wait for it.
        let plain = plain.clone();
        tokio::task::spawn_blocking(move || compress_bytes(&plain)).await.unwrap_or(None)
    };
    let Some(compressed) = compressed else {
        return Response::from_parts(parts, Body::from(plain));
    };
    set_gzip_headers(&mut parts.headers);
    Response::from_parts(parts, Body::from(compressed))
}

fn set_gzip_headers(headers: &mut HeaderMap) {
    headers.remove(header::CONTENT_LENGTH);
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// Compresses each piece when it is asked for.
fn compress_chunked(response: Response) -> Response {
    let (mut parts, body) = response.into_parts();
    set_gzip_headers(&mut parts.headers);
    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let compressed =
        stream::try_unfold(Some((body.into_data_stream(), encoder)), compress_next_chunk);
    Response::from_parts(parts, Body::from_stream(compressed))
}

/// What is left to compress, and what it goes through; nothing after the last piece.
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

/// A head without its body, which could not be read.
fn without_body(parts: axum::http::response::Parts) -> Response {
    Response::from_parts(parts, Body::empty())
}

fn compress_bytes(plain: &[u8]) -> Option<Vec<u8>> {
    let buffer = Vec::with_capacity(plain.len() / 4 + 32);
    let mut encoder = GzEncoder::new(buffer, Compression::fast());
    encoder.write_all(plain).ok()?;
    encoder.finish().ok()
}

/// Answers of fewer bytes are compressed where they are made: it takes a fraction of a millisecond.
const INLINE_COMPRESSION_BYTES_MAX: usize = 64 * 1024;

#[cfg(test)]
mod tests;
