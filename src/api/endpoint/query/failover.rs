//! A prepared query without instances here → those of the first other datacenter that has some.
//!
//! That datacenter does not know the query, which is sent along.

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, Method};
use axum::response::Response;
use lictor_base::model::name::Datacenter;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_state::catalog::prepared::ResolvedQuery;
use lictor_state::cluster::ReadConsistency;
use serde::{Deserialize, Serialize};

use super::{Execution, latest};
use crate::Api;
use crate::fault::Fault;
use crate::relay::{RelayingAgent, own_agent, send_abroad};
use crate::request::body::read_json;
use crate::request::call::{Call, Freshness, ReadOptions};

/// What another datacenter is to find.
#[derive(Serialize, Deserialize)]
struct FailoverQuery {
    query: PreparedQuery,
    near: String,
    limit: usize,
    failovers: usize,
}

/// The answer of the first datacenter that has instances, else of the last one; nothing where none is to be asked.
pub(super) async fn fail_over(
    api: &Api,
    call: &Call,
    execution: &Execution<'_>,
) -> Option<Response> {
    let known = api.services.datacenters.as_ref()?;
    let rules = api.services.rules.load_full();
    let agent = call.agent().cloned().unwrap_or_else(|| own_agent(api, rules));
    let others = known.list().into_iter().map(|area| area.datacenter);
    let others: Vec<Datacenter> = others.filter(|name| *name != api.options.datacenter).collect();
    let mut last = None;
    let candidates = execution.query.service.failover.candidates(&others);
    for (before, datacenter) in candidates.iter().enumerate() {
        let lent = FailoverQuery {
            query: execution.query.clone(),
            near: execution.near.to_owned(),
            limit: execution.limit,
            failovers: before + 1,
        };
        let body = serde_json::to_vec(&lent).unwrap_or_default();
        // Those that it goes to do not hand it on.
        let agent = RelayingAgent { is_abroad: true, ..agent.clone() };
        let Some(way) = known.relay_to(datacenter.folded()) else { continue };
        match send_abroad(call, (way, agent), Method::PUT, body.into()).await {
            Ok(mut response) if response.status().is_success() => {
                let is_empty = response.headers_mut().remove(EMPTY).is_some();
                last = Some(response);
                if !is_empty {
                    break;
                }
            }
            Ok(response) => {
                let status = response.status();
                tracing::warn!(%datacenter, %status, "cannot look there for instances of a prepared query");
            }
            Err(fault) => {
                tracing::warn!(%datacenter, error = %fault, "cannot look there for instances of a prepared query");
            }
        }
    }
    last
}

/// Executes a query of another datacenter.
pub(super) async fn execute_for(api: &Api, call: &Call, body: Body) -> Result<Response, Fault> {
    let lent: FailoverQuery = serde_json::from_slice(&read_json(body).await?)
        .map_err(|fault| Fault::Invalid(format!("Invalid prepared query: {fault}")))?;
    let FailoverQuery { query, near, limit, failovers } = lent;
    // It is better to find what was there a moment ago than nothing.
    let freshness = Freshness::Is(ReadConsistency::Stale);
    let (view, index) = latest(api, ReadOptions { freshness, block: None }).await?;
    let ResolvedQuery { query, filter, .. } = ResolvedQuery::from_remote_datacenter(query);
    let execution = Execution { query: &query, filter: &filter, near: &near, limit, failovers };
    let mut executed = execution.run(api, call, &view, &index).await?;
    if executed.is_empty {
        executed.response.headers_mut().insert(EMPTY, HeaderValue::from_static("1"));
    }
    Ok(executed.response)
}

/// Says that an answer has no instances.
const EMPTY: HeaderName = HeaderName::from_static("x-lictor-empty");
