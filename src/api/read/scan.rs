//! Decides whether a read is large, and which requests may share its result in the read pool.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lictor_base::model::config::dns::SelectionPolicy;
use lictor_base::model::limits::SMALL_READ_ROWS_MAX;
use lictor_base::model::name::NodeName;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;

use crate::Api;
use crate::error::ApiError;
use crate::read::pool::{ReadCaller, SharedResult};
use crate::request::call::ApiCall;
use crate::request::params::QueryParams;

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

/// Everything in a request that the result of a scan may depend on.
#[derive(PartialEq)]
pub(crate) struct ScanKey {
    purpose: ScanPurpose,
    path: String,
    params: QueryParams,
    accepts_gzip: bool,
    wants_wan_addresses: bool,
    /// The meanings of `_agent` and `_ip` in `?near` and `?node`.
    origin: Option<(NodeName, IpAddr)>,
    dns_selection: Option<Arc<SelectionPolicy>>,
    dns_only_passing: Option<bool>,
    permissions: Permissions,
}

struct Permissions(Authorizer);

impl PartialEq for Permissions {
    fn eq(&self, other: &Self) -> bool {
        self.0.has_same_rules(&other.0)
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

    /// Calls `read` with the current `View`, or takes the result of an identical request. `read`
    /// must use only the parts of the request that [`ScanKey`] contains.
    ///
    /// # Errors
    /// Returns an error if the read pool's queue is full, or the error of `read`.
    pub(crate) async fn run_shared<T: Clone + Send + Sync + 'static>(
        self,
        purpose: ScanPurpose,
        read: impl Fn(&View) -> Result<T, ApiError> + Sync,
    ) -> Result<T, ApiError> {
        let Self { api, call, is_large } = self;
        if !is_large {
            return read(&api.services.reader.load());
        }
        let read = || -> Result<SharedResult, ApiError> {
            let result = read(&api.services.reader.load_full())?;
            Ok(Arc::new((result, call.is_filtered.load(Ordering::Relaxed))))
        };
        // Boxed, so that this rare case does not enlarge every waiting query.
        let shared =
            Box::pin(api.read_pool.run(call.read_caller(), self.key(purpose), &read)).await?;
        let (result, is_filtered) = shared.downcast_ref::<(T, bool)>().ok_or_else(type_mismatch)?;
        call.record_if_hidden_by_acl(!is_filtered);
        Ok(result.clone())
    }

    /// Calls `read`, whose result is specific to this request.
    ///
    /// # Errors
    /// See [`Scan::run_shared`].
    pub(crate) async fn run_alone<T>(
        self,
        read: impl FnOnce() -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        if !self.is_large {
            return read();
        }
        Box::pin(self.api.read_pool.run_alone(self.call.read_caller(), read)).await?
    }

    /// Returns `None` if the result must not be shared, because the scan records each token's
    /// missing rules.
    fn key(self, purpose: ScanPurpose) -> Option<ScanKey> {
        let Self { api, call, .. } = self;
        let origin = || (call.origin_agent_node(&api.options).clone(), call.client);
        let dns_profile = call.agent().and_then(|agent| agent.dns_profile.as_ref());
        (!api.options.logs_missing_rules).then(|| ScanKey {
            purpose,
            path: call.path().to_owned(),
            params: call.params.without(&["index", "wait", "token"]),
            accepts_gzip: call.accepts_gzip,
            wants_wan_addresses: call.wants_wan_addresses(),
            origin: (call.params.has("near") || call.params.has("node")).then(origin),
            dns_selection: dns_profile.map(|profile| Arc::clone(&profile.selection)),
            dns_only_passing: call.agent().and_then(|agent| agent.dns_only_passing),
            permissions: Permissions(call.acl.clone()),
        })
    }
}

impl ApiCall {
    pub(crate) fn read_caller(&self) -> ReadCaller {
        let is_blocking_query =
            self.params.non_empty_value("index").is_some_and(|index| index != "0");
        ReadCaller { client: self.peer, is_blocking_query }
    }
}

fn type_mismatch() -> ApiError {
    ApiError::Internal("identical reads have results of different types".to_owned())
}
