//! Calls of other agents → the consensus, the catalog or DNS of this server.

use std::sync::Arc;

use bytes::Bytes;
use lictor_base::model::principal::Principal;
use lictor_cluster::raft::RaftNode;
use lictor_cluster::remote::{self, ReplicationRequest, SubscriberKind};
use lictor_state::catalog::Command;
use lictor_state::cluster::{
    Proposer as _, ReadConsistency, RpcError, RpcFuture, RpcHandler, RpcMethod,
};
use lictor_state::publish::ViewReader;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::server::catalog_access::CatalogAccess;
use crate::server::cluster::datacenters::KnownDatacenters;
use crate::server::dns::Dns;
use crate::server::dns::front::Front;
use crate::server::recall::Recall;

/// What answers the calls of other agents.
pub(super) struct Answers {
    raft: RaftNode,
    /// Whether client agents should use another server.
    shedding: watch::Receiver<bool>,
    reader: ViewReader,
    datacenters: Option<KnownDatacenters>,
    front: Arc<Front>,
    recall: Arc<Recall>,
    stop: CancellationToken,
}

impl Answers {
    pub(super) fn new(
        raft: &RaftNode,
        catalog: &CatalogAccess,
        dns: &Dns,
        stop: &CancellationToken,
    ) -> Self {
        Self {
            raft: raft.clone(),
            shedding: raft.subscribe_shedding(),
            reader: catalog.reader.clone(),
            datacenters: catalog.datacenters.clone(),
            front: Arc::clone(&dns.front),
            recall: Arc::clone(&catalog.recall),
            stop: stop.clone(),
        }
    }
}

impl Answers {
    /// Says what changes of the catalog. The stop does not wait for that: another server knows it too.
    async fn tell(&self, audience: SubscriberKind, body: Bytes) -> Result<Bytes, RpcError> {
        let age = || self.raft.leader_contact().last_contact;
        let mut shedding = self.shedding.clone();
        tokio::select! {
            biased;
            () = self.stop.cancelled() => {
                Err(RpcError::Refused("this agent is about to stop".to_owned()))
            }
            Ok(_) = shedding.wait_for(|is_shedding| *is_shedding) => Err(shed()),
            answer = remote::handle_subscription(&self.reader, audience, &body, age) => answer,
        }
    }

    /// Sends policies and roles to a secondary datacenter.
    async fn send_acls(&self, request: ReplicationRequest) -> Result<Bytes, RpcError> {
        let is_secondary =
            self.datacenters.as_ref().is_some_and(|it| it.route_to_primary().is_some());
        if is_secondary || !self.front.token.tokens().is_acl_enabled() {
            let text = "this server has ACLs disabled, or names another `primary_datacenter`";
            return Err(RpcError::Refused(text.to_owned()));
        }
        // A stale answer would undo changes that the secondary has already replicated.
        let barrier = self.raft.read_barrier(ReadConsistency::Lease).await;
        barrier.map_err(|fault| RpcError::Refused(fault.to_string()))?;
        let answer = self.stop.run_until_cancelled(request.respond(&self.reader)).await;
        answer.ok_or_else(|| RpcError::Refused("this agent is about to stop".to_owned()))
    }

    /// Whether an agent may have a Command agreed on, or change the cluster.
    fn may_order(&self, principal: &Principal, command: Option<&Command>) -> bool {
        let tokens = self.front.token.tokens();
        // Only this server itself needs no token.
        let is_own = tokens.is_acl_enabled() && *principal == Principal::Agent;
        let principal = if is_own { &Principal::Anonymous } else { principal };
        let Ok(acl) = tokens.authorizer(principal) else { return false };
        match command {
            Some(command) => lictor_api::is_command_allowed(&acl, &self.reader.load(), command),
            None => acl.can_write_operator(),
        }
    }
}

impl RpcHandler for Answers {
    fn handle(&self, method: RpcMethod, body: Bytes) -> RpcFuture<'_> {
        match method {
            RpcMethod::ClientRequest | RpcMethod::Resolve if *self.shedding.borrow() => {
                Box::pin(std::future::ready(Err(shed())))
            }
            RpcMethod::Subscribe => Box::pin(self.tell(SubscriberKind::LocalDc, body)),
            RpcMethod::SubscribeCrossDc => match ReplicationRequest::from_body(&body) {
                Some(request) => Box::pin(self.send_acls(request)),
                None => Box::pin(self.tell(SubscriberKind::RemoteDc, body)),
            },
            RpcMethod::SubscribePrimary => Box::pin(async move {
                let primary = match &self.datacenters {
                    Some(datacenters) => datacenters.follow_primary(body).await,
                    None => None,
                };
                let nobody =
                    || RpcError::Refused("this server has no `primary_datacenter`".to_owned());
                primary.unwrap_or_else(|| Err(nobody()))
            }),
            RpcMethod::ClientRequest => {
                let may = |principal: &Principal, command: Option<&Command>| {
                    self.may_order(principal, command)
                };
                Box::pin(async move {
                    let order = remote::decode_client_request(&body)?;
                    if let Some(looked_up) = self.front.token.tokens().fetch_token(&order.principal)
                    {
                        // What came of it is what `may` goes by.
                        let _ = looked_up.await;
                    }
                    Ok(remote::handle_client_request(&self.raft, &self.reader, order, may).await)
                })
            }
            RpcMethod::Resolve => Box::pin(async move { self.front.answer_agent(&body).await }),
            RpcMethod::Recall => {
                Box::pin(async move { self.recall.answer(self.front.token.tokens(), &body).await })
            }
            _ => self.raft.handle(method, body),
        }
    }
}

/// A refusal makes client agents of every version retry the call at their next server.
fn shed() -> RpcError {
    RpcError::Refused("the disk of this server is stalled or has failed".to_owned())
}
