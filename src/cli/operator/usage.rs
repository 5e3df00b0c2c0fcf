//! `/v1/operator/usage` → a table of how much there is.

use clap::{Args, Subcommand};

use crate::cli::api::operator::OperatorUsage;
use crate::cli::client::Request;
use crate::cli::fault::Fault;
use crate::cli::listing::ListingFlags;
use crate::cli::output::Output;
use crate::cli::table::show_under;

/// What to count.
#[derive(Subcommand)]
pub(in crate::cli) enum Verb {
    /// Counts nodes, services and instances
    #[command(
        after_help = "lictor operator usage instances\nlictor operator usage instances -format json"
    )]
    Instances(Flags),
}

/// `lictor operator usage instances`
#[derive(Args)]
pub(in crate::cli) struct Flags {
    /// Whom to ask, and for whom.
    #[command(flatten)]
    listing: ListingFlags,
}

pub(super) fn run(verb: &Verb, output: &mut Output) -> Result<(), Fault> {
    let Verb::Instances(flags) = verb;
    let client = flags.listing.open(output)?;
    let request = Request::get("Error fetching usage information", "/v1/operator/usage");
    let found: OperatorUsage = client.ask_json(&request)?;
    flags.listing.print(&found, output, |found| {
        let rows = found.usage.iter().map(|(datacenter, counts)| {
            let numbers = [
                counts.nodes,
                counts.services,
                counts.service_instances,
                counts.billable_service_instances,
            ];
            std::iter::once(datacenter.clone())
                .chain(numbers.map(|number| number.to_string()))
                .collect()
        });
        let heading = ["DC", "Nodes", "Services", "Instances", "Without servers"];
        show_under(&heading, rows)
    })
}
