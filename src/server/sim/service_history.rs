//! Checks that the servers' merged history of services ends in the state of the catalog.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::report::history::HistoryReport;
use tokio::time::sleep;

use crate::sim::process::AgentHandle;
use crate::sim::servers::SimServers;
use crate::sim::simulation::current_leader;
use crate::sim::site::OPERATOR_TOKEN;

/// Tries twice, because a TTL may expire during the request.
pub(super) async fn find_wrong_history(servers: &SimServers) -> Option<String> {
    compare_with_catalog(servers).await?;
    sleep(Duration::from_secs(1)).await;
    compare_with_catalog(servers).await
}

async fn compare_with_catalog(servers: &SimServers) -> Option<String> {
    let leader = current_leader(servers)?;
    let server: AgentHandle = servers.server(leader)?.handle;
    let response = server.send_as(OPERATOR_TOKEN, "GET /v1/catalog/history", b"").await?;
    let report: HistoryReport = serde_json::from_value(response.json()).unwrap();
    servers.reader(leader).load().services().find_map(|entry| {
        let healthy = entry.instances.values().filter(|it| it.status() != HealthStatus::Critical);
        let expected = (healthy.count(), entry.instances.len());
        let history = report.services.iter().find(|it| it.service == entry.name.as_str());
        let last = history.and_then(|it| it.periods.last());
        // A service's availability begins only with its first result. The end of maintenance
        // makes a check wait for one again.
        let lacks_result = |it: &Arc<Check>| !it.has_passed() || it.has_result == Some(false);
        let is_starting = history.is_some_and(|it| it.periods.len() == 1)
            && entry.instances.values().all(|it| it.checks().any(lacks_result));
        let counts = last.map(|it| (it.counts.in_dns as usize, it.counts.instances as usize));
        (counts != Some(expected) && !is_starting)
            .then(|| format!("the history of {} ends with {last:?}, not {expected:?}", entry.name))
    })
}
