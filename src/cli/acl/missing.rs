//! `lictor acl missing`: whom a default of `deny` would refuse, as rules that a policy takes as they are.

use clap::Args;

use crate::cli::acl::token::ANONYMOUS_ACCESSOR;
use crate::cli::api::acl::{AclMissingRules, CountedRule, TokenMissingRules};
use crate::cli::client::Request;
use crate::cli::fault::Fault;
use crate::cli::listing::ListingFlags;
use crate::cli::output::Output;

#[derive(Args)]
pub(in crate::cli) struct Flags {
    /// Only the token whose accessor id begins so, or `anonymous`
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    listing: ListingFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    let client = flags.listing.open_strictly(output)?;
    let mut missing: AclMissingRules =
        client.ask_json(&Request::get("Error listing missing rules", "/v1/acl/missing"))?;
    if !missing.enabled {
        return Err(Fault::Advised {
            text: "The server does not note which rules are missing".to_owned(),
            hint: "set `acl { log_missing_rules = true }` on all agents, and restart them"
                .to_owned(),
        });
    }
    if missing.truncated {
        output
            .note("note: the list is full: grant these rules, and restart the agents for the rest");
    }
    if !missing.unanswered.is_empty() {
        output.note(&format!("note: no answer from {}", missing.unanswered.join(", ")));
    }
    if let Some(id) = &flags.id {
        let id = if id == "anonymous" { ANONYMOUS_ACCESSOR } else { id };
        if !id.chars().all(|letter| letter.is_ascii_hexdigit() || letter == '-') {
            return Err(Fault::Refused(format!(
                "`{id}` is neither `anonymous` nor the start of an accessor id"
            )));
        }
        missing.tokens.retain(|token| token.accessor.starts_with(id));
    }
    flags.listing.print(&missing, output, |missing| match missing.tokens.as_slice() {
        [] => "# No rule is missing.".to_owned(),
        tokens => tokens.iter().map(show).collect::<Vec<_>>().join("\n\n"),
    })
}

fn show(TokenMissingRules { accessor, description, rules }: &TokenMissingRules) -> String {
    let mut lines = vec![format!("# Token {accessor} {description:?}")];
    lines.extend(rules.iter().map(|CountedRule { rule, count }| {
        // Agents without a token register as anonymous. With these rules, anybody could point names elsewhere.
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
