//! Dispatches RPC calls from other agents to this server's Raft node, catalog or DNS responder.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use lictor_cluster::raft::RaftNode;
use lictor_cluster::remote::{self, ReplicationRequest, SharedSubscriberState, SubscriberKind};
use lictor_state::cluster::{
    Proposer as _, ReadConsistency, RpcError, RpcFuture, RpcHandler, RpcLane, RpcMethod,
};
use lictor_state::publish::ViewReader;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::catalog_access::CatalogAccess;
use crate::cluster::contacts::AgentContacts;
use crate::cluster::datacenters::DatacenterRouter;
use crate::cluster::old_peers::OldCallers;
use crate::diagnostics::ClusterDiagnostics;
use crate::dns::DnsServer;
use crate::dns::handler::DnsHandler;
use crate::external::ExternalAccess;
use crate::undo_files::UndoFiles;

pub(super) struct ServerRpcHandler {
    raft: RaftNode,
    /// True while this server's disk is stalled or has failed, or the server is superseded. It then
    /// refuses client agents' calls, so that they use another server.
    shedding: watch::Receiver<bool>,
    reader: ViewReader,
    subscribers: SharedSubscriberState,
    external: Arc<ExternalAccess>,
    contacts: AgentContacts,
    datacenters: Option<DatacenterRouter>,
    dns: DnsHandler,
    diagnostics: Arc<ClusterDiagnostics>,
    undo_files: Option<Arc<UndoFiles>>,
    old_callers: OldCallers,
    stop: CancellationToken,
}

impl ServerRpcHandler {
    pub(super) fn new(
        raft: &RaftNode,
        catalog: &CatalogAccess,
        dns: &DnsServer,
        contacts: AgentContacts,
        external: &Arc<ExternalAccess>,
        old_callers: OldCallers,
        stop: &CancellationToken,
    ) -> Self {
        // Export the counters before their first event, so that `rate` sees that event.
        metrics::counter!("consul.rpc.accept_conn").increment(0);
        metrics::counter!("consul.rpc.request").increment(0);
        metrics::counter!("consul.rpc.request_error").increment(0);
        Self {
            raft: raft.clone(),
            shedding: raft.subscribe_should_redirect_clients(),
            reader: catalog.reader.clone(),
            subscribers: SharedSubscriberState::default(),
            external: Arc::clone(external),
            contacts,
            datacenters: catalog.datacenters.clone(),
            dns: dns.handler.clone(),
            diagnostics: Arc::clone(&catalog.diagnostics),
            undo_files: catalog.undo_files.clone(),
            old_callers,
            stop: stop.clone(),
        }
    }
}

impl ServerRpcHandler {
    /// Serves a blocking call with which another agent waits for changes to the catalog data that
    /// it caches. The call is refused as soon as this server shuts down or its disk stalls or
    /// fails, so that the agent switches to another server. `prompt` ends the wait early.
    async fn serve_subscription(
        &self,
        subscriber: SubscriberKind,
        body: Bytes,
        prompt: Arc<Notify>,
    ) -> Result<Bytes, RpcError> {
        let respond = |wants_new_call| {
            let status = move || {
                let contact = self.raft.leader_contact();
                remote::PublisherStatus {
                    age: contact.last_contact,
                    is_leader: contact.has_lease,
                    wants_new_call,
                }
            };
            let load = &self.subscribers;
            remote::handle_subscription(&self.reader, load, subscriber, &body, status)
        };
        let responding = async {
            tokio::select! {
                biased;
                response = respond(false) => response,
                () = prompt.notified() => respond(true).await,
            }
        };
        let mut shedding = self.shedding.clone();
        tokio::select! {
            biased;
            () = self.stop.cancelled() => {
                Err(RpcError::Refused("this agent is about to stop".to_owned()))
            }
            Ok(_) = shedding.wait_for(|is_shedding| *is_shedding) => Err(disk_unavailable_error()),
            response = responding => response,
        }
    }

    /// Sends ACL policies and roles to a secondary datacenter.
    async fn serve_acl_replication(&self, request: ReplicationRequest) -> Result<Bytes, RpcError> {
        let is_secondary =
            self.datacenters.as_ref().is_some_and(|it| it.route_to_primary_datacenter().is_some());
        if is_secondary || !self.dns.responder.token.tokens().is_acl_enabled() {
            let message = "this server has ACLs disabled, or a different `primary_datacenter`";
            return Err(RpcError::Refused(message.to_owned()));
        }
        // Confirm with a read barrier that this server's catalog is current. Stale ACLs would undo
        // changes that the secondary datacenter has already replicated.
        let barrier = self.raft.read_barrier(ReadConsistency::Lease).await;
        barrier.map_err(|error| RpcError::Refused(error.to_string()))?;
        let reason = tokio::select! {
            biased;
            () = self.stop.cancelled() => "this agent is about to stop",
            response = request.respond(&self.reader) => return Ok(response),
            () = self.raft.wait_for_leader_loss() => "this server has lost its leader",
        };
        Err(RpcError::Refused(reason.to_owned()))
    }
}

impl RpcHandler for ServerRpcHandler {
    fn refuse_old_caller(&self, caller: SocketAddr) -> Option<String> {
        self.old_callers.refusal(caller)
    }

    fn handle(&self, method: RpcMethod, body: Bytes) -> RpcFuture<'_> {
        self.dispatch_and_count(None, method, body)
    }

    fn handle_from(&self, caller: SocketAddr, method: RpcMethod, body: Bytes) -> RpcFuture<'_> {
        self.dispatch_and_count(Some(caller), method, body)
    }
}

impl ServerRpcHandler {
    fn dispatch_and_count(
        &self,
        caller: Option<SocketAddr>,
        method: RpcMethod,
        body: Bytes,
    ) -> RpcFuture<'_> {
        // The leader of another datacenter tests this port with an empty query, which is refused.
        let is_probe = method == RpcMethod::Resolve && body.is_empty();
        let response = self.dispatch(caller, method, body);
        // As in Consul, Raft's elections and replication are not counted as requests.
        if is_probe || method.traffic_class() != RpcLane::Requests {
            return response;
        }
        metrics::counter!("consul.rpc.request").increment(1);
        Box::pin(response.inspect_err(|_| {
            metrics::counter!("consul.rpc.request_error").increment(1);
        }))
    }

    fn dispatch(
        &self,
        caller: Option<SocketAddr>,
        method: RpcMethod,
        body: Bytes,
    ) -> RpcFuture<'_> {
        let prompt = caller.map_or_else(Arc::default, |it| self.contacts.record_call(it));
        match method {
            RpcMethod::ClientRequest | RpcMethod::Resolve if *self.shedding.borrow() => {
                Box::pin(std::future::ready(Err(disk_unavailable_error())))
            }
            RpcMethod::Subscribe => {
                Box::pin(self.serve_subscription(SubscriberKind::LocalDc, body, prompt))
            }
            RpcMethod::SubscribeCrossDc => match ReplicationRequest::from_body(&body) {
                Some(request) => Box::pin(self.serve_acl_replication(request)),
                None => Box::pin(self.serve_subscription(SubscriberKind::RemoteDc, body, prompt)),
            },
            RpcMethod::SubscribePrimary => Box::pin(async move {
                let primary = match &self.datacenters {
                    Some(datacenters) => datacenters.forward_subscription_to_primary_dc(body).await,
                    None => None,
                };
                let no_primary =
                    || RpcError::Refused("this server has no `primary_datacenter`".to_owned());
                primary.unwrap_or_else(|| Err(no_primary()))
            }),
            RpcMethod::ClientRequest => Box::pin(async move {
                remote::handle_client_request(&self.raft, &self.reader, &body).await
            }),
            RpcMethod::Resolve => {
                Box::pin(async move { self.dns.answer_forwarded_query(&body).await })
            }
            RpcMethod::Diagnostics => Box::pin(async move {
                self.diagnostics.handle_request(self.dns.responder.token.tokens(), &body).await
            }),
            RpcMethod::Contacts => Box::pin(async move {
                let callers: Vec<SocketAddr> = remote::decode_message(&body)?;
                Ok(remote::encode_message(&self.contacts.query_and_prompt(&callers)))
            }),
            RpcMethod::SecondOpinion => Box::pin(self.external.give_opinion(body)),
            RpcMethod::SaveUndoFile => match &self.undo_files {
                Some(files) => Box::pin(async move { files.handle_request(&body).await }),
                None => self.raft.handle(method, body),
            },
            _ => self.raft.handle(method, body),
        }
    }
}

/// Returns the error that refuses a call while this server's disk is stalled or has failed. Client
/// agents of every version retry a refused call on their next server.
fn disk_unavailable_error() -> RpcError {
    RpcError::Refused("this server is superseded, or its disk is stalled or has failed".to_owned())
}
