//! At a server: questions about other datacenters → what their servers say.

use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use lictor_base::model::name::Datacenter;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_cluster::remote::{CrossDcQuery, RemoteQueryError};
use lictor_dns::forward::ServerQuery;
use lictor_dns::responder::upstream::{UpstreamError, UpstreamQuery, UpstreamResult};

use crate::server::cluster::datacenters::KnownDatacenters;
use crate::server::dns::caller::ForwardedCaller;

/// What a datacenter says of one of its names.
pub(super) async fn ask(
    datacenters: &KnownDatacenters,
    folded: &str,
    question: &UpstreamQuery,
    caller: &ForwardedCaller,
) -> UpstreamResult {
    let visit = CrossDcQuery { wants_wan: caller.wants_wan, query: None };
    let said = resolve(datacenters, (folded, OTHERS_TIMEOUT), question, caller, visit);
    said.await.unwrap_or_else(|fault| {
        tracing::debug!(name = %question.name, error = %fault, "another datacenter does not answer a DNS question");
        UpstreamResult::Failed(UpstreamError::Unreachable)
    })
}

/// What the first datacenter says that has instances for a prepared query; else what the last one said.
pub(super) async fn fail_over(
    datacenters: &KnownDatacenters,
    query: &PreparedQuery,
    candidates: &[Datacenter],
    question: &UpstreamQuery,
    caller: &ForwardedCaller,
) -> UpstreamResult {
    let mut last = UpstreamResult::Failed(UpstreamError::Unreachable);
    // One that is silent must not use up the time of the next.
    let patience = OTHERS_TIMEOUT / u32::try_from(candidates.len()).unwrap_or(u32::MAX).max(1);
    for datacenter in candidates {
        let visit = CrossDcQuery { wants_wan: caller.wants_wan, query: Some(query.clone()) };
        let said = resolve(datacenters, (datacenter.folded(), patience), question, caller, visit);
        let said = said.await;
        match said {
            // It has instances, if perhaps none of the type that was asked for.
            Ok(UpstreamResult::Answered(told)) if told.rcode == ResponseCode::NoError => {
                return UpstreamResult::Answered(told);
            }
            Ok(fetched) => last = fetched,
            Err(fault) => {
                tracing::debug!(%datacenter, error = %fault, "cannot look there for instances of a prepared query");
            }
        }
    }
    last
}

async fn resolve(
    datacenters: &KnownDatacenters,
    (folded, patience): (&str, Duration),
    question: &UpstreamQuery,
    caller: &ForwardedCaller,
    visit: CrossDcQuery,
) -> Result<UpstreamResult, RemoteQueryError> {
    let Ok(query) = ServerQuery::new(question) else {
        return Ok(UpstreamResult::Failed(UpstreamError::Useless));
    };
    let request = caller.request(query.bytes(), Some(visit));
    let reply = datacenters.resolve(folded, &request, patience).await?;
    let told = query.parse_reply(&reply);
    Ok(told.map_or(UpstreamResult::Failed(UpstreamError::Useless), |told| {
        UpstreamResult::Answered(Arc::new(told))
    }))
}

/// How long other datacenters may take for an answer. Agents that asked a server for it wait a little longer.
const OTHERS_TIMEOUT: Duration = Duration::from_millis(1_500);

#[cfg(test)]
mod tests;
