//! Implements consistency modes and blocking queries.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::number::Revision;
use lictor_base::supervise::process::new_rng;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::{ProposeError, ReadConsistency};

use crate::Api;
use crate::error::ApiError;
use crate::request::cache_control::{CacheControl, CacheStatus};
use crate::request::call::{ReadFreshness, ReadOptions};
use crate::response::QueryMeta;
use crate::telemetry::count_read_request;

/// Returns a View with the requested consistency. A blocking query first waits until `revision_of`
/// exceeds the index that the client sent, or until the wait expires.
///
/// # Errors
/// Returns an error if the requested consistency cannot be met.
pub(crate) async fn read_view(
    api: &Api,
    options: ReadOptions,
    topics: Vec<Topic>,
    revision_of: impl Fn(&View) -> Revision,
) -> Result<(Arc<View>, QueryMeta), ApiError> {
    let reader = &api.services.reader;
    let revision_of = &revision_of;
    let wait_for_newer = |index| async move {
        // Register before loading the View, so that no change between the two is missed.
        let mut waiter = reader.register_waiter(topics);
        while revision_for_index_header(revision_of, &reader.load()) <= index {
            waiter.changed().await;
        }
        Ok(())
    };
    let meta = wait_until_readable(api, options, wait_for_newer).await?;
    let view = reader.load_full();
    let revision = revision_for_index_header(revision_of, &view).max(meta.revision);
    Ok((view, QueryMeta { revision, ..meta }))
}

/// Waits until the catalog has the requested consistency. A blocking query also waits for
/// `wait_for_newer`, which gets the client's index, and fails if this server loses the leader.
///
/// The returned revision is only a lower bound for `X-Consul-Index`.
pub(super) async fn wait_until_readable<F: Future<Output = Result<(), ApiError>>>(
    api: &Api,
    options: ReadOptions,
    wait_for_newer: impl FnOnce(Revision) -> F,
) -> Result<QueryMeta, ApiError> {
    count_read_request();
    let freshness = options.freshness;
    let is_relayed = options.blocking.as_ref().is_some_and(|block| block.is_relayed);
    let (mut consistency, mut cache) = tokio::select! {
        biased;
        confirmed = wait_for_read_consistency(api, freshness) => confirmed?,
        // Do not hold a query that the forwarding agent can repeat at another server.
        error = wait_until_too_stale(api, freshness), if is_relayed => return Err(error),
    };
    let acl_changed_at = options.blocking.as_ref().and_then(|block| block.acl_changed_at);
    if let Some(block) = options.blocking
        && acl_changed_at.is_none()
    {
        let mut too_stale = pin!(wait_until_too_stale(api, freshness));
        let end = tokio::select! {
            biased;
            end = wait_for_change(api, block.wait, wait_for_newer(block.index)) => end?,
            error = &mut too_stale => return Err(error),
        };
        if end == WaitEnd::Expired {
            // The response claims that nothing has changed, which only the leader can confirm.
            (consistency, cache) = tokio::select! {
                biased;
                confirmed = wait_for_read_consistency(api, freshness) => confirmed?,
                error = too_stale => return Err(error),
            };
        }
    }
    if !api.services.reader.load().is_ready() {
        return Err(ApiError::Propose(ProposeError::NoLeader));
    }
    let contact = api.services.proposer.leader_contact();
    Ok(QueryMeta {
        // A change of the caller's permissions can change the response even though the data's
        // revision is the same. Report the revision of the ACL change then, because clients ignore
        // a response whose index they have already seen.
        revision: acl_changed_at.unwrap_or_default(),
        has_leader: contact.has_leader,
        last_contact_ms: contact.last_contact.as_millis(),
        consistency,
        cache,
    })
}

/// Returns the value for `X-Consul-Index`. It is at least 1, because a query with `index=0` does
/// not block and the client would busy-loop. It is also at least the revision of the last snapshot
/// restore, so that restoring older data does not decrease it.
pub(super) fn revision_for_index_header(
    revision_of: impl Fn(&View) -> Revision,
    view: &View,
) -> Revision {
    revision_of(view).max(view.table_revisions().restored).max(Revision(1))
}

/// Waits, if necessary, until this server's catalog is as up to date as `freshness` requires.
/// Returns the consistency mode that was achieved and, for `?cached` reads, whether it was a hit or
/// a miss.
pub(crate) async fn wait_for_read_consistency(
    api: &Api,
    freshness: ReadFreshness,
) -> Result<(ReadConsistency, Option<CacheStatus>), ApiError> {
    let proposer = &api.services.proposer;
    let age = || proposer.leader_contact().last_contact;
    let consistency = match freshness {
        ReadFreshness::Mode(consistency) => consistency,
        ReadFreshness::StaleUpTo(age_max) if age() <= age_max => ReadConsistency::Stale,
        ReadFreshness::StaleUpTo(_) => ReadConsistency::Lease,
        ReadFreshness::Cached(control) => {
            let (consistency, cache) = enforce_cache_control_age(api, control).await?;
            return Ok((consistency, Some(cache)));
        }
    };
    match consistency {
        ReadConsistency::Stale => {}
        ReadConsistency::Lease if proposer.leader_contact().has_lease => {}
        ReadConsistency::Lease | ReadConsistency::Linearizable => {
            proposer.read_barrier(consistency).await?;
        }
    }
    Ok((consistency, None))
}

async fn enforce_cache_control_age(
    api: &Api,
    control: CacheControl,
) -> Result<(ReadConsistency, CacheStatus), ApiError> {
    let proposer = &api.services.proposer;
    let hit = || {
        let cluster = proposer.cluster_status();
        // Report the `leader` consistency mode if this server is the leader, even though the read
        // was served without a leader check.
        let consistency =
            if cluster.is_leader { ReadConsistency::Lease } else { ReadConsistency::Stale };
        (consistency, CacheStatus::Hit { age: proposer.leader_contact().last_contact })
    };
    let age = proposer.leader_contact().last_contact;
    if control.allows_age(age) {
        return Ok(hit());
    }
    match proposer.read_barrier(ReadConsistency::Lease).await {
        Ok(()) => Ok((ReadConsistency::Lease, CacheStatus::Miss)),
        Err(_)
            if control.allows_age_if_leader_unreachable(proposer.leader_contact().last_contact) =>
        {
            Ok(hit())
        }
        Err(error) => Err(ApiError::Propose(error)),
    }
}

/// Waits until this server has lost the leader and its catalog is older than `freshness` allows,
/// and returns the error for the read.
async fn wait_until_too_stale(api: &Api, freshness: ReadFreshness) -> ApiError {
    let Some(age_max) = freshness.age_max_without_leader() else {
        return std::future::pending().await;
    };
    let proposer = &api.services.proposer;
    loop {
        proposer.wait_for_leader_loss().await;
        let remaining = age_max.saturating_sub(proposer.leader_contact().last_contact);
        if remaining.is_zero() {
            return ApiError::Propose(ProposeError::NoLeader);
        }
        // Boxed, so that this rare case does not enlarge every waiting query.
        Box::pin(tokio::time::sleep(remaining)).await;
    }
}

/// The reason why a blocking query stopped waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitEnd {
    Changed,
    Expired,
    Shutdown,
}

/// Waits until `changed` completes, `wait` (plus jitter) elapses, or the agent shuts down.
///
/// # Errors
/// Returns the error of `changed`.
pub(crate) async fn wait_for_change(
    api: &Api,
    wait: Duration,
    changed: impl Future<Output = Result<(), ApiError>>,
) -> Result<WaitEnd, ApiError> {
    let _waiting = api.services.reader.track_blocking_query();
    tokio::select! {
        // Poll shutdown first, so that blocking queries cannot delay it.
        biased;
        () = api.services.stop.cancelled() => Ok(WaitEnd::Shutdown),
        result = changed => result.map(|()| WaitEnd::Changed),
        () = tokio::time::sleep(add_jitter(wait)) => Ok(WaitEnd::Expired),
    }
}

/// Lengthens a wait by up to 1/16, so that clients that started together do not return together.
fn add_jitter(wait: Duration) -> Duration {
    wait + (wait / JITTER_FRACTION).mul_f64(new_rng().f64())
}

/// Jitter adds at most the wait divided by this value (Consul's `JitterFraction`).
const JITTER_FRACTION: u32 = 16;
