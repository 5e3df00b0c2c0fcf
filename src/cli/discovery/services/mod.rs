//! Implements `lictor services`, which registers and deregisters the agent's services from flags or
//! files.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use lictor_base::model::address::Address;
use lictor_base::util::terminal::quote_for_shell;
use lictor_config::{ConfigSources, LoadedConfig};
use serde_json::{Map, Value, json};

use crate::client::{AgentClient, ApiRequest, ClientFlags, endpoint};
use crate::discovery::catalog::validate_key_value_arg;
use crate::error::CliError;
use crate::output::Output;

mod check;

mod json;

/// Subcommands of `lictor services`.
#[derive(Subcommand)]
pub(crate) enum ServicesCommand {
    /// Registers services with the agent
    #[command(
        after_help = "lictor services register -name web -port 8080 -tag v1 -check-http http://localhost:8080/health\nlictor services register web.json\nA check is critical, and the service is excluded from DNS, until the check first passes."
    )]
    Register(Box<RegisterFlags>),
    /// Deregisters services from the agent
    #[command(
        after_help = "lictor services deregister -id web\nlictor services deregister web.json"
    )]
    Deregister(Box<DeregisterFlags>),
}

/// Flags of `lictor services register`.
#[derive(Args)]
pub(crate) struct RegisterFlags {
    /// Register on this node, which has no agent; see `lictor help external-services`
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Name of the service
    #[arg(long)]
    name: Option<String>,
    /// Unique ID; the name by default
    #[arg(long)]
    id: Option<String>,
    /// Address of the service; the node's by default
    #[arg(long)]
    address: Option<String>,
    /// Port of the service
    #[arg(long)]
    port: Option<u16>,
    /// Unix socket on which the service listens
    #[arg(long, value_name = "PATH")]
    socket: Option<String>,
    /// Priority in DNS; the lowest number is preferred, and the default is 1
    #[arg(long)]
    priority: Option<u16>,
    /// A tag; may be repeated
    #[arg(long)]
    tag: Vec<String>,
    /// Metadata; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = validate_key_value_arg)]
    meta: Vec<String>,
    /// An address for one network; may be repeated
    #[arg(long, value_name = "NETWORK=HOST:PORT", value_parser = validate_key_value_arg)]
    tagged_address: Vec<String>,
    /// Health check flags.
    #[command(flatten)]
    check: check::CheckFlags,
    /// Files and directories of service definitions
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

impl RegisterFlags {
    /// Returns a flag that defines a property of the service, if one is set.
    fn find_definition_flag(&self) -> Option<&'static str> {
        let flags = [
            ("id", self.id.is_some()),
            ("address", self.address.is_some()),
            ("port", self.port.is_some()),
            ("socket", self.socket.is_some()),
            ("priority", self.priority.is_some()),
            ("tag", !self.tag.is_empty()),
            ("meta", !self.meta.is_empty()),
            ("tagged-address", !self.tagged_address.is_empty()),
        ];
        flags.into_iter().find(|(_, is_set)| *is_set).map(|(name, _)| name)
    }
}

/// Flags of `lictor services deregister`.
#[derive(Args)]
pub(crate) struct DeregisterFlags {
    /// Deregister from this node, which has no agent
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// ID of the service
    #[arg(long)]
    id: Option<String>,
    /// Files and directories of service definitions
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(command: &ServicesCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        ServicesCommand::Register(flags) => register(flags, output),
        ServicesCommand::Deregister(flags) => deregister(flags, output),
    }
}

fn register(flags: &RegisterFlags, output: &mut Output) -> Result<(), CliError> {
    let bodies = match (&flags.name, flags.files.as_slice()) {
        (Some(_), [_, ..]) => {
            return Err(CliError::message(
                "Service registration requires arguments or -name, not both.",
            ));
        }
        (Some(name), []) => vec![(name.clone(), registration_body_from_flags(name, flags)?)],
        (None, []) => {
            return Err(CliError::with_hint(
                "Service registration requires at least one argument or flags.",
                "pass definition files, or define a service with -name",
            ));
        }
        (None, _) if !flags.check.is_empty() => {
            return Err(CliError::with_hint(
                "the -check-* flags cannot be used with definition files",
                "add a `check` block to the file, or define the service with -name",
            ));
        }
        (None, files) => {
            if let Some(flag) = flags.find_definition_flag() {
                return Err(CliError::with_hint(
                    format!("-{flag} cannot be used with definition files"),
                    "set the value in the file, or define the service with -name",
                ));
            }
            registration_bodies_from_files(files, output)?
        }
    };
    let client = AgentClient::new(&flags.client, output)?;
    let path = flags.node.as_deref().map_or("/v1/agent/service/register".to_owned(), external_path);
    for (name, body) in bodies {
        let context = format!("Error registering service \"{name}\"");
        let body = body.to_string().into_bytes();
        client.fetch(&ApiRequest::put(&context, &path, body))?;
        output.print_line(&format!("Registered service: {name}"))?;
    }
    if let Some(warning) = flags.address.clone().and_then(|it| Address::from(it).dns_warning()) {
        output.print_diagnostic(&format!("warning: {warning}"));
    }
    Ok(())
}

fn deregister(flags: &DeregisterFlags, output: &mut Output) -> Result<(), CliError> {
    let ids = match (&flags.id, flags.files.as_slice()) {
        (Some(_), [_, ..]) => {
            return Err(CliError::message(
                "Service deregistration requires arguments or -id, not both.",
            ));
        }
        (Some(id), []) => vec![id.clone()],
        (None, []) => {
            return Err(CliError::message(
                "Service deregistration requires at least one argument or -id.",
            ));
        }
        (None, [file]) if !file.exists() => {
            let file = file.display();
            let hint =
                format!("`-id {}` selects a service by its ID", quote_for_shell(&file.to_string()));
            return Err(CliError::with_hint(format!("{file}: no such file or directory"), hint));
        }
        (None, files) => {
            load_definitions(files)?.config.services.iter().map(|it| it.id.to_string()).collect()
        }
    };
    let client = AgentClient::new(&flags.client, output)?;
    let mut unknown = Vec::new();
    for id in ids {
        let context = format!("Error deregistering service \"{id}\"");
        let path = format!("/v1/agent/service/deregister/{}", endpoint::percent_encode(&id));
        // The agent confirms the deregistration of any ID, as Consul does.
        let lookup = ApiRequest::get(
            &context,
            format!("/v1/agent/service/{}", endpoint::percent_encode(&id)),
        );
        let is_unknown = flags.node.is_none()
            && matches!(client.fetch(&lookup), Err(CliError::HttpStatus { code: 404, .. }));
        client.fetch(&match &flags.node {
            None => ApiRequest::put(&context, path, Vec::new()),
            Some(node) => ApiRequest::delete(&context, external_path(node))
                .with_param("service", Some(id.clone())),
        })?;
        if is_unknown {
            unknown.push(format!("{id:?}"));
        } else {
            output.print_line(&format!("Deregistered service: {id}"))?;
        }
    }
    if unknown.is_empty() {
        return Ok(());
    }
    Err(CliError::with_hint(
        format!("Error! This agent has no service with the ID {}", unknown.join(" or ")),
        "`lictor status -all` lists the instances with their IDs and nodes",
    ))
}

fn external_path(node: &str) -> String {
    format!("/v1/catalog/external/{}", endpoint::percent_encode(node))
}

/// Loads the service definitions from files. Returns an error if there are none.
fn load_definitions(files: &[PathBuf]) -> Result<LoadedConfig, CliError> {
    let sources = ConfigSources { paths: files.to_vec(), ..ConfigSources::default() };
    let loaded = lictor_config::load_services(&sources)?;
    if loaded.config.services.is_empty() {
        return Err(CliError::message("the files define no service"));
    }
    Ok(loaded)
}

/// Returns the name and the registration body of each service, and prints the files' warnings.
fn registration_bodies_from_files(
    files: &[PathBuf],
    output: &mut Output,
) -> Result<Vec<(String, Value)>, CliError> {
    let LoadedConfig { config, warnings, .. } = load_definitions(files)?;
    let skipped = config.checks.iter().map(|it| {
        format!("check `{}` is not registered, because it belongs to none of these services", it.id)
    });
    for warning in warnings.into_iter().chain(skipped) {
        output.print_diagnostic(&format!("warning: {warning}"));
    }
    Ok(config.services.iter().map(|it| (it.name.to_string(), json::service_to_json(it))).collect())
}

/// Builds the registration body from the flags. The agent validates the service.
fn registration_body_from_flags(name: &str, flags: &RegisterFlags) -> Result<Value, CliError> {
    let mut body = Map::new();
    body.insert("Name".to_owned(), json!(name));
    let optional_fields = [
        ("ID", flags.id.as_ref().map(|id| json!(id))),
        ("Address", flags.address.as_ref().map(|address| json!(address))),
        ("Port", flags.port.map(|port| json!(port))),
        ("SocketPath", flags.socket.as_ref().map(|path| json!(path))),
        ("Priority", flags.priority.map(|priority| json!(priority))),
        ("Tags", (!flags.tag.is_empty()).then(|| json!(flags.tag))),
        ("Meta", (!flags.meta.is_empty()).then(|| json!(split_key_value_pairs(&flags.meta)))),
        ("TaggedAddresses", parse_tagged_addresses(&flags.tagged_address)?),
        ("Check", flags.check.to_json()?),
    ];
    for (key, value) in optional_fields {
        if let Some(value) = value {
            body.insert(key.to_owned(), value);
        }
    }
    Ok(Value::Object(body))
}

fn parse_tagged_addresses(pairs: &[String]) -> Result<Option<Value>, CliError> {
    let mut addresses = Map::new();
    for (network, text) in split_key_value_pairs(pairs) {
        let parsed = text.rsplit_once(':').and_then(|(host, port)| {
            Some((host.trim_matches(['[', ']']), port.parse::<u16>().ok()?))
        });
        let Some((host, port)) = parsed else {
            return Err(CliError::Message(format!(
                "Invalid Tagged Address: {text}: expected host:port"
            )));
        };
        addresses.insert(network, json!({ "Address": host, "Port": port }));
    }
    Ok((!addresses.is_empty()).then_some(Value::Object(addresses)))
}

fn split_key_value_pairs(pairs: &[String]) -> BTreeMap<String, String> {
    let split = pairs.iter().map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    split.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}
