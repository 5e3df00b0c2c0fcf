//! Remembers which tags have resolved, in order to distinguish a lost tag from a mistyped one.

use std::collections::BTreeMap;

use lictor_base::model::name::{ServiceName, Tag};
use lictor_base::model::time::Now;

use crate::catalog::Instance;

/// The time at which each tag last lost an instance in DNS.
#[derive(Default)]
pub struct WithdrawnTags(BTreeMap<(ServiceName, String), Now>);

impl WithdrawnTags {
    #[must_use]
    pub fn withdrawn_at(&self, service: &ServiceName, folded_tag: &str) -> Option<Now> {
        self.0.get(&(service.clone(), folded_tag.to_owned())).copied()
    }

    pub(super) fn record_change(&mut self, old: &Instance, new: Option<&Instance>, time: Now) {
        // A warning withdraws the tags only with `only_passing`. Recording too many is harmless.
        let is_unchanged = |it: &Instance| {
            it.eligibility().is_in_dns(true, false) && it.service.tags == old.service.tags
        };
        if !old.eligibility().is_in_dns(false, false) || new.is_some_and(is_unchanged) {
            return;
        }
        // Many tags configure a proxy, and are never requested.
        let tags = old.service.tags.iter().map(Tag::folded);
        for tag in tags.filter(|it| it.len() <= LABEL_BYTES_MAX && !it.contains(['=', ' '])) {
            self.0.insert((old.service.name.clone(), tag.to_owned()), time);
        }
        if TAGS_MAX < self.0.len() {
            let mut times: Vec<Now> = self.0.values().copied().collect();
            let cutoff = *times.select_nth_unstable(TAGS_MAX / 2).1;
            self.0.retain(|_, time| cutoff < *time);
        }
    }
}

const LABEL_BYTES_MAX: usize = 63;

/// Beyond this number, the older half is forgotten.
const TAGS_MAX: usize = 10_000;
