//! Implements `lictor operator usage`, which prints the numbers of nodes, services and instances.

use clap::{Args, Subcommand};

use crate::api::operator::OperatorUsage;
use crate::client::ApiRequest;
use crate::error::CliError;
use crate::listing::ListingFlags;
use crate::output::Output;
use crate::output::table::render_with_header;

/// Subcommands of `lictor operator usage`.
#[derive(Subcommand)]
pub(crate) enum UsageCommand {
    /// Counts nodes, services and instances
    #[command(
        after_help = "lictor operator usage instances\nlictor operator usage instances -format json"
    )]
    Instances(Flags),
}

/// Flags of `lictor operator usage instances`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Also counts the other datacenters
    #[arg(long)]
    all_datacenters: bool,
    /// Ignored: Consul uses it to hide the counts of the service mesh
    #[arg(long = "billable", hide = true)]
    _billable: bool,
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

pub(super) fn run(command: &UsageCommand, output: &mut Output) -> Result<(), CliError> {
    let UsageCommand::Instances(flags) = command;
    let client = flags.listing.open_client(output)?;
    let context = "Error fetching usage information";
    let mut request = ApiRequest::get(context, "/v1/operator/usage");
    if flags.all_datacenters {
        request = request.with_param("global", None);
    }
    let usage: OperatorUsage = client.fetch_json(&request)?;
    if flags.all_datacenters {
        // The server omits a datacenter that it cannot query, and an older server ignores `global`.
        let datacenters: Vec<String> =
            client.fetch_json(&ApiRequest::get(context, "/v1/catalog/datacenters"))?;
        for name in datacenters {
            if !usage.usage.contains_key(&name.to_lowercase()) {
                output.print_diagnostic(&format!("warning: no counts for datacenter {name}"));
            }
        }
    }
    flags.listing.print(&usage, output, |usage| {
        let rows = usage.usage.iter().map(|(datacenter, counts)| {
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
        render_with_header(&heading, rows)
    })
}
