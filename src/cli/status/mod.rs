//! Implements `lictor status`, which summarizes the leader, nodes and services, with the most
//! urgent problems first.
//!
//! It requires only endpoints that Consul also has, and uses stale reads, so that it works while
//! there is no leader.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use lictor_base::model::dns_config::FailOpenReport;
use lictor_base::model::member::Member;
use lictor_base::model::severity::DUPLICATE_CLUSTER_NOTICE;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::api::agent::{AgentHistory, AgentMember, AgentSelf};
use crate::api::operator::{OperatorHealth, OperatorServerHealth};
use crate::arguments::too_many_args_error;
use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::color::Palette;
use crate::error::CliError;
use crate::output::Output;
use crate::status::problems::CheckResult;
use crate::status::report::{StatusData, StatusReport};
use crate::status::service::{find_service, render_headline, render_instances};
use crate::table::OutputFormat;
use crate::terminal;

mod report;

mod render;

mod problems;

mod service;

mod history;

/// Flags of `lictor status`.
#[derive(Args)]
pub(super) struct Flags {
    /// Shows every service and every failing instance, without truncation
    #[arg(long)]
    all: bool,
    /// Shows the changes within this period, such as `8h` or `1d`, instead of the current state
    #[arg(long, value_name = "DURATION", value_parser = history::parse_period)]
    since: Option<Duration>,
    /// Prints a summary line first, and exits with 0, 1 or 2 like a Nagios plugin
    #[arg(long)]
    check: bool,
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Lists the instances of this service
    #[arg(value_name = "SERVICE")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    if 1 < flags.operands.len() {
        return Err(too_many_args_error("0 or 1", flags.operands.len()));
    }
    if let Some(span) = flags.since {
        if flags.check || !flags.operands.is_empty() {
            let message = "-since cannot be combined with -check or a service name";
            return Err(CliError::Message(message.to_owned()));
        }
        let client = open_client(flags, output)?;
        return history::run(&client, span, flags, output);
    }
    match print_status(flags, output) {
        Ok(result) if flags.check && result.exit_code != 0 => {
            Err(CliError::Silent(result.exit_code))
        }
        Ok(_) => Ok(()),
        Err(error) if flags.check => {
            let result = CheckResult::critical(error.to_string());
            output.print_line(&result.summary_line())?;
            Err(CliError::Silent(result.exit_code))
        }
        Err(error) => Err(error),
    }
}

/// Uses stale reads: they are the only ones that work without a leader, when this command is needed
/// most.
fn open_client(flags: &Flags, output: &mut Output) -> Result<AgentClient, CliError> {
    AgentClient::new(&ClientFlags { stale: true, ..flags.client.clone() }, output)
}

/// Prints the status of the cluster or of one service.
fn print_status(flags: &Flags, output: &mut Output) -> Result<CheckResult, CliError> {
    let client = open_client(flags, output)?;
    let is_pretty = flags.format == OutputFormat::Pretty;
    let agent = client.block_on(fetch_agent_self(&client))?;
    let only_passing = agent.debug_config.only_passing;
    let is_duplicate = agent.notice(DUPLICATE_CLUSTER_NOTICE).is_some();
    let agent_warning = agent.notice("catalog").or(agent.notice("cluster"));
    let agent_warning = agent_warning.map(|text| (agent.config.node_name.clone(), text.to_owned()));
    let notices = agent.into_messages_for_operator();
    let data = client.block_on(fetch_status_data(&client, flags, notices.clone(), only_passing));
    let report = match data.map(|data| StatusData { is_duplicate, agent_warning, ..data }) {
        Ok(data) if is_pretty => StatusReport::from_data(data).with_summarized_checks(),
        Ok(data) => StatusReport::from_data(data),
        Err(error) => {
            // Print the agent's messages for the operator before the error, since they may explain
            // why the catalog is unavailable.
            for notice in notices.iter().filter(|_| is_pretty && !flags.check) {
                output.print_text(&format!("Notice     {notice}"))?;
            }
            return Err(error);
        }
    };
    client.warn_if_acl_filtered(output);
    let service = flags.operands.first().map(|name| find_service(&report, name)).transpose()?;
    let result = match service {
        // A duplicate cluster does not know the service's other instances.
        Some(_) if is_duplicate => CheckResult::from_problems(&report.problems),
        Some(it) => CheckResult::from_service_state(it.state, render_headline(it, Palette::Plain)),
        // A cluster with a leader has a node, so ACLs hide the catalog and any outage in it.
        None if report.nodes.is_empty() && report.problems.is_empty() => {
            CheckResult::critical("no node is visible; the token needs node:read".to_owned())
        }
        None => CheckResult::from_problems(&report.problems),
    };
    if flags.check && is_pretty {
        output.print_line(&result.summary_line())?;
    }
    let width = terminal::width();
    match service {
        Some(service) if is_pretty => {
            output.render_and_print_colored(service, |service, palette| {
                let table = render_instances(service, width.filter(|_| !flags.all), palette);
                if flags.check {
                    table
                } else {
                    format!("{}\n\n{table}", render_headline(service, palette))
                }
            })
        }
        Some(service) => output.print_json(&serde_json::json!(service)),
        None if is_pretty => output.render_and_print_colored(&report, |report, palette| {
            render::render_report(report, width, flags.all, palette)
        }),
        None => output.print_json(&serde_json::json!(report)),
    }?;
    Ok(result)
}

async fn fetch_status_data(
    client: &AgentClient,
    flags: &Flags,
    notices: Vec<String>,
    only_passing: Option<bool>,
) -> Result<StatusData, CliError> {
    let leader = ApiRequest::get(ERROR_CONTEXT, "/v1/status/leader");
    let leader = fetch_json_or_default(client, &leader).await?;
    // Fetch the full node list, because `-format json` lists every instance. The smaller overview
    // endpoint of the web UI includes only failing ones.
    let nodes = ApiRequest::get(ERROR_CONTEXT, "/v1/internal/ui/nodes").with_param("dns", None);
    let nodes = fetch_json_or_default(client, &nodes).await?;
    let servers = fetch_server_health(client).await?;
    let failing_open = fetch_services_failing_open(client).await?;
    let flapping = fetch_flapping_checks(client).await.unwrap_or_default();
    let members = fetch_members_with_overdue_renewal(client).await.unwrap_or_default();
    let overdue_renewals = select_overdue_renewals(members, flags.client.datacenter.as_deref());
    Ok(StatusData {
        leader,
        servers,
        nodes,
        notices,
        failing_open,
        flapping,
        overdue_renewals,
        only_passing,
        is_duplicate: false,
        agent_warning: None,
    })
}

/// Returns `None` if the agent does not list its members. Consul may ignore the filter.
async fn fetch_members_with_overdue_renewal(client: &AgentClient) -> Option<Vec<AgentMember>> {
    let filter = format!("\"{}\" in Tags", Member::RENEWAL_OVERDUE_TAG);
    let request =
        ApiRequest::get(ERROR_CONTEXT, "/v1/agent/members").with_param("filter", Some(filter));
    fetch_json_or_default(client, &request).await.ok()
}

/// Returns the certificate expiry of each live member whose renewal is overdue. An agent lists the
/// members of its own datacenter, even if another `datacenter` is requested.
fn select_overdue_renewals(
    members: Vec<AgentMember>,
    datacenter: Option<&str>,
) -> BTreeMap<String, String> {
    let is_requested = |member: &AgentMember| {
        let names = datacenter.filter(|name| !name.is_empty()).zip(member.tags.get("dc"));
        names.is_none_or(|(requested, own)| requested.eq_ignore_ascii_case(own))
    };
    let live = members.into_iter().filter(|it| it.status() == "alive" && is_requested(it));
    live.filter_map(|mut it| Some((it.name, it.tags.remove(Member::RENEWAL_OVERDUE_TAG)?)))
        .collect()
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

/// Fetches the services that fail open. The list is empty if the agent lacks the endpoint.
async fn fetch_services_failing_open(
    client: &AgentClient,
) -> Result<Vec<FailOpenReport>, CliError> {
    let response = client.send(&ApiRequest::get(ERROR_CONTEXT, "/v1/dns/fail-open")).await?;
    match response.status {
        200 => decode_json(ERROR_CONTEXT, &response.body),
        _ => Ok(Vec::new()),
    }
}

/// Fetches the agent's settings and notices. They are empty if the token lacks `agent:read`.
async fn fetch_agent_self(client: &AgentClient) -> Result<AgentSelf, CliError> {
    let response = client.send(&ApiRequest::get(ERROR_CONTEXT, "/v1/agent/self")).await?;
    match response.status {
        200 => decode_json(ERROR_CONTEXT, &response.body),
        _ => Ok(AgentSelf::default()),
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
async fn fetch_json_or_default<T: DeserializeOwned + Default>(
    client: &AgentClient,
    request: &ApiRequest<'_>,
) -> Result<T, CliError> {
    let body = client.send(request).await?.into_body(ERROR_CONTEXT)?;
    Ok(decode_json::<Option<T>>(ERROR_CONTEXT, &body)?.unwrap_or_default())
}

/// Time limit for the history. The agent collects it from all servers, and waits two seconds for
/// one that does not respond.
const HISTORY_TIMEOUT: Duration = Duration::from_millis(500);

/// Prefix of error messages.
const ERROR_CONTEXT: &str = "Error querying agent";

#[cfg(test)]
mod tests;
