//! Implements `lictor maint`, which enables, disables or shows maintenance mode for a node or its
//! services.

mod cluster;

mod drain;

mod wait;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use lictor_base::model::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX, is_maintenance_id};
use lictor_base::model::maintenance::MaintenanceKind;
use lictor_base::model::time::parse_duration;
use lictor_base::util::list::abbreviate_list;
use serde_json::Value;

use crate::api::catalog::{HealthCheck, LocalInstance};
use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json, endpoint};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor maint`. Without any, the command lists what is in maintenance.
#[derive(Args)]
pub(crate) struct Flags {
    /// Enables maintenance mode
    #[arg(long)]
    enable: bool,
    /// Disables maintenance mode
    #[arg(long)]
    disable: bool,
    /// Reason for the maintenance, shown in its health check
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// ID of one of the node's services; the whole node by default
    #[arg(long, value_name = "ID")]
    service: Option<String>,
    /// Stores the maintenance in the cluster, for this node; it may be down or have no agent
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Stores the maintenance in the cluster, for every instance of this service
    #[arg(long, value_name = "SERVICE")]
    name: Option<String>,
    /// With `-node` or `-name`: ends the maintenance after this time
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Lists the maintenance of the whole cluster
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    drain: drain::DrainFlags,
    #[command(flatten)]
    wait: wait::WaitFlags,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

impl Flags {
    /// Returns an empty string for the whole node.
    fn service_id(&self) -> &str {
        self.service.as_deref().unwrap_or_default()
    }

    fn is_stored_in_cluster(&self) -> bool {
        self.node.is_some() || self.name.is_some()
    }

    /// Adds the parameters that select the node, the instance or the service.
    fn with_target<'a>(&self, request: ApiRequest<'a>) -> ApiRequest<'a> {
        if self.name.is_some() {
            return request.with_param("name", self.name.clone());
        }
        let request =
            request.with_param("node", Some(self.node.as_deref().unwrap_or("_agent").to_owned()));
        if self.service_id().is_empty() {
            request
        } else {
            request.with_param("service", self.service.clone())
        }
    }

    /// Returns the error for an invalid use of the flags that Consul does not have.
    fn find_flag_error(&self) -> Option<&'static str> {
        let is_stored = self.is_stored_in_cluster();
        let has_action = self.enable || self.disable;
        Some(match () {
            () if self.list && (has_action || is_stored) => "-list takes no action and no target",
            () if self.name.is_some() && (self.node.is_some() || self.service.is_some()) => {
                "-name may not be combined with -node or -service"
            }
            () if self.duration.is_some() && !(is_stored && self.enable) => {
                "-for requires -enable, and -node or -name"
            }
            () if is_stored && !has_action => "-node and -name require either -enable or -disable",
            () if self.wait.wait && !self.disable => "-wait may only be provided with -disable",
            () if self.wait.timeout.is_some() && !self.wait.wait => {
                "-timeout may only be provided with -wait"
            }
            () => return None,
        })
    }
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    if let Some(message) = flags.find_flag_error() {
        return Err(CliError::message(message));
    }
    let refused = |message: &str| Err(CliError::message(message));
    let is_enabled = match (flags.enable, flags.disable) {
        (true, true) => return refused("Only one of -enable or -disable may be provided"),
        (false, _) if !flags.reason.is_empty() => {
            return refused("Reason may only be provided with -enable");
        }
        (false, _) if flags.drain.drain => {
            return refused("-drain may only be provided with -enable");
        }
        _ if flags.drain.has_options_without_drain_flag() => {
            return refused("-grace and -force may only be provided with -drain");
        }
        (false, false) if !flags.service_id().is_empty() => {
            return refused("Service requires either -enable or -disable");
        }
        (false, false) if flags.list => {
            return cluster::list(&AgentClient::new(&flags.client, output)?, output);
        }
        (false, false) => {
            return print_maintenance_status(&AgentClient::new(&flags.client, output)?, output);
        }
        (is_enabled, _) => is_enabled,
    };
    let client = AgentClient::new(&flags.client, output)?;
    if flags.drain.drain {
        return drain::run(&client, flags, output);
    }
    set_maintenance(&client, flags, is_enabled, output)?;
    if flags.wait.wait { wait::wait_until_healthy(&client, flags, output) } else { Ok(()) }
}

/// Starts or ends the maintenance of the target, in the cluster or at the agent.
fn set_maintenance(
    client: &AgentClient,
    flags: &Flags,
    is_enabled: bool,
    output: &mut Output,
) -> Result<(), CliError> {
    match (flags.is_stored_in_cluster(), is_enabled) {
        (true, true) => cluster::enable(client, flags, output),
        (true, false) => cluster::disable(client, flags, output),
        (false, _) => set_agent_maintenance(client, flags, is_enabled, output),
    }
}

fn set_agent_maintenance(
    client: &AgentClient,
    flags: &Flags,
    is_enabled: bool,
    output: &mut Output,
) -> Result<(), CliError> {
    let (doing, done) =
        if is_enabled { ("enabling", "enabled") } else { ("disabling", "disabled") };
    let (doing, path, done) = if flags.service_id().is_empty() {
        let doing = format!("Error {doing} node maintenance");
        (doing, "/v1/agent/maintenance".to_owned(), format!("Node maintenance is now {done}"))
    } else {
        let path = format!(
            "/v1/agent/service/maintenance/{}",
            endpoint::percent_encode(flags.service_id())
        );
        let done = format!("Service maintenance is now {done} for {:?}", flags.service_id());
        (format!("Error {doing} service maintenance"), path, done)
    };
    let mut request =
        ApiRequest::put(&doing, path, vec![]).with_param("enable", Some(is_enabled.to_string()));
    if is_enabled && !flags.reason.is_empty() {
        request = request.with_param("reason", Some(flags.reason.clone()));
    }
    let before = fetch_reason(client, flags.service_id());
    client
        .fetch(&flags.wait.apply_to(request))
        .map_err(|error| suggest_service_ids(client, flags.service_id(), error))?;
    output.print_line(&done)?;
    let note = match before {
        Ok(None) if !is_enabled => Some("already disabled; nothing changed"),
        Ok(Some(old)) if is_enabled => match fetch_reason(client, flags.service_id()) {
            Ok(Some(new)) if new == old => Some("already enabled; nothing changed"),
            Ok(Some(_)) => Some("already enabled; only the reason changed"),
            _ => None,
        },
        _ => None,
    };
    if let Some(note) = note {
        output.print_diagnostic(&format!("note: maintenance was {note}"));
    }
    if !is_enabled {
        cluster::print_remaining(client, flags, |it| it.kind != MaintenanceKind::Agent, output);
    }
    Ok(())
}

/// Returns the maintenance reason of the service, or of the node if `service` is empty. Returns
/// `None` if it is not in maintenance.
fn fetch_reason(client: &AgentClient, service: &str) -> Result<Option<String>, CliError> {
    const CONTEXT: &str = "Error querying Consul agent";
    if service.is_empty() {
        let filter = format!("CheckID == \"{NODE_MAINTENANCE}\"");
        let request =
            ApiRequest::get(CONTEXT, "/v1/agent/checks").with_param("filter", Some(filter));
        let mut checks: BTreeMap<String, HealthCheck<Option<String>>> =
            client.fetch_json(&request)?;
        return Ok(checks.remove(NODE_MAINTENANCE).map(|check| check.notes));
    }
    // The status of this response is the health of the instance.
    let path = format!("/v1/agent/health/service/id/{}", endpoint::percent_encode(service));
    let response = client.block_on(client.send(&ApiRequest::get(CONTEXT, path)))?;
    let instance: LocalInstance = decode_json(CONTEXT, &response.body)?;
    let id = format!("{SERVICE_MAINTENANCE_PREFIX}{service}");
    let mut checks = instance.checks.into_iter().flatten();
    Ok(checks.find(|check| check.id.eq_ignore_ascii_case(&id)).map(|check| check.notes))
}

/// Adds a hint to a 404 error if `name` is the name of services on this agent instead of an ID.
fn suggest_service_ids(client: &AgentClient, name: &str, error: CliError) -> CliError {
    if name.is_empty() || !matches!(error, CliError::HttpStatus { code: 404, .. }) {
        return error;
    }
    let request = ApiRequest::get("Error querying Consul agent", "/v1/agent/services");
    let services: BTreeMap<String, Value> = client.fetch_json(&request).unwrap_or_default();
    let has_name = |service: &Value| {
        service
            .get("Service")
            .and_then(Value::as_str)
            .is_some_and(|it| it.eq_ignore_ascii_case(name))
    };
    let matching = services.iter().filter(|(_, service)| has_name(service));
    let ids = abbreviate_list(matching.map(|(id, _)| format!("{id:?}")), SUGGESTED_IDS_MAX);
    if ids.is_empty() {
        return error;
    }
    let hint = format!("`-service` takes an ID; on this agent, {name:?} is registered as {ids}");
    CliError::with_hint(error.to_string(), hint)
}

/// Prints the node and the services that are in maintenance, in that order. Prints nothing if there
/// are none.
fn print_maintenance_status(client: &AgentClient, output: &mut Output) -> Result<(), CliError> {
    let request = ApiRequest::get("Error querying Consul agent", "/v1/agent/checks");
    let mut checks: BTreeMap<String, HealthCheck<Option<String>>> = client.fetch_json(&request)?;
    checks.retain(|id, _| is_maintenance_id(id));
    if checks.is_empty() {
        return Ok(());
    }
    output.render_and_print_escaped(&checks, |checks| {
        let blocks = checks.iter().map(|(id, HealthCheck { node, service_id, notes, .. })| {
            if id == NODE_MAINTENANCE {
                format!("Node:\n  Name:   {node}\n  Reason: {notes}\n")
            } else {
                format!("Service:\n  ID:     {service_id}\n  Reason: {notes}\n")
            }
        });
        blocks.collect::<Vec<_>>().join("\n")
    })
}

const SUGGESTED_IDS_MAX: usize = 10;
