//! Fails a prepared query over to other datacenters if it finds no local instances.
//!
//! The remote datacenter does not store the query, so the request includes its definition.

use axum::body::Body;
use axum::http::{HeaderValue, Method};
use axum::response::Response;
use lictor_base::model::name::Datacenter;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_state::catalog::prepared::ResolvedQuery;
use lictor_state::cluster::ReadConsistency;
use serde::{Deserialize, Serialize};

use super::{QueryExecution, read_view_ignoring_wait_params};
use crate::Api;
use crate::error::ApiError;
use crate::relay::{
    EMPTY_RESULT_HEADER, RelayingAgent, forward_via_relay, local_agent_forwarding_info,
};
use crate::request::body::read_json_body_bytes;
use crate::request::call::{ApiCall, ReadFreshness, ReadOptions};

/// The body of a failover request to another datacenter.
#[derive(Serialize, Deserialize)]
struct FailoverQuery {
    query: PreparedQuery,
    near: String,
    limit: usize,
    failovers: usize,
}

/// Queries the failover datacenters in order and returns the first response that has instances.
///
/// If all responses are empty, returns the last one. Returns `None` if there is no datacenter to
/// query or every request fails.
pub(super) async fn query_failover_datacenters(
    api: &Api,
    call: &ApiCall,
    execution: &QueryExecution<'_>,
) -> Option<Response> {
    let datacenters = api.services.datacenters.as_ref()?;
    let rules = api.services.rules.load_full();
    let agent = call.agent().cloned().unwrap_or_else(|| local_agent_forwarding_info(api, rules));
    let others = datacenters.list_datacenters().into_iter().map(|area| area.datacenter);
    let others: Vec<Datacenter> = others.filter(|name| *name != api.options.datacenter).collect();
    let mut last = None;
    let candidates = execution.query.service.failover.candidate_datacenters(&others);
    for (attempt, datacenter) in candidates.iter().enumerate() {
        let failover_query = FailoverQuery {
            query: execution.query.clone(),
            near: execution.near.to_owned(),
            limit: execution.limit,
            failovers: attempt + 1,
        };
        let body = serde_json::to_vec(&failover_query).unwrap_or_default();
        // Mark the request as cross-datacenter, so that the receiver does not forward it again.
        let agent = RelayingAgent { is_cross_dc: true, ..agent.clone() };
        let Some(relay) = datacenters.relay_to_datacenter(datacenter.folded()) else { continue };
        match forward_via_relay(call, (relay, agent), Method::PUT, body.into()).await {
            Ok(mut response) if response.status().is_success() => {
                let is_empty = response.headers_mut().remove(EMPTY_RESULT_HEADER).is_some();
                last = Some(response);
                if !is_empty {
                    break;
                }
            }
            Ok(response) => {
                let status = response.status();
                tracing::warn!(%datacenter, %status, "cannot fail a prepared query over to this datacenter");
            }
            Err(error) => {
                tracing::warn!(%datacenter, error = %error, "cannot fail a prepared query over to this datacenter");
            }
        }
    }
    last
}

/// Executes a failover request received from another datacenter.
pub(super) async fn execute_failover_query(
    api: &Api,
    call: &ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    let failover_query: FailoverQuery = serde_json::from_slice(&read_json_body_bytes(body).await?)
        .map_err(|error| ApiError::Invalid(format!("Invalid prepared query: {error}")))?;
    let FailoverQuery { query, near, limit, failovers } = failover_query;
    // Allow stale reads: slightly outdated instances are better than none.
    let freshness = ReadFreshness::Mode(ReadConsistency::Stale);
    let (view, index) =
        read_view_ignoring_wait_params(api, ReadOptions { freshness, blocking: None }).await?;
    let ResolvedQuery { query, filter, .. } = ResolvedQuery::from_remote_datacenter(query);
    let execution =
        QueryExecution { query: &query, filter: &filter, near: &near, limit, failovers };
    let mut executed = execution.run(api, call, &view, &index).await?;
    if executed.is_empty {
        executed.response.headers_mut().insert(EMPTY_RESULT_HEADER, HeaderValue::from_static("1"));
    }
    Ok(executed.response)
}
