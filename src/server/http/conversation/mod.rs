//! A connection → answers to its requests, one after another.
//!
//! hyper has two buffers of 8 KiB for each connection, and what it read of a head lives for as long as its request
//! does. Blocking queries wait for minutes, thousands of them at a time, so that hyper's connection is let go while one
//! waits, and only the stream is kept. A new one writes the answer: it reads a head that stands for the one that was
//! read already. Before the first request, and between two that wait, there is none either: thousands may ask at once.
//!
//! Invariants
//! - Nothing is lost that hyper has not written: it is let go only when all of that has left.
//! - What a client sent ahead is served after the answer.

mod pause;

mod waiting;

use std::convert::Infallible;
use std::future::{Ready, poll_fn, ready};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready as is_ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Request, Response, StatusCode, Version, header};
use axum::response::IntoResponse as _;
use futures_util::future::Either;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1::{self, Connection};
use hyper::service::Service;
use hyper_util::rt::TokioIo;
use lictor_api::answer::holding::hold;
use lictor_api::router::{Respond, Responding};
use lictor_api::{Caller, Endless};
use lictor_base::accept::linger;
use lictor_base::accept::{Admission, Whose};
use lictor_base::model::limits::HTTP_LINGER_TIMEOUT;
use lictor_base::model::lock::lock;

use crate::server::http::conversation::pause::{Pause, PauseReason};
pub(in crate::server) use crate::server::http::conversation::waiting::without_wait;
use crate::server::http::conversation::waiting::{Waiting, WaitingSlot, may_wait};
use crate::server::http::patience::{Idleness, Patient, Phase, Unfinished};
use crate::server::http::{Hall, HttpArrival, HttpStream};

/// Serves one connection to its end, and gives its place to the next one then.
pub(super) async fn converse(
    arrival: impl HttpArrival,
    whose: Whose,
    _admission: Admission,
    hall: Hall,
) {
    // In a box, so that the connection keeps no room for it.
    let opening = Box::pin(hall.stop.run_until_cancelled(arrival.admit()));
    let stream = match opening.await {
        Some(Ok(Some(stream))) => stream,
        Some(Err(fault)) => {
            return tracing::debug!(error = %fault, ?whose, "a connection was not opened");
        }
        Some(Ok(None)) | None => return,
    };
    let conversation = Conversation::new(whose, &hall);
    let stream = Patient::new(stream, Arc::clone(&conversation.phase));
    let mut pause = Pause { stream, conversation, ahead: Vec::new(), reason: PauseReason::Idle };
    while let Some((stream, conversation)) = pause.end(&hall).await {
        pause = match serve(stream, conversation, &hall).await {
            Ok(Some(pause)) => pause,
            Ok(None) => return,
            Err(fault) => {
                return tracing::debug!(error = %fault, ?whose, "a connection ended badly");
            }
        };
    }
}

/// Serves requests until the connection ends, or pauses.
async fn serve<S: HttpStream>(
    stream: Patient<S>,
    conversation: Conversation,
    hall: &Hall,
) -> hyper::Result<Option<Pause<S>>> {
    let (phase, place) = (Arc::clone(&conversation.phase), Arc::clone(&conversation.place));
    // In a box, so that a pause does not keep the room for it.
    let mut connection = Box::new(
        http1::Builder::new()
            .title_case_headers(true)
            // `Idleness` bounds the wait for one, and the stream that for the rest of it.
            .header_read_timeout(None)
            .max_buf_size(hall.head_bytes_max)
            .serve_connection(TokioIo::new(stream), conversation),
    );
    let paused = tokio::select! {
        // The connection goes first: what it does anyway must not wait for a look at the stop.
        biased;
        paused = next_pause(&mut connection, &phase, &place) => paused,
        () = hall.stop.cancelled() => {
            Pin::new(&mut *connection).graceful_shutdown();
            next_pause(&mut connection, &phase, &place).await
        }
    };
    let parts = connection.into_parts();
    let (stream, conversation) = (parts.io.into_inner(), parts.service);
    let reason = match paused {
        Ok(Some(reason)) => reason,
        ended => {
            linger(stream, HTTP_LINGER_TIMEOUT, &hall.stop).await;
            return ended.map(|_| None);
        }
    };
    // A copy, since it is part of a buffer.
    let ahead = parts.read_buf.to_vec();
    Ok(Some(Pause { stream, conversation, ahead, reason }))
}

/// Serves requests until there is a reason for a pause; nothing where the connection ends before.
async fn next_pause<S: HttpStream>(
    connection: &mut Connection<TokioIo<Patient<S>>, Conversation>,
    phase: &Phase,
    place: &WaitingSlot,
) -> hyper::Result<Option<PauseReason>> {
    let mut idleness = Idleness::default();
    poll_fn(|context| match Pin::new(&mut *connection).poll(context) {
        Poll::Ready(result) => Poll::Ready(result.map(|()| None)),
        Poll::Pending if phase.is_answering() => Poll::Pending,
        Poll::Pending => match place.take() {
            Some(waiting) => {
                phase.settle(false);
                Poll::Ready(Ok(Some(PauseReason::Waits(waiting))))
            }
            None if !phase.is_waiting() => Poll::Pending,
            None if phase.is_over() => Poll::Ready(Ok(None)),
            None if place.note_told(false) => Poll::Ready(Ok(Some(PauseReason::Idle))),
            None => idleness.poll_end(phase, context).map(|()| Ok(None)),
        },
    })
    .await
}

/// Answers the requests of one connection.
struct Conversation {
    api: Arc<dyn Respond>,
    client: IpAddr,
    /// Where the connection is.
    phase: Arc<Phase>,
    /// Where a request is that has to wait.
    place: Arc<WaitingSlot>,
    /// The answer to a request whose connection was taken apart.
    answer: Mutex<Option<Response<Body>>>,
}

impl Conversation {
    fn new(whose: Whose, hall: &Hall) -> Self {
        let client = match whose {
            Whose::Address(address) => address,
            Whose::Socket => IpAddr::V4(Ipv4Addr::LOCALHOST),
        };
        Self {
            api: Arc::clone(&hall.api),
            client,
            phase: Arc::default(),
            place: Arc::default(),
            answer: Mutex::default(),
        }
    }

    /// Answers a request that may have to wait.
    fn answer_later(&self, request: Request<Incoming>) -> Responding {
        let place = Arc::clone(&self.place);
        place.put(Waiting::new(&*self.api, self.client, request));
        Box::pin(poll_fn(move |context| place.poll(context)))
    }

    /// What was answered at once.
    fn answered(&self, response: Response<Body>) -> Answering {
        Either::Left(ready(Ok(begin(response, &self.phase))))
    }
}

impl Service<Request<Incoming>> for Conversation {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answering;

    fn call(&self, request: Request<Incoming>) -> Answering {
        // Of an answer before this one nobody needs to know any more.
        self.place.note_told(false);
        if let Some(answer) = lock(&self.answer).take() {
            let told = WrittenNotice(Arc::clone(&self.place));
            return self.answered(answer.map(|body| hold(body, told)));
        }
        self.phase.serve();
        if let Some(refusal) = check_host(&request) {
            return self.answered(refusal);
        }
        let (may_wait, has_body) = (may_wait(&request), !request.body().is_end_stream());
        // One that waits with a body is not taken out of its connection, where its client's end would be seen.
        self.phase.settle(!(may_wait && has_body));
        let responding = if may_wait && !has_body {
            self.answer_later(request)
        } else {
            let arriving = |body| Body::new(IncomingBody { body, phase: Arc::clone(&self.phase) });
            let caller = Caller { client: self.client, agent: None };
            self.api.respond(request.map(arriving), caller)
        };
        Either::Right(Served { responding, phase: Arc::clone(&self.phase) })
    }
}

/// A response to a request, made already or not.
type Answering = Either<Ready<Result<Response<Body>, Infallible>>, Served>;

/// A response that is being made.
struct Served {
    responding: Responding,
    /// Where its connection is.
    phase: Arc<Phase>,
}

impl Future for Served {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let response = is_ready!(self.responding.as_mut().poll(context));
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
    if response.extensions().get::<Endless>().is_some() {
        if phase.is_over() {
            return response.map(|_| Body::empty());
        }
        phase.settle(false);
    }
    response.map(|body| hold(body, Unfinished::new(phase)))
}

/// Says that an answer was written, by its end.
struct WrittenNotice(Arc<WaitingSlot>);

impl Drop for WrittenNotice {
    fn drop(&mut self) {
        self.0.note_told(true);
    }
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

#[cfg(test)]
mod tests;
