//! Sends the requests of `lictor status`.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::report::overview::Overview;
use lictor_base::model::report::severity::{DUPLICATE_CLUSTER_NOTICE, Problem, ProblemKind};
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::api::agent::{AgentChanges, AgentSelf};
use crate::api::catalog::LocalInstance;
use crate::api::operator::OperatorHealth;
use crate::arguments::suggest_similar_name;
use crate::client::endpoint::percent_encode;
use crate::client::{AgentClient, ApiRequest, decode_json};
use crate::discovery::status::ERROR_CONTEXT;
use crate::discovery::status::report::StatusData;
use crate::error::CliError;

/// Fetches the summary with at most `per_kind` problems of each kind. Returns `None` if the server
/// does not compute it.
pub(super) fn fetch_summary(
    client: &AgentClient,
    per_kind: usize,
) -> Result<Option<Overview>, CliError> {
    let request =
        get("/v1/internal/ui/overview").with_param("per-kind", Some(per_kind.to_string()));
    let response = client.block_on(client.send(&request))?;
    // The endpoint may also be blocked by `http_config.block_endpoints`.
    if matches!(response.status, 403 | 404) {
        return Ok(None);
    }
    Ok(decode_json(ERROR_CONTEXT, &response.into_body(ERROR_CONTEXT)?).ok())
}

/// Fetches every node with its instances, or only those of `service` if the server supports that.
pub(super) fn fetch_details(
    client: &AgentClient,
    agent: &AgentSelf,
    service: Option<&str>,
) -> Result<StatusData, CliError> {
    let mut nodes = get("/v1/internal/ui/nodes").with_param("dns", None);
    if let Some(name) = service {
        nodes = nodes.with_param("service", Some(name.to_owned()));
    }
    Ok(StatusData {
        leader: client.fetch_json(&get("/v1/status/leader"))?,
        nodes: client.fetch_json::<Option<_>>(&nodes)?.unwrap_or_default(),
        servers: fetch_if_available::<OperatorHealth>(client, HEALTH_PATH)?.servers,
        failing_open: fetch_if_available(client, FAIL_OPEN_PATH)?,
        only_passing: agent.debug_config.only_passing,
        is_duplicate: agent.notices().any(|(key, _)| key == DUPLICATE_CLUSTER_NOTICE),
        other_problems: Vec::new(),
    })
}

/// Fetches the instances of a service that are registered with the queried agent.
pub(super) fn fetch_local_instances(
    client: &AgentClient,
    service: &str,
) -> Result<Vec<LocalInstance>, CliError> {
    fetch_if_available(
        client,
        &format!("/v1/agent/health/service/name/{}", percent_encode(service)),
    )
}

/// Looks up what the name of an unknown service may mean, and returns the error to show.
pub(super) fn explain_unknown_service(
    client: &AgentClient,
    name: &str,
) -> Result<CliError, CliError> {
    let text = format!("Unknown service {name:?}");
    let owners = find_services_of_instance(client, name);
    if !owners.is_empty() {
        let owners: Vec<_> = owners.iter().map(|it| format!("{it:?}")).collect();
        let hint = format!("that is the ID of an instance of {}", owners.join(" and of "));
        return Ok(CliError::with_hint(text, hint));
    }
    let services: BTreeMap<String, Option<IgnoredAny>> =
        fetch_if_available(client, "/v1/catalog/services")?;
    let names = services.keys().map(String::as_str);
    if let Some(similar) = suggest_similar_name(&name.to_lowercase(), names) {
        return Ok(CliError::Message(format!("{text}; did you mean {similar:?}?")));
    }
    let hint = "`lictor catalog services` lists the names that you may read; a new file needs \
                `lictor reload` on its machine";
    Ok(CliError::with_hint(text, hint))
}

/// Returns the services that have a readable instance with this ID, which is unique only per node.
fn find_services_of_instance(client: &AgentClient, id: &str) -> Vec<String> {
    const CANDIDATES_MAX: usize = 5;
    let filter = Some(format!("ServiceID == {id:?}"));
    let request = get("/v1/catalog/services").with_param("filter", filter.clone());
    let services: BTreeMap<String, Option<IgnoredAny>> =
        client.try_fetch_json(&request).unwrap_or_default();
    // The list also covers nodes that the token cannot read, and Consul 1.8 ignores its filter.
    let has_instance = |service: &String| {
        let path = format!("/v1/catalog/service/{}", percent_encode(service));
        let request = get(&path).with_param("filter", filter.clone());
        client.try_fetch_json(&request).is_some_and(|it: Vec<IgnoredAny>| !it.is_empty())
    };
    services.into_keys().filter(|it| it != id).take(CANDIDATES_MAX).filter(has_instance).collect()
}

/// Describes the checks that flapped within the last hour, if the agent provides its history in time.
pub(super) fn fetch_flapping_checks(client: &AgentClient) -> Vec<Problem> {
    let request = get("/v1/agent/history").with_param("since", Some("1h".to_owned()));
    let recent: Option<AgentChanges> =
        client.try_fetch_json_within(&request, RECENT_CHANGES_TIMEOUT);
    let kind = ProblemKind::Flapping;
    let lines = recent.into_iter().flat_map(|it| it.summary).filter(|it| it.flaps);
    lines.map(|it| Problem { kind, output: it.text, ..Problem::default() }).collect()
}

/// Returns the default value if the agent lacks the endpoint, or the token may not read it. A
/// report on health has a valid body even with status 429 or 503, which means that it is unhealthy.
pub(super) fn fetch_if_available<T: DeserializeOwned + Default>(
    client: &AgentClient,
    path: &str,
) -> Result<T, CliError> {
    let response = client.block_on(client.send(&get(path)))?;
    let decoded = decode_json(ERROR_CONTEXT, &response.body);
    if response.status == 200 { decoded } else { Ok(decoded.unwrap_or_default()) }
}

pub(super) fn get(path: &str) -> ApiRequest<'_> {
    ApiRequest::get(ERROR_CONTEXT, path)
}

pub(super) const FAIL_OPEN_PATH: &str = "/v1/dns/fail-open";

const HEALTH_PATH: &str = "/v1/operator/autopilot/health";

/// Time limit for the history. The agent collects it from all servers, and waits two seconds for
/// one that does not respond.
const RECENT_CHANGES_TIMEOUT: Duration = Duration::from_millis(500);
