//! A cluster → the one look that says what needs attention: leader, nodes, services, most urgent first.
//!
//! Asks only what Consul answers too, and any server, so that it works while there is no leader.

use std::time::Duration;

use clap::Args;
use lictor_base::model::time::parse_duration;
use serde::de::DeserializeOwned;

use crate::cli::api::agent::AgentSelf;
use crate::cli::api::operator::{OperatorHealth, OperatorServerHealth};
use crate::cli::arguments::none_of;
use crate::cli::client::{AgentClient, ClientFlags, Request, decode};
use crate::cli::fault::Fault;
use crate::cli::output::Output;
use crate::cli::screen;
use crate::cli::status::report::{AgentAnswers, Report};
use crate::cli::table::Layout;

mod report;

mod show;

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
    format: Layout,
    /// Nothing more is taken.
    #[arg(hide = true)]
    others: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    none_of(&flags.others)?;
    // Without a leader only stale answers come, and then this command is needed most.
    let client = AgentClient::open(&ClientFlags { stale: true, ..flags.client.clone() }, output)?;
    if let Some(span) = flags.since {
        return history::run(&client, span, flags, output);
    }
    let notices = client.block_on(fetch_notices(&client))?;
    let report = match client.block_on(gather(&client, notices.clone())) {
        Ok(answers) => Report::of(answers),
        Err(fault) => {
            // They may explain why the agent has no catalog.
            for notice in notices.iter().filter(|_| matches!(flags.format, Layout::Pretty)) {
                output.text(&format!("Notice     {notice}"))?;
            }
            return Err(fault);
        }
    };
    client.note_filtered(output);
    match flags.format {
        Layout::Json => output.json(&serde_json::json!(report)),
        Layout::Pretty => {
            output.people(&report.brief(), |report| show::show(report, screen::width(), flags.all))
        }
    }
}

async fn gather(client: &AgentClient, notices: Vec<String>) -> Result<AgentAnswers, Fault> {
    let leader = ask(client, "/v1/status/leader").await?;
    // The overview of the web page has only what fails, and `-format json` lists every instance.
    let nodes = ask(client, "/v1/internal/ui/nodes").await?;
    let servers = ask_servers(client).await?;
    Ok(AgentAnswers { leader, servers, nodes, notices })
}

/// The agent's notices about itself; none if the token lacks `agent:read`.
async fn fetch_notices(client: &AgentClient) -> Result<Vec<String>, Fault> {
    let answer = client.exchange(&Request::get(DOING, "/v1/agent/self")).await?;
    match answer.code {
        200 => Ok(decode::<AgentSelf>(DOING, &answer.body)?.into_notices()),
        _ => Ok(Vec::new()),
    }
}

/// How the servers are; nothing where the token does not allow to ask.
async fn ask_servers(client: &AgentClient) -> Result<Vec<OperatorServerHealth>, Fault> {
    let asked = Request::get(DOING, "/v1/operator/autopilot/health");
    let answer = client.exchange(&asked).await?;
    // 429 says that one of them is not well.
    match answer.code {
        200 | 429 => Ok(decode::<OperatorHealth>(DOING, &answer.body)?.servers),
        _ => Ok(Vec::new()),
    }
}

/// One answer; `null` is an empty one.
async fn ask<T: DeserializeOwned + Default>(client: &AgentClient, path: &str) -> Result<T, Fault> {
    let body = client.exchange(&Request::get(DOING, path)).await?.whole(DOING)?;
    Ok(decode::<Option<T>>(DOING, &body)?.unwrap_or_default())
}

/// What an error begins with.
const DOING: &str = "Error querying agent";

#[cfg(test)]
mod tests;
