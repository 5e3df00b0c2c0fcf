//! Implements `lictor keyring`, which lists and changes the gossip keys on all agents. Its output
//! is worded as in Consul.

use std::fmt::Write as _;

use clap::Args;
use lictor_base::util::list::abbreviate_list;
use reqwest::Method;
use serde_json::json;

use crate::api::agent::AgentMember;
use crate::api::operator::KeyringResponse;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor keyring`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Lists all keys, and how many agents have each
    #[arg(long)]
    list: bool,
    /// Lists the primary keys, which agents encrypt with
    #[arg(long)]
    list_primary: bool,
    /// Installs an additional key on all agents
    #[arg(long, value_name = "KEY")]
    install: Option<String>,
    /// Makes an installed key the primary key on all agents
    #[arg(long = "use", value_name = "KEY")]
    choose: Option<String>,
    /// Removes a key from all agents
    #[arg(long, value_name = "KEY")]
    remove: Option<String>,
    /// Lists the keys of the agent's own datacenter only
    #[arg(long)]
    local_only: bool,
    /// Accepted for compatibility with Consul; agents are contacted directly
    #[arg(long, value_name = "NUMBER", hide = true, default_value_t = 0)]
    relay_factor: u8,
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let changes = [
        (&flags.install, Method::POST, "Installing new gossip encryption key..."),
        (&flags.choose, Method::PUT, "Changing primary gossip encryption key..."),
        (&flags.remove, Method::DELETE, "Removing gossip encryption key..."),
    ];
    let mut changes = changes
        .into_iter()
        .filter_map(|(key, method, title)| key.as_ref().map(|key| (key, method, title)));
    let change = changes.next();
    let extra_changes = changes.count();
    let lists = usize::from(flags.list) + usize::from(flags.list_primary);
    match (change, lists, extra_changes) {
        (None, 0, _) => {
            let text = "specify an action: -list, -list-primary, -install, -use or -remove";
            Err(CliError::message(text))
        }
        (None, 1, _) => list(flags, output),
        (Some(_), 0, 0) if flags.local_only => {
            Err(CliError::message("-local-only can only be used with -list or -list-primary"))
        }
        (Some((key, method, title)), 0, 0) => {
            output.print_text(&format!("==> {title}"))?;
            let body = json!({ "Key": key }).to_string().into_bytes();
            let request = ApiRequest { method, ..ApiRequest::put("error", KEYRING_PATH, body) };
            let request = request.with_param("relay-factor", Some(flags.relay_factor.to_string()));
            let client = AgentClient::new_without_timeout(&flags.client, output)?;
            warn_about_skipped_members(&client, output);
            client.fetch(&request).map(drop)
        }
        _ => Err(CliError::message("Only a single action is allowed")),
    }
}

fn list(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let which = if flags.list { "installed" } else { "installed primary" };
    output.print_text(&format!("==> Gathering {which} encryption keys..."))?;
    let request = ApiRequest::get("error", KEYRING_PATH)
        .with_param("relay-factor", Some(flags.relay_factor.to_string()))
        .with_param("local-only", Some(flags.local_only.to_string()));
    let client = AgentClient::new_without_timeout(&flags.client, output)?;
    warn_about_skipped_members(&client, output);
    let pools: Vec<KeyringResponse> = client.fetch_json(&request)?;
    let mut text = String::new();
    for pool in &pools {
        let name = if pool.wan { "WAN".to_owned() } else { format!("{} (LAN)", pool.datacenter) };
        let _ = writeln!(text, "\n{name}:");
        for (key, count) in if flags.list { &pool.keys } else { &pool.primary_keys } {
            let _ = writeln!(text, "  {key} [{count}/{}]", pool.num_nodes);
        }
    }
    output.print_lines(&text.lines().collect::<Vec<_>>())
}

/// Names the members that are not alive, because the servers neither contact nor count them.
fn warn_about_skipped_members(client: &AgentClient, output: &mut Output) {
    let members: Vec<AgentMember> =
        client.try_fetch_json(&ApiRequest::get("error", "/v1/agent/members")).unwrap_or_default();
    let skipped = members.iter().filter(|member| member.status() != "alive");
    let skipped = skipped.map(|member| format!("{} ({})", member.name, member.status()));
    let skipped = abbreviate_list(skipped, SKIPPED_LISTED_MAX);
    if !skipped.is_empty() {
        output.print_diagnostic(&format!(
            "warning: this command skips {skipped}. Enrolled agents fetch the keys when they \
             return. In a cluster without join tokens, start each agent and repeat `-install` \
             before `-use`; see `lictor help encryption`"
        ));
    }
}

const SKIPPED_LISTED_MAX: usize = 20;

const KEYRING_PATH: &str = "/v1/operator/keyring";
