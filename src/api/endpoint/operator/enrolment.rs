//! Handles the endpoints for join tokens, enrolled machines and the cluster CA.
//!
//! A join token yields an agent token, and removing a machine deletes one, so both require
//! `acl:write`.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use lictor_base::model::cluster::enrolment::{Authority, Digest, JoinToken, Machine};
use lictor_base::model::cluster::invitation::INVITATION_SERVERS_MAX;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::report::audit::AuditKind;
use lictor_base::tls::authority::{authority_hash, rotate_authority};
use lictor_state::catalog::command::{JoinTokenRevoke, MachineRemove};
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::{ClusterStatus, PeerChange, RaftPeer, ReadConsistency};

use crate::Api;
use crate::error::ApiError;
use crate::json::enrolment::{
    AuthorityJson, CreatedJoinTokenJson, JoinTokenJson, MachineJson, read_join_token,
};
use crate::read::blocking::wait_for_read_consistency;
use crate::request::audit::AuditedAction;
use crate::request::body::read_json_body_bytes;
use crate::request::call::{ApiCall, ReadFreshness};
use crate::request::guard::PermissionExt as _;
use crate::response::json;
use crate::router::{Routes, delete, get, put};

pub(super) fn routes() -> Routes {
    let token_change = AuditedAction::proposed(AuditKind::Enrolment, "change a join token");
    let removal = AuditedAction::proposed(AuditKind::Enrolment, "remove a machine");
    let rotation = AuditedAction::proposed(AuditKind::Ca, "rotate the CA");
    Routes::default()
        .route("/v1/operator/join-token", put(create_join_token).audit(token_change))
        .route("/v1/operator/join-token/", delete(revoke_join_token).audit(token_change))
        .route("/v1/operator/join-tokens", get(list_join_tokens))
        .route("/v1/operator/machine/", delete(remove_machine).audit(removal))
        .route("/v1/operator/machines", get(list_machines))
        .route("/v1/operator/ca", get(get_ca))
        .route("/v1/operator/ca/rotate", put(rotate_ca).audit(rotation))
}

/// Stores a join token. The caller generates the secret and sends only its hash. With `Replace`,
/// also frees the name of that machine.
async fn create_join_token(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    call.acl.can_write_acl().or_deny("acl:write", "")?;
    let body = read_json_body_bytes(body).await?;
    let (mut token, replaced) = read_join_token(&body, api.services.backend.now())?;
    let view = load_view_for_write(&api, &call).await?;
    if !view.pki().has_machines() {
        let text = "Join tokens require a cluster that was created with `lictor agent -init`";
        return Err(ApiError::invalid(text));
    }
    let ca_hash = hash_ca(require_ca(&view)?)?;
    let replaced =
        replaced.map(|name| find_replaceable_machine(&api, &view, &name, &token)).transpose()?;
    if replaced.is_some_and(|machine| find_raft_peer(&api, &machine.node).is_some()) {
        call.acl.can_write_operator().or_deny("operator:write", "")?;
    }
    if token.services.is_empty()
        && let Some(machine) = replaced
    {
        token.services.clone_from(&machine.services);
    }
    if !api.propose(&call, Command::JoinTokenCreate(Box::new(token.clone()))).await? {
        return Err(ApiError::invalid("A join token with this SecretHash exists"));
    }
    // The removal comes last, because it cannot be undone.
    if let Some(machine) = replaced
        && let Err(error) = remove_replaced_machine(&api, &call, &machine.node).await
    {
        // If this fails too, the token still expires, and the caller discards its secret.
        let revoke = Command::JoinTokenRevoke(JoinTokenRevoke { secret_hash: token.secret_hash });
        let _ = api.submit_without_rate_limit(&call, revoke).await;
        return Err(error);
    }
    let mut cluster = api.services.proposer.cluster_status();
    cluster.peers.retain(|peer| replaced.is_none_or(|machine| machine.node != peer.node));
    let servers = select_server_addresses(cluster);
    let token = JoinTokenJson::new(&token, token.created);
    json(call.pretty, &CreatedJoinTokenJson { token, servers, ca_hash })
}

async fn remove_replaced_machine(
    api: &Api,
    call: &ApiCall,
    node: &NodeName,
) -> Result<(), ApiError> {
    if let Some(peer) = find_raft_peer(api, node) {
        api.services
            .proposer
            .change_raft_peers(&call.principal, PeerChange::Remove(peer.id))
            .await?;
    }
    remove_machine_and_member(api, call, node).await
}

/// Returns the machine `name`, if its agent is down and `token` enrols the same role.
fn find_replaceable_machine<'a>(
    api: &Api,
    view: &'a View,
    name: &NodeName,
    token: &JoinToken,
) -> Result<&'a Machine, ApiError> {
    let text = name.as_str();
    let machine = view.pki().machine(name).ok_or_else(|| {
        ApiError::NotFound(format!(
            "No machine is named {text:?}; if it was removed, any join token can enrol that name"
        ))
    })?;
    let is_alive = |member: &Member| member.name == *name && member.status == MemberStatus::Alive;
    let reason = match (machine.is_server, token.is_server) {
        (true, false) => "is a server; replace it with `-server`",
        (false, true) => "is a client agent; replace it without `-server`",
        _ if api.services.backend.members().iter().any(is_alive) => {
            "is still alive; stop its agent, and wait until `lictor members` shows that"
        }
        _ => return Ok(machine),
    };
    Err(ApiError::Invalid(format!("{text:?} {reason}")))
}

fn find_raft_peer(api: &Api, node: &NodeName) -> Option<RaftPeer> {
    api.services.proposer.cluster_status().peers.into_iter().find(|peer| peer.node == *node)
}

/// Returns the RPC addresses for a join token: the leader, the other voters, then the non-voters.
fn select_server_addresses(cluster: ClusterStatus) -> Vec<SocketAddr> {
    let ClusterStatus { mut peers, leader, .. } = cluster;
    peers.sort_by_key(|peer| (leader != Some(peer.id), !peer.is_voter));
    peers.iter().take(INVITATION_SERVERS_MAX).map(|peer| peer.address).collect()
}

/// Lists the join tokens, oldest first.
async fn list_join_tokens(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_acl().or_deny("acl:read", "")?;
    let view = load_view_for_read(&api, &call).await?;
    let now = api.services.backend.now();
    let mut tokens: Vec<_> = view.pki().join_tokens().collect();
    tokens.sort_by_key(|token| token.created);
    let tokens: Vec<_> = tokens.into_iter().map(|token| JoinTokenJson::new(token, now)).collect();
    json(call.pretty, &tokens)
}

/// Revokes every join token with the given ID. An ID is only a prefix of a hash, so it need not be
/// unique.
async fn revoke_join_token(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_write_acl().or_deny("acl:write", "")?;
    let id = call.required_path_suffix("Missing join token ID")?.to_ascii_lowercase();
    let view = load_view_for_write(&api, &call).await?;
    let hashes: Vec<Digest> = view
        .pki()
        .join_tokens()
        .filter(|token| token.id() == id)
        .map(|token| token.secret_hash)
        .collect();
    if hashes.is_empty() {
        // The message omits the ID, in case the caller sent the token itself.
        let text = "No join token has this ID; `lictor invite -list` shows the IDs";
        return Err(ApiError::NotFound(text.to_owned()));
    }
    for secret_hash in hashes {
        let command = Command::JoinTokenRevoke(JoinTokenRevoke { secret_hash });
        api.propose_unconditional(&call, command).await?;
    }
    json(call.pretty, &true)
}

async fn list_machines(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_operator().or_deny("operator:read", "")?;
    let view = load_view_for_read(&api, &call).await?;
    let machines: Vec<_> = view.pki().machines().map(|machine| MachineJson::new(machine)).collect();
    json(call.pretty, &machines)
}

/// Removes a machine from the catalog and, unless it is still running, from the gossip pool.
async fn remove_machine(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_write_acl().or_deny("acl:write", "")?;
    let name = call.required_path_suffix("Missing node name")?;
    let view = load_view_for_write(&api, &call).await?;
    let node = NodeName::new(&name).ok().filter(|node| view.pki().machine(node).is_some());
    let node = node.ok_or_else(|| ApiError::NotFound(format!("No machine is named {name:?}")))?;
    // Revoking a peer's key would cut off a server that still counts towards the quorum.
    if let Some(peer) = find_raft_peer(&api, &node) {
        return Err(ApiError::Invalid(format!(
            "{name:?} is still a Raft peer; run `lictor leave` on it, or stop it and run `lictor \
             operator raft remove-peer -address {}`",
            peer.address
        )));
    }
    remove_machine_and_member(&api, &call, &node).await?;
    json(call.pretty, &true)
}

async fn remove_machine_and_member(
    api: &Api,
    call: &ApiCall,
    node: &NodeName,
) -> Result<(), ApiError> {
    let command = Command::MachineRemove(MachineRemove { node: node.clone() });
    api.propose_unconditional(call, command).await?;
    let backend = &api.services.backend;
    let member = backend.members().iter().find(|member| member.name == *node).cloned();
    // The removal is committed, so a gossip failure must not be reported as a failed request.
    if let Some(member) = member
        && let Err(error) = backend.force_leave(member.name, true).await
    {
        tracing::warn!(node = node.as_str(), error, "cannot prune a removed machine from gossip");
    }
    Ok(())
}

async fn get_ca(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_operator().or_deny("operator:read", "")?;
    let view = load_view_for_read(&api, &call).await?;
    respond_with_ca(&api, &call, require_ca(&view)?)
}

/// Replaces the CA. The old CA stays trusted until its last certificate has expired, unless `?now`
/// is set.
async fn rotate_ca(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_write_operator().or_deny("operator:write", "")?;
    let overlap = (!call.bool_param("now")?).then_some(api.options.certificate_ttl);
    let view = load_view_for_write(&api, &call).await?;
    let next = rotate_authority(require_ca(&view)?, api.services.backend.now(), overlap)
        .map_err(|error| ApiError::Internal(format!("cannot rotate the cluster CA: {error}")))?;
    if !api.propose(&call, Command::AuthoritySet(Box::new(next.clone()))).await? {
        let text = "Another request rotated the cluster CA at the same time; try again";
        return Err(ApiError::Busy(text.to_owned()));
    }
    respond_with_ca(&api, &call, &next)
}

fn respond_with_ca(api: &Api, call: &ApiCall, ca: &Authority) -> Result<Response, ApiError> {
    let ttl = api.options.certificate_ttl;
    let now = api.services.backend.now();
    json(call.pretty, &AuthorityJson::new(ca, hash_ca(ca)?, ttl, now))
}

fn require_ca(view: &View) -> Result<&Authority, ApiError> {
    let text =
        "The cluster has no CA; `lictor agent -init` or `auto_encrypt.allow_tls` creates one";
    let authority = view.pki().authority().ok_or_else(|| ApiError::NotFound(text.to_owned()))?;
    Ok(authority.as_ref())
}

fn hash_ca(ca: &Authority) -> Result<Digest, ApiError> {
    authority_hash(ca)
        .map_err(|error| ApiError::Internal(format!("cannot read the cluster CA: {error}")))
}

/// Loads a view with the consistency that the request asks for.
async fn load_view_for_read(api: &Api, call: &ApiCall) -> Result<Arc<View>, ApiError> {
    let options = call.parse_read_options(&api.options)?;
    wait_for_read_consistency(api, options.freshness).await?;
    Ok(api.services.reader.load_full())
}

/// Loads a view that includes all acknowledged writes, even on a follower.
async fn load_view_for_write(api: &Api, call: &ApiCall) -> Result<Arc<View>, ApiError> {
    call.require_local_datacenter(&api.options)?;
    wait_for_read_consistency(api, ReadFreshness::Mode(ReadConsistency::Lease)).await?;
    Ok(api.services.reader.load_full())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_token_lists_the_leader_then_voters() {
        let peer = |id: u16| RaftPeer {
            id: id.into(),
            node: NodeName::new(&format!("n{id}")).unwrap(),
            address: SocketAddr::from(([127, 0, 0, 1], id)),
            is_voter: id != 1,
        };
        let peers = (1..=7).map(peer).collect();
        let cluster = ClusterStatus { peers, leader: Some(7), ..ClusterStatus::default() };
        let ports: Vec<_> = select_server_addresses(cluster).iter().map(SocketAddr::port).collect();
        assert_eq!(ports, [7, 2, 3, 4, 5]);
    }
}
