//! Request coalescing: blocking queries that ask the same and wait for the same change share one wait and one answer.
//!
//! A change of a key that thousands of clients watch would otherwise wake as many tasks, each of which makes and writes
//! the same answer: the last of 150 or 10,000 clients would have it after twice the time. Of equal queries one is
//! active and watches the catalog; the others are parked.
//! ```text
//!                no equal query waits            finds a change
//!   new query ─────────────────────────► active ────────────────► makes one answer for all clients
//!       │                                  ▲ │
//!       │ an equal query waits             │ └─ client leaves, time is over ─► ends; the oldest parked one is resumed
//!       ▼                          resumed │
//!     parked ──────────────────────────────┘
//!       ├─ gets the answer of the active query ─► ends
//!       └─ client leaves, time is over ─► ends alone
//! ```
//!
//! Invariants
//! - Each client gets at most one shared answer, and none after its own wait has ended.
//! - A parked query that gets no shared answer is resumed and looks for itself: no client misses a change.
//! - At a stop each query answers for itself, since each connection ends with its answer.
//!
//! The door is [`BlockingQuery::end`]; [`mod@group`] has who is active, [`mod@answer`] the bytes, [`mod@stream`] the
//! sockets.

pub(super) mod group;

mod answer;

pub(super) mod stream;

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use axum::http::{Request, Response};
use hyper::body::Incoming;
use lictor_control::api::Caller;
use lictor_control::api::read::wait_handle::WaitHandle;
use lictor_control::api::router::{Respond, Responding};

use crate::server::http::conversation::coalesce::answer::{Delivery, share};
pub(in crate::server::http) use crate::server::http::conversation::coalesce::group::SharedWaits;
use crate::server::http::conversation::coalesce::group::{
    AnsweredQueries, GroupMembership, Participant, RequestDigest,
};
use crate::server::http::conversation::coalesce::stream::SharedStream;
use crate::server::http::patience::Patient;
use crate::server::http::{Hall, HttpStream};

/// A request that may be a blocking query.
pub(super) struct BlockingQuery {
    answering: Responding,
    /// Taken when it joins its equals; nothing for a request that cannot share an answer.
    digest: Option<RequestDigest>,
    handle: Arc<WaitHandle>,
}

/// How a wait ends.
pub(super) enum Ending {
    /// With a response that is still to be written.
    Answered(Response<Body>),
    /// With an answer that was written together with those of equal queries, but for these bytes. The query that made the
    /// answer also has the others, whose tasks are woken when it drops them.
    Written(Bytes, Option<AnsweredQueries>),
}

impl BlockingQuery {
    /// Begins to answer a client's request.
    pub(super) fn new(api: &dyn Respond, client: IpAddr, request: Request<Incoming>) -> Self {
        let digest = RequestDigest::of(&request);
        let handle = Arc::<WaitHandle>::default();
        let caller = Caller { client, wait_handle: Some(Arc::clone(&handle)), agent: None };
        Self { answering: api.respond(request.map(Body::new), caller), digest, handle }
    }

    /// Goes on with the answer, without equal queries.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Response<Body>> {
        self.answering.as_mut().poll(context)
    }

    /// Waits for the answer, together with equal queries; nothing where the client leaves before. What the client sends
    /// meanwhile is kept in `ahead`, and no more is read then.
    pub(super) async fn end<S: HttpStream>(
        &mut self,
        stream: Patient<S>,
        ahead: &mut Vec<u8>,
        hall: &Hall,
    ) -> Option<(Patient<S>, Ending)> {
        let client = Arc::new(SharedStream::new(stream));
        let mut membership: Option<GroupMembership> = None;
        let response = poll_fn(|context| {
            loop {
                if client.poll_answered(context).is_ready() {
                    return Poll::Ready(None);
                }
                if let Poll::Ready(response) = self.poll(context) {
                    return Poll::Ready(Some(response));
                }
                let Some(joined) = self.join(&hall.shared_waits, &client) else { break };
                // Once more from the start: the query may be parked now, and has to find out.
                membership = Some(joined);
            }
            match client.poll_heard(ahead, context) {
                Poll::Ready(false) => Poll::Ready(None),
                Poll::Ready(true) | Poll::Pending => Poll::Pending,
            }
        })
        .await;
        let change = self.handle.found_change().filter(|_| !hall.stop.is_cancelled());
        let (response, others) = match (response, membership, change) {
            (Some(response), Some(membership), Some(change)) => {
                // In a box, so that queries that wait do not keep the room for it.
                match Box::pin(share(response, membership, &change, &*client)).await {
                    Delivery::Shared(others) => (None, Some(others)),
                    Delivery::Own(response) => (Some(response), None),
                }
            }
            (response, _, _) => (response, None),
        };
        let (stream, unwritten) = client.take_back()?;
        // An equal query may have written its answer in the moment in which this one had its own.
        let written = unwritten.map(|unwritten| Ending::Written(unwritten, others));
        Some((stream, written.or(response.map(Ending::Answered))?))
    }

    /// Joins equal queries, once, as soon as this one waits.
    fn join<S: HttpStream>(
        &mut self,
        waits: &Arc<SharedWaits>,
        client: &Arc<SharedStream<S>>,
    ) -> Option<GroupMembership> {
        let expected = self.handle.expected()?;
        let digest = self.digest.take()?;
        let (handle, client) = (Arc::clone(&self.handle), Arc::clone(client));
        Some(waits.join(digest, expected, Participant { handle, client }))
    }
}
