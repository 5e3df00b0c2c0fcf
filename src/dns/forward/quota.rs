//! Divides a limit among the routes, so that one whose servers do not reply cannot exhaust it.
//!
//! A route may hold only as many permits as remain free. One stalled route therefore takes half of
//! them, two take a third each, and so on, while an idle route reserves nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A limit that all routes share.
pub(in crate::forward) struct SharedLimit {
    permits_max: usize,
    used: AtomicUsize,
}

/// One route's use of a [`SharedLimit`].
pub(in crate::forward) struct Quota {
    limit: Arc<SharedLimit>,
    used: AtomicUsize,
}

/// Returns its permit when it is dropped.
pub(in crate::forward) struct QuotaPermit(Arc<Quota>);

impl SharedLimit {
    pub(in crate::forward) fn new(permits_max: usize) -> Arc<Self> {
        Arc::new(Self { permits_max, used: AtomicUsize::new(0) })
    }

    #[cfg(test)]
    pub(in crate::forward) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(in crate::forward) fn new_quota(self: &Arc<Self>) -> Arc<Quota> {
        Arc::new(Quota { limit: Arc::clone(self), used: AtomicUsize::new(0) })
    }
}

impl Quota {
    /// Takes a permit if one is available. A route without rivals may take all of them.
    pub(in crate::forward) fn try_acquire(
        self: &Arc<Self>,
        has_rivals: bool,
    ) -> Option<QuotaPermit> {
        let own = self.used.fetch_add(1, Ordering::Relaxed);
        let total = self.limit.used.fetch_add(1, Ordering::Relaxed);
        let permit = QuotaPermit(Arc::clone(self));
        let reserve = if has_rivals { own } else { 0 };
        (total + reserve < self.limit.permits_max).then_some(permit)
    }
}

impl Drop for QuotaPermit {
    fn drop(&mut self) {
        self.0.used.fetch_sub(1, Ordering::Relaxed);
        self.0.limit.used.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_routes_leave_permits_for_the_others() {
        let limit = SharedLimit::new(64);
        let take_all = |has_rivals| {
            let quota = limit.new_quota();
            std::iter::from_fn(|| quota.try_acquire(has_rivals)).collect::<Vec<_>>()
        };
        assert_eq!(take_all(false).len(), 64);
        let held = [(); 3].map(|()| take_all(true));
        assert_eq!(held.each_ref().map(Vec::len), [32, 16, 8]);
        drop(held);
        assert_eq!(limit.used(), 0);
    }
}
