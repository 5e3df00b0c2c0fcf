//! Reads request bodies, subject to a size limit, a shared memory budget and a timeout.

use axum::body::{Body, Bytes, HttpBody as _};
use futures_util::StreamExt as _;
use lictor_base::model::limits::{
    HTTP_BODIES_BUFFERED_BYTES_MAX, HTTP_BODY_BYTES_MAX, HTTP_BODY_EXEMPT_BYTES, HTTP_BODY_TIMEOUT,
    PLAN_BODY_BYTES_MAX,
};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::ApiError;

/// Reads a JSON body.
///
/// # Errors
/// Returns an error if the body exceeds [`HTTP_BODY_BYTES_MAX`] or is truncated, or if
/// [`HTTP_BODY_TIMEOUT`] expires while waiting for data or for the memory budget.
pub(crate) async fn read_json_body_bytes(body: Body) -> Result<Bytes, ApiError> {
    read_body_with_limits(&BODY_BUDGET, body, HTTP_BODY_BYTES_MAX, "").await
}

/// Reads the body of a `/v1/txn` request.
///
/// # Errors
/// Fails like `read_json_body_bytes`, with `bytes_max` as the size limit.
pub(crate) async fn read_transaction_body(body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let hint = " The limit is the servers' `limits.txn_max_req_len`.";
    read_body_with_limits(&BODY_BUDGET, body, bytes_max, hint).await
}

/// Reads the request for a plan.
///
/// # Errors
/// Fails like `read_json_body_bytes`, with [`PLAN_BODY_BYTES_MAX`] as the size limit.
pub(crate) async fn read_plan_body(body: Body) -> Result<Bytes, ApiError> {
    read_body_with_limits(&BODY_BUDGET, body, PLAN_BODY_BYTES_MAX, " Plan fewer nodes at once.")
        .await
}

/// Reads a KV value into an allocation of its own, since the value will be stored.
///
/// # Errors
/// Fails like `read_json_body_bytes`, with `bytes_max` as the size limit.
pub(crate) async fn read_kv_value(body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let hint = " The limit is the servers' `limits.kv_max_value_size`.";
    let bytes = read_body_with_limits(&BODY_BUDGET, body, bytes_max, hint).await?;
    // A single-chunk body is a slice of the connection's read buffer. Without a copy, a stored
    // 20-byte value would keep 8 KB alive.
    Ok(Bytes::copy_from_slice(&bytes))
}

async fn read_body_with_limits(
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
    // Use one deadline for the whole body. A per-chunk timeout would let a client trickle bytes
    // forever.
    let deadline = tokio::time::Instant::now() + HTTP_BODY_TIMEOUT;
    let seconds = HTTP_BODY_TIMEOUT.as_secs();
    let bytes = content_length.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(bytes_max);
    let Ok(_permit) = tokio::time::timeout_at(deadline, reserve_body_memory(budget, bytes)).await
    else {
        let message = format!(
            "Timed out after {seconds} seconds waiting for memory to buffer the request body"
        );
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
        // Most bodies arrive in one chunk, which is returned without copying.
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

/// Waits until `bytes` can be reserved from the memory budget for request bodies. Small bodies are
/// exempt and get `None`.
///
/// The whole size is reserved before reading starts. Otherwise several half-read bodies could use
/// up the budget and wait for each other forever.
async fn reserve_body_memory(budget: &Semaphore, bytes: usize) -> Option<SemaphorePermit<'_>> {
    if bytes <= HTTP_BODY_EXEMPT_BYTES {
        return None;
    }
    // The semaphore is never closed.
    budget.acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX)).await.ok()
}

/// Limits the total size of all request bodies that are still being received. One permit is one
/// byte. Writes that are waiting for Raft have a separate limit.
static BODY_BUDGET: Semaphore = Semaphore::const_new(HTTP_BODIES_BUFFERED_BYTES_MAX);

#[cfg(test)]
mod tests;
