//! Resolves DNS questions about other datacenters by querying their servers. Used only on servers.

use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use lictor_base::model::name::Datacenter;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_cluster::remote::{CrossDcQuery, RemoteQueryError};
use lictor_dns::forward::ServerQuery;
use lictor_dns::responder::upstream::{UpstreamError, UpstreamQuery, UpstreamResult};

use crate::cluster::datacenters::DatacenterRouter;
use crate::dns::caller::ForwardedCaller;

/// Resolves `question` in the datacenter `folded_name`.
pub(super) async fn query_datacenter(
    datacenters: &DatacenterRouter,
    folded_name: &str,
    question: &UpstreamQuery,
    caller: &ForwardedCaller,
) -> UpstreamResult {
    let visit = CrossDcQuery { wants_wan: caller.wants_wan, query: None };
    let pending =
        send_query(datacenters, (folded_name, REMOTE_DATACENTER_TIMEOUT), question, caller, visit);
    pending.await.unwrap_or_else(|error| {
        tracing::debug!(name = %question.name, error = %error, "DNS query to another datacenter failed");
        UpstreamResult::Failed(UpstreamError::Unreachable)
    })
}

/// Tries the failover datacenters of a prepared query in order. Returns the first answer with
/// instances, or else the last result.
pub(super) async fn query_with_failover(
    datacenters: &DatacenterRouter,
    query: &PreparedQuery,
    candidates: &[Datacenter],
    question: &UpstreamQuery,
    caller: &ForwardedCaller,
) -> UpstreamResult {
    let mut last = UpstreamResult::Failed(UpstreamError::Unreachable);
    // Give each failover datacenter only part of the timeout, so that an unresponsive one leaves
    // time to try the next.
    let time_limit =
        REMOTE_DATACENTER_TIMEOUT / u32::try_from(candidates.len()).unwrap_or(u32::MAX).max(1);
    for datacenter in candidates {
        let visit = CrossDcQuery { wants_wan: caller.wants_wan, query: Some(query.clone()) };
        let pending =
            send_query(datacenters, (datacenter.folded(), time_limit), question, caller, visit);
        let pending = pending.await;
        match pending {
            // NOERROR means that the datacenter has instances, though possibly no records of the
            // requested type.
            Ok(UpstreamResult::Answered(answer)) if answer.rcode == ResponseCode::NoError => {
                return UpstreamResult::Answered(answer);
            }
            Ok(result) => last = result,
            Err(error) => {
                tracing::debug!(%datacenter, error = %error, "cannot fail a prepared query over to this datacenter");
            }
        }
    }
    last
}

async fn send_query(
    datacenters: &DatacenterRouter,
    (folded_name, time_limit): (&str, Duration),
    question: &UpstreamQuery,
    caller: &ForwardedCaller,
    visit: CrossDcQuery,
) -> Result<UpstreamResult, RemoteQueryError> {
    let Ok(query) = ServerQuery::new(question) else {
        return Ok(UpstreamResult::Failed(UpstreamError::Useless));
    };
    let request = caller.build_resolve_request(query.bytes(), Some(visit));
    let reply = datacenters.forward_dns_query(folded_name, &request, time_limit).await?;
    let answer = query.parse_reply(&reply);
    Ok(answer.map_or(UpstreamResult::Failed(UpstreamError::Useless), |answer| {
        UpstreamResult::Answered(Arc::new(answer))
    }))
}

/// Timeout for a query to another datacenter. A client agent that forwarded the query waits
/// slightly longer.
const REMOTE_DATACENTER_TIMEOUT: Duration = Duration::from_millis(1_500);

#[cfg(test)]
mod tests;
