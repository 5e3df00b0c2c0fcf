//! Limits the memory held by responses that clients have not read yet, both in total and per
//! client.
//!
//! Streamed responses are exempt, because they are generated only as the client reads them.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::LazyLock;

use axum::body::HttpBody as _;
use axum::response::{IntoResponse as _, Response};
use lictor_base::model::limits::{
    HTTP_CLIENT_UNREAD_BYTES_MAX, HTTP_UNREAD_BYTES_MAX, HTTP_UNREAD_EXEMPT_BYTES,
};
use parking_lot::Mutex;

use crate::error::ApiError;
use crate::response::guarded_body::hold_guard_until_sent;

/// Counts a response's size against the memory budget for unread responses until it has been sent.
/// Replaces the response with a 503 if the budget is exhausted.
pub(crate) fn reserve_response_memory(client: IpAddr, response: Response) -> Response {
    reserve_from_response_budget(&RESPONSE_BUDGET, client, response)
}

fn reserve_from_response_budget(
    budget: &'static ResponseBudget,
    client: IpAddr,
    response: Response,
) -> Response {
    let bytes = response.body().size_hint().exact().unwrap_or(0);
    if bytes <= HTTP_UNREAD_EXEMPT_BYTES {
        return response;
    }
    let mut reservation = BudgetReservation { budget, client, bytes: 0 };
    match reservation.grow_to(bytes) {
        Ok(()) => response.map(|body| hold_guard_until_sent(body, reservation)),
        Err(error) => error.into_response(),
    }
}

/// Tracks the bytes of responses that clients have not read yet.
#[derive(Default)]
struct ResponseBudget(Mutex<UnreadBytes>);

#[derive(Default)]
struct UnreadBytes {
    total: u64,
    /// Contains only clients that have unread bytes.
    by_client: HashMap<IpAddr, u64>,
}

/// One response's share of the budget, released on drop.
pub(crate) struct BudgetReservation {
    budget: &'static ResponseBudget,
    client: IpAddr,
    bytes: u64,
}

impl BudgetReservation {
    pub(crate) fn empty(client: IpAddr) -> Self {
        Self { budget: &RESPONSE_BUDGET, client, bytes: 0 }
    }

    /// Extends the reservation to a response of `size` bytes, unless such a response is exempt.
    pub(crate) fn grow_to(&mut self, size: u64) -> Result<(), ApiError> {
        if size <= HTTP_UNREAD_EXEMPT_BYTES {
            return Ok(());
        }
        // A response larger than the per-client limit could never be reserved, so count it as
        // exactly that limit.
        let bytes = size.min(HTTP_CLIENT_UNREAD_BYTES_MAX).saturating_sub(self.bytes);
        let client = self.client;
        let mut unread_bytes = self.budget.lock();
        let client_bytes = unread_bytes.by_client.get(&client).copied().unwrap_or(0);
        if HTTP_CLIENT_UNREAD_BYTES_MAX < client_bytes + bytes {
            return Err(ApiError::Busy(
                "Too many unread responses for this client: read the earlier ones first".to_owned(),
            ));
        }
        if HTTP_UNREAD_BYTES_MAX < unread_bytes.total + bytes {
            let message = "Unread responses of other clients leave no memory for this one";
            return Err(ApiError::Busy(message.to_owned()));
        }
        unread_bytes.total += bytes;
        unread_bytes.by_client.insert(client, client_bytes + bytes);
        self.bytes += bytes;
        Ok(())
    }
}

impl ResponseBudget {
    fn lock(&self) -> parking_lot::MutexGuard<'_, UnreadBytes> {
        self.0.lock()
    }
}

impl Drop for BudgetReservation {
    fn drop(&mut self) {
        let mut unread_bytes = self.budget.lock();
        unread_bytes.total = unread_bytes.total.saturating_sub(self.bytes);
        let client_bytes = unread_bytes.by_client.get(&self.client).copied().unwrap_or(0);
        match client_bytes.saturating_sub(self.bytes) {
            0 => unread_bytes.by_client.remove(&self.client),
            rest => unread_bytes.by_client.insert(self.client, rest),
        };
    }
}

static RESPONSE_BUDGET: LazyLock<ResponseBudget> = LazyLock::new(ResponseBudget::default);

#[cfg(test)]
mod tests;
