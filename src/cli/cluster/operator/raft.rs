//! Implements `lictor operator raft`, which lists and removes Raft peers and transfers leadership.

use clap::{Args, Subcommand};

use crate::api::operator::RaftConfiguration;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::listing::ListingFlags;
use crate::output::Output;
use crate::output::table::{render_with_header, row};

/// Subcommands of `lictor operator raft`.
#[derive(Subcommand)]
pub(crate) enum RaftCommand {
    /// Lists the servers
    #[command(
        after_help = "lictor operator raft list-peers\nlictor operator raft list-peers -format json"
    )]
    ListPeers(ListPeersFlags),
    /// Removes a server that will not come back
    #[command(
        after_help = "lictor operator raft remove-peer -address 10.0.0.7:8300\nlictor operator raft remove-peer -id 5b4a7f0c-6c1d-4a53-9d0e-1f2e3d4c5b6a"
    )]
    RemovePeer(RemovePeerFlags),
    /// Transfers leadership to another server
    #[command(
        after_help = "lictor operator raft transfer-leader\nlictor operator raft transfer-leader -id 5b4a7f0c-6c1d-4a53-9d0e-1f2e3d4c5b6a"
    )]
    TransferLeader(TransferLeaderFlags),
}

/// Flags of `lictor operator raft list-peers`.
#[derive(Args)]
pub(crate) struct ListPeersFlags {
    /// Connection and output flags.
    #[command(flatten)]
    listing: ListingFlags,
}

/// Flags of `lictor operator raft remove-peer`.
#[derive(Args)]
pub(crate) struct RemovePeerFlags {
    /// Address of the server to remove, as `ip:port`
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// ID of the server to remove
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

/// Flags of `lictor operator raft transfer-leader`.
#[derive(Args)]
pub(crate) struct TransferLeaderFlags {
    /// ID of the new leader; any other server by default
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(command: &RaftCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        RaftCommand::ListPeers(flags) => list_peers(flags, output),
        RaftCommand::RemovePeer(flags) => remove_peer(flags, output),
        RaftCommand::TransferLeader(flags) => transfer_leader(flags, output),
    }
}

fn list_peers(flags: &ListPeersFlags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.listing.open_client(output)?;
    let request = ApiRequest::get("Error getting peers", "/v1/operator/raft/configuration");
    let configuration: RaftConfiguration = client.fetch_json(&request)?;
    flags.listing.print(&configuration, output, |configuration| {
        let rows = configuration.servers.iter().map(|server| {
            let state = if server.leader { "leader" } else { "follower" };
            let voter = if server.voter { "true" } else { "false" };
            let node = &server.node;
            let id = &server.id;
            let address = &server.address;
            row(&[node, id, address, state, voter, &server.protocol_version])
        });
        render_with_header(&["Node", "ID", "Address", "State", "Voter", "RaftProtocol"], rows)
    })
}

fn remove_peer(flags: &RemovePeerFlags, output: &mut Output) -> Result<(), CliError> {
    let context = "Error removing peer";
    let refused = |message: &str| Err(CliError::Message(format!("{context}: {message}")));
    let (kind, peer) = match (&flags.address, &flags.id) {
        (None, None) => return refused("an address or id is required for the peer to remove"),
        (Some(_), Some(_)) => return refused("cannot give both an address and id"),
        (Some(address), None) => ("address", address),
        (None, Some(id)) => ("id", id),
    };
    let client = AgentClient::new(&flags.client, output)?;
    let request = ApiRequest::delete(context, "/v1/operator/raft/peer");
    client.fetch(&request.with_param(kind, Some(peer.clone())))?;
    output.print_text(&format!("Removed peer with {kind} {peer:?}"))
}

fn transfer_leader(flags: &TransferLeaderFlags, output: &mut Output) -> Result<(), CliError> {
    let client = AgentClient::new(&flags.client, output)?;
    let path = "/v1/operator/raft/transfer-leader";
    let mut request = ApiRequest::put("Error transferring leadership", path, vec![]);
    if flags.id.is_some() {
        request = request.with_param("id", flags.id.clone());
    }
    client.fetch(&request)?;
    output.print_text("Success")
}
