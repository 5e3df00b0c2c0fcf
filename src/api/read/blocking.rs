//! Subject × View → answer: the freshness that a read asks for, and the wait of a blocking query.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use lictor_base::model::number::Revision;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::{ProposeError, ReadConsistency};
use tokio::time::Instant;

use crate::Api;
use crate::error::ApiError;
use crate::request::cache_control::{CacheControl, CacheStatus};
use crate::request::call::{ApiCall, ReadFreshness, ReadOptions};
use crate::response::{QueryMeta, json_bytes};
use crate::telemetry::count_read;

/// What a read is about.
pub(crate) struct BlockingQuery<R> {
    /// What the answer is made of: a change of one of these may change it.
    pub topics: Vec<Topic>,
    /// When that last changed.
    pub revision_of: R,
    /// How much of it the answer shows.
    pub scope: TopicScope,
}

/// How much of its topics an answer shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicScope {
    /// All: what changes them changes the answer.
    Full,
    /// A part, so that a change may leave the answer as it was: then nobody is woken.
    Partial,
    /// A part that takes a walk over the whole catalog. A query rests between two looks, however often that changes.
    Summary,
}

impl TopicScope {
    /// A part, if so.
    pub(crate) fn partial_if(is_partial: bool) -> Self {
        if is_partial { Self::Partial } else { Self::Full }
    }
}

/// Answers a read with the JSON that `body_of` makes of a View.
///
/// # Errors
/// [`ApiError`], where the read cannot be as fresh as it shall, or the body cannot be made.
pub(crate) async fn respond_json(
    api: &Api,
    call: &ApiCall,
    options: ReadOptions,
    query: BlockingQuery<impl Fn(&View) -> Revision>,
    render_body: impl Fn(&View) -> Result<Vec<u8>, ApiError>,
) -> Result<Response, ApiError> {
    let (view, index) = read_scoped_view(api, options, query, &render_body).await?;
    let body = render_body(&view)?;
    // What was left out is known only now.
    Ok(json_bytes(index.headers_with_consistency(call), body))
}

/// A View for an answer that shows all of its topics, as [`read_scoped_view`].
///
/// # Errors
/// [`ApiError`], where the read cannot be as fresh as it shall.
pub(crate) async fn read_view(
    api: &Api,
    options: ReadOptions,
    topics: Vec<Topic>,
    revision_of: impl Fn(&View) -> Revision,
) -> Result<(Arc<View>, QueryMeta), ApiError> {
    let query = BlockingQuery { topics, revision_of, scope: TopicScope::Full };
    read_scoped_view(api, options, query, |_| Ok(Vec::new())).await
}

/// A View that is as fresh as the read asks for, and newer than what a blocking query has seen unless it waited in
/// vain; with what the index headers say of it.
///
/// A wake-up that leaves the subject's revision at what the client has seen is not answered, so a query about one key
/// or service returns only for that one. Where the answer shows a part of its topics, neither is one that leaves the
/// answer as it was when the wait began: eight bytes remember that.
///
/// # Errors
/// [`ApiError`], as [`respond_json`].
pub(crate) async fn read_scoped_view(
    api: &Api,
    options: ReadOptions,
    query: BlockingQuery<impl Fn(&View) -> Revision>,
    render_body: impl Fn(&View) -> Result<Vec<u8>, ApiError>,
) -> Result<(Arc<View>, QueryMeta), ApiError> {
    count_read();
    let BlockingQuery { topics, revision_of, scope } = query;
    let (consistency, cache) = ensure_freshness(api, options.freshness).await?;
    let acl_changed_at = options.blocking.as_ref().and_then(|block| block.acl_changed_at);
    if let Some(block) = options.blocking.filter(|_| acl_changed_at.is_none()) {
        // Registered before the View is loaded, so that no change falls between the two.
        let mut waiter = api.services.reader.register_waiter(topics);
        let changed = async {
            let mut last_digest = None;
            loop {
                let started = (scope == TopicScope::Summary).then(Instant::now);
                {
                    // Let go before the wait: a View keeps old state alive.
                    let view = api.services.reader.load();
                    if has_changed(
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
        wait_for_change(api, block.wait, changed).await?;
    }
    let view = api.services.reader.load_full();
    if !view.is_ready() {
        return Err(ApiError::Propose(ProposeError::NoLeader));
    }
    let contact = api.services.proposer.leader_contact();
    let index = QueryMeta {
        // Clients take an answer with the index that they know for no news.
        revision: visible_revision(&revision_of, &view).max(acl_changed_at.unwrap_or_default()),
        has_leader: contact.has_leader,
        last_contact_ms: contact.last_contact.as_millis(),
        consistency,
        cache,
    };
    Ok((view, index))
}

/// Whether there is something to wake a blocking query for. `seen` remembers the answer that it need not be told.
fn has_changed(
    view: &View,
    index: Revision,
    revision_of: &impl Fn(&View) -> Revision,
    scope: TopicScope,
    render_body: &impl Fn(&View) -> Result<Vec<u8>, ApiError>,
    last_digest: &mut Option<u64>,
) -> Result<bool, ApiError> {
    let is_newer = index < visible_revision(revision_of, view);
    match (scope, *last_digest) {
        (TopicScope::Full, _) => Ok(is_newer),
        // What the client has is older than what was there when it asked.
        (_, None) if is_newer => Ok(true),
        (_, None) => {
            *last_digest = Some(digest(&render_body(view)?));
            Ok(false)
        }
        (_, Some(before)) => Ok(is_newer && digest(&render_body(view)?) != before),
    }
}

/// A number that is another one for another answer.
fn digest(body: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    body.hash(&mut hasher);
    hasher.finish()
}

/// The revision that clients see: never 0, which would make a blocking query spin, and never from before a backup
/// took the place of everything, since an index must not go back.
fn visible_revision(revision_of: impl Fn(&View) -> Revision, view: &View) -> Revision {
    revision_of(view).max(view.tables().restored).max(Revision(1))
}

/// Makes the View as fresh as a read asks for; how fresh that is, and whether the leader was asked for a cached one.
pub(crate) async fn ensure_freshness(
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
            let (consistency, cache) = ensure_cached_freshness(api, control).await?;
            return Ok((consistency, Some(cache)));
        }
    };
    match consistency {
        ReadConsistency::Stale => {}
        ReadConsistency::Lease if proposer.leader_contact().has_lease => {}
        ReadConsistency::Lease | ReadConsistency::Linearizable => {
            proposer.read_barrier(consistency).await?
        }
    }
    Ok((consistency, None))
}

async fn ensure_cached_freshness(
    api: &Api,
    control: CacheControl,
) -> Result<(ReadConsistency, CacheStatus), ApiError> {
    let proposer = &api.services.proposer;
    let hit = || {
        let cluster = proposer.cluster_status();
        // What the leader has is as good as what it would say.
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
        Err(_) if control.allows_age_on_error(proposer.leader_contact().last_contact) => Ok(hit()),
        Err(error) => Err(ApiError::Propose(error)),
    }
}

/// Waits for news, but no longer than a client wants to, and not beyond a stop: then what is there is the answer,
/// changed or not.
///
/// # Errors
/// Those of the news.
pub(crate) async fn wait_for_change(
    api: &Api,
    wait: Duration,
    changed: impl Future<Output = Result<(), ApiError>>,
) -> Result<(), ApiError> {
    tokio::select! {
        // A stop goes first: it must not wait for those who wait.
        biased;
        () = api.services.stop.cancelled() => Ok(()),
        result = changed => result,
        () = tokio::time::sleep(with_jitter(wait)) => Ok(()),
    }
}

/// A wait, longer by up to a sixteenth, so that clients that began together do not return together.
#[expect(clippy::disallowed_methods, reason = "it only spreads clients: no answer depends on it")]
fn with_jitter(wait: Duration) -> Duration {
    wait + (wait / JITTER_FRACTION).mul_f64(fastrand::f64())
}

/// Which part of the wait is added at most (Consul's `JitterFraction`).
const JITTER_FRACTION: u32 = 16;

/// A waiting summary rests so many times as long as its last look took: it costs a twentieth of a core at most.
const SUMMARY_BACKOFF_FACTOR: u32 = 20;
