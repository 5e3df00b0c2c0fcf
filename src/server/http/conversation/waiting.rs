//! A request that may have to wait, kept where its connection finds it again.

use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::{Method, Request, Response, Uri, Version, header};
use hyper::body::Incoming;
use lictor_api::Caller;
use lictor_api::router::{Respond, Responding};
use lictor_base::model::lock::lock;
use percent_encoding::percent_decode_str;

/// The place of the one request of a connection that waits. Its connection polls it there; whoever takes it does so
/// from then on.
#[derive(Default)]
pub(super) struct WaitingSlot {
    waiting: Mutex<Option<Waiting>>,
    /// Whether the answer to one was written, and nothing was asked since.
    was_told: AtomicBool,
}

/// A request that has to wait.
pub(super) struct Waiting {
    pub(super) responding: Responding,
    /// A head that is answered as its own would be.
    pub(super) stand_in: Vec<u8>,
}

impl WaitingSlot {
    pub(super) fn put(&self, waiting: Waiting) {
        *lock(&self.waiting) = Some(waiting);
    }

    pub(super) fn take(&self) -> Option<Waiting> {
        lock(&self.waiting).take()
    }

    /// Goes on with the request that is there.
    pub(super) fn poll(&self, context: &mut Context<'_>) -> Poll<Response<Body>> {
        // Out of its place meanwhile, so that a panic leaves nothing behind.
        let Some(mut waiting) = self.take() else { return Poll::Pending };
        let polled = waiting.responding.as_mut().poll(context);
        if polled.is_pending() {
            self.put(waiting);
        }
        polled
    }

    /// Notes whether the answer to a request was written and nothing was asked since; whether that was so before.
    pub(super) fn note_told(&self, was_told: bool) -> bool {
        self.was_told.swap(was_told, Ordering::Relaxed)
    }
}

impl Waiting {
    /// Begins to answer a client's request.
    pub(super) fn new(api: &dyn Respond, client: IpAddr, request: Request<Incoming>) -> Self {
        let stand_in = stand_in(&request);
        let caller = Caller { client, agent: None };
        Self { responding: api.respond(request.map(Body::new), caller), stand_in }
    }
}

/// Whether a request may be a blocking query. Whether it is one, its endpoint knows.
pub(super) fn may_wait<B>(request: &Request<B>) -> bool {
    let query = request.uri().query().unwrap_or_default();
    request.method() == Method::GET && query.split('&').any(says_wait)
}

/// The address of a blocking query without what has it wait; nothing for one that does not wait.
pub(in crate::server) fn without_wait(uri: &Uri) -> Option<Uri> {
    let (waiting, others): (Vec<_>, Vec<_>) = uri.query()?.split('&').partition(|p| says_wait(p));
    let address = format!("{}?{}", uri.path(), others.join("&"));
    Uri::try_from(address).ok().filter(|_| !waiting.is_empty())
}

fn says_wait(parameter: &str) -> bool {
    let parameter = percent_decode_str(parameter).decode_utf8_lossy();
    WAITING_PARAMETERS.iter().any(|name| parameter.starts_with(name))
}

/// A head that leaves the connection open exactly where a request does (RFC 9112 §9.3).
fn stand_in(request: &Request<Incoming>) -> Vec<u8> {
    let mut head = match request.version() {
        Version::HTTP_10 => b"GET / HTTP/1.0\r\n".to_vec(),
        _ => b"GET / HTTP/1.1\r\n".to_vec(),
    };
    for value in request.headers().get_all(header::CONNECTION) {
        head.extend_from_slice(b"Connection: ");
        head.extend_from_slice(value.as_bytes());
        head.extend_from_slice(b"\r\n");
    }
    head.extend_from_slice(b"\r\n");
    head
}

/// Parameters of blocking queries.
const WAITING_PARAMETERS: [&str; 2] = ["index=", "hash="];
