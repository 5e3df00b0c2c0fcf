//! `lictor acl why`: the rule that decides whether a token may do something.

use clap::Args;

use crate::cli::api::acl::AclExplanation;
use crate::cli::arguments::too_many;
use crate::cli::client::{AgentClient, ClientFlags, Request};
use crate::cli::fault::Fault;
use crate::cli::output::Output;
use crate::cli::table::Layout;

#[derive(Args)]
pub(in crate::cli) struct Flags {
    /// What is to be done, and to what: `service:write web`, `operator:read`
    #[arg(value_name = "KIND:ACCESS NAME")]
    words: Vec<String>,
    /// `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: Layout,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    let (what, name) = match flags.words.as_slice() {
        [what] => (what.as_str(), ""),
        [what, name] => (what.as_str(), name.as_str()),
        words => return Err(too_many("1 or 2", words.len())),
    };
    let Some((resource, access)) = what.split_once(':') else {
        return Err(Fault::Advised {
            text: format!("`{what}` says nothing that a token may do"),
            hint: "write `service:write web`, `key:read app/config` or `operator:read`".to_owned(),
        });
    };
    let client = AgentClient::open(&flags.client, output)?;
    let request = Request::get("Error looking for the rule", "/v1/acl/explain")
        .with("resource", Some(resource.to_owned()))
        .with("access", Some(access.to_owned()))
        .with("segment", Some(name.to_owned()));
    let ruling: AclExplanation = client.ask_json(&request)?;
    match flags.format {
        Layout::Json => output.json(&serde_json::json!(ruling)),
        Layout::Pretty => output.people(&ruling, |ruling| {
            let word = if ruling.allow { "allowed" } else { "denied" };
            format!("{word}: {}", ruling.reason)
        }),
    }
}
