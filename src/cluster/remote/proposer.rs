//! Writes of an agent that is no server → a server, which has them agreed on.

use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_base::model::session::SessionId;
use lictor_state::catalog::{Command, ExcerptKey, Reply};
use lictor_state::cluster::{
    AttemptOutcome, ClusterStatus, LeaderContact, PeerChange, ProposeError, ProposeFuture,
    Proposer, RaftPeer, ReadConsistency, RpcError, RpcMethod, retry_until_final,
};
use lictor_state::publish::ViewReader;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

use crate::remote::CatalogCache;
use crate::remote::message::{decode_message, encode_message};
use crate::remote::route::RETRY_DELAY;

/// The servers, as an agent that is none uses them.
pub struct RemoteProposer {
    cache: CatalogCache,
    /// This agent's node: what the agent writes is about it.
    node: ExcerptKey,
    /// All servers, as the pool knows them.
    peers: Box<dyn Fn() -> Vec<RaftPeer> + Send + Sync>,
    /// How long a write waits for a server.
    hold_timeout: Duration,
    /// As whom the agent writes at a server.
    map_principal: Box<dyn Fn(&Principal) -> Principal + Send + Sync>,
}

/// The body of [`RpcMethod::ClientRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ClientRequest {
    /// Who asks for it.
    pub principal: Principal,
    #[serde(rename = "order")]
    kind: ClientRequestKind,
}

#[derive(Debug, Serialize, Deserialize)]
enum ClientRequestKind {
    Write(Box<Command>),
    Renew(SessionId),
    ChangePeers(PeerChange),
}

/// What the server says.
#[derive(Debug, Serialize, Deserialize)]
struct ClientResponse {
    /// What came of a write.
    #[serde(default)]
    reply: Option<Reply>,
    /// The first revision that shows it.
    revision: Revision,
}

impl RemoteProposer {
    /// `peers` lists the servers of the pool; `hold` is how long a write waits for one of them.
    #[must_use]
    pub fn new(
        cache: CatalogCache,
        node: NodeName,
        peers: impl Fn() -> Vec<RaftPeer> + Send + Sync + 'static,
        hold_timeout: Duration,
    ) -> Self {
        let node = ExcerptKey::Node(node);
        let map_principal = Box::new(Principal::clone);
        Self { cache, node, peers: Box::new(peers), hold_timeout, map_principal }
    }

    /// The same, with a token for what is the agent's own, which only its own process takes without one.
    #[must_use]
    pub fn with_principal_mapper(
        self,
        map_principal: impl Fn(&Principal) -> Principal + Send + Sync + 'static,
    ) -> Self {
        Self { map_principal: Box::new(map_principal), ..self }
    }

    /// Has the servers do something, and waits until what is held here shows it.
    async fn submit(
        &self,
        principal: &Principal,
        kind: ClientRequestKind,
    ) -> Result<ClientResponse, ProposeError> {
        let principal = (self.map_principal)(principal);
        let is_idempotent = matches!(kind, ClientRequestKind::Renew(_));
        let body = encode_message(&ClientRequest { principal, kind });
        let deadline = Instant::now() + self.hold_timeout;
        let attempt = || self.try_submit(&body, is_idempotent, deadline);
        let backoff = |error| async move {
            if deadline <= Instant::now() {
                return Err(error);
            }
            sleep(RETRY_DELAY).await;
            Ok(())
        };
        let response = retry_until_final(attempt, backoff).await?;
        if !self.cache.is_switching()
            && let Err(error) = self.cache.refresh(&self.node, response.revision).await
        {
            // It is written all the same.
            tracing::debug!(error = %error, "what was written is not seen here yet");
        }
        Ok(response)
    }

    /// Has the server do it that calls go to. If it does not, the next try is another one's.
    async fn try_submit(
        &self,
        body: &Bytes,
        is_idempotent: bool,
        deadline: Instant,
    ) -> AttemptOutcome<ClientResponse> {
        let Ok(server) = timeout_at(deadline, self.cache.wait_for_server()).await else {
            return AttemptOutcome::Final(Err(ProposeError::NoLeader));
        };
        let response =
            self.cache.call(server, RpcMethod::ClientRequest, body.clone(), REQUEST_TIMEOUT).await;
        let result = response.map(|answer| {
            let unreadable = |error: RpcError| Err(ProposeError::Unconfirmed(error.to_string()));
            decode_message::<Result<ClientResponse, ProposeError>>(&answer)
                .unwrap_or_else(unreadable)
        });
        // A server without room on its disk goes on answering, and others may have some.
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
        Box::pin(async move {
            let response =
                self.submit(principal, ClientRequestKind::Write(Box::new(command))).await?;
            response.reply.ok_or(ProposeError::Unknown)
        })
    }

    fn renew_session<'a>(
        &'a self,
        principal: &'a Principal,
        session: SessionId,
    ) -> ProposeFuture<'a, ()> {
        Box::pin(async move {
            self.submit(principal, ClientRequestKind::Renew(session)).await.map(drop)
        })
    }

    fn change_peers<'a>(
        &'a self,
        principal: &'a Principal,
        change: PeerChange,
    ) -> ProposeFuture<'a, ()> {
        Box::pin(async move {
            self.submit(principal, ClientRequestKind::ChangePeers(change)).await.map(drop)
        })
    }

    /// A server says at once what changes of what is held here, so there is nothing to wait for but the server.
    fn read_barrier(&self, _: ReadConsistency) -> ProposeFuture<'_, ()> {
        let is_current = self.leader_contact().has_leader;
        let confirmed = if is_current { Ok(()) } else { Err(ProposeError::NoLeader) };
        Box::pin(std::future::ready(confirmed))
    }

    fn cluster_status(&self) -> ClusterStatus {
        let peers = (self.peers)();
        let last_contact = self.cache.age();
        let server = self.cache.shared.route.current().filter(|_| last_contact.is_zero());
        // Any server hands on what is for the leader.
        let leader = peers.iter().find(|peer| Some(peer.address) == server).map(|peer| peer.id);
        ClusterStatus { peers, leader, last_contact, is_sound: true, ..ClusterStatus::default() }
    }

    fn leader_contact(&self) -> LeaderContact {
        let last_contact = self.cache.age();
        let has_leader = last_contact.is_zero();
        LeaderContact { has_leader, last_contact, has_lease: has_leader }
    }

    fn is_view_obsolete(&self) -> bool {
        self.cache.is_switching()
    }
}

/// Reads the body of a [`RpcMethod::ClientRequest`].
///
/// # Errors
/// A refusal, where the body cannot be read.
pub fn decode_client_request(body: &[u8]) -> Result<ClientRequest, RpcError> {
    decode_message(body)
}

/// At a server: does what an agent asks for by [`RpcMethod::ClientRequest`], if it `may`: write a Command, or change the cluster.
pub async fn handle_client_request(
    proposer: &dyn Proposer,
    reader: &ViewReader,
    ClientRequest { principal, kind }: ClientRequest,
    authorize: impl Fn(&Principal, Option<&Command>) -> bool + Send,
) -> Bytes {
    let is_allowed = match &kind {
        ClientRequestKind::Write(command) => authorize(&principal, Some(command)),
        ClientRequestKind::Renew(_) | ClientRequestKind::ChangePeers(_) => {
            authorize(&principal, None)
        }
    };
    if !is_allowed {
        return encode_message(&Err::<ClientResponse, _>(ProposeError::Denied));
    }
    let result = match kind {
        ClientRequestKind::Write(command) if *command == Command::Unknown => {
            Err(ProposeError::Peers(
                "the server is older than this agent, and does not support this write".to_owned(),
            ))
        }
        ClientRequestKind::Write(command) => proposer.propose(&principal, *command).await.map(Some),
        ClientRequestKind::Renew(session) => {
            proposer.renew_session(&principal, session).await.map(|()| None)
        }
        ClientRequestKind::ChangePeers(change) => {
            proposer.change_peers(&principal, change).await.map(|()| None)
        }
    };
    // This server's View shows it by now.
    let revision = reader.load().revision();
    encode_message(&result.map(|reply| ClientResponse { reply, revision }))
}

/// How long the servers may take for a write: as long as one of them forwards it to the leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
