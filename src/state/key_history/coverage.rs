//! Records which changes a server's history has. It has no holes: a history that misses a change starts
//! again, because that change may have been a command to forget values.

use std::collections::BTreeMap;

use lictor_base::model::number::Revision;
use lictor_base::model::report::key_history::{KeyGapCause, KeyHistoryGap, KeyScope};
use lictor_base::model::time::Now;
use serde::{Deserialize, Serialize};

use crate::key_history::{KeyHistorySettings, Retention};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The revision of the last change to any key that the history has seen.
    pub position: Revision,
    /// The time up to which changes of any key may be missing, and the reason.
    gap: Option<(Now, KeyGapCause)>,
    /// The end of each prefix's exclusion, or `None` while it lasts.
    exclusions: BTreeMap<String, Option<Now>>,
}

impl Coverage {
    /// Notes that changes up to `until` are missing.
    pub fn extend_gap(&mut self, until: Now, cause: KeyGapCause) {
        if self.gap.is_none_or(|(end, _)| end <= until) {
            self.gap = Some((until, cause));
        }
    }

    /// Starts an empty history after the change at `position`.
    pub fn restart(&mut self, position: Revision, until: Now, cause: KeyGapCause) {
        self.position = position;
        self.gap = Some((until, cause));
    }

    /// Begins and ends the exclusions of prefixes according to `settings`.
    pub fn update_exclusions(&mut self, settings: &KeyHistorySettings, now: Now) {
        let expiry = now.before(settings.retention);
        self.exclusions.retain(|_, end| *end.get_or_insert(now) >= expiry);
        self.exclusions.extend(settings.excluded_prefixes.iter().map(|it| (it.clone(), None)));
    }

    /// Returns the gaps that concern keys in `scope`. The longest comes first.
    #[must_use]
    pub fn list_gaps(&self, scope: &KeyScope, retention: &Retention<'_>) -> Vec<KeyHistoryGap> {
        let expiry = retention.expiry();
        let common = match self.gap {
            Some((until, cause)) if until >= expiry => KeyHistoryGap::new(cause, until),
            Some(_) | None => KeyHistoryGap::new(KeyGapCause::Expired, expiry),
        };
        let excluded = self.exclusions.iter().filter(|(it, _)| scope.overlaps(it.as_bytes()));
        let excluded =
            excluded.map(|(prefix, end)| KeyHistoryGap::for_excluded_prefix(prefix, *end));
        let mut gaps: Vec<_> = excluded.chain([common]).collect();
        gaps.sort_by_key(|gap| std::cmp::Reverse(gap.until.map_or(Now(u64::MAX), |it| it.0)));
        gaps
    }
}
