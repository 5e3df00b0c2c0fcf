//! A node or one of its services leaves the answers, comes back, or is shown to be out.

mod drain;

use std::collections::BTreeMap;

use clap::Args;
use lictor_base::model::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};

use crate::cli::api::catalog::HealthCheck;
use crate::cli::arguments::pass_over;
use crate::cli::client::{AgentClient, ClientFlags, Request, endpoint};
use crate::cli::fault::Fault;
use crate::cli::output::Output;

/// `lictor maint`; without flags it shows what is out
#[derive(Args)]
pub(super) struct Flags {
    /// Starts maintenance
    #[arg(long)]
    enable: bool,
    /// Ends maintenance
    #[arg(long)]
    disable: bool,
    /// Why, for those who look at its checks
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// The id of a service of the agent; the whole node by default
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    service: String,
    #[command(flatten)]
    drain: drain::DrainFlags,
    /// Ignored, as by Consul: `maint -enable web` takes out the whole node.
    #[arg(hide = true)]
    others: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    pass_over(&flags.others, output);
    if let (true, [id, ..]) = (flags.service.is_empty() && flags.enable, flags.others.as_slice()) {
        output.note(&format!(
            "hint: this takes out the whole node; `-service {id}` takes out one service"
        ));
    }
    let refused = |text: &str| Err(Fault::Refused(text.to_owned()));
    let is_enabled = match (flags.enable, flags.disable) {
        (true, true) => return refused("Only one of -enable or -disable may be provided"),
        (false, _) if !flags.reason.is_empty() => {
            return refused("Reason may only be provided with -enable");
        }
        (false, _) if flags.drain.drain => {
            return refused("-drain may only be provided with -enable");
        }
        _ if flags.drain.lack_drain() => {
            return refused("-grace and -force may only be provided with -drain");
        }
        (false, false) if !flags.service.is_empty() => {
            return refused("Service requires either -enable or -disable");
        }
        (false, false) => return show(&AgentClient::open(&flags.client, output)?, output),
        (is_enabled, _) => is_enabled,
    };
    let client = AgentClient::open(&flags.client, output)?;
    let (doing, done) =
        if is_enabled { ("enabling", "enabled") } else { ("disabling", "disabled") };
    let (doing, path, done) = if flags.service.is_empty() {
        let doing = format!("Error {doing} node maintenance");
        (doing, "/v1/agent/maintenance".to_owned(), format!("Node maintenance is now {done}"))
    } else {
        let path = format!("/v1/agent/service/maintenance/{}", endpoint::encode(&flags.service));
        let done = format!("Service maintenance is now {done} for {:?}", flags.service);
        (format!("Error {doing} service maintenance"), path, done)
    };
    let mut request =
        Request::put(&doing, path, vec![]).with("enable", Some(is_enabled.to_string()));
    if !flags.reason.is_empty() {
        request = request.with("reason", Some(flags.reason.clone()));
    }
    if flags.drain.drain {
        drain::confirm(&client, &flags.service, &flags.drain, output)?;
    }
    client.ask(&request)?;
    output.line(&done)?;
    if flags.drain.drain {
        drain::wait(&client, &flags.service, &flags.drain, output)
    } else {
        Ok(())
    }
}

/// What is out, the node before its services; nothing where nothing is.
fn show(client: &AgentClient, output: &mut Output) -> Result<(), Fault> {
    let request = Request::get("Error querying Consul agent", "/v1/agent/checks");
    let mut checks: BTreeMap<String, HealthCheck<Option<String>>> = client.ask_json(&request)?;
    checks.retain(|id, _| id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX));
    if checks.is_empty() {
        return Ok(());
    }
    output.people(&checks, |checks| {
        let shown = checks.iter().map(|(id, HealthCheck { node, service_id, notes, .. })| {
            if id == NODE_MAINTENANCE {
                format!("Node:\n  Name:   {node}\n  Reason: {notes}\n")
            } else {
                format!("Service:\n  ID:     {service_id}\n  Reason: {notes}\n")
            }
        });
        shown.collect::<Vec<_>>().join("\n")
    })
}
