//! Serves the HTTP/1 requests of one connection with hyper.
//!
//! A fully received request is processed even if the client closes the connection, because scripts
//! often disconnect right after sending a write. Blocking queries and responses that stream
//! indefinitely, such as the log monitor, are cancelled instead.

use std::convert::Infallible;
use std::future::{self, Ready, poll_fn};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderValue, Request, Response, StatusCode, Version, header};
use axum::response::IntoResponse as _;
use futures_util::future::Either;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1::{self, Connection};
use hyper::service::Service;
use hyper_util::rt::TokioIo;
use lictor_api::response::guarded_body::hold_guard_until_sent;
use lictor_api::router::{HttpService, ResponseFuture};
use lictor_api::{EndlessStream, HttpCaller};
use lictor_base::accept::{ConnectionPermit, PeerAddress, shutdown_and_discard_input};
use lictor_base::model::limits::HTTP_LINGER_TIMEOUT;
use lictor_base::tls::HttpProtocol;
use tokio_util::sync::CancellationToken;

use crate::http::blocking::may_block;
use crate::http::timeouts::{IdleTimer, RequestPhase, StreamingGuard, TimeoutStream};
use crate::http::{HttpServerContext, HttpStream, IncomingConnection, http2};

/// Serves one connection until it closes, then releases its permit.
pub(super) async fn serve_connection(
    incoming: impl IncomingConnection,
    peer_address: PeerAddress,
    _permit: ConnectionPermit,
    server: HttpServerContext,
) {
    let loopback_port = incoming.loopback_port();
    // Boxed, so that the state of the TLS handshake is freed once the connection is open.
    let opening = Box::pin(server.stop.run_until_cancelled(incoming.handshake_for_api()));
    let stream = match opening.await {
        Some(Ok(Some((stream, HttpProtocol::Http1)))) => stream,
        Some(Ok(Some((stream, HttpProtocol::Http2 | HttpProtocol::OnlyHttp2)))) => {
            return Box::pin(http2::serve(Box::new(stream), peer_address, &server)).await;
        }
        Some(Err(error)) => {
            return tracing::debug!(error = %error, whose = ?peer_address, "a connection was not opened");
        }
        Some(Ok(None)) | None => return,
    };
    let service = ApiService::new(peer_address, loopback_port, &server);
    let phase = Arc::clone(&service.phase);
    let mut connection = http1::Builder::new()
        .title_case_headers(true)
        // Disable hyper's header timeout. `IdleTimer` limits the wait for a request's first byte,
        // and `TimeoutStream` the wait for the rest of its headers.
        .header_read_timeout(None)
        .max_buf_size(server.head_bytes_max)
        .serve_connection(TokioIo::new(TimeoutStream::new(stream, Arc::clone(&phase))), service);
    let result = tokio::select! {
        // Poll the connection first. Polling the cancellation token takes a lock that all
        // connections share, which would delay the response.
        biased;
        result = poll_connection_until_done(&mut connection, &phase) => result,
        () = server.stop.cancelled() => {
            Pin::new(&mut connection).graceful_shutdown();
            poll_connection_until_done(&mut connection, &phase).await
        }
    };
    // This also drops the handler of a request that is still in progress.
    let stream = connection.into_parts().io.into_inner();
    // `TimeoutStream` hides the client's EOF while a request must run to completion. Turn that off,
    // because `shutdown_and_discard_input` below waits for the EOF.
    phase.set_complete_despite_disconnect(false);
    shutdown_and_discard_input(stream, HTTP_LINGER_TIMEOUT, &server.stop).await;
    if let Err(error) = result {
        tracing::debug!(error = %error, whose = ?peer_address, "a connection ended with an error");
    }
}

/// Polls a connection until hyper is done with it, its client abandons it, or it is idle for too
/// long.
async fn poll_connection_until_done<S: HttpStream>(
    connection: &mut Connection<TokioIo<TimeoutStream<S>>, ApiService>,
    phase: &RequestPhase,
) -> hyper::Result<()> {
    let mut idle_timer = IdleTimer::default();
    poll_fn(|context| match Pin::new(&mut *connection).poll(context) {
        Poll::Ready(result) => Poll::Ready(result),
        Poll::Pending if phase.has_unwritten_response() => Poll::Pending,
        Poll::Pending if phase.is_abandoned_by_client() => Poll::Ready(Ok(())),
        Poll::Pending if phase.is_idle() => idle_timer.poll_expired(phase, context).map(Ok),
        Poll::Pending => Poll::Pending,
    })
    .await
}

/// Passes the requests of one connection to the API.
struct ApiService {
    api: Arc<dyn HttpService>,
    client: IpAddr,
    loopback_port: Option<u16>,
    phase: Arc<RequestPhase>,
    stop: CancellationToken,
}

impl ApiService {
    fn new(
        peer_address: PeerAddress,
        loopback_port: Option<u16>,
        server: &HttpServerContext,
    ) -> Self {
        Self {
            api: Arc::clone(&server.api),
            client: peer_address.ip(),
            loopback_port,
            phase: Arc::default(),
            stop: server.stop.clone(),
        }
    }
}

impl Service<Request<Incoming>> for ApiService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<Ready<Result<Response<Body>, Infallible>>, PendingResponse>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let is_blocking = may_block(&request);
        self.phase.start_request(is_blocking);
        if let Some(rejection) = reject_invalid_host_header(&request) {
            return Either::Left(future::ready(Ok(record_response_started(
                rejection,
                &self.phase,
            ))));
        }
        self.phase.set_complete_despite_disconnect(true);
        let wrap_body = |body| Body::new(IncomingBody { body, phase: Arc::clone(&self.phase) });
        let caller =
            HttpCaller { client: self.client, loopback_port: self.loopback_port, agent: None };
        Either::Right(PendingResponse {
            responding: self.api.respond(request.map(wrap_body), caller),
            phase: Arc::clone(&self.phase),
            stop: is_blocking.then(|| self.stop.clone()),
        })
    }
}

/// A future for the API's response to one request.
struct PendingResponse {
    responding: ResponseFuture,
    phase: Arc<RequestPhase>,
    /// The shutdown signal, set only for blocking queries. Shutdown makes them return, possibly
    /// before hyper has disabled keep-alive, so `poll` checks this and adds `Connection: close`
    /// itself.
    stop: Option<CancellationToken>,
}

impl Future for PendingResponse {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut response = ready!(self.responding.as_mut().poll(context));
        if self.stop.as_ref().is_some_and(CancellationToken::is_cancelled) {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Poll::Ready(Ok(record_response_started(response, &self.phase)))
    }
}

/// A request body that fails if the client closes its side before the body is complete.
struct IncomingBody {
    body: Incoming,
    phase: Arc<RequestPhase>,
}

impl HttpBody for IncomingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match Pin::new(&mut self.body).poll_frame(context) {
            Poll::Pending if self.phase.is_eof() => {
                let cut_short = io::Error::from(io::ErrorKind::UnexpectedEof);
                Poll::Ready(Some(Err(axum::Error::new(cut_short))))
            }
            polled => polled.map(|frame| frame.map(|frame| frame.map_err(axum::Error::new))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Records that a response has started, so that any further bytes count as the next request.
fn record_response_started(response: Response<Body>, phase: &Arc<RequestPhase>) -> Response<Body> {
    phase.finish_request();
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    if response.extensions().get::<EndlessStream>().is_some() {
        if phase.is_eof() {
            return response.map(|_| Body::empty());
        }
        phase.set_complete_despite_disconnect(false);
    }
    response.map(|body| hold_guard_until_sent(body, StreamingGuard::new(phase)))
}

/// Rejects a request with several `Host` headers, or an HTTP/1.1 request without one (RFC 9112 §3.2).
fn reject_invalid_host_header<B>(request: &Request<B>) -> Option<Response<Body>> {
    let hosts = request.headers().get_all(header::HOST).iter().count();
    let error = match (request.version(), hosts) {
        (Version::HTTP_11, 0) => "missing required Host header",
        (_, 0 | 1) => return None,
        (_, 2..) => "too many Host headers",
    };
    Some((StatusCode::BAD_REQUEST, format!("400 Bad Request: {error}")).into_response())
}
