//! Handles `/v1/dns/explain`, which explains how a DNS query is answered. Consul has no such
//! endpoint.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use axum::response::Response;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::report::agent_problem::AgentReport;
use lictor_base::model::report::condition::Condition;
use lictor_base::model::report::explanation::{DnsExplanation, ExplainRequest, InstanceVerdict};
use lictor_base::model::transport::DnsTransport;

use crate::Api;
use crate::caveats::CaveatFinder;
use crate::endpoint::{drain, fail_open};
use crate::error::ApiError;
use crate::relay::forward_dns_api_request;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::json;
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/dns/explain", get(explain_dns_query))
        .route("/v1/dns/drain", get(drain::get_drain_report))
        .route("/v1/dns/fail-open", get(fail_open::list_services_failing_open))
}

/// Explains each stage of answering a DNS query, from the question to the encoded response. The
/// parameters describe the query:
/// - `name` and `type` (default A): the question
/// - `transport`: `udp` or `tcp`
/// - `size`: the advertised UDP payload size, or 0 for no EDNS
/// - `dnssec`: whether DNSSEC records are requested
/// - `client`: the source address
async fn explain_dns_query(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    // The explanation describes the agent whose DNS profile applies. Only the RPC port accepts a
    // profile and a node name, and a client agent forwards none of its caller's headers here.
    let client_agent = call.agent().filter(|agent| agent.dns_profile.is_some());
    let node = client_agent.and_then(|agent| agent.node.as_ref()).unwrap_or(&api.options.node);
    call.acl.can_read_agent(node).or_deny("agent:read", node.as_str())?;
    let explain_request = parse_explain_request(&call)?;
    let profile = client_agent.and_then(|agent| agent.dns_profile.as_deref().cloned());
    let explanation = api.services.backend.explain_dns(&explain_request, &call.acl, profile).await;
    match (explanation.map_err(ApiError::Invalid)?, &api.services.relay) {
        (None, Some(servers)) => forward_dns_api_request(&api, &call, servers).await,
        (mut explanation, _) => {
            if let Some(explanation) = &mut explanation {
                annotate_check_failure_counts(&api, explanation).await;
                let reports = api.services.backend.agent_reports();
                annotate_mass_failure(&reports, explanation);
                annotate_lost_addresses(&reports, explanation);
                annotate_unconfirmed(&api, &reports, explanation);
                if let (Some(answer), Some(_)) = (&mut explanation.answer, client_agent) {
                    let cache = &answer.cache;
                    answer.cache = format!("{cache}; `{node}` forwards each query to a server");
                }
            }
            json(call.pretty, &explanation)
        }
    }
}

/// Points out that the health of the instances is unknown during `mass_failure_grace`.
fn annotate_mass_failure(reports: &[AgentReport], explanation: &mut DnsExplanation) {
    let mut problems = reports.iter().flat_map(|it| &it.report.problems);
    if problems.any(|problem| problem.condition == Condition::MassFailure) {
        for name in explanation.names.iter_mut().filter(|name| !name.instances.is_empty()) {
            name.outcome +=
                "; no client agent responds, so health may be outdated (`mass_failure_grace`)";
        }
    }
}

/// Names the address that the machine of an instance has lost, and the remedy.
fn annotate_lost_addresses(reports: &[AgentReport], explanation: &mut DnsExplanation) {
    let losses = reports.iter().filter_map(|it| {
        let loss = it.report.problems.iter().find(|it| it.condition == Condition::AddressLost)?;
        Some((it.node.as_str(), loss))
    });
    let losses: HashMap<_, _> = losses.collect();
    for instance in explanation.names.iter_mut().flat_map(|name| &mut name.instances) {
        if let Some(loss) = losses.get(instance.node.as_str()) {
            instance.reason = format!("{}; {loss}", instance.reason);
        }
    }
}

/// Points out the instances that their Kubernetes cluster does not confirm, or whose latest change
/// the catalog lacks. Only servers know them; a client agent answers from its own newer state.
fn annotate_unconfirmed(api: &Api, reports: &[AgentReport], explanation: &mut DnsExplanation) {
    let backend = &api.services.backend;
    let view = api.services.reader.load();
    let settings = backend.dns_settings();
    let is_client = api.services.relay.is_some();
    let finder = CaveatFinder::new(&view, &settings, reports, &**backend);
    for instance in explanation.names.iter_mut().flat_map(|name| &mut name.instances) {
        if let (Ok(node), Ok(id)) =
            (NodeName::new(&instance.node), ServiceId::new(&instance.service_id))
            && let Some(service) = view.node(node.folded()).and_then(|it| it.services.get(&id))
            && !(finder.is_confirmed(&node, &service.name)
                && (is_client || finder.is_synced(&node, &id)))
        {
            instance.reason.insert_str(0, "unconfirmed: by its stored status, ");
        }
    }
}

/// Adds a hint about flapping to a DNS explanation: for each critical instance, how often its check
/// failed in the last 24 hours, if more than once.
async fn annotate_check_failure_counts(api: &Api, explanation: &mut DnsExplanation) {
    let instances = explanation.names.iter_mut().flat_map(|name| &mut name.instances);
    let critical: Vec<_> = instances.filter(|it| it.verdict == InstanceVerdict::Critical).collect();
    if critical.is_empty() {
        return;
    }
    let backend = &api.services.backend;
    let (recent, _) = backend.collect_recent_changes().await;
    let now = backend.now();
    let mut counts: HashMap<_, usize> = HashMap::new();
    for entry in recent
        .entries
        .into_iter()
        .filter(|it| it.is_check_turning_critical() && now.since(it.time) < DAY)
    {
        *counts.entry((entry.node.to_string(), Some(entry.id))).or_default() += 1;
    }
    for instance in critical {
        let count = counts.get(&(instance.node.clone(), instance.check.clone())).unwrap_or(&0);
        let times = match count.checked_sub(2).map(|at| ORDINALS.get(at)) {
            None => continue,
            Some(Some(label)) => format!("the {label} time"),
            Some(None) => format!("{count} times"),
        };
        instance.reason = format!("{}, {times} in 24 hours", instance.reason);
    }
}

fn parse_explain_request(call: &ApiCall) -> Result<ExplainRequest, ApiError> {
    let params = &call.params;
    let name = params
        .non_empty_value("name")
        .ok_or_else(|| ApiError::invalid("Missing name: `?name=web.service.consul&type=A`"))?;
    let invalid = |key: &str, value: &str, expected: &str| {
        ApiError::Invalid(format!("Invalid {key} {value:?}: {expected}"))
    };
    let transport = params.non_empty_value("transport").map_or(Ok(DnsTransport::Udp), |label| {
        DnsTransport::parse_plaintext(label)
            .ok_or_else(|| invalid("transport", label, "expected udp or tcp"))
    })?;
    let udp_size =
        params.non_empty_value("size").map_or(Ok(ExplainRequest::UDP_SIZE_DEFAULT), |text| {
            text.parse().map_err(|_| invalid("size", text, "expected a number from 0 to 65535"))
        })?;
    let client =
        params.non_empty_value("client").map_or(Ok(IpAddr::from(Ipv4Addr::LOCALHOST)), |text| {
            text.parse().map_err(|_| invalid("client", text, "expected an IP address"))
        })?;
    Ok(ExplainRequest {
        name: name.to_owned(),
        qtype: params.non_empty_value("type").unwrap_or("A").to_owned(),
        transport,
        // `size=0` simulates a DNS query without EDNS. It cannot be confused with a real EDNS
        // payload size (RFC 6891 §6.2.3).
        udp_size: Some(udp_size).filter(|size| 0 < *size),
        dnssec_ok: call.bool_param("dnssec")?,
        client,
    })
}

const ORDINALS: [&str; 5] = ["second", "third", "fourth", "fifth", "sixth"];

const DAY: Duration = Duration::from_hours(24);
