//! Implements `lictor info`, which prints the `Stats` of `/v1/agent/self` as sections of
//! `key = value` lines.

use std::collections::BTreeMap;
use std::fmt::Write;

use clap::Args;

use crate::api::agent::AgentSelf;
use crate::client::ApiRequest;
use crate::error::CliError;
use crate::listing::ListingFlags;
use crate::output::Output;

/// Flags of `lictor info`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let agent: AgentSelf =
        client.fetch_json(&ApiRequest::get("Error querying agent", "/v1/agent/self"))?;
    flags.listing.print(&agent.stats, output, format_sections)
}

fn format_sections(stats: &BTreeMap<String, BTreeMap<String, String>>) -> String {
    let mut text = String::new();
    for (section, pairs) in stats {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{section}:");
        for (key, value) in pairs {
            let _ = writeln!(text, "\t{key} = {value}");
        }
    }
    text.truncate(text.trim_end_matches('\n').len());
    text
}
