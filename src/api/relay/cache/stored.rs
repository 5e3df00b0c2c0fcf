//! Buffers a server's response, and repeats it from one shared copy.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use lictor_base::model::limits::{CACHED_RESPONSE_BYTES_MAX, HTTP_UNREAD_EXEMPT_BYTES};
use lictor_base::model::number::Revision;
use parking_lot::Mutex;

use crate::error::ApiError;
use crate::relay::RelayError;
use crate::relay::cache::REVISION_HEADER;
use crate::request::cache_control::CacheStatus;
use crate::response::budget::BudgetReservation;
use crate::response::guarded_body::hold_guard_until_sent;
use crate::response::{INDEX, LAST_CONTACT, set_cache_status};

#[derive(Default)]
pub(super) struct StoredResponse {
    status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// All unread responses share the body, so it counts against their budget only once.
    reservation: Mutex<Weak<BudgetReservation>>,
}

/// A buffered response with the memory that is reserved for it, or else an equivalent stream.
type Buffered = Result<(StoredResponse, Option<Arc<BudgetReservation>>), Response>;

impl StoredResponse {
    /// Buffers a response, unless it is too large for the cache or for the budget of `client`.
    pub(super) async fn read(
        response: Response,
        client: Option<IpAddr>,
    ) -> Result<Buffered, RelayError> {
        if (CACHED_RESPONSE_BYTES_MAX as u64) < response.body().size_hint().lower() {
            return Ok(Err(response));
        }
        let (head, body) = response.into_parts();
        let mut chunks = body.into_data_stream();
        let mut body = Vec::new();
        let mut reservation = client.map(BudgetReservation::empty);
        while let Some(chunk) = chunks.next().await {
            body.extend_from_slice(&chunk.map_err(|_| RelayError::ConnectionLost)?);
            if CACHED_RESPONSE_BYTES_MAX < body.len()
                || reservation.as_mut().is_some_and(|it| it.grow_to(body.len() as u64).is_err())
            {
                let start = hold_guard_until_sent(body.into(), reservation).into_data_stream();
                return Ok(Err(Response::from_parts(head, Body::from_stream(start.chain(chunks)))));
            }
        }
        // Copy the values, because slices would keep the connection's read buffer alive.
        let headers =
            head.headers.iter().filter(|(name, _)| ![header::DATE, header::AGE].contains(name));
        let headers = headers.filter_map(|(name, it)| {
            Some((name.clone(), HeaderValue::from_bytes(it.as_bytes()).ok()?))
        });
        let reservation = reservation.map(Arc::new);
        let stored = Self {
            status: head.status,
            headers: headers.collect(),
            body: body.into_boxed_slice().into(),
            reservation: reservation.as_ref().map_or_default(Arc::downgrade).into(),
        };
        Ok(Ok((stored, reservation)))
    }

    pub(super) fn to_response(&self, cache: Option<CacheStatus>, client: IpAddr) -> Response {
        let mut body = Body::from(self.body.clone());
        if HTTP_UNREAD_EXEMPT_BYTES < self.body.len() as u64 {
            match self.share_reservation(client) {
                Ok(reservation) => body = hold_guard_until_sent(body, reservation),
                Err(error) => return error.into_response(),
            }
        }
        let mut response = Response::new(body);
        (*response.status_mut(), *response.headers_mut()) = (self.status, self.headers.clone());
        set_cache_status(response.headers_mut(), cache);
        response
    }

    fn share_reservation(&self, client: IpAddr) -> Result<Arc<BudgetReservation>, ApiError> {
        let mut shared = self.reservation.lock();
        if let Some(reservation) = shared.upgrade() {
            return Ok(reservation);
        }
        let mut reservation = BudgetReservation::empty(client);
        reservation.grow_to(self.body.len() as u64)?;
        let reservation = Arc::new(reservation);
        *shared = Arc::downgrade(&reservation);
        Ok(reservation)
    }
}

/// Returns zero for a response without an index.
pub(super) fn index_of(headers: &HeaderMap) -> Revision {
    Revision(number_in_header(headers, &INDEX).max(number_in_header(headers, &REVISION_HEADER)))
}

/// Returns by how much the server of a response lagged behind the leader.
pub(super) fn age_of(headers: &HeaderMap) -> Duration {
    Duration::from_millis(number_in_header(headers, &LAST_CONTACT))
}

fn number_in_header(headers: &HeaderMap, name: &HeaderName) -> u64 {
    headers.get(name).and_then(|it| it.to_str().ok()?.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use lictor_base::model::limits::HTTP_CLIENT_UNREAD_BYTES_MAX;

    use super::*;

    #[tokio::test]
    async fn bodies_count_once_and_are_streamed_beyond_the_budget() {
        // The budget is global, so no other test may use this address.
        let client = IpAddr::from([192, 0, 2, 94]);
        let body = Bytes::from(vec![7; 8_000_000]);
        let read = || StoredResponse::read(Response::new(body.clone().into()), Some(client));
        let mut unread = Vec::new();
        for _ in 0..HTTP_CLIENT_UNREAD_BYTES_MAX / 8_000_000 {
            let (stored, _) = read().await.unwrap().ok().unwrap();
            unread.extend((0..10).map(|_| stored.to_response(None, client)));
        }
        assert!(unread.iter().all(|it| it.status() == StatusCode::OK));
        let streamed = read().await.unwrap().err().unwrap();
        assert!(to_bytes(streamed.into_body(), usize::MAX).await.unwrap() == body);
        unread.clear();
        assert!(read().await.unwrap().is_ok());
    }
}
