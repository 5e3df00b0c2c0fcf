//! Implements consistency modes and blocking queries.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use lictor_base::model::number::Revision;
use lictor_base::supervise::process::new_rng;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::{ProposeError, ReadConsistency};
use tokio::time::Instant;

use crate::Api;
use crate::error::ApiError;
use crate::request::cache_control::{CacheControl, CacheStatus};
use crate::request::call::{ApiCall, ReadFreshness, ReadOptions};
use crate::response::{QueryMeta, response_from_json_bytes};
use crate::telemetry::count_read_request;

/// Describes which catalog data a read depends on, so that a blocking query can wait for that data
/// to change.
pub(crate) struct BlockingQuery<R> {
    /// The parts of the catalog to watch, such as one service or one node. A change to any of them
    /// wakes the query.
    pub topics: Vec<Topic>,
    /// Returns the revision at which the queried data last changed.
    pub revision_of: R,
    pub scope: TopicScope,
}

/// Whether every change to the catalog data that a blocking query watches also changes its
/// response. If not, the query renders the response after each wake-up and keeps waiting while it
/// is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicScope {
    /// Every change to the watched data changes the response, so the query returns as soon as the
    /// index advances.
    Full,
    /// The response contains only part of the watched data, so the query keeps waiting until the
    /// rendered response differs.
    Partial,
    /// Like `Partial`, but rendering the response scans the whole catalog, so the query sleeps
    /// between renderings to limit its CPU use.
    Summary,
}

impl TopicScope {
    pub(crate) fn partial_if(is_partial: bool) -> Self {
        if is_partial { Self::Partial } else { Self::Full }
    }
}

/// Runs a possibly blocking read and responds with the JSON that `render_body` produces.
///
/// # Errors
/// Returns an error if the requested consistency cannot be met or rendering fails.
pub(crate) async fn respond_json(
    api: &Api,
    call: &ApiCall,
    options: ReadOptions,
    query: BlockingQuery<impl Fn(&View) -> Revision>,
    render_body: impl Fn(&View) -> Result<Vec<u8>, ApiError>,
) -> Result<Response, ApiError> {
    let (view, index) = read_view_with_blocking_query(api, options, query, &render_body).await?;
    let body = render_body(&view)?;
    // Build the headers last: only rendering reveals whether ACLs filtered any results.
    Ok(response_from_json_bytes(index.headers_with_consistency(call), body))
}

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
    let query = BlockingQuery { topics, revision_of, scope: TopicScope::Full };
    read_view_with_blocking_query(api, options, query, |_| Ok(Vec::new())).await
}

/// Returns a View with the requested consistency, and the metadata for the index headers. For a
/// blocking query, first waits until the data is newer than the client's index or the wait expires.
///
/// Wake-ups that do not advance the queried data's revision are ignored, so a query for one key or
/// service returns only when that one changes. Unless the scope is `Full`, wake-ups that leave the
/// response unchanged are ignored too, which a 64-bit digest detects.
///
/// The consistency applies throughout the wait: the query fails if this server loses the leader.
///
/// # Errors
/// See [`respond_json`].
pub(crate) async fn read_view_with_blocking_query(
    api: &Api,
    options: ReadOptions,
    query: BlockingQuery<impl Fn(&View) -> Revision>,
    render_body: impl Fn(&View) -> Result<Vec<u8>, ApiError>,
) -> Result<(Arc<View>, QueryMeta), ApiError> {
    count_read_request();
    let BlockingQuery { topics, revision_of, scope } = query;
    let freshness = options.freshness;
    let is_relayed = options.blocking.as_ref().is_some_and(|block| block.is_relayed);
    let (mut consistency, mut cache) = tokio::select! {
        biased;
        confirmed = wait_for_read_consistency(api, freshness) => confirmed?,
        // Do not hold a query that the forwarding agent can repeat at another server.
        error = wait_until_too_stale(api, freshness), if is_relayed => return Err(error),
    };
    let acl_changed_at = options.blocking.as_ref().and_then(|block| block.acl_changed_at);
    if let Some(block) = options.blocking.filter(|_| acl_changed_at.is_none()) {
        // Register before loading the View, so that no change between the two is missed.
        let mut waiter = api.services.reader.register_waiter(topics);
        let changed = async {
            let mut last_digest = None;
            loop {
                let started = (scope == TopicScope::Summary).then(Instant::now);
                {
                    // Release the catalog view at the end of this block, so that a waiting query
                    // does not keep an old version of the catalog in memory.
                    let view = api.services.reader.load();
                    if has_query_result_changed(
                        &view,
                        block.index,
                        &revision_of,
                        scope,
                        &render_body,
                        &mut last_digest,
                    )? {
                        return Ok(());
                    }
                }
                if let Some(started) = started {
                    tokio::time::sleep(started.elapsed() * SUMMARY_BACKOFF_FACTOR).await;
                }
                waiter.changed().await;
            }
        };
        let mut too_stale = pin!(wait_until_too_stale(api, freshness));
        let end = tokio::select! {
            biased;
            end = wait_for_change(api, block.wait, changed) => end?,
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
    let view = api.services.reader.load_full();
    if !view.is_ready() {
        return Err(ApiError::Propose(ProposeError::NoLeader));
    }
    let contact = api.services.proposer.leader_contact();
    let index = QueryMeta {
        // A change of the caller's permissions can change the response even though the data's
        // revision is the same. Report the revision of the ACL change then, because clients ignore
        // a response whose index they have already seen.
        revision: revision_for_index_header(&revision_of, &view)
            .max(acl_changed_at.unwrap_or_default()),
        has_leader: contact.has_leader,
        last_contact_ms: contact.last_contact.as_millis(),
        consistency,
        cache,
    };
    Ok((view, index))
}

/// Returns whether a blocking query's result has changed since the client's `index`. Unless `scope`
/// is `Full`, the first call whose view includes `index` stores a hash of the rendered response in
/// `last_digest`, and later calls also require that hash to differ.
fn has_query_result_changed(
    view: &View,
    index: Revision,
    revision_of: &impl Fn(&View) -> Revision,
    scope: TopicScope,
    render_body: &impl Fn(&View) -> Result<Vec<u8>, ApiError>,
    last_digest: &mut Option<u64>,
) -> Result<bool, ApiError> {
    let is_newer = index < revision_for_index_header(revision_of, view);
    match (scope, *last_digest) {
        (TopicScope::Full, _) => Ok(is_newer),
        // First evaluation, and the data is already newer than the client's index. There is no
        // earlier response to compare with, so assume that it has changed.
        (_, None) if is_newer => Ok(true),
        // This server has not reached the client's index, as after a restart, so its response may not
        // be the one that the client has.
        (_, None) if view.revision() < index => Ok(false),
        (_, None) => {
            *last_digest = Some(hash_response_body(&render_body(view)?));
            Ok(false)
        }
        (_, Some(before)) => Ok(is_newer && hash_response_body(&render_body(view)?) != before),
    }
}

/// Hashes a response body to detect changes.
fn hash_response_body(body: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    body.hash(&mut hasher);
    hasher.finish()
}

/// Returns the value for `X-Consul-Index`. It is at least 1, because a query with `index=0` does
/// not block and the client would busy-loop. It is also at least the revision of the last snapshot
/// restore, so that restoring older data does not decrease it.
fn revision_for_index_header(revision_of: impl Fn(&View) -> Revision, view: &View) -> Revision {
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
        (consistency, CacheStatus::Hit { age: cluster.last_contact })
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

/// After rendering its response, a blocking query that scans the whole catalog
/// (`TopicScope::Summary`) sleeps this many times as long as the rendering took. That limits it to
/// 5% of a core.
const SUMMARY_BACKOFF_FACTOR: u32 = 20;

#[test]
fn response_from_before_the_clients_index_does_not_hide_a_change() {
    use lictor_base::model::time::Now;
    use lictor_state::catalog::{Catalog, apply::apply, fixture::kv_set};

    // The client has the value of revision 2, which this server skips after a restart.
    let (mut catalog, mut digest) = (Catalog::default(), None);
    let results = [1, 3].map(|revision| {
        apply(&mut catalog, Revision(revision), Now(0), &kv_set("k", "same", None));
        let (view, render) = (View::new(catalog.clone()), |_: &View| Ok(b"same".to_vec()));
        let scope = TopicScope::Partial;
        has_query_result_changed(&view, Revision(2), &View::revision, scope, &render, &mut digest)
            .ok()
    });
    assert_eq!(results, [Some(false), Some(true)]);
}
