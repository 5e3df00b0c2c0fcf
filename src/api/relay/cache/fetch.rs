//! Fetches a response for the cache, and decides whether it replaces the entry's.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use lictor_state::cluster::ProposeError;

use crate::error::ApiError;
use crate::relay::cache::REPEATABLE_HEADER;
use crate::relay::cache::read::{CachedRead, ReadKind};
use crate::relay::cache::stored::{StoredResponse, age_of, index_of};
use crate::relay::cache::table::{Entry, Refresh};
use crate::request::cache_control::CacheStatus;
use crate::request::call::BlockingOptions;
use crate::response::{INDEX, KNOWN_LEADER, set_cache_status};

impl CachedRead {
    /// Returns a server's response, as an error if the entry may be served in its place.
    pub(super) async fn fetch_and_store(
        &self,
        entry: &Arc<Entry>,
        blocking: Option<&BlockingOptions>,
    ) -> Result<Response, Response> {
        // A response that a concurrent read stores does not make this one outdated.
        let known = entry.state().index();
        let version = entry.state().version;
        let mut response = self.send(blocking).await;
        if !is_failure(response.status()) && index_of(response.headers()) < known {
            if !self.has_leader(&response) {
                return self.pass_on_outdated(response);
            }
            if self.kind != ReadKind::Key {
                // The server either lags behind, or belongs to a cluster that was created again.
                response = Box::pin(self.confirmed_by_leader().send(None)).await;
            }
        }
        let is_storable = match (response.status(), self.kind) {
            (StatusCode::INTERNAL_SERVER_ERROR, _) => return Err(response),
            (status, _) if is_failure(status) => return Ok(response),
            (_, ReadKind::Key) => response.headers_mut().remove(REPEATABLE_HEADER).is_some(),
            (status, _) => status == StatusCode::OK,
        };
        if !is_storable {
            self.table().lock().remove(&self.key, entry);
            return Ok(response);
        }
        self.store(entry, version, response).await
    }

    /// Returns whether the server of `response` has a leader. A refusal has no such header.
    fn has_leader(&self, response: &Response) -> bool {
        let header = response.headers().get(KNOWN_LEADER);
        header.map_or_else(|| self.outage_duration().is_none(), |it| it == "true")
    }

    /// Leaves the entry unchanged. Only a stale read of keys gets data that is older than the entry.
    fn pass_on_outdated(&self, mut response: Response) -> Result<Response, Response> {
        if !response.headers().contains_key(INDEX) {
            return Err(response);
        }
        if self.kind != ReadKind::Key {
            return Err(ApiError::Propose(ProposeError::NoLeader).into_response());
        }
        response.headers_mut().remove(REPEATABLE_HEADER);
        Ok(response)
    }

    /// Buffers one of several concurrent responses, and streams the others. `version` is the entry's
    /// from before the request.
    async fn store(
        &self,
        entry: &Arc<Entry>,
        version: u64,
        mut response: Response,
    ) -> Result<Response, Response> {
        let index = index_of(response.headers());
        let status = match age_of(response.headers()) {
            _ if self.kind == ReadKind::Key => None,
            age if age.as_secs() == 0 => Some(CacheStatus::Miss),
            age => Some(CacheStatus::Hit { age }),
        };
        let _turn = entry.buffering.lock().await;
        if entry.state().version != version && index <= entry.state().index() {
            set_cache_status(response.headers_mut(), status);
            return Ok(response);
        }
        let buffered = StoredResponse::read(response, Some(self.peer)).await;
        match buffered.map_err(|error| ApiError::from(error).into_response())? {
            Ok((stored, _reservation)) => {
                let response = stored.to_response(status, self.peer);
                // The refreshing query would not notice if the data returned to its own version.
                if entry.state().refresh != Refresh::Current {
                    self.table().lock().store(&self.key, entry, stored);
                }
                Ok(response)
            }
            Err(streamed) => {
                if entry.state().index() != index {
                    self.table().lock().remove(&self.key, entry);
                }
                Ok(streamed)
            }
        }
    }
}

/// Returns whether a status is unrelated to the requested data.
fn is_failure(status: StatusCode) -> bool {
    status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS
}
