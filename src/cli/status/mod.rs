//! A cluster → the one look that says what needs attention: leader, nodes, services, most urgent first.
//!
//! Asks only what Consul answers too, and any server, so that it works while there is no leader.

use std::time::Duration;

use clap::Args;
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

/// `lictor status`
#[derive(Args)]
pub(super) struct Flags {
    /// Shows every service and every instance that fails, however many there are
    #[arg(long)]
    all: bool,
    /// Shows what happened in the last so much time, as in `8h`, instead of how things are
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Nothing more is taken.
    #[arg(hide = true)]
    operands: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    reject_extra_args(&flags.operands)?;
    // Without a leader only stale answers come, and then this command is needed most.
    let client = AgentClient::open(&ClientFlags { stale: true, ..flags.client.clone() }, output)?;
    if let Some(span) = flags.since {
        return history::run(&client, span, flags, output);
    }
    let notices = client.block_on(fetch_notices(&client))?;
    let report = match client.block_on(fetch_status_data(&client, notices.clone())) {
        Ok(data) => StatusReport::from_data(data),
        Err(error) => {
            // They may explain why the agent has no catalog.
            for notice in notices.iter().filter(|_| matches!(flags.format, OutputFormat::Pretty)) {
                output.print_text(&format!("Notice     {notice}"))?;
            }
            return Err(error);
        }
    };
    client.warn_if_filtered(output);
    match flags.format {
        OutputFormat::Json => output.print_json(&serde_json::json!(report)),
        OutputFormat::Pretty => output.print_pretty(&report.with_summarized_checks(), |report| {
            render::render_report(report, terminal::width(), flags.all)
        }),
    }
}

async fn fetch_status_data(
    client: &AgentClient,
    notices: Vec<String>,
) -> Result<StatusData, CliError> {
    let leader = get_or_default(client, "/v1/status/leader").await?;
    // The overview of the web page has only what fails, and `-format json` lists every instance.
    let nodes = get_or_default(client, "/v1/internal/ui/nodes").await?;
    let servers = fetch_server_health(client).await?;
    Ok(StatusData { leader, servers, nodes, notices })
}

/// The agent's notices about itself; none if the token lacks `agent:read`.
async fn fetch_notices(client: &AgentClient) -> Result<Vec<String>, CliError> {
    let response = client.send(&ApiRequest::get(ERROR_CONTEXT, "/v1/agent/self")).await?;
    match response.status {
        200 => Ok(decode_json::<AgentSelf>(ERROR_CONTEXT, &response.body)?.into_notices()),
        _ => Ok(Vec::new()),
    }
}

/// How the servers are; nothing where the token does not allow to ask.
async fn fetch_server_health(client: &AgentClient) -> Result<Vec<OperatorServerHealth>, CliError> {
    let request = ApiRequest::get(ERROR_CONTEXT, "/v1/operator/autopilot/health");
    let response = client.send(&request).await?;
    // 429 says that one of them is not well.
    match response.status {
        200 | 429 => Ok(decode_json::<OperatorHealth>(ERROR_CONTEXT, &response.body)?.servers),
        _ => Ok(Vec::new()),
    }
}

/// One answer; `null` is an empty one.
async fn get_or_default<T: DeserializeOwned + Default>(
    client: &AgentClient,
    path: &str,
) -> Result<T, CliError> {
    let body =
        client.send(&ApiRequest::get(ERROR_CONTEXT, path)).await?.into_body(ERROR_CONTEXT)?;
    Ok(decode_json::<Option<T>>(ERROR_CONTEXT, &body)?.unwrap_or_default())
}

/// What an error begins with.
const ERROR_CONTEXT: &str = "Error querying agent";

#[cfg(test)]
mod tests;
