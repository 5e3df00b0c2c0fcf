//! Request body → bytes, read up to a limit, never buffered beyond it, and never waited for without end.

use axum::body::{Body, Bytes, HttpBody as _};
use futures_util::StreamExt as _;
use lictor_base::model::limits::{
    HTTP_BODIES_BUFFERED_BYTES_MAX, HTTP_BODY_BYTES_MAX, HTTP_BODY_EXEMPT_BYTES, HTTP_BODY_TIMEOUT,
};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::ApiError;

/// Reads a JSON body.
///
/// # Errors
/// [`ApiError::TooLarge`] beyond [`HTTP_BODY_BYTES_MAX`], [`ApiError::Decode`] where it is cut short,
/// [`ApiError::BodyTimeout`] where it has not arrived within [`HTTP_BODY_TIMEOUT`], [`ApiError::Busy`] where others left it no
/// room for as long.
pub(crate) async fn read_json(body: Body) -> Result<Bytes, ApiError> {
    read_limited(&BODY_BUDGET, body, HTTP_BODY_BYTES_MAX, "").await
}

/// Reads the body of a transaction.
///
/// # Errors
/// As [`read_json`], but [`ApiError::TooLarge`] beyond `bytes_max`.
pub(crate) async fn read_transaction(body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let hint = " The limit is the configuration's `limits.txn_max_req_len`.";
    read_limited(&BODY_BUDGET, body, bytes_max, hint).await
}

/// Reads the value of a key. It owns its bytes and no more than these, since it will be kept.
///
/// # Errors
/// [`ApiError::TooLarge`] beyond `bytes_max`, [`ApiError::Decode`] where it is cut short,
/// [`ApiError::BodyTimeout`] where it has not arrived within [`HTTP_BODY_TIMEOUT`], [`ApiError::Busy`] where others left it no
/// room for as long.
pub(crate) async fn read_kv_value(body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let hint = " The limit is the configuration's `limits.kv_max_value_size`.";
    let bytes = read_limited(&BODY_BUDGET, body, bytes_max, hint).await?;
    // What arrived in one piece is a part of the connection's read buffer: a kept value of twenty bytes would
    // hold the eight thousand around it.
    Ok(Bytes::copy_from_slice(&bytes))
}

async fn read_limited(
    budget: &Semaphore,
    body: Body,
    bytes_max: usize,
    hint: &str,
) -> Result<Bytes, ApiError> {
    let too_large = |bytes: u64| {
        let message =
            format!("Request body({bytes} bytes) too large, max size: {bytes_max} bytes.{hint}");
        Err(ApiError::TooLarge(message))
    };
    let content_length = body.size_hint().exact();
    if let Some(content_length) =
        content_length.filter(|content_length| to_u64(bytes_max) < *content_length)
    {
        return too_large(content_length);
    }
    // One deadline for all of it: with one for each piece, a byte now and then would go on for ever.
    let deadline = tokio::time::Instant::now() + HTTP_BODY_TIMEOUT;
    let seconds = HTTP_BODY_TIMEOUT.as_secs();
    let bytes = content_length.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(bytes_max);
    let Ok(_permit) = tokio::time::timeout_at(deadline, reserve(budget, bytes)).await else {
        let message = format!("Request bodies of others left no room within {seconds} seconds");
        return Err(ApiError::Busy(message));
    };
    let mut stream = body.into_data_stream();
    let mut first: Option<Bytes> = None;
    let mut joined: Vec<u8> = Vec::new();
    loop {
        let Ok(chunk) = tokio::time::timeout_at(deadline, stream.next()).await else {
            let message = format!("Request body did not arrive within {seconds} seconds");
            return Err(ApiError::BodyTimeout(message));
        };
        let Some(chunk) = chunk else { break };
        let chunk = chunk.map_err(|_| ApiError::Decode("unexpected EOF".to_owned()))?;
        let bytes = first.as_ref().map_or(joined.len(), Bytes::len).saturating_add(chunk.len());
        if bytes_max < bytes {
            return too_large(to_u64(bytes));
        }
        // Most bodies arrive in one piece, which is then shared instead of copied.
        match first.take() {
            None if joined.is_empty() => first = Some(chunk),
            None => joined.extend_from_slice(&chunk),
            Some(before) => {
                joined.extend_from_slice(&before);
                joined.extend_from_slice(&chunk);
            }
        }
    }
    Ok(first.unwrap_or_else(|| Bytes::from(joined)))
}

fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

/// Waits until a body of so many bytes may be held. All of them at once, before the first is read: bodies that each
/// held a part and waited for more would wait for each other.
async fn reserve(budget: &Semaphore, bytes: usize) -> Option<SemaphorePermit<'_>> {
    if bytes <= HTTP_BODY_EXEMPT_BYTES {
        return None;
    }
    // Nobody closes it.
    budget.acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX)).await.ok()
}

/// What all bodies may hold together, until they are whole: from then on their commands count, which have a budget
/// of their own.
static BODY_BUDGET: Semaphore = Semaphore::const_new(HTTP_BODIES_BUFFERED_BYTES_MAX);

#[cfg(test)]
mod tests;
