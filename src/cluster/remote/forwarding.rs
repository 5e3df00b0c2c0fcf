//! Decides which services a client agent does not cache, so that a server answers each of their queries.
//!
//! A forwarded service is downloaded again only if the result could differ, because a download costs
//! the servers far more than a query.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::ExcerptKey;

#[derive(Default)]
pub(super) struct ForwardedServices(BTreeMap<ExcerptKey, Forwarding>);

/// Why a service is forwarded. A `prefetched` revision is that of its prefetched copy at the time.
#[derive(Clone, Copy)]
pub(super) enum Forwarding {
    /// The service has too many instances, so the server has not sent it.
    Refused { at: Now, prefetched: Revision },
    /// The downloaded service did not fit into the cache.
    NoRoom { at: Now, prefetched: Revision, bytes: usize },
    /// The next query downloads the service again, and is still forwarded if that fails.
    RetryDue,
}

impl ForwardedServices {
    pub(super) fn get(&self, key: &ExcerptKey) -> Option<Forwarding> {
        self.0.get(key).copied()
    }

    /// Records the result of a download. `None` means that the service is cached, or no longer exists.
    pub(super) fn set(&mut self, key: &ExcerptKey, forwarding: Option<Forwarding>) {
        match forwarding {
            Some(forwarding) => self.0.insert(key.clone(), forwarding),
            None => self.0.remove(key),
        };
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Allows another download of each service that now fits, or that may have shrunk.
    pub(super) fn review(
        &mut self,
        now: Now,
        available_bytes: usize,
        prefetched_revision: impl Fn(&ExcerptKey) -> Revision,
    ) {
        for (key, forwarding) in &mut self.0 {
            let may_have_shrunk = |at: Now, prefetched: Revision| {
                let is_unchanged =
                    prefetched != Revision(0) && prefetched == prefetched_revision(key);
                !is_unchanged && now.since(at) >= DOWNLOAD_INTERVAL
            };
            let is_due = match *forwarding {
                Forwarding::Refused { at, prefetched } => may_have_shrunk(at, prefetched),
                Forwarding::NoRoom { at, prefetched, bytes } => {
                    bytes <= available_bytes || may_have_shrunk(at, prefetched)
                }
                Forwarding::RetryDue => true,
            };
            if is_due {
                *forwarding = Forwarding::RetryDue;
            }
        }
    }
}

/// The minimum time between two downloads of a service that may have shrunk.
const DOWNLOAD_INTERVAL: Duration = Duration::from_secs(600);
