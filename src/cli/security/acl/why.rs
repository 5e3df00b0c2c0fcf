//! Implements `lictor acl why`, which shows the rule that allows or denies an operation.

use clap::Args;

use crate::api::acl::AclExplanation;
use crate::arguments::too_many_args_error;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::OutputFormat;

#[derive(Args)]
pub(crate) struct Flags {
    /// Permission and resource name, such as `service:write web` or `operator:read`
    #[arg(value_name = "KIND:ACCESS NAME")]
    words: Vec<String>,
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let (permission, name) = match flags.words.as_slice() {
        [permission] => (permission.as_str(), ""),
        [permission, name] => (permission.as_str(), name.as_str()),
        words => return Err(too_many_args_error("1 or 2", words.len())),
    };
    let Some((resource, access)) = permission.split_once(':') else {
        return Err(CliError::with_hint(
            format!("`{permission}` is not a permission"),
            "write `service:write web`, `key:read app/config` or `operator:read`",
        ));
    };
    let client = AgentClient::new(&flags.client, output)?;
    let request = ApiRequest::get("Error looking for the rule", "/v1/acl/explain")
        .with_param("resource", Some(resource.to_owned()))
        .with_param("access", Some(access.to_owned()))
        .with_param("segment", Some(name.to_owned()));
    let explanation: AclExplanation = client.fetch_json(&request)?;
    match flags.format {
        OutputFormat::Json => output.print_json(&serde_json::json!(explanation)),
        OutputFormat::Pretty => output.render_and_print_escaped(&explanation, |explanation| {
            let decision = if explanation.allow { "allowed" } else { "denied" };
            format!("{decision}: {}", explanation.reason)
        }),
    }
}
