//! Equal blocking queries → groups, in each of which one query is active and the others are parked.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::http::{Request, Version, header};
use lictor_base::model::lock::lock;
use lictor_control::api::read::wait_handle::{Expected, FoundChange, WaitHandle};
use sha2::{Digest as _, Sha256};
use tokio::task::JoinSet;

use crate::server::http::conversation::coalesce::stream::Recipient;

/// The blocking queries of all connections, by what they wait for.
#[derive(Default)]
pub(in crate::server::http) struct SharedWaits(Mutex<Groups>);

#[derive(Default)]
struct Groups {
    /// How many queries ever joined: the number of the next one.
    joined: u64,
    groups: HashMap<WaitKey, Group>,
}

/// What a blocking query waits for. Queries with the same key get the same answer.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct WaitKey {
    request: RequestDigest,
    expected: Expected,
}

/// The digest of a request's head, which may be long and wait for minutes. Requests without a body that have the same
/// digest ask the same.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::server::http::conversation) struct RequestDigest([u8; 32]);

/// Queries with one key, by their numbers.
struct Group {
    active: (u64, Participant),
    /// The oldest becomes active next.
    parked: BTreeMap<u64, Participant>,
}

/// A query that waits, and its client.
pub(in crate::server::http::conversation) struct Participant {
    pub(in crate::server::http::conversation) handle: Arc<WaitHandle>,
    pub(in crate::server::http::conversation) client: Arc<dyn Recipient>,
}

/// The place of one query in its group. Dropping it leaves the group; where the active query leaves, the next one becomes
/// active.
pub(in crate::server::http::conversation) struct GroupMembership {
    waits: Arc<SharedWaits>,
    key: WaitKey,
    number: u64,
}

/// The other queries of a group that has ended. Those that get no answer are resumed when this is dropped.
#[must_use = "queries that get no shared answer look for themselves"]
pub(in crate::server::http::conversation) struct OtherQueries(VecDeque<Participant>);

/// Queries whose clients have their answer. Their tasks only have to free what the wait needed; dropping this wakes them
/// for it.
pub(in crate::server::http::conversation) struct AnsweredQueries(Vec<Participant>);

impl RequestDigest {
    /// The digest of a request; nothing where its answer ends the connection, or says whether it does (RFC 9112 §9.3).
    pub(in crate::server::http::conversation) fn of<B>(request: &Request<B>) -> Option<Self> {
        let headers = request.headers();
        let mut options = headers.get_all(header::CONNECTION).iter();
        let stays_open =
            options.all(|option| option.as_bytes().eq_ignore_ascii_case(b"keep-alive"));
        if request.version() != Version::HTTP_11 || !stays_open {
            return None;
        }
        let mut digest =
            Sha256::new_with_prefix(format!("{} {}\n", request.method(), request.uri()));
        for (name, value) in headers {
            // Neither can hold the end of a line, nor a name the colon.
            for piece in [name.as_str().as_bytes(), b":", value.as_bytes(), b"\n"] {
                digest.update(piece);
            }
        }
        Some(Self(digest.finalize().into()))
    }
}

impl SharedWaits {
    /// Adds a blocking query to the group of its equals, and parks it unless it is the first one.
    pub(in crate::server::http::conversation) fn join(
        self: &Arc<Self>,
        request: RequestDigest,
        expected: Expected,
        participant: Participant,
    ) -> GroupMembership {
        let key = WaitKey { request, expected };
        let mut waits = lock(&self.0);
        let number = waits.joined;
        waits.joined += 1;
        match waits.groups.entry(key) {
            Entry::Vacant(place) => {
                place.insert(Group { active: (number, participant), parked: BTreeMap::new() });
            }
            Entry::Occupied(mut group) => {
                participant.handle.park();
                group.get_mut().parked.insert(number, participant);
            }
        }
        GroupMembership { waits: Arc::clone(self), key, number }
    }
}

impl GroupMembership {
    /// Ends the group, for a query that has an answer for all of it. Equal queries that come later begin another group.
    pub(in crate::server::http::conversation) fn end_group(self) -> OtherQueries {
        let mut waits = lock(&self.waits.0);
        // Another query may have ended this one's group, and a new group with the same key may have begun.
        let Entry::Occupied(group) = waits.groups.entry(self.key) else {
            return OtherQueries(VecDeque::new());
        };
        if !group.get().has(self.number) {
            return OtherQueries(VecDeque::new());
        }
        let Group { active, parked } = group.remove();
        let all = std::iter::once(active).chain(parked);
        let others = all.filter(|(number, _)| *number != self.number);
        OtherQueries(others.map(|(_, participant)| participant).collect())
    }
}

impl Group {
    fn has(&self, number: u64) -> bool {
        self.active.0 == number || self.parked.contains_key(&number)
    }
}

impl Drop for GroupMembership {
    fn drop(&mut self) {
        let mut waits = lock(&self.waits.0);
        let Entry::Occupied(mut place) = waits.groups.entry(self.key) else { return };
        let group = place.get_mut();
        if group.active.0 != self.number {
            group.parked.remove(&self.number);
        } else if let Some(next) = group.parked.pop_first() {
            next.1.handle.resume();
            group.active = next;
        } else {
            place.remove();
        }
    }
}

impl OtherQueries {
    pub(in crate::server::http::conversation) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Writes an answer to the clients of all queries that accept it, and resumes the others. Sockets that were silent for
    /// long are in no processor's cache, and fetching them takes most of the time: so the work is split into tasks, which
    /// idle processors take.
    pub(in crate::server::http::conversation) async fn answer(
        mut self,
        answer: &Bytes,
        change: &FoundChange,
    ) -> AnsweredQueries {
        let portion = (WRITTEN_BYTES_A_TASK / answer.len().max(1)).clamp(1, WRITTEN_A_TASK);
        let mut portions = JoinSet::new();
        while !self.is_empty() {
            let others = Self(self.0.drain(..portion.min(self.0.len())).collect());
            let (answer, change) = (answer.clone(), change.clone());
            portions.spawn(async move { others.answer_at_once(&answer, &change) });
        }
        let mut answered = AnsweredQueries(Vec::new());
        while let Some(portion) = portions.join_next().await {
            // Where a task panicked, the queries that it had answered are awake already, and the others were resumed.
            let Ok(mut portion) = portion else { continue };
            answered.0.append(&mut portion.0);
        }
        answered
    }

    fn answer_at_once(mut self, answer: &Bytes, change: &FoundChange) -> AnsweredQueries {
        let mut answered = AnsweredQueries(Vec::with_capacity(self.0.len()));
        while let Some(participant) = self.0.pop_front() {
            if participant.handle.accepts(change) {
                participant.client.write_answer(answer);
                answered.0.push(participant);
            } else {
                participant.handle.resume();
            }
        }
        answered
    }
}

impl Drop for OtherQueries {
    fn drop(&mut self) {
        self.0.iter().for_each(|participant| participant.handle.resume());
    }
}

impl Drop for AnsweredQueries {
    fn drop(&mut self) {
        self.0.iter().for_each(|participant| participant.client.wake());
    }
}

/// Clients that one task writes to before other tasks have their turn; Tokio would let it write to twice as many.
const WRITTEN_A_TASK: usize = 64;

/// Bytes of answers that one task writes, where that is less.
const WRITTEN_BYTES_A_TASK: usize = 1024 * 1024;
