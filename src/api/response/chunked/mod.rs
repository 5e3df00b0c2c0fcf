//! Streams a long JSON list in chunks, each serialized once the client has read the previous ones.
//!
//! Serializing the whole list at once could hold a copy of the entire KV store in memory for every
//! slow client, and would block other requests on the same thread.

use axum::body::{Body, Bytes};
use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tokio::task::yield_now;

use crate::error::ApiError;
use crate::response::to_json_bytes;

/// A response extension that marks a large JSON list sent in chunks. Unlike a live stream such as
/// the log, it may be compressed, because the client only needs the complete body.
#[derive(Clone, Copy)]
pub(crate) struct ChunkedList;

/// Streams `items` as a JSON list, with the same bytes that `to_json_bytes` would produce.
/// `serialize` must encode one item as a one-element list, so that it has the right indentation.
/// The brackets are then stripped.
pub(crate) fn stream_json_list<T: Send + 'static>(
    pretty: bool,
    items: Vec<T>,
    serialize: fn(bool, &T) -> Result<Vec<u8>, ApiError>,
) -> Body {
    let closing: &[u8] = if pretty { b"\n]\n" } else { b"]" };
    let mut items = Some(items.into_iter());
    let mut separator = b'[';
    let chunks = std::iter::from_fn(move || {
        let rest = items.as_mut()?;
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        while chunk.len() < CHUNK_BYTES {
            let Some(item) = rest.next() else {
                chunk.extend_from_slice(closing);
                items = None;
                break;
            };
            let serialized = match serialize(pretty, &item) {
                Ok(serialized) => serialized,
                Err(error) => return Some(Err(error)),
            };
            chunk.push(separator);
            chunk.extend_from_slice(strip_brackets(&serialized, closing));
            separator = b',';
        }
        Some(Ok(Bytes::from(chunk)))
    });
    // Yield to other tasks between chunks.
    let chunks = stream::iter(chunks).then(|chunk| async {
        yield_now().await;
        chunk
    });
    Body::from_stream(chunks)
}

/// Serializes an item as a one-element JSON list, as `stream_json_list` requires.
pub(crate) fn serialize_as_one_element_list<T: Serialize>(
    pretty: bool,
    item: T,
) -> Result<Vec<u8>, ApiError> {
    to_json_bytes(pretty, &[item])
}

fn strip_brackets<'a>(list: &'a [u8], closing: &[u8]) -> &'a [u8] {
    let list = list.strip_prefix(b"[").unwrap_or(list);
    list.strip_suffix(closing).unwrap_or(list)
}

/// Target chunk size. A chunk exceeds it by at most one item.
const CHUNK_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests;
