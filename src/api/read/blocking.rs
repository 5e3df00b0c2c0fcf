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
use crate::answer::{Index, json_bytes};
use crate::fault::Fault;
use crate::meter::count_read;
use crate::request::cache_control::{CacheControl, CacheUse};
use crate::request::call::{Call, Freshness, ReadOptions};

/// What a read is about.
pub(crate) struct ReadTopics<R> {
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
    Whole,
    /// A part, so that a change may leave the answer as it was: then nobody is woken.
    Part,
    /// A part that takes a walk over the whole catalog. A query rests between two looks, however often that changes.
    Summary,
}

impl TopicScope {
    /// A part, if so.
    pub(crate) fn part_if(is_part: bool) -> Self {
        if is_part { Self::Part } else { Self::Whole }
    }
}

/// Answers a read with the JSON that `body_of` makes of a View.
///
/// # Errors
/// [`Fault`], where the read cannot be as fresh as it shall, or the body cannot be made.
pub(crate) async fn respond(
    api: &Api,
    call: &Call,
    options: ReadOptions,
    subject: ReadTopics<impl Fn(&View) -> Revision>,
    body_of: impl Fn(&View) -> Result<Vec<u8>, Fault>,
) -> Result<Response, Fault> {
    let (view, index) = read_part(api, options, subject, &body_of).await?;
    let body = body_of(&view)?;
    // What was left out is known only now.
    Ok(json_bytes(index.headers_with_consistency(call), body))
}

/// A View for an answer that shows all of its topics, as [`read_part`].
///
/// # Errors
/// [`Fault`], where the read cannot be as fresh as it shall.
pub(crate) async fn read(
    api: &Api,
    options: ReadOptions,
    topics: Vec<Topic>,
    revision_of: impl Fn(&View) -> Revision,
) -> Result<(Arc<View>, Index), Fault> {
    let subject = ReadTopics { topics, revision_of, scope: TopicScope::Whole };
    read_part(api, options, subject, |_| Ok(Vec::new())).await
}

/// A View that is as fresh as the read asks for, and newer than what a blocking query has seen unless it waited in
/// vain; with what the index headers say of it.
///
/// A wake-up that leaves the subject's revision at what the client has seen is not answered, so a query about one key
/// or service returns only for that one. Where the answer shows a part of its topics, neither is one that leaves the
/// answer as it was when the wait began: eight bytes remember that.
///
/// # Errors
/// [`Fault`], as [`respond`].
pub(crate) async fn read_part(
    api: &Api,
    options: ReadOptions,
    subject: ReadTopics<impl Fn(&View) -> Revision>,
    body_of: impl Fn(&View) -> Result<Vec<u8>, Fault>,
) -> Result<(Arc<View>, Index), Fault> {
    count_read();
    let ReadTopics { topics, revision_of, scope } = subject;
    let (consistency, cache) = freshen(api, options.freshness).await?;
    let rights_changed_in = options.block.as_ref().and_then(|block| block.rights_changed_in);
    if let Some(block) = options.block.filter(|_| rights_changed_in.is_none()) {
        // Registered before the View is loaded, so that no change falls between the two.
        let mut waiter = api.services.reader.register_waiter(topics);
        let changed = async {
            let mut seen = None;
            loop {
                let begun = (scope == TopicScope::Summary).then(Instant::now);
                {
                    // Let go before the wait: a View keeps old state alive.
                    let view = api.services.reader.load();
                    if has_news(&view, block.index, &revision_of, scope, &body_of, &mut seen)? {
                        return Ok(());
                    }
                }
                if let Some(begun) = begun {
                    tokio::time::sleep(begun.elapsed() * REST_PER_LOOK).await;
                }
                waiter.changed().await;
            }
        };
        wait_for(api, block.wait, changed).await?;
    }
    let view = api.services.reader.load_full();
    if !view.is_ready() {
        return Err(Fault::Propose(ProposeError::NoLeader));
    }
    let contact = api.services.propose.leader_contact();
    let index = Index {
        // Clients take an answer with the index that they know for no news.
        revision: shown(&revision_of, &view).max(rights_changed_in.unwrap_or_default()),
        has_leader: contact.has_leader,
        last_contact_ms: contact.last_contact.as_millis(),
        consistency,
        cache,
    };
    Ok((view, index))
}

/// Whether there is something to wake a blocking query for. `seen` remembers the answer that it need not be told.
fn has_news(
    view: &View,
    index: Revision,
    revision_of: &impl Fn(&View) -> Revision,
    scope: TopicScope,
    body_of: &impl Fn(&View) -> Result<Vec<u8>, Fault>,
    seen: &mut Option<u64>,
) -> Result<bool, Fault> {
    let is_newer = index < shown(revision_of, view);
    match (scope, *seen) {
        (TopicScope::Whole, _) => Ok(is_newer),
        // What the client has is older than what was there when it asked.
        (_, None) if is_newer => Ok(true),
        (_, None) => {
            *seen = Some(digest(&body_of(view)?));
            Ok(false)
        }
        (_, Some(before)) => Ok(is_newer && digest(&body_of(view)?) != before),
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
fn shown(revision_of: impl Fn(&View) -> Revision, view: &View) -> Revision {
    revision_of(view).max(view.tables().restored).max(Revision(1))
}

/// Makes the View as fresh as a read asks for; how fresh that is, and whether the leader was asked for a cached one.
pub(crate) async fn freshen(
    api: &Api,
    freshness: Freshness,
) -> Result<(ReadConsistency, Option<CacheUse>), Fault> {
    let propose = &api.services.propose;
    let age = || propose.leader_contact().last_contact;
    let consistency = match freshness {
        Freshness::Is(consistency) => consistency,
        Freshness::StaleUpTo(age_max) if age() <= age_max => ReadConsistency::Stale,
        Freshness::StaleUpTo(_) => ReadConsistency::Lease,
        Freshness::Cached(control) => {
            let (consistency, cache) = freshen_cached(api, control).await?;
            return Ok((consistency, Some(cache)));
        }
    };
    match consistency {
        ReadConsistency::Stale => {}
        ReadConsistency::Lease if propose.leader_contact().has_lease => {}
        ReadConsistency::Lease | ReadConsistency::Linearizable => {
            propose.read_barrier(consistency).await?
        }
    }
    Ok((consistency, None))
}

async fn freshen_cached(
    api: &Api,
    control: CacheControl,
) -> Result<(ReadConsistency, CacheUse), Fault> {
    let propose = &api.services.propose;
    let hit = || {
        let cluster = propose.cluster_status();
        // What the leader has is as good as what it would say.
        let consistency =
            if cluster.is_leader { ReadConsistency::Lease } else { ReadConsistency::Stale };
        (consistency, CacheUse::Hit { age: cluster.last_contact })
    };
    let age = propose.leader_contact().last_contact;
    if control.admits(age) {
        return Ok(hit());
    }
    match propose.read_barrier(ReadConsistency::Lease).await {
        Ok(()) => Ok((ReadConsistency::Lease, CacheUse::Miss)),
        Err(_) if control.admits_after_error(propose.leader_contact().last_contact) => Ok(hit()),
        Err(fault) => Err(Fault::Propose(fault)),
    }
}

/// Waits for news, but no longer than a client wants to, and not beyond a stop: then what is there is the answer,
/// changed or not.
///
/// # Errors
/// Those of the news.
pub(crate) async fn wait_for(
    api: &Api,
    wait: Duration,
    news: impl Future<Output = Result<(), Fault>>,
) -> Result<(), Fault> {
    tokio::select! {
        // A stop goes first: it must not wait for those who wait.
        biased;
        () = api.services.stop.cancelled() => Ok(()),
        done = news => done,
        () = tokio::time::sleep(jittered(wait)) => Ok(()),
    }
}

/// A wait, longer by up to a sixteenth, so that clients that began together do not return together.
#[expect(clippy::disallowed_methods, reason = "it only spreads clients: no answer depends on it")]
fn jittered(wait: Duration) -> Duration {
    wait + (wait / JITTER_FRACTION).mul_f64(fastrand::f64())
}

/// Which part of the wait is added at most (Consul's `JitterFraction`).
const JITTER_FRACTION: u32 = 16;

/// A waiting summary rests so many times as long as its last look took: it costs a twentieth of a core at most.
const REST_PER_LOOK: u32 = 20;
