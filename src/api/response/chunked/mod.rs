//! A long list → a body in pieces, each made when the client has read those before it.
//!
//! Made at once, the whole store would be held by every client that does not read it, and the thread that makes it
//! would serve nobody else.

use axum::body::{Body, Bytes};
use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tokio::task::yield_now;

use crate::error::ApiError;
use crate::response::to_json_bytes;

/// Marks an answer that comes in pieces for its length alone: nobody waits for the single piece, so all of it may be
/// compressed.
#[derive(Clone, Copy)]
pub(crate) struct ChunkedList;

/// A list as JSON, as [`to_json_bytes`] would write it. `show` writes a list of one item.
pub(crate) fn stream_list<T: Send + 'static>(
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
    // Others have their turn after each.
    let chunks = stream::iter(chunks).then(|chunk| async {
        yield_now().await;
        chunk
    });
    Body::from_stream(chunks)
}

/// One item as a list, for [`stream_list`].
pub(crate) fn serialize_item<T: Serialize>(pretty: bool, item: T) -> Result<Vec<u8>, ApiError> {
    to_json_bytes(pretty, &[item])
}

/// A list without its brackets.
fn strip_brackets<'a>(list: &'a [u8], closing: &[u8]) -> &'a [u8] {
    let list = list.strip_prefix(b"[").unwrap_or(list);
    list.strip_suffix(closing).unwrap_or(list)
}

/// A piece is full when it has as many bytes, so that it is at most one item longer.
const CHUNK_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests;
