//! Serves the HTTP/1 requests of one connection with hyper.
//!
//! A request that arrived completely is processed even if its client closes the connection, because scripts hang up
//! right after they send a write. Blocking queries and endless responses end with their client instead.

use std::convert::Infallible;
use std::future::{Ready, poll_fn, ready};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready as is_ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderValue, Request, Response, StatusCode, Version, header};
use axum::response::IntoResponse as _;
use futures_util::future::Either;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1::{self, Connection};
use hyper::service::Service;
use hyper_util::rt::TokioIo;
use lictor_api::response::guarded_body::attach_guard;
use lictor_api::router::{HttpService, ResponseFuture};
use lictor_api::{EndlessStream, HttpCaller};
use lictor_base::accept::{ConnectionPermit, PeerAddress, lingering_close};
use lictor_base::model::limits::HTTP_LINGER_TIMEOUT;
use tokio_util::sync::CancellationToken;

use crate::server::http::blocking::may_wait;
use crate::server::http::patience::{Idleness, Patient, Phase, Unfinished};
use crate::server::http::{Hall, HttpArrival, HttpStream};

/// Serves one connection until it closes, and then releases its admission.
pub(super) async fn serve_connection(
    arrival: impl HttpArrival,
    whose: PeerAddress,
    _admission: ConnectionPermit,
    hall: Hall,
) {
    // Boxed, so that the state of the TLS handshake is freed once the connection is open.
    let opening = Box::pin(hall.stop.run_until_cancelled(arrival.admit()));
    let stream = match opening.await {
        Some(Ok(Some(stream))) => stream,
        Some(Err(fault)) => {
            return tracing::debug!(error = %fault, ?whose, "a connection was not opened");
        }
        Some(Ok(None)) | None => return,
    };
    let service = ApiService::new(whose, &hall);
    let phase = Arc::clone(&service.phase);
    let mut connection = http1::Builder::new()
        .title_case_headers(true)
        // `Idleness` limits the wait for a request, and `Patient` the wait for the rest of its head.
        .header_read_timeout(None)
        .max_buf_size(hall.head_bytes_max)
        .serve_connection(TokioIo::new(Patient::new(stream, Arc::clone(&phase))), service);
    let result = tokio::select! {
        // The connection is polled first, so that a response does not wait for the token's lock.
        biased;
        result = drive(&mut connection, &phase) => result,
        () = hall.stop.cancelled() => {
            Pin::new(&mut connection).graceful_shutdown();
            drive(&mut connection, &phase).await
        }
    };
    // This also drops the handler of a request that is still in progress.
    let stream = connection.into_parts().io.into_inner();
    lingering_close(stream, HTTP_LINGER_TIMEOUT, &hall.stop).await;
    if let Err(fault) = result {
        tracing::debug!(error = %fault, ?whose, "a connection ended badly");
    }
}

/// Polls a connection until hyper is done with it, its client abandons it, or it is idle for too long.
async fn drive<S: HttpStream>(
    connection: &mut Connection<TokioIo<Patient<S>>, ApiService>,
    phase: &Phase,
) -> hyper::Result<()> {
    let mut idleness = Idleness::default();
    poll_fn(|context| match Pin::new(&mut *connection).poll(context) {
        Poll::Ready(result) => Poll::Ready(result),
        Poll::Pending if phase.is_answering() => Poll::Pending,
        Poll::Pending if phase.is_abandoned() => Poll::Ready(Ok(())),
        Poll::Pending if phase.is_waiting() => idleness.poll_end(phase, context).map(Ok),
        Poll::Pending => Poll::Pending,
    })
    .await
}

/// Passes the requests of one connection to the API.
struct ApiService {
    api: Arc<dyn HttpService>,
    client: IpAddr,
    phase: Arc<Phase>,
    stop: CancellationToken,
}

impl ApiService {
    fn new(whose: PeerAddress, hall: &Hall) -> Self {
        let client = match whose {
            PeerAddress::Ip(address) => address,
            PeerAddress::UnixSocket => IpAddr::V4(Ipv4Addr::LOCALHOST),
        };
        Self { api: Arc::clone(&hall.api), client, phase: Arc::default(), stop: hall.stop.clone() }
    }
}

impl Service<Request<Incoming>> for ApiService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<Ready<Result<Response<Body>, Infallible>>, Served>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let may_block = may_wait(&request);
        self.phase.serve(may_block);
        if let Some(refusal) = check_host(&request) {
            return Either::Left(ready(Ok(begin(refusal, &self.phase))));
        }
        self.phase.settle(true);
        let arriving = |body| Body::new(IncomingBody { body, phase: Arc::clone(&self.phase) });
        let caller = HttpCaller { client: self.client, agent: None };
        Either::Right(Served {
            responding: self.api.respond(request.map(arriving), caller),
            phase: Arc::clone(&self.phase),
            stop: may_block.then(|| self.stop.clone()),
        })
    }
}

/// A response that is being made.
struct Served {
    responding: ResponseFuture,
    /// Where its connection is.
    phase: Arc<Phase>,
    /// Set for a blocking query, which a shutdown completes before hyper has disabled keep-alive.
    stop: Option<CancellationToken>,
}

impl Future for Served {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut response = is_ready!(self.responding.as_mut().poll(context));
        if self.stop.as_ref().is_some_and(CancellationToken::is_cancelled) {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Poll::Ready(Ok(begin(response, &self.phase)))
    }
}

/// The body of a request, which fails where the client sends nothing more before its end.
struct IncomingBody {
    body: Incoming,
    /// Where its connection is.
    phase: Arc<Phase>,
}

impl HttpBody for IncomingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match Pin::new(&mut self.body).poll_frame(context) {
            Poll::Pending if self.phase.is_over() => {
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

/// Notes that an answer begins: what arrives now is another request.
fn begin(response: Response<Body>, phase: &Arc<Phase>) -> Response<Body> {
    phase.wait();
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    if response.extensions().get::<EndlessStream>().is_some() {
        if phase.is_over() {
            return response.map(|_| Body::empty());
        }
        phase.settle(false);
    }
    response.map(|body| attach_guard(body, Unfinished::new(phase)))
}

/// RFC 9112 §3.2: a request of HTTP/1.1 names its host, and once.
fn check_host<B>(request: &Request<B>) -> Option<Response<Body>> {
    let hosts = request.headers().get_all(header::HOST).iter().count();
    let fault = match (request.version(), hosts) {
        (Version::HTTP_11, 0) => "missing required Host header",
        (_, 0 | 1) => return None,
        (_, 2..) => "too many Host headers",
    };
    Some((StatusCode::BAD_REQUEST, format!("400 Bad Request: {fault}")).into_response())
}
