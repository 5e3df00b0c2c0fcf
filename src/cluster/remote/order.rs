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

use crate::remote::HeldCatalog;
use crate::remote::message::{decode, encode};
use crate::remote::route::RETRY_PAUSE;

/// The servers, as an agent that is none uses them.
pub struct RemoteServers {
    held: HeldCatalog,
    /// This agent's node: what the agent writes is about it.
    node: ExcerptKey,
    /// All servers, as the pool knows them.
    peers: Box<dyn Fn() -> Vec<RaftPeer> + Send + Sync>,
    /// How long a write waits for a server.
    hold: Duration,
    /// As whom the agent writes at a server.
    writer: Box<dyn Fn(&Principal) -> Principal + Send + Sync>,
}

/// The body of [`RpcMethod::ClientRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub struct OrderMessage {
    /// Who asks for it.
    pub principal: Principal,
    order: ServerOrder,
}

#[derive(Debug, Serialize, Deserialize)]
enum ServerOrder {
    Write(Box<Command>),
    Renew(SessionId),
    ChangePeers(PeerChange),
}

/// What the server says.
#[derive(Debug, Serialize, Deserialize)]
struct Ordered {
    /// What came of a write.
    #[serde(default)]
    reply: Option<Reply>,
    /// The first revision that shows it.
    revision: Revision,
}

impl RemoteServers {
    /// `peers` lists the servers of the pool; `hold` is how long a write waits for one of them.
    #[must_use]
    pub fn new(
        held: HeldCatalog,
        node: NodeName,
        peers: impl Fn() -> Vec<RaftPeer> + Send + Sync + 'static,
        hold: Duration,
    ) -> Self {
        let node = ExcerptKey::Node(node);
        let writer = Box::new(Principal::clone);
        Self { held, node, peers: Box::new(peers), hold, writer }
    }

    /// The same, with a token for what is the agent's own, which only its own process takes without one.
    #[must_use]
    pub fn writing_as(
        self,
        writer: impl Fn(&Principal) -> Principal + Send + Sync + 'static,
    ) -> Self {
        Self { writer: Box::new(writer), ..self }
    }

    /// Has the servers do something, and waits until what is held here shows it.
    async fn order(
        &self,
        principal: &Principal,
        order: ServerOrder,
    ) -> Result<Ordered, ProposeError> {
        let principal = (self.writer)(principal);
        let is_repeatable = matches!(order, ServerOrder::Renew(_));
        let body = encode(&OrderMessage { principal, order });
        let give_up = Instant::now() + self.hold;
        let attempt = || self.attempt(&body, is_repeatable, give_up);
        let pause = |fault| async move {
            if give_up <= Instant::now() {
                return Err(fault);
            }
            sleep(RETRY_PAUSE).await;
            Ok(())
        };
        let ordered = retry_until_final(attempt, pause).await?;
        if !self.held.is_switching()
            && let Err(fault) = self.held.refresh(&self.node, ordered.revision).await
        {
            // It is written all the same.
            tracing::debug!(error = %fault, "what was written is not seen here yet");
        }
        Ok(ordered)
    }

    /// Has the server do it that calls go to. If it does not, the next try is another one's.
    async fn attempt(
        &self,
        body: &Bytes,
        is_repeatable: bool,
        give_up: Instant,
    ) -> AttemptOutcome<Ordered> {
        let Ok(server) = timeout_at(give_up, self.held.server()).await else {
            return AttemptOutcome::Final(Err(ProposeError::NoLeader));
        };
        let answered =
            self.held.call(server, RpcMethod::ClientRequest, body.clone(), ORDER_TIMEOUT).await;
        let said = answered.map(|answer| {
            let unreadable = |fault: RpcError| Err(ProposeError::Unconfirmed(fault.to_string()));
            decode::<Result<Ordered, ProposeError>>(&answer).unwrap_or_else(unreadable)
        });
        // A server without room on its disk goes on answering, and others may have some.
        if let Ok(Err(ProposeError::Storage(_) | ProposeError::NoLeader | ProposeError::Stopping)) =
            &said
        {
            self.held.shared.route.fail(server);
        }
        AttemptOutcome::from_rpc_result(said, is_repeatable)
    }
}

impl Proposer for RemoteServers {
    fn propose<'a>(
        &'a self,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        Box::pin(async move {
            let ordered = self.order(principal, ServerOrder::Write(Box::new(command))).await?;
            ordered.reply.ok_or(ProposeError::Unknown)
        })
    }

    fn renew_session<'a>(
        &'a self,
        principal: &'a Principal,
        session: SessionId,
    ) -> ProposeFuture<'a, ()> {
        Box::pin(async move { self.order(principal, ServerOrder::Renew(session)).await.map(drop) })
    }

    fn change_peers<'a>(
        &'a self,
        principal: &'a Principal,
        change: PeerChange,
    ) -> ProposeFuture<'a, ()> {
        Box::pin(
            async move { self.order(principal, ServerOrder::ChangePeers(change)).await.map(drop) },
        )
    }

    /// A server says at once what changes of what is held here, so there is nothing to wait for but the server.
    fn read_barrier(&self, _: ReadConsistency) -> ProposeFuture<'_, ()> {
        let is_current = self.leader_contact().has_leader;
        let confirmed = if is_current { Ok(()) } else { Err(ProposeError::NoLeader) };
        Box::pin(std::future::ready(confirmed))
    }

    fn cluster_status(&self) -> ClusterStatus {
        let peers = (self.peers)();
        let last_contact = self.held.age();
        let server = self.held.shared.route.current().filter(|_| last_contact.is_zero());
        // Any server hands on what is for the leader.
        let leader = peers.iter().find(|peer| Some(peer.address) == server).map(|peer| peer.id);
        ClusterStatus { peers, leader, last_contact, is_sound: true, ..ClusterStatus::default() }
    }

    fn leader_contact(&self) -> LeaderContact {
        let last_contact = self.held.age();
        let has_leader = last_contact.is_zero();
        LeaderContact { has_leader, last_contact, has_lease: has_leader }
    }

    fn is_view_obsolete(&self) -> bool {
        self.held.is_switching()
    }
}

/// Reads the body of a [`RpcMethod::ClientRequest`].
///
/// # Errors
/// A refusal, where the body cannot be read.
pub fn read_order(body: &[u8]) -> Result<OrderMessage, RpcError> {
    decode(body)
}

/// At a server: does what an agent asks for by [`RpcMethod::ClientRequest`], if it `may`: write a Command, or change the cluster.
pub async fn answer_order(
    servers: &dyn Proposer,
    reader: &ViewReader,
    OrderMessage { principal, order }: OrderMessage,
    may: impl Fn(&Principal, Option<&Command>) -> bool + Send,
) -> Bytes {
    let is_allowed = match &order {
        ServerOrder::Write(command) => may(&principal, Some(command)),
        ServerOrder::Renew(_) | ServerOrder::ChangePeers(_) => may(&principal, None),
    };
    if !is_allowed {
        return encode(&Err::<Ordered, _>(ProposeError::Denied));
    }
    let done = match order {
        ServerOrder::Write(command) if *command == Command::Unknown => Err(ProposeError::Peers(
            "the server is older than this agent, and does not support this write".to_owned(),
        )),
        ServerOrder::Write(command) => servers.propose(&principal, *command).await.map(Some),
        ServerOrder::Renew(session) => {
            servers.renew_session(&principal, session).await.map(|()| None)
        }
        ServerOrder::ChangePeers(change) => {
            servers.change_peers(&principal, change).await.map(|()| None)
        }
    };
    // This server's View shows it by now.
    let revision = reader.load().revision();
    encode(&done.map(|reply| Ordered { reply, revision }))
}

/// How long the servers may take for a write: as long as one of them forwards it to the leader.
const ORDER_TIMEOUT: Duration = Duration::from_secs(120);
