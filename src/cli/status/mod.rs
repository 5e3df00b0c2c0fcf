//! Implements `lictor status`, which summarizes the leader, nodes and services, with the most
//! urgent problems first.
//!
//! It requires only endpoints that Consul also has, and uses stale reads, so that it works while
//! there is no leader.

use std::time::Duration;

use clap::Args;
use lictor_base::model::dns_config::FailOpenReport;
use lictor_base::model::time::parse_duration;
use serde::de::DeserializeOwned;

use crate::cli::api::agent::AgentSelf;
use crate::cli::api::operator::{OperatorHealth, OperatorServerHealth};
use crate::cli::arguments::reject_extra_args;
use crate::cli::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::cli::status::report::{StatusData, StatusReport};
use crate::cli::table::OutputFormat;
use crate::cli::terminal;

mod report;

mod render;

mod history;

/// Flags of `lictor status`.
#[derive(Args)]
pub(super) struct Flags {
    /// Shows every service and every failing instance, without truncation
    #[arg(long)]
    all: bool,
    /// Shows the changes within this period, such as `8h`, instead of the current state
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Positional arguments, which are rejected.
    #[arg(hide = true)]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    reject_extra_args(&flags.operands)?;
    // Use stale reads: they are the only ones that work without a leader, when this command is
    // needed most.
    let client = AgentClient::new(&ClientFlags { stale: true, ..flags.client.clone() }, output)?;
    if let Some(span) = flags.since {
        return history::run(&client, span, flags, output);
    }
    let notices = client.block_on(fetch_messages_for_operator(&client))?;
    let report = match client.block_on(fetch_status_data(&client, notices.clone())) {
        Ok(data) => StatusReport::from_data(data),
        Err(error) => {
            // Print the agent's messages for the operator before the error, since they may explain
            // why the catalog is unavailable.
            for notice in notices.iter().filter(|_| matches!(flags.format, OutputFormat::Pretty)) {
                output.print_text(&format!("Notice     {notice}"))?;
            }
            return Err(error);
        }
    };
    client.warn_if_acl_filtered(output);
    match flags.format {
        OutputFormat::Json => output.print_json(&serde_json::json!(report)),
        OutputFormat::Pretty => output
            .render_and_print_escaped(&report.with_summarized_checks(), |report| {
                render::render_report(report, terminal::width(), flags.all)
            }),
    }
}

async fn fetch_status_data(
    client: &AgentClient,
    notices: Vec<String>,
) -> Result<StatusData, CliError> {
    let leader = fetch_json_or_default(client, "/v1/status/leader").await?;
    // Fetch the full node list, because `-format json` lists every instance. The smaller overview
    // endpoint of the web UI includes only failing ones.
    let nodes = fetch_json_or_default(client, "/v1/internal/ui/nodes").await?;
    let servers = fetch_server_health(client).await?;
    let failing_open = fetch_services_failing_open(client).await?;
    Ok(StatusData { leader, servers, nodes, notices, failing_open })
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

/// Fetches the agent's messages for the operator (`Stats.notices` in `/v1/agent/self`). The list is
/// empty if the token lacks `agent:read`.
async fn fetch_messages_for_operator(client: &AgentClient) -> Result<Vec<String>, CliError> {
    let response = client.send(&ApiRequest::get(ERROR_CONTEXT, "/v1/agent/self")).await?;
    match response.status {
        200 => {
            Ok(decode_json::<AgentSelf>(ERROR_CONTEXT, &response.body)?
                .into_messages_for_operator())
        }
        _ => Ok(Vec::new()),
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
    path: &str,
) -> Result<T, CliError> {
    let body =
        client.send(&ApiRequest::get(ERROR_CONTEXT, path)).await?.into_body(ERROR_CONTEXT)?;
    Ok(decode_json::<Option<T>>(ERROR_CONTEXT, &body)?.unwrap_or_default())
}

/// Prefix of error messages.
const ERROR_CONTEXT: &str = "Error querying agent";

#[cfg(test)]
mod tests;
