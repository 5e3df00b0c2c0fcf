//! A request → the answer of the first server that has one.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Method, Request};
use axum::response::Response;
use h2::Reason;
use lictor_api::relay::{Relay, RelayBody, RelayError, RelayFuture};
use lictor_cluster::remote::ServerRoute;
use lictor_cluster::rpc::Dialer;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::server::http::without_wait;
use crate::server::relay::connections::{Connections, PlaceFault, RequestPermit};

/// Has the servers answer the requests that this agent cannot.
pub(in crate::server) struct ServerRelay<D>(Arc<RelayInner<D>>);

struct RelayInner<D> {
    connections: Connections<D>,
    route: ServerRoute,
    hold: Duration,
    stop: CancellationToken,
}

impl<D: Dialer> ServerRelay<D> {
    /// Requests go to the server that `route` names. Without one, they wait for `hold`. At the stop, those that wait for a
    /// change are answered.
    pub(in crate::server) fn new(
        dial: D,
        route: ServerRoute,
        hold: Duration,
        stop: CancellationToken,
    ) -> Self {
        let hold = hold.max(HOLD_MIN);
        Self(Arc::new(RelayInner { connections: Connections::new(dial), route, hold, stop }))
    }
}

impl<D: Dialer> Relay for ServerRelay<D> {
    fn relay(&self, request: Request<RelayBody>) -> RelayFuture {
        metrics::counter!("consul.client.rpc").increment(1);
        let shared = Arc::clone(&self.0);
        Box::pin(async move {
            let relayed = shared.pass_on(request).await;
            if relayed.is_err() {
                metrics::counter!("consul.client.rpc.failed").increment(1);
            }
            relayed
        })
    }
}

impl<D: Dialer> RelayInner<D> {
    async fn pass_on(&self, request: Request<RelayBody>) -> Result<Response, RelayError> {
        let (mut head, content) = request.into_parts();
        let (body, copy) = match content {
            RelayBody::Buffered(bytes) => (bytes.clone().into(), Some(bytes)),
            RelayBody::Streaming(body) => (body, None),
        };
        let is_read = READS.contains(&head.method) && copy.as_ref().is_some_and(Bytes::is_empty);
        let mut answer_now = without_wait(&head.uri).filter(|_| is_read);
        let mut request = Request::from_parts(head.clone(), body);
        let mut losses = 0;
        let mut give_up = Instant::now() + self.route.effective_timeout(self.hold);
        loop {
            let place = self.reach(give_up).await?;
            let server = place.server();
            let sent = tokio::select! {
                biased;
                sent = place.send(request) => Some(sent),
                () = self.stop.cancelled(), if answer_now.is_some() => None,
            };
            let mut fault = match sent {
                Some(Ok(response)) => return Ok(response),
                Some(Err(fault)) => fault,
                None => {
                    head.uri = answer_now.take().unwrap_or_default();
                    request = Request::from_parts(head.clone(), Body::empty());
                    continue;
                }
            };
            tracing::debug!(%server, error = %fault.error(), "lost the server that was to answer a request");
            self.route.fail_over(server);
            let is_lost = fault.message().is_none() && !is_refused(fault.error());
            if is_lost {
                if !is_read || losses == LOSSES_MAX {
                    return Err(RelayError::ConnectionLost);
                }
                losses += 1;
                give_up = Instant::now() + self.hold;
            } else if give_up <= Instant::now() {
                return Err(RelayError::NoServers);
            }
            request = match (fault.take_message(), &copy) {
                (Some(unsent), _) => unsent,
                (None, Some(copy)) => Request::from_parts(head.clone(), copy.clone().into()),
                (None, None) => return Err(RelayError::ConnectionLost),
            };
        }
    }

    /// A place on a connection to the server that the route names, or the next one that can be reached.
    async fn reach(&self, give_up: Instant) -> Result<RequestPermit, RelayError> {
        let reached = async {
            loop {
                let server = self.route.wait_for_server().await;
                match self.connections.place(server).await {
                    Ok(place) => return Ok(place),
                    Err(PlaceFault::Full) => return Err(RelayError::Busy),
                    Err(PlaceFault::Unreachable(reason)) => {
                        tracing::debug!(%server, reason, "cannot pass requests on to a server");
                        self.route.fail_over(server);
                        sleep(PAUSE).await;
                    }
                }
            }
        };
        timeout_at(give_up, reached).await.unwrap_or(Err(RelayError::NoServers))
    }
}

/// Whether the server says that it did nothing about a request, because it is about to stop (RFC 9113 §6.8, §8.7).
fn is_refused(fault: &hyper::Error) -> bool {
    let fault = fault.source().and_then(|source| source.downcast_ref::<h2::Error>());
    fault.is_some_and(|fault| {
        let reason = if fault.is_go_away() { Reason::NO_ERROR } else { Reason::REFUSED_STREAM };
        fault.is_remote() && fault.reason() == Some(reason)
    })
}

/// Methods that change nothing.
const READS: [Method; 2] = [Method::GET, Method::HEAD];

/// Servers that one read may lose. One that ends servers by a bug must not end them all.
const LOSSES_MAX: u32 = 2;

/// A shorter `hold` would not last until a connection is open.
const HOLD_MIN: Duration = Duration::from_secs(2);

/// The pause after a server that was not reached.
const PAUSE: Duration = Duration::from_millis(50);
