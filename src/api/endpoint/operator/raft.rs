//! `/v1/operator/raft/*`: the servers, and orders about them.

use axum::response::Response;
use lictor_state::cluster::PeerChange;
use serde::Serialize;

use crate::Api;
use crate::answer::json;
use crate::endpoint::operator::servers;
use crate::fault::Fault;
use crate::json::operator::{ConfigurationJson, ServerJson};
use crate::read::blocking::freshen;
use crate::request::call::Call;
use crate::request::guard::Permission as _;

pub(crate) async fn configuration(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_operator().or_lack("operator:read", "")?;
    let options = call.read_options(&api.options)?;
    freshen(&api, options.freshness).await?;
    let cluster = api.services.propose.cluster_status();
    let servers = servers(&api, &cluster, &api.services.reader.load());
    json(call.pretty, &ConfigurationJson { servers, index: cluster.membership_index })
}

/// Takes a server out of the cluster.
pub(crate) async fn remove_peer(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_write_operator().or_lack("operator:write", "")?;
    let bad = |text: &str| Err(Fault::Invalid(format!("Bad request: {text}")));
    let (id, address) = (call.params.stated("id"), call.params.stated("address"));
    call.check_datacenter(&api.options)?;
    let (kind, named) = match (id, address) {
        (None, None) => {
            return bad(
                "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
            );
        }
        (Some(_), Some(_)) => return bad("Must specify only one of ?id or ?address"),
        (Some(id), None) => ("id", id),
        (None, Some(address)) => ("address", address),
    };
    let missing =
        || Fault::Refused(format!("{kind} {named:?} was not found in the Raft configuration"));
    let number = find(&api, |server| match kind {
        "id" => server.id == named,
        _ => server.address == named,
    });
    let change = PeerChange::Remove(number.ok_or_else(missing)?);
    api.services.propose.change_peers(&call.principal, change).await?;
    Ok(crate::answer::empty())
}

/// What a transfer of leadership came to.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TransferJson {
    /// Whether it was ordered.
    success: bool,
}

/// Lets another server lead.
pub(crate) async fn transfer_leader(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_write_operator().or_lack("operator:write", "")?;
    call.check_datacenter(&api.options)?;
    let to = match call.params.stated("id") {
        None => None,
        Some(id) => {
            let missing =
                || Fault::Refused(format!("id {id:?} was not found in the Raft configuration"));
            Some(find(&api, |server| server.id == id).ok_or_else(missing)?)
        }
    };
    api.services.propose.change_peers(&call.principal, PeerChange::Lead(to)).await?;
    json(call.pretty, &TransferJson { success: true })
}

/// The number of the first server that fits.
fn find(api: &Api, fits: impl Fn(&ServerJson) -> bool) -> Option<u64> {
    let cluster = api.services.propose.cluster_status();
    let servers = servers(api, &cluster, &api.services.reader.load());
    let at = servers.iter().position(fits)?;
    cluster.peers.get(at).map(|peer| peer.id)
}
