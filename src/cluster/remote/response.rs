//! Applies a server's response to a client agent's catalog cache, without making DNS wait.

use lictor_base::model::number::Revision;
use lictor_base::util::lock::lock;
use lictor_state::catalog::{Excerpt, ExcerptKey};

use crate::remote::cache::{CatalogCache, SubscribeOutcome};
use crate::remote::cluster_switch::ClusterSwitch;
use crate::remote::message::{SubscribeRequest, SubscribeResponse};
use crate::remote::outdated::ExcerptAge;
use crate::remote::pack::decode_excerpt;
use crate::remote::state::CatalogCacheState;

/// The reason for a call to the servers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    /// The call covers all cached entries.
    Subscription,
    /// The call fetches single entries for a caller that waits.
    Fetch,
}

impl CatalogCache {
    /// Applies the changed services, nodes and tokens of a response in order, and returns the
    /// outcome for the last one.
    ///
    /// Returns `None` if the request must be retried, for example because another response was
    /// applied in the meantime.
    pub(super) fn apply_response(
        &self,
        kind: CallKind,
        request: &SubscribeRequest,
        mut answer: SubscribeResponse,
    ) -> Option<SubscribeOutcome> {
        let changed = std::mem::take(&mut answer.changed).into_iter();
        let changed = changed.map(|(key, bytes)| Some((key, decode_excerpt(&bytes)?)));
        let changed = changed.collect::<Option<_>>()?;
        self.update(|state| self.apply_decoded(state, kind, request, answer, changed))
    }

    /// Runs a change that takes long for a large service. Until it ends, DNS gets the age and the
    /// baseline from before it, instead of waiting for the lock.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut CatalogCacheState) -> T) -> T {
        let mut state = lock(&self.shared.state);
        *lock(&self.shared.before_update) = Some((state.contact.age(), state.outage.baseline()));
        let _reset = UpdateGuard(self);
        change(&mut state)
    }

    fn apply_decoded(
        &self,
        state: &mut CatalogCacheState,
        kind: CallKind,
        request: &SubscribeRequest,
        mut answer: SubscribeResponse,
        changed: Vec<(ExcerptKey, Excerpt)>,
    ) -> Option<SubscribeOutcome> {
        let now = self.now();
        // A first fetch accepts an outdated server, whose age is not that of the other entries.
        let is_subscription = kind == CallKind::Subscription;
        let confirms_all = answer.age.is_none() && !state.is_ahead_of(&answer);
        if state.switch == ClusterSwitch::None && (is_subscription || confirms_all) {
            state.contact.record_response(answer.age);
            state.track_outage();
        }
        if !changed.is_empty() || answer.prefetch.is_some() {
            state.revision_min = state.revision_min.max(answer.revision);
        }
        state.apply_prefetch_page(request, &mut answer, &self.shared);
        if answer.has_other_digest {
            state.handle_rejected_digest(request);
        }
        let mut last = Some(SubscribeOutcome::Cached);
        // A response has the order of its request.
        let mut requested = request.known.iter();
        for (key, excerpt) in changed {
            let in_flight = requested.find(|(in_flight, _)| *in_flight == key);
            let known = in_flight.map_or(Revision(0), |(_, known)| *known);
            // After a write, the subscription and the writer's own fetch both deliver the change.
            if known != Revision(0)
                && state.excerpts.base_revision_for_request(&key) == excerpt.revision
            {
                last = Some(SubscribeOutcome::Cached);
                continue;
            }
            if known == Revision(0) {
                match state.compare_with_known_data(&key, &answer) {
                    ExcerptAge::Usable => {}
                    ExcerptAge::Outdated => return None,
                    ExcerptAge::Deleted => {
                        last = Some(SubscribeOutcome::Absent);
                        continue;
                    }
                }
            }
            if state.admit(&key, &excerpt, now, &self.shared) {
                last =
                    Some(state.apply_excerpt_to_cache(&key, known, excerpt, now, &self.shared)?);
            } else {
                if state.excerpts.revision(&key) != Revision(0) {
                    state.evict(&key, &self.shared);
                }
                last = Some(SubscribeOutcome::TooLarge);
            }
        }
        last
    }
}

/// Ends an update, also after a panic.
struct UpdateGuard<'a>(&'a CatalogCache);

impl Drop for UpdateGuard<'_> {
    fn drop(&mut self) {
        *lock(&self.0.shared.before_update) = None;
    }
}
