//! Implements `lictor event`, which fires a user event through an agent.

use clap::Args;

use crate::api::IdResponse;
use crate::client::{AgentClient, ApiRequest, ClientFlags, endpoint};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor event`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Payload of the event
    payload: Vec<String>,
    /// Name of the event
    #[arg(long)]
    name: Option<String>,
    /// Only for nodes whose name matches this regular expression
    #[arg(long, value_name = "REGEX")]
    node: Option<String>,
    /// Only for agents with a service whose name matches this regular expression
    #[arg(long, value_name = "REGEX")]
    service: Option<String>,
    /// Only for services with a tag that matches this regular expression; requires `-service`
    #[arg(long, value_name = "REGEX")]
    tag: Option<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let Some(name) = flags.name.as_deref().filter(|name| !name.is_empty()) else {
        let message = "Event name must be specified".to_owned();
        return Err(CliError::with_hint(message, "for example `-name deploy`"));
    };
    let payload = match flags.payload.as_slice() {
        [] => Vec::new(),
        [payload] => payload.clone().into_bytes(),
        _ => return Err(CliError::message("Too many command line arguments.")),
    };
    if flags.tag.is_some() && flags.service.is_none() {
        return Err(CliError::message("Cannot provide tag filter without service filter."));
    }
    let client = AgentClient::new(&flags.client, output)?;
    let path = format!("/v1/event/fire/{}", endpoint::percent_encode(name));
    let mut request = ApiRequest::put("Error firing event", path, payload);
    for (key, value) in [("node", &flags.node), ("service", &flags.service), ("tag", &flags.tag)] {
        if value.is_some() {
            request = request.with_param(key, value.clone());
        }
    }
    let event: IdResponse = client.fetch_json(&request)?;
    output.print_line(&format!("Event ID: {}", event.id))
}
