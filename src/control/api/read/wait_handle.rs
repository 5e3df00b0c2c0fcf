//! Lets the connection that serves a blocking query park it, so that equal queries share one wait and one answer.
//!
//! The query notes here what its answer depends on besides its request. Once the connection has parked it, a change does
//! not wake it any more; its own time limit and a stop of the program still do. It misses no change: its Waiter keeps one
//! that comes while it is parked, and it looks at once when it is resumed.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use futures_util::task::AtomicWaker;
use lictor_base::model::lock::lock;
use lictor_base::model::number::Revision;
use lictor_state::acl::Authorizer;
use lictor_state::cluster::Consistency;
use lictor_state::publish::Waiter;

use crate::api::serve::Rules;

/// What a blocking query and the connection that serves it share.
#[derive(Default)]
pub struct WaitHandle {
    state: Mutex<WaitState>,
    /// Wakes the query when it is parked or resumed.
    waker: AtomicWaker,
}

#[derive(Default)]
struct WaitState {
    basis: AnswerRules,
    /// Set as soon as the query waits.
    expected: Option<Expected>,
    /// The View in which the query last found nothing new.
    looked_at: Revision,
    /// The View in which the query found a change.
    found_in: Option<Revision>,
    is_parked: bool,
}

/// What the answer to a blocking query depends on besides its request: two queries that ask and expect the same get the
/// same answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Expected {
    /// How fresh the answer says that it is.
    pub consistency: Consistency,
    /// The digest of what the client has seen, where the answer shows only a part of what may change.
    pub seen: Option<u64>,
}

/// The rules that an answer is made by. Each may be replaced while a query waits.
#[derive(Clone, Default)]
struct AnswerRules {
    rules: Option<Arc<Rules>>,
    acl: Option<Authorizer>,
}

/// A change that a blocking query waited for.
#[derive(Clone)]
pub struct FoundChange {
    basis: AnswerRules,
    /// The oldest View that the answer may be made of.
    view: Revision,
}

impl WaitHandle {
    /// Notes the operator's rules that the query began with.
    pub fn note_rules(&self, rules: &Arc<Rules>) {
        self.note(|state| state.basis.rules = Some(Arc::clone(rules)));
    }

    /// Notes what the caller may see.
    pub fn note_authorizer(&self, acl: &Authorizer) {
        self.note(|state| state.basis.acl = Some(acl.clone()));
    }

    /// Waits until one of the Waiter's topics changes; while the query is parked, until it is resumed and one has
    /// changed. `looked_at` is the View that had nothing new.
    pub async fn changed(&self, expected: Expected, looked_at: Revision, waiter: &mut Waiter) {
        self.note(|state| (state.expected, state.looked_at) = (Some(expected), looked_at));
        loop {
            tokio::select! {
                // A parked query must not answer a change that wakes all queries at once: the active one does.
                biased;
                () = self.until(|state| state.is_parked) => {}
                () = waiter.changed() => return,
            }
            self.until(|state| !state.is_parked).await;
        }
    }

    /// Notes that the query found a change in this View.
    pub fn note_change(&self, view: Revision) {
        self.note(|state| state.found_in = Some(view));
    }

    /// What the query waits for, as soon as it waits.
    pub fn expected(&self) -> Option<Expected> {
        lock(&self.state).expected
    }

    /// The change, if the query found one.
    pub fn found_change(&self) -> Option<FoundChange> {
        let state = lock(&self.state);
        Some(FoundChange { basis: state.basis.clone(), view: state.found_in? })
    }

    /// Whether this query may get the answer to an equal one, which found a change: that answer is made by the same rules,
    /// and of no older View than this query looked at last.
    pub fn accepts(&self, change: &FoundChange) -> bool {
        let state = lock(&self.state);
        state.basis.is_same(&change.basis) && state.looked_at <= change.view
    }

    /// Has an equal query watch the catalog in the place of this one.
    pub fn park(&self) {
        self.note(|state| state.is_parked = true);
        self.waker.wake();
    }

    /// Has the query watch the catalog itself again. It looks at once if there was a change meanwhile.
    pub fn resume(&self) {
        self.note(|state| state.is_parked = false);
        self.waker.wake();
    }

    fn note(&self, change: impl FnOnce(&mut WaitState)) {
        change(&mut lock(&self.state));
    }

    async fn until(&self, is_so: impl Fn(&WaitState) -> bool) {
        poll_fn(|context| {
            self.waker.register(context.waker());
            if is_so(&lock(&self.state)) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl AnswerRules {
    fn is_same(&self, other: &Self) -> bool {
        let rules = |basis: &Self| basis.rules.as_ref().map(Arc::as_ptr);
        let has_same_acl = match (&self.acl, &other.acl) {
            (Some(own), Some(other)) => own.is_same(other),
            (own, other) => own.is_none() && other.is_none(),
        };
        rules(self) == rules(other) && has_same_acl
    }
}
