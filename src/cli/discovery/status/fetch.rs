//! Sends the requests of `lictor status`.

use std::time::Duration;

use lictor_base::model::cluster::member::Member;
use lictor_base::model::report::overview::Overview;
use lictor_base::model::report::severity::{
    DUPLICATE_CLUSTER_NOTICE, Problem, ProblemKind, describe_overdue_renewal,
};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::api::agent::{AgentHistory, AgentMember, AgentSelf};
use crate::api::operator::{OperatorHealth, OperatorServerHealth};
use crate::client::{AgentClient, ApiRequest, decode_json};
use crate::discovery::status::ERROR_CONTEXT;
use crate::discovery::status::report::StatusData;
use crate::error::CliError;

/// Fetches the summary with at most `per_kind` problems of each kind. Returns `None` if the server
/// does not compute it.
pub(super) async fn fetch_summary(
    client: &AgentClient,
    per_kind: usize,
) -> Result<Option<Overview>, CliError> {
    let request = ApiRequest::get(ERROR_CONTEXT, "/v1/internal/ui/overview")
        .with_param("per-kind", Some(per_kind.to_string()));
    let response = client.send(&request).await?;
    // The endpoint may also be blocked by `http_config.block_endpoints`.
    if matches!(response.status, 403 | 404) {
        return Ok(None);
    }
    Ok(decode_json(ERROR_CONTEXT, &response.into_body(ERROR_CONTEXT)?).ok())
}

/// Fetches every node with its instances, or only those of `service` if the server supports that.
pub(super) async fn fetch_details(
    client: &AgentClient,
    agent: &AgentSelf,
    service: Option<&str>,
) -> Result<StatusData, CliError> {
    let leader = ApiRequest::get(ERROR_CONTEXT, "/v1/status/leader");
    let mut nodes = ApiRequest::get(ERROR_CONTEXT, "/v1/internal/ui/nodes").with_param("dns", None);
    if let Some(name) = service {
        nodes = nodes.with_param("service", Some(name.to_owned()));
    }
    Ok(StatusData {
        leader: fetch_json_or_default(client, &leader).await?,
        nodes: fetch_json_or_default(client, &nodes).await?,
        servers: fetch_server_health(client).await?,
        failing_open: fetch_if_available(client, FAIL_OPEN_PATH).await?,
        only_passing: agent.debug_config.only_passing,
        is_duplicate: agent.notices().any(|(key, _)| key == DUPLICATE_CLUSTER_NOTICE),
        other_problems: Vec::new(),
    })
}

/// Fetches the flapping checks and overdue renewals, for a server that computes no summary.
pub(super) async fn fetch_other_problems(
    client: &AgentClient,
    datacenter: Option<&str>,
) -> Vec<Problem> {
    // Consul may ignore the filter.
    let filter = Some(format!("\"{}\" in Tags", Member::RENEWAL_OVERDUE_TAG));
    let request = ApiRequest::get(ERROR_CONTEXT, "/v1/agent/members").with_param("filter", filter);
    let members = fetch_json_or_default(client, &request).await.unwrap_or_default();
    let flapping = fetch_flapping_checks(client).await.into_iter().flatten();
    let flapping = flapping.map(|output| Problem {
        kind: ProblemKind::Flapping,
        output,
        ..Problem::default()
    });
    flapping.chain(select_overdue_renewals(members, datacenter)).collect()
}

/// Returns a problem for each live member whose renewal is overdue. An agent lists the
/// members of its own datacenter, even if another `datacenter` is requested.
pub(super) fn select_overdue_renewals(
    members: Vec<AgentMember>,
    datacenter: Option<&str>,
) -> Vec<Problem> {
    let is_requested = |member: &AgentMember| {
        let names = datacenter.filter(|name| !name.is_empty()).zip(member.tags.get("dc"));
        names.is_none_or(|(requested, own)| requested.eq_ignore_ascii_case(own))
    };
    let live = members.into_iter().filter(|it| it.status() == "alive" && is_requested(it));
    let to_problem = |it: AgentMember| {
        let expiry = it.tags.get(Member::RENEWAL_OVERDUE_TAG)?;
        Some(Problem::node_warning(&it.name, &describe_overdue_renewal(expiry)))
    };
    live.filter_map(to_problem).collect()
}

/// Describes the checks that flapped within the last hour, or returns `None` if the agent does not
/// provide its history in time.
async fn fetch_flapping_checks(client: &AgentClient) -> Option<Vec<String>> {
    let request = ApiRequest::get(ERROR_CONTEXT, "/v1/agent/history")
        .with_param("since", Some("1h".to_owned()));
    let response = timeout(HISTORY_TIMEOUT, client.send(&request)).await.ok()?.ok()?;
    let history: AgentHistory = decode_json(ERROR_CONTEXT, &response.body).ok()?;
    Some(history.summary.into_iter().filter(|line| line.flaps).map(|line| line.text).collect())
}

/// Returns the default value if the agent lacks the endpoint, or the token may not read it.
pub(super) async fn fetch_if_available<T: DeserializeOwned + Default>(
    client: &AgentClient,
    path: &str,
) -> Result<T, CliError> {
    let response = client.send(&ApiRequest::get(ERROR_CONTEXT, path)).await?;
    if response.status == 200 {
        decode_json(ERROR_CONTEXT, &response.body)
    } else {
        Ok(T::default())
    }
}

/// Fetches the servers' health. The list is empty if the token is not allowed to read it.
async fn fetch_server_health(client: &AgentClient) -> Result<Vec<OperatorServerHealth>, CliError> {
    let request = ApiRequest::get(ERROR_CONTEXT, "/v1/operator/autopilot/health");
    let response = client.send(&request).await?;
    // Status 429 means that a server is unhealthy; the body is still valid.
    match response.status {
        200 | 429 => Ok(decode_json::<OperatorHealth>(ERROR_CONTEXT, &response.body)?.servers),
        _ => Ok(Vec::new()),
    }
}

/// Fetches and decodes a JSON response, treating `null` as the default value.
pub(super) async fn fetch_json_or_default<T: DeserializeOwned + Default>(
    client: &AgentClient,
    request: &ApiRequest<'_>,
) -> Result<T, CliError> {
    let body = client.send(request).await?.into_body(ERROR_CONTEXT)?;
    Ok(decode_json::<Option<T>>(ERROR_CONTEXT, &body)?.unwrap_or_default())
}

pub(super) const FAIL_OPEN_PATH: &str = "/v1/dns/fail-open";

/// Time limit for the history. The agent collects it from all servers, and waits two seconds for
/// one that does not respond.
const HISTORY_TIMEOUT: Duration = Duration::from_millis(500);
