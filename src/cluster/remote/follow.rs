//! At a server: Reader × an agent's request → the excerpts that changed, as soon as there are some.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::dns_config::STALE_AGE_MIN;
use lictor_base::model::limits::{
    CATCH_UP_TIMEOUT, EXCERPT_INSTANCES_MAX, EXCERPTS_BYTES_MAX, EXCERPTS_MAX, PRIMARY_TOKENS_MAX,
    RPC_BODY_BYTES_MAX, SUBSCRIPTION_WAIT_MAX,
};
use lictor_base::model::number::Revision;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Excerpt, ExcerptKey, View};
use lictor_state::cluster::RpcError;
use lictor_state::publish::ViewReader;
use tokio::time::{Instant, sleep, timeout_at};

use crate::remote::message::{FollowAnswer, FollowRequest, decode, encode};
use crate::remote::prefetch::{self, PrefetchPage, PrefetchRequest};

/// Whom a server tells of its catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// The agents of its datacenter: everything.
    Datacenter,
    /// Another datacenter: what those tokens grant that count in all.
    Abroad,
}

/// Answers a [`Method::Subscribe`](lictor_state::cluster::Method::Subscribe) from the catalog of this server, which is as old as `age`
/// says. That may take minutes; a caller that gives up drops the future.
///
/// # Errors
/// A refusal, where the body cannot be read or asks for too much.
pub async fn answer_follower(
    reader: &ViewReader,
    audience: Audience,
    body: &[u8],
    age: impl Fn() -> Duration + Send,
) -> Result<Bytes, RpcError> {
    let request: FollowRequest = decode(body)?;
    // An agent holds a few more while it lets others go.
    let most = match audience {
        Audience::Datacenter => EXCERPTS_MAX,
        Audience::Abroad => PRIMARY_TOKENS_MAX,
    };
    if 2 * most < request.known.len() {
        let text = format!("an agent may follow {most} services, nodes and tokens");
        return Err(RpcError::Refused(text));
    }
    let prefetch = request.prefetch.as_ref().filter(|_| audience == Audience::Datacenter);
    let newest = request.known.iter().map(|(_, known)| *known).max().unwrap_or_default();
    if !has_caught_up(reader, newest.max(request.at_least)).await {
        return Ok(encode(&FollowAnswer { is_behind: true, ..FollowAnswer::default() }));
    }
    let deadline = Instant::now() + request.patience.min(SUBSCRIPTION_WAIT_MAX);
    // Before the first look, so that no change is missed between the two.
    let mut topics: Vec<Topic> = request.known.iter().map(|(key, _)| topic(key)).collect();
    if prefetch.is_some() {
        topics.extend([Topic::Nodes, Topic::Services, Topic::Checks]);
    }
    let mut waiter = reader.register_waiter(topics);
    loop {
        let now = Instant::now();
        let age = Some(age()).filter(|age| STALE_AGE_MIN <= *age);
        let must_answer = age.is_some() || deadline <= now;
        if let Some(answer) = poll(&reader.load(), audience, &request.known, prefetch, must_answer)
        {
            return Ok(encode(&FollowAnswer { age, ..answer }));
        }
        // An agent takes the silence of a server for proof that nothing changed.
        let _ = timeout_at(deadline.min(now + AGE_INTERVAL), waiter.changed()).await;
    }
}

/// The answer, if anything has changed or `must_answer`.
fn poll(
    view: &View,
    audience: Audience,
    known: &[(ExcerptKey, Revision)],
    prefetch: Option<&PrefetchRequest>,
    must_answer: bool,
) -> Option<FollowAnswer> {
    let has_page = prefetch.is_some_and(|request| request.known != prefetch::last_change(view));
    let mut answer = changed(view, audience, known);
    if answer.changed.is_empty() && !has_page && !must_answer {
        return None;
    }
    answer.prefetch = prefetch.map(|request| prefetch::page(view, request));
    let excerpt_bytes: usize = answer.changed.iter().map(|(_, excerpt)| excerpt.len()).sum();
    let page_bytes = answer.prefetch.as_ref().map_or(0, PrefetchPage::bytes);
    if RPC_BODY_BYTES_MAX / 8 * 7 < excerpt_bytes + page_bytes {
        // Both do not fit into one message. The agent asks again at once.
        answer.changed.clear();
    }
    Some(answer)
}

/// Waits until the catalog is as new as an agent's; not for long, since another server may know more.
async fn has_caught_up(reader: &ViewReader, revision: Revision) -> bool {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    loop {
        let is_new = {
            let view = reader.load();
            view.is_complete() && revision <= view.revision()
        };
        if is_new || deadline <= Instant::now() {
            return is_new;
        }
        // Nobody announces a revision that changes none of the topics.
        sleep(CATCH_UP_PAUSE).await;
    }
}

fn topic(key: &ExcerptKey) -> Topic {
    match key {
        ExcerptKey::Service(name) => Topic::Service(name.clone()),
        ExcerptKey::Node(name) => Topic::Node(name.clone()),
        ExcerptKey::Token(_) => Topic::Acl,
    }
}

/// The excerpts that are other than an agent knows, as many as have room in an answer.
fn changed(view: &View, audience: Audience, known: &[(ExcerptKey, Revision)]) -> FollowAnswer {
    let mut answer = FollowAnswer { revision: view.revision(), ..FollowAnswer::default() };
    let mut bytes = 0;
    for (key, known) in known {
        if view.excerpt_revision(key) == *known {
            continue;
        }
        let excerpt = match audience {
            Audience::Datacenter => excerpt(view, key, *known),
            Audience::Abroad => excerpt_for_others(view, key),
        };
        let mut excerpt = encode(&excerpt);
        if EXCERPTS_BYTES_MAX < excerpt.len() {
            excerpt = encode(&too_large(view, key));
        }
        if EXCERPTS_BYTES_MAX < bytes + excerpt.len() {
            break;
        }
        bytes += excerpt.len();
        answer.changed.push((key.clone(), excerpt));
    }
    answer
}

fn excerpt(view: &View, key: &ExcerptKey, known: Revision) -> Excerpt {
    if let ExcerptKey::Service(name) = key
        && let Some(service) = view.service(name.folded())
        && EXCERPT_INSTANCES_MAX < service.instances.len()
    {
        return too_large(view, key);
    }
    view.excerpt(key, known)
}

/// What other datacenters learn of something: nothing but what a token grants that is no local one.
fn excerpt_for_others(view: &View, key: &ExcerptKey) -> Excerpt {
    let revision = view.excerpt_revision(key);
    let ExcerptKey::Token(secret) = key else {
        return Excerpt { revision, ..Excerpt::default() };
    };
    let token =
        view.acl_token_by_secret(*secret).filter(|token| !token.is_local && !token.is_anonymous());
    let grants = token.map(|token| Arc::new(view.grants_for_token(&token)));
    Excerpt { revision, grants, ..Excerpt::default() }
}

fn too_large(view: &View, key: &ExcerptKey) -> Excerpt {
    let revision = view.excerpt_revision(key);
    Excerpt { revision, is_too_large: true, ..Excerpt::default() }
}

/// The time between two looks at the age of the catalog while an agent waits.
const AGE_INTERVAL: Duration = Duration::from_secs(2);

/// The time between two looks at a catalog that is behind.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(10);
