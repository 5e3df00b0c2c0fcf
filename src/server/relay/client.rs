//! Sends requests over one HTTP/2 connection to a server.
//!
//! This uses `h2` directly, so that a request involves only its own task and the connection's.
//! hyper's client adds two more tasks, which also wakes a second thread for each request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::body::Bytes;
use axum::http::{Request, header};
use axum::response::Response;
use h2::client::{Builder, SendRequest};
use h2::{Ping, PingPong, Reason};
use lictor_api::relay::RelayBody;
use lictor_api::response::guarded_body::hold_guard_until_sent;
use lictor_base::accept::ByteStream;
use lictor_base::model::limits::{RELAY_STREAM_WINDOW_BYTES, RELAYED_REQUESTS_MAX};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::io::InspectReader;

use crate::http::http2::body::{UNREADABLE_BODY, receive_body, send_body};
use crate::relay::ConnectionTasks;

/// The connection is closed when the last reference is dropped.
pub(super) struct RelayConnection {
    pub(super) server: SocketAddr,
    sender: SendRequest<Bytes>,
    activity: Arc<Activity>,
    _tasks: ConnectionTasks,
}

struct Activity {
    /// One permit for each additional request that the connection can carry.
    permits: Arc<Semaphore>,
    request_started: Notify,
    last_read: Mutex<Instant>,
}

/// A slot for one request on a connection, held until the response body has been read.
pub(super) struct RequestPermit {
    connection: Arc<RelayConnection>,
    _permit: OwnedSemaphorePermit,
}

pub(super) struct SendError {
    pub(super) source: h2::Error,
    /// The request's body, if no part of the request was sent.
    pub(super) unsent: Option<RelayBody>,
}

impl RelayConnection {
    pub(super) async fn open(
        server: SocketAddr,
        stream: impl ByteStream + 'static,
    ) -> Result<Self, h2::Error> {
        let activity = Arc::new(Activity {
            permits: Arc::new(Semaphore::new(STREAMS_MAX)),
            request_started: Notify::new(),
            last_read: Mutex::new(Instant::now()),
        });
        let updated = Arc::clone(&activity);
        let watched = Arc::clone(&activity);
        let stream =
            InspectReader::new(stream, move |_| *updated.last_read.lock() = Instant::now());
        let (sender, mut connection) = Builder::new()
            .enable_push(false)
            // Allow the full number of concurrent requests from the start. The server's SETTINGS
            // frame, which announces its stream limit, arrives only after the first requests are sent.
            .initial_max_send_streams(STREAMS_MAX)
            // Allow every stream to be reset at once, because many clients may disconnect while the
            // server is responding to them.
            .max_concurrent_reset_streams(STREAMS_MAX)
            .max_local_error_reset_streams(None)
            .initial_window_size(RELAY_STREAM_WINDOW_BYTES)
            // Size the connection's flow-control window as the sum of all stream windows, so that an
            // HTTP client that does not read its response cannot block the other streams.
            .initial_connection_window_size(RELAY_STREAM_WINDOW_BYTES * RELAYED_REQUESTS_MAX)
            .handshake(stream)
            .await?;
        let pings = connection.ping_pong().ok_or(Reason::INTERNAL_ERROR)?;
        let tasks = ConnectionTasks::default();
        tasks.spawn(async move {
            let result = tokio::select! {
                biased;
                result = connection => result.map_err(|error| error.to_string()),
                () = watched.wait_for_unanswered_ping(pings) => Err("a ping timed out".to_owned()),
            };
            if let Err(error) = result {
                tracing::debug!(%server, error, "lost a connection for HTTP requests");
            }
        });
        Ok(Self { server, sender, activity, _tasks: tasks })
    }

    /// Returns whether the connection has failed, or the server accepts no more requests on it.
    pub(super) fn is_closed(&self) -> bool {
        let readiness = self.sender.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(readiness, Poll::Ready(Err(_)))
    }

    pub(super) fn try_acquire_permit(self: &Arc<Self>) -> Option<RequestPermit> {
        let permit = Arc::clone(&self.activity.permits).try_acquire_owned().ok()?;
        self.activity.request_started.notify_one();
        Some(RequestPermit { connection: Arc::clone(self), _permit: permit })
    }
}

impl Activity {
    /// Pings a server that is silent while requests are pending.
    async fn wait_for_unanswered_ping(&self, mut pings: PingPong) {
        loop {
            let due = *self.last_read.lock() + KEEPALIVE_INTERVAL;
            if Instant::now() < due {
                sleep_until(due).await;
            } else if self.permits.available_permits() == STREAMS_MAX {
                self.request_started.notified().await;
            } else if !matches!(
                timeout(KEEPALIVE_INTERVAL, pings.ping(Ping::opaque())).await,
                Ok(Ok(_))
            ) {
                return;
            }
        }
    }
}

impl RequestPermit {
    pub(super) fn server(&self) -> SocketAddr {
        self.connection.server
    }

    /// Sends a request and waits for the response headers, which also end an unfinished upload.
    pub(super) async fn send(
        self,
        mut head: Request<()>,
        body: RelayBody,
    ) -> Result<Response, SendError> {
        let is_empty = match &body {
            RelayBody::Buffered(bytes) if !bytes.is_empty() => {
                head.headers_mut().insert(header::CONTENT_LENGTH, bytes.len().into());
                false
            }
            RelayBody::Buffered(_) | RelayBody::EmptyWithoutRetries => true,
            RelayBody::Streaming(_) => false,
        };
        let (response, mut stream) =
            match self.connection.sender.clone().send_request(head, is_empty) {
                Ok(started) => started,
                Err(source) => return Err(SendError { source, unsent: Some(body) }),
            };
        let upload = async {
            let sent = match body {
                RelayBody::Buffered(bytes) if !is_empty => stream.send_data(bytes, true),
                RelayBody::Buffered(_) | RelayBody::EmptyWithoutRetries => Ok(()),
                RelayBody::Streaming(body) => Box::pin(send_body(&mut stream, body)).await,
            };
            if let Err(error) = sent {
                stream.send_reset(error.reason().unwrap_or(Reason::CANCEL));
            }
            std::future::pending().await
        };
        let response = tokio::select! {
            biased;
            response = response => response,
            never = upload => never,
        };
        let (head, stream) =
            response.map_err(|source| SendError { source, unsent: None })?.into_parts();
        let body = hold_guard_until_sent(receive_body(&head.headers, stream), self);
        Ok(Response::from_parts(head, body))
    }
}

impl SendError {
    /// Returns whether this agent reset the stream because it could not read the caller's body.
    pub(super) fn is_caused_by_body(&self) -> bool {
        let error = &self.source;
        error.is_reset() && !error.is_remote() && error.reason() == Some(UNREADABLE_BODY)
    }

    /// A server that shuts down says which requests it has not processed (RFC 9113 §6.8, §8.7).
    pub(super) fn may_have_been_processed(&self) -> bool {
        let error = &self.source;
        let refusal = if error.is_go_away() { Reason::NO_ERROR } else { Reason::REFUSED_STREAM };
        self.unsent.is_none() && !(error.is_remote() && error.reason() == Some(refusal))
    }
}

const STREAMS_MAX: usize = RELAYED_REQUESTS_MAX as usize;

/// Idle time before a ping is sent, and the timeout for its acknowledgement.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
