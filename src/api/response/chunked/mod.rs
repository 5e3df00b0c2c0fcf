//! Streams a long JSON list in chunks, each serialized once the client has read the previous ones.
//!
//! Serializing the whole list at once could hold a copy of the entire KV store in memory for every
//! slow client.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use lictor_base::supervise::in_current_sim_process;
use serde::Serialize;
use tokio::task::JoinSet;

use crate::Api;
use crate::error::ApiError;
use crate::response::to_json_bytes;

/// A response extension that marks a large JSON list sent in chunks. Unlike a live stream such as
/// the log, it may be compressed, because the client only needs the complete body.
#[derive(Clone, Copy)]
pub(crate) struct ChunkedList;

/// Streams `items` as a JSON list, with the same bytes that `to_json_bytes` would produce.
/// `serialize` must encode one item as a one-element list, so that it has the right indentation.
/// The brackets are then stripped.
pub(crate) fn stream_json_list<T: Send + Sync + 'static>(
    pretty: bool,
    items: Arc<[T]>,
    serialize: fn(bool, &T) -> Result<Vec<u8>, ApiError>,
) -> Body {
    let closing: &[u8] = if pretty { b"\n]\n" } else { b"]" };
    let mut positions = Some(0..);
    let mut separator = b'[';
    let chunks = std::iter::from_fn(move || {
        let rest = positions.as_mut()?;
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        while chunk.len() < CHUNK_BYTES {
            let Some(item) = rest.next().and_then(|position: usize| items.get(position)) else {
                chunk.extend_from_slice(closing);
                positions = None;
                break;
            };
            let serialized = match serialize(pretty, item) {
                Ok(serialized) => serialized,
                Err(error) => return Some(Err(error)),
            };
            chunk.push(separator);
            chunk.extend_from_slice(strip_brackets(&serialized, closing));
            separator = b',';
        }
        Some(Ok(Bytes::from(chunk)))
    });
    Body::from_stream(stream::iter(chunks))
}

/// Makes the read pool serialize and compress each chunk of a [`ChunkedList`], whose stream is
/// always ready.
pub(crate) fn produce_chunks_on_read_pool(api: Api, client: IpAddr, body: Body) -> Body {
    Body::from_stream(stream::try_unfold(body.into_data_stream(), move |mut chunks| {
        let api = api.clone();
        // A task of its own, because a body is not polled while its client does not read, and
        // could then hold a turn indefinitely.
        let mut task = JoinSet::new();
        task.spawn(in_current_sim_process(async move {
            let chunk = api.read_pool.resume(client, || chunks.next().now_or_never()).await;
            Ok::<_, axum::Error>(chunk.flatten().transpose()?.map(|chunk| (chunk, chunks)))
        }));
        async move { task.join_next().await.unwrap_or(Ok(Ok(None))).map_err(axum::Error::new)? }
    }))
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
