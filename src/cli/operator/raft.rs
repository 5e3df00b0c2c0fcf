//! `/v1/operator/raft/*` → a table of the servers, and orders about them.

use clap::{Args, Subcommand};

use crate::cli::api::operator::RaftConfiguration;
use crate::cli::arguments::pass_over;
use crate::cli::client::{AgentClient, ClientFlags, Request};
use crate::cli::fault::Fault;
use crate::cli::listing::ListingFlags;
use crate::cli::output::Output;
use crate::cli::table::{row, show_under};

/// What to do.
#[derive(Subcommand)]
pub(in crate::cli) enum Verb {
    /// Lists the servers
    #[command(
        after_help = "lictor operator raft list-peers\nlictor operator raft list-peers -format json"
    )]
    ListPeers(ListFlags),
    /// Takes a server out that will not come back
    #[command(
        after_help = "lictor operator raft remove-peer -address 10.0.0.7:8300\nlictor operator raft remove-peer -id 5b4a7f0c-6c1d-4a53-9d0e-1f2e3d4c5b6a"
    )]
    RemovePeer(RemoveFlags),
    /// Lets another server lead
    #[command(
        after_help = "lictor operator raft transfer-leader\nlictor operator raft transfer-leader -id 5b4a7f0c-6c1d-4a53-9d0e-1f2e3d4c5b6a"
    )]
    TransferLeader(TransferLeaderFlags),
}

/// `lictor operator raft list-peers`
#[derive(Args)]
pub(in crate::cli) struct ListFlags {
    /// Whom to ask, and for whom.
    #[command(flatten)]
    listing: ListingFlags,
}

/// `lictor operator raft remove-peer`
#[derive(Args)]
pub(in crate::cli) struct RemoveFlags {
    /// Its address: `ip:port`
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// Its id
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Nothing more is taken.
    #[arg(hide = true)]
    others: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

/// `lictor operator raft transfer-leader`
#[derive(Args)]
pub(in crate::cli) struct TransferLeaderFlags {
    /// The id of the one that shall lead; any other by default
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Nothing more is taken.
    #[arg(hide = true)]
    others: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(verb: &Verb, output: &mut Output) -> Result<(), Fault> {
    match verb {
        Verb::ListPeers(flags) => list(flags, output),
        Verb::RemovePeer(flags) => remove(flags, output),
        Verb::TransferLeader(flags) => transfer(flags, output),
    }
}

fn list(flags: &ListFlags, output: &mut Output) -> Result<(), Fault> {
    let client = flags.listing.open(output)?;
    let request = Request::get("Error getting peers", "/v1/operator/raft/configuration");
    let found: RaftConfiguration = client.ask_json(&request)?;
    flags.listing.print(&found, output, |found| {
        let rows = found.servers.iter().map(|server| {
            let state = if server.leader { "leader" } else { "follower" };
            let voter = if server.voter { "true" } else { "false" };
            let (node, id, address) = (&server.node, &server.id, &server.address);
            row(&[node, id, address, state, voter, &server.protocol_version])
        });
        show_under(&["Node", "ID", "Address", "State", "Voter", "RaftProtocol"], rows)
    })
}

fn remove(flags: &RemoveFlags, output: &mut Output) -> Result<(), Fault> {
    pass_over(&flags.others, output);
    let doing = "Error removing peer";
    let refused = |text: &str| Err(Fault::Refused(format!("{doing}: {text}")));
    let (kind, named) = match (&flags.address, &flags.id) {
        (None, None) => return refused("an address or id is required for the peer to remove"),
        (Some(_), Some(_)) => return refused("cannot give both an address and id"),
        (Some(address), None) => ("address", address),
        (None, Some(id)) => ("id", id),
    };
    let client = AgentClient::open(&flags.client, output)?;
    let request = Request::delete(doing, "/v1/operator/raft/peer");
    client.ask(&request.with(kind, Some(named.clone())))?;
    output.text(&format!("Removed peer with {kind} {named:?}"))
}

fn transfer(flags: &TransferLeaderFlags, output: &mut Output) -> Result<(), Fault> {
    pass_over(&flags.others, output);
    let client = AgentClient::open(&flags.client, output)?;
    let path = "/v1/operator/raft/transfer-leader";
    let mut request = Request::put("Error transferring leadership", path, vec![]);
    if flags.id.is_some() {
        request = request.with("id", flags.id.clone());
    }
    client.ask(&request)?;
    output.text("Success")
}
