//! Implements `lictor acl missing`, which lists the rules that each token still needs before the
//! default ACL policy can be changed to `deny`.
//!
//! The output is valid policy syntax.

use clap::Args;

use crate::api::acl::{AclMissingRules, CountedRule, TokenMissingRules};
use crate::client::ApiRequest;
use crate::error::CliError;
use crate::listing::ListingFlags;
use crate::output::Output;
use crate::security::acl::token::ANONYMOUS_ACCESSOR;

#[derive(Args)]
pub(crate) struct Flags {
    /// Shows only the token with this accessor ID prefix, or `anonymous`
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    listing: ListingFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client_rejecting_args(output)?;
    let mut missing: AclMissingRules =
        client.fetch_json(&ApiRequest::get("Error listing missing rules", "/v1/acl/missing"))?;
    if !missing.enabled {
        return Err(CliError::with_hint(
            "The server does not record missing rules",
            "set `acl { log_missing_rules = true }` on all agents, and restart them",
        ));
    }
    if missing.truncated {
        output.print_diagnostic(
            "note: the list is full: grant these rules, then restart the agents to record more",
        );
    }
    if !missing.unanswered.is_empty() {
        output.print_diagnostic(&format!("note: no answer from {}", missing.unanswered.join(", ")));
    }
    if let Some(id) = &flags.id {
        let id = if id == "anonymous" { ANONYMOUS_ACCESSOR } else { id };
        if !id.chars().all(|c| c.is_ascii_hexdigit() || c == '-') {
            return Err(CliError::Message(format!(
                "`{id}` is neither `anonymous` nor an accessor ID prefix"
            )));
        }
        missing.tokens.retain(|token| token.accessor.starts_with(id));
    }
    flags.listing.print(&missing, output, |missing| match missing.tokens.as_slice() {
        [] => "# No rule is missing.".to_owned(),
        tokens => tokens.iter().map(format_missing_rules).collect::<Vec<_>>().join("\n\n"),
    })
}

fn format_missing_rules(
    TokenMissingRules { accessor, description, rules }: &TokenMissingRules,
) -> String {
    let mut lines = vec![format!("# Token {accessor} {description:?}")];
    lines.extend(rules.iter().map(|CountedRule { rule, count }| {
        // Agents without a token register nodes and services with the anonymous token. Comment out
        // that token's node and service write rules, because granting them would let any client
        // redirect DNS names.
        let registers = (rule.starts_with("node") || rule.starts_with("service"))
            && rule.ends_with("\"write\" }");
        if registers && accessor == ANONYMOUS_ACCESSOR {
            format!("# {rule} # {count} ×: give the agent or service a token instead")
        } else {
            format!("{rule} # {count} ×")
        }
    }));
    lines.join("\n")
}
