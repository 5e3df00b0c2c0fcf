//! Forwards a client agent's writes to a server, which commits them through Raft.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, RemotePrincipal};
use lictor_base::model::report::audit::{Credential, Requester};
use lictor_base::model::report::recent_changes::Author;
use lictor_base::model::session::SessionId;
use lictor_state::catalog::command::{FailoverAction, FailoverUpdate};
use lictor_state::catalog::{Command, ExcerptKey, Reply};
use lictor_state::cluster::{
    AttemptOutcome, ClusterStatus, LeaderContact, PeerChange, ProposeError, ProposeFuture,
    Proposer, RaftPeer, ReadConsistency, RpcError, RpcMethod, retry_write_while_safe,
};
use lictor_state::publish::ViewReader;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

use crate::remote::CatalogCache;
use crate::remote::message::{decode_message, encode_message};
use crate::remote::route::RETRY_DELAY;

/// A client agent's `Proposer`, which forwards writes to a server.
pub struct RemoteProposer {
    cache: CatalogCache,
    /// The cache key of this agent's own node. It is fetched again after each write, so that the
    /// agent reads its own writes.
    node: NodeName,
    /// Lists the servers in the gossip pool.
    peers: Box<dyn Fn() -> Vec<RaftPeer> + Send + Sync>,
    /// How long a write waits for an available server.
    hold_timeout: Duration,
    map_principal: Box<PrincipalMapper>,
}

type PrincipalMapper = dyn Fn(&Principal) -> Principal + Send + Sync;

/// The body of an [`RpcMethod::ClientRequest`] call.
#[derive(Debug, Serialize, Deserialize)]
struct ClientRequest {
    principal: RemotePrincipal,
    #[serde(rename = "order")]
    kind: ClientRequestKind,
    #[serde(default)]
    author: Author,
}

impl ClientRequest {
    /// Not generic, so that the server crate does not compile the decoder of `Command` again.
    fn decode(bytes: &[u8]) -> Result<Self, RpcError> {
        decode_message(bytes)
    }
}

#[derive(Debug, Serialize, Deserialize)]
enum ClientRequestKind {
    Write(Box<Command>),
    Renew(SessionId),
    ChangePeers(PeerChange),
}

#[derive(Debug, Serialize, Deserialize)]
struct ClientResponse {
    /// The result of a write, or `None` for other requests.
    #[serde(default)]
    reply: Option<Reply>,
    /// A catalog revision at which the request has been applied. The client agent waits until its
    /// cache has reached it.
    revision: Revision,
}

impl RemoteProposer {
    /// Creates a proposer. `peers` lists the servers in the gossip pool, and a write waits up to
    /// `hold_timeout` for one of them.
    #[must_use]
    pub fn new(
        cache: CatalogCache,
        node: NodeName,
        peers: impl Fn() -> Vec<RaftPeer> + Send + Sync + 'static,
        hold_timeout: Duration,
    ) -> Self {
        let map_principal = Box::new(Principal::clone);
        Self { cache, node, peers: Box::new(peers), hold_timeout, map_principal }
    }

    /// Sets the function that replaces the agent's internal principals, such as `Principal::Agent`,
    /// with ACL tokens. Servers do not accept internal principals over RPC.
    #[must_use]
    pub fn with_principal_mapper(
        self,
        map_principal: impl Fn(&Principal) -> Principal + Send + Sync + 'static,
    ) -> Self {
        Self { map_principal: Box::new(map_principal), ..self }
    }

    /// Sends a request to the servers with retries, and waits until the local cache reflects it.
    async fn send_and_refresh_cache(
        &self,
        mut author: Author,
        principal: &Principal,
        kind: ClientRequestKind,
    ) -> Result<ClientResponse, ProposeError> {
        let to_remote = |it: &Principal| RemotePrincipal::from(&(self.map_principal)(it));
        author.caller = author.caller.map(|it| to_remote(&(&it).into()));
        let is_idempotent = matches!(kind, ClientRequestKind::Renew(_));
        let services = self.list_affected_services(&kind);
        let body = encode_message(&ClientRequest { principal: to_remote(principal), kind, author });
        let deadline = Instant::now() + self.hold_timeout;
        let backoff = |error| async move {
            if deadline <= Instant::now() {
                return Err(error);
            }
            sleep(RETRY_DELAY).await;
            Ok(())
        };
        let attempt = || self.send_to_current_server(&body, is_idempotent, deadline);
        let response = retry_write_while_safe(attempt, backoff).await?;
        let node = ExcerptKey::Node(self.node.clone());
        if !self.cache.is_switching_cluster()
            && let Err(error) =
                self.cache.fetch_with_services(&node, &services, response.revision).await
        {
            // The write itself succeeded, so only log the failed refresh.
            tracing::debug!(error = %error, "cannot refresh the catalog cache after a write");
        }
        Ok(response)
    }

    /// Returns the services whose answers a write of this agent can change.
    fn list_affected_services(&self, kind: &ClientRequestKind) -> BTreeSet<ServiceName> {
        let ClientRequestKind::Write(command) = kind else { return BTreeSet::new() };
        let view = self.cache.reader().load_full();
        let stored = view.node(self.node.folded()).into_iter().flat_map(|it| it.services.values());
        let registered = command.registrations().filter_map(|it| it.service.as_ref());
        stored.map(|it| &**it).chain(registered).map(|it| it.name.clone()).collect()
    }

    /// Sends the request once to the currently selected server. If that server is unavailable,
    /// selects another one for the next attempt.
    async fn send_to_current_server(
        &self,
        body: &Bytes,
        is_idempotent: bool,
        deadline: Instant,
    ) -> AttemptOutcome<ClientResponse> {
        let Ok(server) = timeout_at(deadline, self.cache.wait_for_server()).await else {
            return AttemptOutcome::Final(Err(ProposeError::NoLeader));
        };
        let response = self
            .cache
            .call_server_with_failover(
                server,
                RpcMethod::ClientRequest,
                body.clone(),
                REQUEST_TIMEOUT,
            )
            .await;
        let result = response.map(|answer| {
            let unreadable = |error: RpcError| Err(ProposeError::Unconfirmed(error.to_string()));
            decode_message::<Result<ClientResponse, ProposeError>>(&answer)
                .unwrap_or_else(unreadable)
        });
        // Fail over explicitly: a server with a full disk keeps responding, but another one may
        // accept the write.
        if let Ok(Err(ProposeError::Storage(_) | ProposeError::NoLeader | ProposeError::Stopping)) =
            &result
        {
            self.cache.shared.route.fail_over(server);
        }
        AttemptOutcome::from_rpc_result(result, is_idempotent)
    }
}

impl Proposer for RemoteProposer {
    fn propose<'a>(
        &'a self,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        self.propose_from(Author::default(), principal, command)
    }

    fn propose_from<'a>(
        &'a self,
        author: Author,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        Box::pin(async move {
            let response = self
                .send_and_refresh_cache(
                    author,
                    principal,
                    ClientRequestKind::Write(Box::new(command)),
                )
                .await?;
            response.reply.ok_or(ProposeError::Unknown)
        })
    }

    fn renew_session<'a>(
        &'a self,
        principal: &'a Principal,
        session: SessionId,
    ) -> ProposeFuture<'a, ()> {
        Box::pin(async move {
            self.send_and_refresh_cache(
                Author::default(),
                principal,
                ClientRequestKind::Renew(session),
            )
            .await
            .map(drop)
        })
    }

    fn change_raft_peers<'a>(
        &'a self,
        principal: &'a Principal,
        change: PeerChange,
    ) -> ProposeFuture<'a, ()> {
        Box::pin(async move {
            self.send_and_refresh_cache(
                Author::default(),
                principal,
                ClientRequestKind::ChangePeers(change),
            )
            .await
            .map(drop)
        })
    }

    /// Succeeds if the agent is in contact with a server. No Raft read barrier is performed,
    /// because that server answers the agent's long-polling subscription as soon as cached data
    /// changes.
    fn read_barrier(&self, _: ReadConsistency) -> ProposeFuture<'_, ()> {
        let is_current = self.leader_contact().has_leader;
        let confirmed = if is_current { Ok(()) } else { Err(ProposeError::NoLeader) };
        Box::pin(std::future::ready(confirmed))
    }

    fn cluster_status(&self) -> ClusterStatus {
        let peers = (self.peers)();
        let last_contact = self.cache.time_since_last_confirmation();
        let server = if last_contact.is_zero() { self.cache.shared.route.current() } else { None };
        // Report the current server as the leader, because any server forwards requests to the real
        // one.
        let leader = peers.iter().find(|peer| Some(peer.address) == server).map(|peer| peer.id);
        ClusterStatus { peers, leader, last_contact, is_sound: true, ..ClusterStatus::default() }
    }

    fn leader_contact(&self) -> LeaderContact {
        let last_contact = self.cache.time_since_last_confirmation();
        let has_leader = self.cache.is_confirmed();
        LeaderContact { has_leader, last_contact, has_lease: has_leader }
    }

    fn subscribe_to_nodes(&self, nodes: &BTreeSet<NodeName>) {
        self.cache.pin(nodes.iter().cloned().map(ExcerptKey::Node));
    }

    fn is_view_from_previous_cluster(&self) -> bool {
        self.cache.is_switching_cluster()
    }
}

/// Executes a client agent's [`RpcMethod::ClientRequest`] on a server.
///
/// # Errors
/// Returns `RpcError::Refused` if the body is malformed.
pub async fn handle_client_request(
    proposer: &dyn Proposer,
    reader: &ViewReader,
    body: &[u8],
) -> Result<Bytes, RpcError> {
    let ClientRequest { principal, kind, author } = ClientRequest::decode(body)?;
    let principal = Principal::from(&principal);
    let result = match kind {
        ClientRequestKind::Write(command) if *command == Command::Unknown => {
            Err(ProposeError::Peers(
                "the server is older than this agent, and does not support this write".to_owned(),
            ))
        }
        ClientRequestKind::Write(command) if !is_proposed_by_client_agents(&command) => {
            Err(ProposeError::Denied)
        }
        ClientRequestKind::Write(command) if changes_reserved_node(&command, &reader.load()) => {
            Err(ProposeError::Peers("a node without an agent has this agent's name".to_owned()))
        }
        ClientRequestKind::Write(command) => {
            let agent = find_changed_node(&command).cloned();
            let requester = Requester { agent, address: None, credential: Credential::AgentToken };
            let author = Author { requester: Some(requester.into()), ..author };
            proposer.propose_from(author, &principal, *command).await.map(Some)
        }
        ClientRequestKind::Renew(session) => {
            proposer.renew_session(&principal, session).await.map(|()| None)
        }
        ClientRequestKind::ChangePeers(change) => {
            proposer.change_raft_peers(&principal, change).await.map(|()| None)
        }
    };
    if result.is_err() {
        metrics::counter!("consul.rpc.request_error").increment(1);
    }
    // The write has already been applied to this server's catalog, so the current revision includes
    // it.
    let revision = reader.load().revision();
    let result = result.map_err(|error| match error {
        ProposeError::Unauthorized(_) => ProposeError::Denied,
        other => other,
    });
    Ok(encode_message(&result.map(|reply| ClientResponse { reply, revision })))
}

fn changes_reserved_node(command: &Command, view: &lictor_state::catalog::View) -> bool {
    let mut nodes = command.registrations().map(|it| &it.node).chain(find_changed_node(command));
    nodes.any(|node| view.node(node.folded()).is_some_and(|it| it.is_reserved()))
}

/// An agent syncs only its own node, so this is also the agent's name.
fn find_changed_node(command: &Command) -> Option<&NodeName> {
    match command {
        Command::Deregister(deregistration) => Some(&deregistration.node),
        Command::Failover(FailoverUpdate { action: FailoverAction::Leave(node) }) => Some(node),
        _ => command.registrations().next().map(|it| &it.node),
    }
}

/// Returns whether a server accepts this command from a client agent. The others come from HTTP
/// handlers, which run on servers and validate them. This applies even without ACLs: a client agent
/// could otherwise replace the cluster CA and issue itself a server certificate.
fn is_proposed_by_client_agents(command: &Command) -> bool {
    matches!(
        command,
        Command::Register(_)
            | Command::Welcome(_)
            | Command::Deregister(_)
            | Command::KvSet(_)
            | Command::KvAcquire(_)
            | Command::KvRelease(_)
            | Command::KvDelete(_)
            | Command::KvDeleteTree(_)
            | Command::UpdateCoordinate(_)
            | Command::SessionCreate(_)
            | Command::SessionDestroy(_)
            | Command::Transact(_)
            | Command::Failover(FailoverUpdate {
                action: FailoverAction::AwaitStartup(..) | FailoverAction::Leave(_)
            })
    )
}

/// Timeout for a write. It covers the time that a server may spend forwarding the write to the
/// leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use lictor_state::catalog::command::{JoinTokenRevoke, MachineRemove};
    use lictor_state::catalog::fixture::enrolment::{authority, enrolment, join_token};
    use serde_json::json;

    use super::*;

    #[test]
    fn caller_cannot_claim_a_principal_that_bypasses_acls() {
        let decode = |claimed| decode_message::<RemotePrincipal>(&encode_message(&claimed));
        for claimed in ["Agent", "Services", "Dns"] {
            assert!(decode(json!(claimed)).is_err(), "{claimed}");
        }
        let decoded = decode(json!({ "Token": "secret" })).unwrap();
        assert_eq!(Principal::from(&decoded), Principal::from_secret(Some("secret")));
    }

    #[test]
    fn client_agents_cannot_send_pki_commands() {
        let token = join_token("new", 1);
        let founder = enrolment("s1", None);
        for command in [
            Command::AuthoritySet(Box::new(authority(1))),
            Command::JoinTokenRevoke(JoinTokenRevoke { secret_hash: token.secret_hash }),
            Command::JoinTokenCreate(Box::new(token)),
            Command::MachineRemove(MachineRemove { node: founder.node.clone() }),
            Command::Enrol(Box::new(founder)),
        ] {
            assert!(!is_proposed_by_client_agents(&command));
        }
    }
}
