//! Keeps a copy of all services that a client agent's DNS token can read, so that it can answer
//! first queries during an outage.
//!
//! The copy is transferred in the same RPC call as the subscribed services, and stored in the same
//! file. It is rarely read, so it differs from them in two ways:
//! - It stays compressed. A service is unpacked and subscribed to only when a query needs it
//!   and no server responds.
//! - Its updates are throttled by the size of the gossip pool, so that one change does not trigger
//!   a call from every agent at once.
//!
//! An update is a *pass* over the services that changed since the previous pass, in one or more
//! pages. The catalog may change between pages, so a pass is only complete up to the revision of
//! its first page. The next pass resends later changes.

mod page;

mod builder;

mod service;

mod store;

use std::time::Duration;

use lictor_base::model::limits::{PREFETCH_BYTES_MAX, PREFETCH_PAUSE_MAX};
use lictor_base::model::number::Revision;
use lictor_state::acl::CatalogRules;
use tokio::time::Instant;

pub(super) use self::builder::PageBuilder;
pub(super) use self::page::{PrefetchPage, PrefetchRequest};
pub(super) use self::store::PrefetchStore;

/// Determines which services a client agent prefetches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefetchScope {
    /// The ACL rules of the agent's DNS token.
    pub rules: CatalogRules,
    /// Limit on the service instances that the DNS token can read. If the catalog has more, its
    /// largest services are omitted. Zero disables prefetching.
    pub instances_max: u32,
    /// The number of agents in the gossip pool. The delay between prefetch requests grows with it,
    /// which limits the total load on the servers.
    pub agent_count: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PrefetchState {
    /// The first transfer of the services since startup, or since the prefetch settings changed,
    /// has not completed yet.
    #[default]
    Loading,
    /// A busy server makes the agent pause during its first download.
    Delayed,
    Complete,
    /// Prefetching is disabled in the configuration.
    Off,
    /// The catalog has more visible instances than `dns_config.prefetch_limit`.
    TooManyInstances,
    /// The services are larger than [`PREFETCH_BYTES_MAX`].
    TooManyBytes,
}

impl PrefetchState {
    /// Returns the name used in the HTTP API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Loading | Self::Delayed => "loading",
            Self::Complete => "complete",
            Self::Off => "off",
            Self::TooManyInstances => "too_many_instances",
            Self::TooManyBytes => "too_many_bytes",
        }
    }

    /// Returns a message for the operator if prefetching is enabled but incomplete.
    #[must_use]
    pub fn warning_message(self) -> Option<String> {
        let reason = match self {
            Self::Loading | Self::Complete | Self::Off => return None,
            Self::Delayed => "the busy servers are still sending them",
            Self::TooManyInstances => "there are more instances than `dns_config.prefetch_limit`",
            Self::TooManyBytes => "they would take too much memory",
        };
        Some(format!(
            "Services are not prefetched in full, because {reason}. During an outage, the missing ones resolve only if they were queried before."
        ))
    }
}

/// Keeps a client agent's copy of all services up to date, for use while no server is reachable.
/// Decides when to request the next page of changed services, and applies the responses.
pub(super) struct Prefetcher {
    pub(super) store: PrefetchStore,
    pub(super) state: PrefetchState,
    /// The ACL rules and limits that select the services to prefetch. `None` until the agent's DNS
    /// token has been resolved.
    scope: Option<PrefetchScope>,
    /// The earliest time for the next request.
    due: Instant,
    /// Bytes received so far for the current update of the prefetched services, which may span
    /// several responses. The more bytes, the longer the delay before the next update. The initial
    /// full transfer is not counted.
    pass_bytes: usize,
    /// Whether the digests differed at their latest comparison.
    has_mismatch: bool,
}

/// How the prefetch store changed, which determines how the cache file is updated.
pub(super) enum PrefetchChange {
    None,
    /// This page of changed services was applied, and must be appended to the cache file's log.
    Page(PrefetchPage),
    /// The store was reset, so the cache file must be rewritten.
    Reset,
    /// The store was reset because its services differed from the server's.
    Mismatch,
}

impl Prefetcher {
    pub(super) fn new(store: PrefetchStore) -> Self {
        Self {
            store,
            state: PrefetchState::Loading,
            scope: None,
            due: Instant::now(),
            pass_bytes: 0,
            has_mismatch: false,
        }
    }

    /// Sets which services are prefetched. Returns `None` if the ACL rules and the instance limit
    /// are unchanged, in which case a pending request stays valid.
    pub(super) fn set_acl_rules_and_limits(
        &mut self,
        scope: PrefetchScope,
    ) -> Option<PrefetchChange> {
        let before = self.scope.replace(scope.clone());
        if before
            .is_some_and(|it| it.rules == scope.rules && it.instances_max == scope.instances_max)
        {
            return None;
        }
        self.due = Instant::now();
        if scope.instances_max == 0 {
            return Some(self.pause_and_clear_prefetched_data(PrefetchState::Off, Duration::ZERO));
        }
        self.state = PrefetchState::Loading;
        Some(if self.store.set_acl_rules(scope.rules) {
            PrefetchChange::Reset
        } else {
            PrefetchChange::None
        })
    }

    /// Returns the prefetch request for the next call, if one is due, and the maximum time that the
    /// call may block.
    pub(super) fn next_request(&self) -> (Option<PrefetchRequest>, Duration) {
        let Some(scope) = self.scope.as_ref().filter(|scope| scope.instances_max != 0) else {
            return (None, Duration::MAX);
        };
        let wait = self.due.saturating_duration_since(Instant::now());
        if !wait.is_zero() {
            return (None, wait);
        }
        let request = PrefetchRequest {
            rules: scope.rules.clone(),
            instances_max: scope.instances_max,
            known: self.store.known,
            after: self.store.next_page_cursor().cloned(),
            cutoff: self.store.cutoff.clone(),
            ignores_output: true,
        };
        // Ask the server to long-poll only once all services have been prefetched. Until then the
        // agent needs an immediate response.
        let is_current = self.state == self.state_after_pass() && request.after.is_none();
        (Some(request), if is_current { Duration::MAX } else { Duration::ZERO })
    }

    /// Applies the server's response to `request`. The server asks for a `pause` while it is busy.
    pub(super) fn apply_prefetch_response(
        &mut self,
        request: &PrefetchRequest,
        page: PrefetchPage,
        pause: Duration,
    ) -> PrefetchChange {
        let Some(scope) = &self.scope else { return PrefetchChange::None };
        if scope.rules != request.rules || scope.instances_max != request.instances_max {
            return PrefetchChange::None;
        }
        let agent_count = scope.agent_count;
        self.due = Instant::now() + pause;
        let has_changes = self.store.is_changed_by(&page);
        // A newer revision alone is not worth a write of the cache file.
        let needs_saving = self.store.is_changed_beyond_revision_by(&page);
        let is_incremental = self.store.known != Revision(0);
        self.pass_bytes += if is_incremental { page.size_bytes() } else { 0 };
        if self.store.apply_page(page.clone()).is_none() {
            self.refetch_all_services();
            return PrefetchChange::Reset;
        }
        if self.detect_mismatch(&page) {
            self.refetch_all_services();
            return PrefetchChange::Mismatch;
        }
        if PREFETCH_BYTES_MAX < self.store.size_bytes() {
            return self.pause_and_clear_prefetched_data(
                PrefetchState::TooManyBytes,
                TOO_MANY_BYTES_RETRY,
            );
        }
        if page.next.is_none() {
            self.enter_state(self.state_after_pass());
            let bytes = std::mem::take(&mut self.pass_bytes);
            if has_changes {
                self.due = Instant::now() + pause.max(delay_before_next_update(agent_count, bytes));
            }
        } else if self.state == PrefetchState::Loading
            && !is_incremental
            && NOTICED_PAUSE_MIN <= pause
        {
            self.enter_state(PrefetchState::Delayed);
        }
        if needs_saving { PrefetchChange::Page(page) } else { PrefetchChange::None }
    }

    /// Returns whether the digest has begun to differ after `page`. If it still differs after a full
    /// download, another one would not help.
    fn detect_mismatch(&mut self, page: &PrefetchPage) -> bool {
        // If the catalog has changed during a pass, the next pass follows at once and is compared.
        let is_comparable = page.next.is_none() && page.revision == self.store.known;
        let Some(expected) = page.digest.filter(|_| is_comparable) else { return false };
        let had_mismatch = self.has_mismatch;
        self.has_mismatch = self.store.digest() != expected;
        self.has_mismatch && !had_mismatch
    }

    /// Fetches all services again, starting with the next request. The stored services are kept
    /// until they are replaced.
    pub(super) fn refetch_all_services(&mut self) {
        self.store.reset_fetch_progress();
        self.pass_bytes = 0;
    }

    fn state_after_pass(&self) -> PrefetchState {
        self.store
            .cutoff
            .as_ref()
            .map_or(PrefetchState::Complete, |_| PrefetchState::TooManyInstances)
    }

    fn enter_state(&mut self, state: PrefetchState) {
        let is_new = std::mem::replace(&mut self.state, state) != state;
        if is_new && let Some(notice) = state.warning_message() {
            tracing::warn!("{notice}");
        }
    }

    /// Enters `state`, pauses prefetching for the duration `retry`, and drops the prefetched
    /// services so that they cannot silently become stale.
    fn pause_and_clear_prefetched_data(
        &mut self,
        state: PrefetchState,
        retry: Duration,
    ) -> PrefetchChange {
        self.enter_state(state);
        self.due = Instant::now() + retry;
        self.pass_bytes = 0;
        if self.store.clear() { PrefetchChange::Reset } else { PrefetchChange::None }
    }
}

/// Returns the delay between a completed update of the prefetched services and the next request. It
/// limits the combined call rate and bandwidth of all agents.
fn delay_before_next_update(agent_count: u32, bytes: usize) -> Duration {
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    let cost = DELAY_PER_CALL + DELAY_PER_BYTE * bytes;
    cost.saturating_mul(agent_count).min(PREFETCH_PAUSE_MAX)
}

/// After each update of the prefetched services, an agent waits this long times the number of
/// agents. All agents together therefore make at most 500 prefetch calls per second.
const DELAY_PER_CALL: Duration = Duration::from_millis(2);

/// After each update of the prefetched services, an agent also waits this long times the update's
/// size in bytes times the number of agents. All agents together therefore receive at most about 32
/// MiB per second.
const DELAY_PER_BYTE: Duration = Duration::from_nanos(30);

/// With shorter pauses, a download ends before an operator could read a notice about it.
const NOTICED_PAUSE_MIN: Duration = Duration::from_secs(1);

/// Retry interval after exceeding [`PREFETCH_BYTES_MAX`]. It is long because each attempt transfers
/// that many bytes.
const TOO_MANY_BYTES_RETRY: Duration = Duration::from_secs(3_600);
