//! Decides whether a read is large, and which requests may share its result in the read pool.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::http::HeaderMap;
use lictor_base::model::limits::SMALL_READ_ROWS_MAX;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;

use crate::endpoint::consumers::ServiceRead;
use crate::error::ApiError;
use crate::read::pool::{ReadCaller, SharedResult};
use crate::request::call::{ApiCall, ReadOptions};
use crate::request::inputs::{ReadInputs, ReadKey};
use crate::response::QueryMeta;
use crate::{Api, ApiOptions};

/// One pass of a request over catalog rows.
#[derive(Clone, Copy)]
pub(crate) struct Scan<'a> {
    api: &'a Api,
    call: &'a ApiCall,
    pub is_large: bool,
}

/// Distinguishes the passes of one request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanPurpose {
    Revision,
    Digest,
    Response,
}

pub(crate) type ScanKey = (ScanPurpose, ReadKey);

/// A request whose result identical requests may share. Its handler takes this instead of an
/// [`ApiCall`], and so can read only the [`ReadInputs`] that make requests identical.
pub(crate) struct SharedCall(pub(super) ApiCall);

impl From<ApiCall> for SharedCall {
    fn from(call: ApiCall) -> Self {
        Self(call)
    }
}

impl Deref for SharedCall {
    type Target = ReadInputs;

    fn deref(&self) -> &ReadInputs {
        &self.0
    }
}

impl SharedCall {
    /// Calls `read` with the current `View` and with whether `topics` have many rows, or takes the
    /// result of an identical request.
    ///
    /// # Errors
    /// Returns an error if the read pool's queue is full, or the error of `read`.
    pub(crate) async fn run_shared<T: Clone + Send + Sync + 'static>(
        &self,
        api: &Api,
        topics: &[Topic],
        purpose: ScanPurpose,
        read: impl Fn(&View, bool) -> Result<T, ApiError> + Sync,
    ) -> Result<T, ApiError> {
        let Scan { call, is_large, .. } = Scan::new(api, &self.0, topics);
        if !is_large {
            return read(&api.services.reader.load(), is_large);
        }
        let read = || -> Result<SharedResult, ApiError> {
            let result = read(&api.services.reader.load_full(), is_large)?;
            Ok(Arc::new((result, call.is_filtered.load(Ordering::Relaxed))))
        };
        // A scan that records each token's missing rules must not be shared.
        let key = (!api.options.logs_missing_rules).then(|| (purpose, call.to_key(&api.options)));
        // Boxed, so that this rare case does not enlarge every waiting query.
        let shared = Box::pin(api.read_pool.run(call.read_caller(), key, &read)).await?;
        let (result, is_filtered) = shared.downcast_ref::<(T, bool)>().ok_or_else(type_mismatch)?;
        call.record_if_hidden_by_acl(!is_filtered);
        Ok(result.clone())
    }

    pub(crate) fn parse_read_options(&self, options: &ApiOptions) -> Result<ReadOptions, ApiError> {
        self.0.parse_read_options(options)
    }

    pub(crate) fn parse_catalog_read_options(
        &self,
        options: &ApiOptions,
    ) -> Result<ReadOptions, ApiError> {
        self.0.parse_catalog_read_options(options)
    }

    /// Records the caller as a consumer of `service`.
    pub(crate) fn begin_service_read<'a>(
        &self,
        api: &'a Api,
        service: &str,
        options: &ReadOptions,
    ) -> Option<ServiceRead<'a>> {
        ServiceRead::begin(api, &self.0, service, options.blocking.is_some())
    }

    pub(crate) fn index_and_leader_headers(&self, meta: &QueryMeta) -> HeaderMap {
        meta.index_and_leader_headers(&self.0)
    }
}

impl<'a> Scan<'a> {
    /// Prepares a pass over all rows of `topics`.
    pub(crate) fn new(api: &'a Api, call: &'a ApiCall, topics: &[Topic]) -> Self {
        let view = api.services.reader.load();
        let is_large =
            topics.iter().any(|topic| view.has_more_rows_than(SMALL_READ_ROWS_MAX, topic));
        Self { api, call, is_large }
    }

    /// Calls `read`, whose result is specific to this request.
    ///
    /// # Errors
    /// See [`SharedCall::run_shared`].
    pub(crate) async fn run_alone<T>(
        self,
        read: impl FnOnce() -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        if !self.is_large {
            return read();
        }
        Box::pin(self.api.read_pool.run_alone(self.call.read_caller(), read)).await?
    }
}

impl ApiCall {
    pub(crate) fn read_caller(&self) -> ReadCaller {
        let is_blocking_query =
            self.unshared_params.non_empty_value("index").is_some_and(|index| index != "0");
        ReadCaller { client: self.peer, is_blocking_query }
    }
}

fn type_mismatch() -> ApiError {
    ApiError::Internal("identical reads have results of different types".to_owned())
}
