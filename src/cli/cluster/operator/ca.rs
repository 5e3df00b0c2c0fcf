//! Implements `lictor operator ca`, which shows and rotates the cluster CA.

use clap::{Args, Subcommand};

use crate::api::enrolment::ClusterCa;
use crate::client::ApiRequest;
use crate::error::CliError;
use crate::listing::ListingFlags;
use crate::output::Output;
use crate::output::table::{render_rows, row};

/// Subcommands of `lictor operator ca`.
#[derive(Subcommand)]
pub(crate) enum CaCommand {
    /// Shows the cluster CA
    #[command(after_help = "lictor operator ca show\nlictor operator ca show -pem > ca.pem")]
    Show(ShowFlags),
    /// Replaces the cluster CA with a new one
    #[command(after_help = "lictor operator ca rotate\nlictor operator ca rotate -now")]
    Rotate(RotateFlags),
}

/// Flags of `lictor operator ca show`.
#[derive(Args)]
pub(crate) struct ShowFlags {
    /// Prints only the certificates of all trusted CAs, in PEM format
    #[arg(long)]
    pem: bool,
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

/// Flags of `lictor operator ca rotate`.
#[derive(Args)]
pub(crate) struct RotateFlags {
    /// Stops trusting all earlier CAs at once, which also invalidates existing join tokens
    #[arg(long)]
    now: bool,
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

pub(super) fn run(command: &CaCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        CaCommand::Show(flags) => show(flags, output),
        CaCommand::Rotate(flags) => rotate(flags, output),
    }
}

fn show(flags: &ShowFlags, output: &mut Output) -> Result<(), CliError> {
    let request = ApiRequest::get("Error reading the cluster CA", "/v1/operator/ca");
    let ca: ClusterCa = flags.listing.open_client_rejecting_args(output)?.fetch_json(&request)?;
    if flags.pem {
        let pem = ca.trusted_certificates.concat();
        return output.print_lines(&pem.lines().collect::<Vec<_>>());
    }
    flags.listing.print(&ca, output, render_ca)
}

fn rotate(flags: &RotateFlags, output: &mut Output) -> Result<(), CliError> {
    let context = "Error rotating the cluster CA";
    let mut request = ApiRequest::put(context, "/v1/operator/ca/rotate", vec![]);
    if flags.now {
        request = request.with_param("now", None);
    }
    let ca: ClusterCa = flags.listing.open_client_rejecting_args(output)?.fetch_json(&request)?;
    flags.listing.print(&ca, output, render_ca)
}

fn render_ca(ca: &ClusterCa) -> String {
    let mut rows = vec![
        row(&["Generation:", &ca.generation.to_string()]),
        row(&["Hash:", &ca.ca_hash]),
        row(&["Created:", &ca.create_time]),
        row(&["Certificate TTL:", &ca.certificate_ttl]),
    ];
    if let Some(until) = &ca.previous_trusted_until {
        rows.push(row(&["Previous CA:", &format!("trusted until {until}")]));
    }
    render_rows(&rows)
}
