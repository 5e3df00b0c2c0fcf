//! Shows that a service is unchanged, without a search of the catalog.
//!
//! Each published view has a number, which is stamped on the services that it changes. Services share
//! the slots of a small table, and all views share that table. Either can only make an unchanged
//! service appear changed.

use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::FixedState;
use lictor_base::model::name::ServiceName;

use crate::catalog::reply::Topic;

#[derive(Clone, Debug, Default)]
pub struct ChangeStamps {
    number: ViewNumber,
    /// `None` if any service may have changed.
    slots: Option<Arc<[AtomicU64]>>,
}

/// Counts the views of one publisher. Unlike a revision, it never decreases.
#[derive(Clone, Copy, Debug, Default)]
pub struct ViewNumber(u64);

impl ChangeStamps {
    /// Returns the stamps of the next view, if its changes are unknown.
    pub(crate) fn after_any_change(&self) -> Self {
        Self { number: ViewNumber(self.number.0 + 1), slots: None }
    }

    /// Returns the stamps of the next view. Publishing that view makes them visible to its readers.
    pub(crate) fn after_changes<'a>(&self, topics: impl IntoIterator<Item = &'a Topic>) -> Self {
        let number = self.number.0 + 1;
        let all_changed = || (0..SLOT_COUNT).map(|_| AtomicU64::new(number)).collect();
        let slots = Some(self.slots.clone().unwrap_or_else(all_changed));
        let next = Self { number: ViewNumber(number), slots };
        for topic in topics {
            if let Topic::Service(name) = topic
                && let Some(slot) = next.slot(name)
            {
                slot.store(number, Ordering::Relaxed);
            }
        }
        next
    }

    #[must_use]
    pub fn view_number(&self) -> ViewNumber {
        self.number
    }

    /// Returns whether a service is certain to be the same as in an earlier view.
    #[must_use]
    pub fn is_unchanged_since(&self, service: &ServiceName, earlier: ViewNumber) -> bool {
        earlier.0 <= self.number.0
            && self.slot(service).is_some_and(|it| it.load(Ordering::Relaxed) <= earlier.0)
    }

    #[expect(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
    fn slot(&self, service: &ServiceName) -> Option<&AtomicU64> {
        self.slots.as_ref()?.get(FixedState::default().hash_one(service) as usize % SLOT_COUNT)
    }
}

/// The table stays in the CPU's cache. At 100 changes a second, a slot changes every 20 seconds.
const SLOT_COUNT: usize = 2_048;

#[test]
fn only_untouched_services_are_unchanged() {
    let [web, db] = ["web", "db"].map(|it| ServiceName::new(it).unwrap());
    let first = ChangeStamps::default().after_changes([]);
    let second = first.after_changes([&Topic::Service(web.clone())]);
    let unchanged = |now: &ChangeStamps, then: &ChangeStamps| {
        [&web, &db].map(|it| now.is_unchanged_since(it, then.view_number()))
    };
    assert_eq!(unchanged(&second, &first), [false, true]);
    assert_eq!(unchanged(&second.after_changes([]), &second), [true, true]);
    assert_eq!(unchanged(&first, &second), [false, false]);
    assert_eq!(unchanged(&second.after_any_change().after_changes([]), &second), [false, false]);
}
