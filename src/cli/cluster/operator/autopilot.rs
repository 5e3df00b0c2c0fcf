//! Implements `lictor operator autopilot`, which shows and changes autopilot's settings and shows
//! the servers' health.

use std::fmt::{Display, Write as _};

use clap::{Args, Subcommand};
use lictor_base::model::time::parse_duration;
use serde_json::{Map, Value};

use crate::api::operator::AutopilotState;
use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::error::CliError;
use crate::listing::ListingFlags;
use crate::output::Output;

/// Subcommands of `lictor operator autopilot`.
#[derive(Subcommand)]
pub(crate) enum AutopilotCommand {
    /// Shows the settings
    #[command(
        after_help = "lictor operator autopilot get-config\nlictor operator autopilot get-config -format json"
    )]
    GetConfig(GetConfigFlags),
    /// Changes settings; omitted settings are unchanged
    #[command(
        after_help = "lictor operator autopilot set-config -cleanup-dead-servers=false\nlictor operator autopilot set-config -last-contact-threshold 500ms"
    )]
    SetConfig(SetConfigFlags),
    /// Shows the health of the servers
    #[command(
        after_help = "lictor operator autopilot state\nlictor operator autopilot state -format json"
    )]
    State(AutopilotStateFlags),
}

/// Flags of `lictor operator autopilot get-config`.
#[derive(Args)]
pub(crate) struct GetConfigFlags {
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

/// Flags of `lictor operator autopilot state`.
#[derive(Args)]
pub(crate) struct AutopilotStateFlags {
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

/// Flags of `lictor operator autopilot set-config`.
#[derive(Args)]
pub(crate) struct SetConfigFlags {
    /// Whether to remove a dead server once a new one has replaced it
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    cleanup_dead_servers: Option<bool>,
    /// Maximum time since a healthy server last heard from the leader, such as `200ms`
    #[arg(long, value_name = "DURATION", value_parser = validate_duration)]
    last_contact_threshold: Option<String>,
    /// How many log entries a healthy server may be behind
    #[arg(long, value_name = "NUMBER")]
    max_trailing_logs: Option<u64>,
    /// Minimum number of servers, below which none is removed
    #[arg(long, value_name = "NUMBER")]
    min_quorum: Option<u64>,
    /// How long a new server must be healthy before it may vote, such as `10s`
    #[arg(long, value_name = "DURATION", value_parser = validate_duration)]
    server_stabilization_time: Option<String>,
    /// Accepted for compatibility with Consul
    #[arg(long, hide = true)]
    redundancy_zone_tag: Option<String>,
    /// Accepted for compatibility with Consul
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    disable_upgrade_migration: Option<bool>,
    /// Accepted for compatibility with Consul
    #[arg(long, hide = true)]
    upgrade_version_tag: Option<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(command: &AutopilotCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        AutopilotCommand::GetConfig(flags) => get_config(flags, output),
        AutopilotCommand::SetConfig(flags) => set_config(flags, output),
        AutopilotCommand::State(flags) => show_state(flags, output),
    }
}

fn get_config(flags: &GetConfigFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let request = ApiRequest::get("Error querying Autopilot configuration", CONFIGURATION_PATH);
    let response: Map<String, Value> = client.fetch_json(&request)?;
    flags.listing.print(&response, output, |response| {
        let fields = response.iter().filter(|(name, _)| !name.ends_with("Index"));
        let line = |(name, value): (&String, &Value)| match value {
            // Consul prints tag names in quotes, and durations without.
            Value::String(text) if name.ends_with("Tag") => format!("{name} = {text:?}"),
            Value::String(text) => format!("{name} = {text}"),
            other => format!("{name} = {other}"),
        };
        fields.map(line).collect::<Vec<_>>().join("\n")
    })
}

/// Updates the given settings with a CAS, which fails if another client changed the configuration
/// in the meantime.
fn set_config(flags: &SetConfigFlags, output: &mut Output) -> Result<(), CliError> {
    let client = AgentClient::new(&flags.client, output)?;
    let request = ApiRequest::get("Error querying Autopilot configuration", CONFIGURATION_PATH);
    let mut settings: Map<String, Value> = client.fetch_json(&request)?;
    let overrides = [
        ("CleanupDeadServers", flags.cleanup_dead_servers.map(Value::from)),
        ("LastContactThreshold", flags.last_contact_threshold.clone().map(Value::from)),
        ("MaxTrailingLogs", flags.max_trailing_logs.map(Value::from)),
        ("MinQuorum", flags.min_quorum.map(Value::from)),
        ("ServerStabilizationTime", flags.server_stabilization_time.clone().map(Value::from)),
        ("RedundancyZoneTag", flags.redundancy_zone_tag.clone().map(Value::from)),
        ("DisableUpgradeMigration", flags.disable_upgrade_migration.map(Value::from)),
        ("UpgradeVersionTag", flags.upgrade_version_tag.clone().map(Value::from)),
    ];
    for (name, value) in overrides {
        if let Some(value) = value {
            settings.insert(name.to_owned(), value);
        }
    }
    let index = settings.get("ModifyIndex").and_then(Value::as_u64).unwrap_or(0);
    let context = "Error setting Autopilot configuration";
    let body = Value::Object(settings).to_string().into_bytes();
    let request = ApiRequest::put(context, CONFIGURATION_PATH, body)
        .with_param("cas", Some(index.to_string()));
    if !decode_json::<bool>(context, &client.fetch(&request)?)? {
        let text = "Configuration could not be atomically updated, please try again";
        return Err(CliError::message(text));
    }
    output.print_text("Configuration updated!")
}

fn show_state(flags: &AutopilotStateFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let request = ApiRequest::get("Error getting Autopilot state", "/v1/operator/autopilot/state");
    let response: AutopilotState = client.fetch_json(&request)?;
    flags.listing.print(&response, output, render_state)
}

fn render_state(state: &AutopilotState) -> String {
    let mut text = String::new();
    let head: [(&str, &dyn Display); 4] = [
        ("Healthy", &state.healthy),
        ("Failure Tolerance", &state.failure_tolerance),
        ("Optimistic Failure Tolerance", &state.optimistic_failure_tolerance),
        ("Leader", &state.leader),
    ];
    for (name, value) in head {
        let _ = writeln!(text, "{:30}{value}", format!("{name}:"));
    }
    text.push_str("Voters:\n");
    for voter in &state.voters {
        let _ = writeln!(text, "   {voter}");
    }
    text.push_str("Servers:\n");
    for (id, server) in &state.servers {
        let _ = writeln!(text, "   {id}");
        let contact =
            if server.last_contact.starts_with('-') { "unknown" } else { &server.last_contact };
        let fields: [(&str, &dyn Display); 10] = [
            ("Name", &server.name),
            ("Address", &server.address),
            ("Version", &server.version),
            ("Status", &server.status),
            ("Node Type", &server.node_type),
            ("Node Status", &server.node_status),
            ("Healthy", &server.healthy),
            ("Last Contact", &contact),
            ("Last Term", &server.last_term),
            ("Last Index", &server.last_index),
        ];
        for (name, value) in fields {
            let _ = writeln!(text, "      {:17}{value}", format!("{name}:"));
        }
    }
    text.trim_end().to_owned()
}

/// Validates a duration and returns it unchanged, since the API takes it as a string.
pub(crate) fn validate_duration(text: &str) -> Result<String, String> {
    parse_duration(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

const CONFIGURATION_PATH: &str = "/v1/operator/autopilot/configuration";
