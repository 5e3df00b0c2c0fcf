//! Serves the HTTP requests that other agents forward to this server.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Request};
use futures_util::FutureExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_api::HttpCaller;
use lictor_api::relay::{NoLeader, RelayingAgent};
use lictor_api::router::{HttpService, ResponseFuture};
use lictor_base::accept::{ByteStream, shutdown_and_discard_input};
use lictor_base::model::limits::{
    RELAY_CONNECTION_WINDOW_BYTES, RELAY_STREAM_WINDOW_BYTES, RELAYED_REQUESTS_MAX,
};
use lictor_cluster::rpc::HttpConnectionHandler;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::relay::shared_stream::SharedStream;
use crate::relay::{ConnectionTasks, NO_LEADER_HEADER};

/// Serves forwarded HTTP requests while this server's API is running.
#[derive(Default)]
pub(crate) struct RelayHandler {
    open: OnceLock<RelayedApi>,
    /// True while this server's disk is stalled or has failed. It then refuses forwarded requests,
    /// so that agents use another server.
    shedding: OnceLock<watch::Receiver<bool>>,
}

struct RelayedApi {
    api: Arc<dyn HttpService>,
    head_bytes_max: usize,
    stop: CancellationToken,
}

impl RelayHandler {
    /// Starts serving requests with `api` until `stop` is cancelled. `head_bytes_max` limits the
    /// size of the request headers.
    pub(crate) fn open(
        &self,
        api: Arc<dyn HttpService>,
        head_bytes_max: usize,
        stop: CancellationToken,
    ) {
        let opened = self.open.set(RelayedApi { api, head_bytes_max, stop });
        assert!(opened.is_ok(), "the API must be opened only once");
    }

    /// Sets the channel that is true while this server's disk is stalled or has failed. During that
    /// time, this handler refuses new connections and closes open ones.
    pub(crate) fn set_disk_unavailable_signal(&self, shedding: watch::Receiver<bool>) {
        self.shedding.get_or_init(|| shedding);
    }

    fn is_disk_unavailable(&self) -> bool {
        self.shedding.get().is_some_and(|shedding| *shedding.borrow())
    }

    async fn wait_until_disk_unavailable(&self) {
        if let Some(mut shedding) = self.shedding.get().cloned()
            && shedding.wait_for(|is_shedding| *is_shedding).await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }

    /// Waits until this server's disk has stalled or failed, and is still unavailable `SHED_GRACE`
    /// later.
    async fn wait_for_prolonged_disk_outage(&self) {
        loop {
            self.wait_until_disk_unavailable().await;
            sleep(SHED_GRACE).await;
            if self.is_disk_unavailable() {
                return;
            }
        }
    }
}

impl HttpConnectionHandler for RelayHandler {
    fn is_accepting(&self) -> bool {
        self.open.get().is_some_and(|open| !open.stop.is_cancelled()) && !self.is_disk_unavailable()
    }

    fn serve<'a>(
        &'a self,
        stream: Box<dyn ByteStream>,
        peer: SocketAddr,
        stop: &'a CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async move {
            if let Some(open) = self.open.get() {
                tokio::select! {
                    biased;
                    () = serve(open, stream, peer, stop, self.wait_until_disk_unavailable()) => {}
                    // This server's disk is still stalled or failed after `SHED_GRACE`. Drop the
                    // connection, because the catalog is no longer updated and blocking queries
                    // would miss changes. The forwarding agent retries them on another server.
                    () = self.wait_for_prolonged_disk_outage() => {}
                }
            }
        })
    }
}

async fn serve(
    open: &RelayedApi,
    stream: Box<dyn ByteStream>,
    peer: SocketAddr,
    stop: &CancellationToken,
    shedding: impl Future<Output = ()>,
) {
    let stream = SharedStream::new(stream);
    let tasks = ConnectionTasks::default();
    let handle = |request| {
        metrics::counter!("consul.rpc.request").increment(1);
        dispatch_request(&*open.api, peer, request).map(|mut response| {
            if response.status().is_server_error() {
                metrics::counter!("consul.rpc.request_error").increment(1);
            }
            if response.extensions().get::<NoLeader>().is_some() {
                response.headers_mut().insert(NO_LEADER_HEADER, HeaderValue::from_static("true"));
            }
            Ok::<_, Infallible>(response)
        })
    };
    // Allow twice the HTTP API's header size limit: HTTP/2 counts 32 extra bytes per header, and
    // the forwarding agent adds its own headers.
    let head_bytes_max = u32::try_from(open.head_bytes_max * 2).unwrap_or(u32::MAX);
    let connection = http2::Builder::new(tasks.spawner())
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_INTERVAL)
        // Allow twice as many streams as the forwarding agent uses. It may start a new request
        // while this server still counts the previous one as open.
        .max_concurrent_streams(2 * RELAYED_REQUESTS_MAX)
        // Allow every stream to be reset at once, because all clients of an agent may disconnect at
        // the same time.
        .max_pending_accept_reset_streams(usize::try_from(2 * RELAYED_REQUESTS_MAX).ok())
        .max_header_list_size(head_bytes_max)
        // The forwarding agent adds the `Date` header.
        .auto_date_header(false)
        .initial_stream_window_size(RELAY_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(RELAY_CONNECTION_WINDOW_BYTES)
        .serve_connection(TokioIo::new(stream.clone()), service_fn(handle));
    let mut connection = Box::pin(connection);
    let mut stopped = pin!(async {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = open.stop.cancelled() => {}
            () = shedding => {}
        }
    });
    let mut is_stopping = false;
    let result = loop {
        tokio::select! {
            // Poll the connection first, so that checking for shutdown does not delay its work.
            biased;
            result = &mut connection => break result,
            () = &mut stopped, if !is_stopping => {
                connection.as_mut().graceful_shutdown();
                is_stopping = true;
            }
        }
    };
    match result {
        Ok(()) => {
            shutdown_and_discard_input(stream, LINGER_TIMEOUT, &CancellationToken::new()).await;
        }
        Err(error) => {
            tracing::debug!(%peer, error = %error, "a connection for forwarded HTTP requests failed");
        }
    }
}

fn dispatch_request(
    api: &dyn HttpService,
    peer: SocketAddr,
    mut request: Request<Incoming>,
) -> ResponseFuture {
    let agent = Arc::new(RelayingAgent::take_from_headers(request.headers_mut()));
    let caller = HttpCaller { client: peer.ip(), loopback_port: None, agent: Some(agent) };
    api.respond(request.map(Body::new), caller)
}

/// How long in-flight forwarded requests may keep running after this server's disk stalls or fails.
/// It is longer than the default timeout of a write, so that writes can finish or fail on their
/// own.
const SHED_GRACE: Duration = Duration::from_secs(8);

/// How long to wait for the forwarding agent to close the connection after this server has sent its
/// last HTTP/2 frames. It also applies during shutdown.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Idle time before an HTTP/2 ping is sent to the agent, and the timeout for its acknowledgement.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
