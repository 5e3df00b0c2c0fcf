//! Implements the server side of subscriptions: blocks until a service, node or token that an agent
//! has cached changes, and returns the changes.

use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::config::dns::STALE_AGE_MIN;
use lictor_base::model::limits::{
    CATCH_UP_TIMEOUT, EXCERPTS_BYTES_MAX, EXCERPTS_MAX, PREFETCH_PAGE_BYTES, RPC_BODY_BYTES_MAX,
    SUBSCRIPTION_WAIT_MAX,
};
use lictor_base::model::number::Revision;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{ExcerptKey, View};
use lictor_state::cluster::RpcError;
use lictor_state::publish::ViewReader;
use tokio::time::{Instant, sleep, timeout_at};

use crate::remote::baseline::BaselineCache;
use crate::remote::encoder::{ExcerptEncoder, encode_global_token};
use crate::remote::message::{SubscribeRequest, SubscribeResponse, decode_message, encode_message};
use crate::remote::pacing::ResponsePacer;
use crate::remote::prefetch::PageBuilder;

/// The origin of a subscription, which determines the data that it can see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriberKind {
    /// An agent in this datacenter, which can see the whole catalog.
    LocalDc,
    /// Another datacenter, which can see only the permissions of global tokens.
    RemoteDc,
}

/// The state of a server that its subscribers receive along with the catalog data.
#[derive(Clone, Copy, Debug, Default)]
pub struct PublisherStatus {
    /// The time since the last contact with the leader.
    pub age: Duration,
    /// Whether this server holds the leader's lease, so that no server has a higher revision.
    pub is_leader: bool,
    /// Whether to respond even without a change, so that the agent calls again.
    pub wants_new_call: bool,
}

/// The state that all subscribers of a server share.
#[derive(Default)]
pub struct SharedSubscriberState {
    pacer: ResponsePacer,
    baselines: BaselineCache,
    excerpts: ExcerptEncoder,
    pages: PageBuilder,
}

/// Handles an `RpcMethod::Subscribe` call from this server's catalog.
///
/// The call may block for minutes. Drop the future to cancel it.
///
/// # Errors
/// Returns `RpcError::Refused` if the body is malformed or has too many keys.
pub async fn handle_subscription(
    reader: &ViewReader,
    shared: &SharedSubscriberState,
    subscriber: SubscriberKind,
    body: &[u8],
    status: impl Fn() -> PublisherStatus + Send + Sync,
) -> Result<Bytes, RpcError> {
    let request: SubscribeRequest = decode_message(body)?;
    let has_baseline = request.delta.is_some();
    let Some(mut request) = shared.baselines.expand(request) else {
        return Ok(encode_message(&SubscribeResponse::default()));
    };
    // An agent can briefly exceed its limit on cached services, nodes and tokens before it evicts
    // some, so accept requests with up to twice that many keys.
    if 2 * EXCERPTS_MAX < request.known.len() {
        let message =
            format!("an agent may subscribe to at most {EXCERPTS_MAX} services, nodes and tokens");
        return Err(RpcError::Refused(message));
    }
    request.prefetch.take_if(|_| subscriber == SubscriberKind::RemoteDc);
    let newest = request.known.iter().map(|(_, known)| *known).max().unwrap_or_default();
    if !wait_for_revision(reader, newest.max(request.at_least)).await {
        return Ok(encode_message(&SubscribeResponse {
            is_behind: true,
            is_leader: status().is_leader,
            has_baseline,
            ..SubscribeResponse::default()
        }));
    }
    let has_other_digest = subscriber == SubscriberKind::LocalDc
        && status().age < STALE_AGE_MIN
        && has_other_digest(&reader.load(), &request);
    if !has_other_digest {
        wait_until_response_is_due(reader, &shared.pacer, &request, &status).await;
    }
    let build = || {
        let age = status().age;
        encode_message(&SubscribeResponse {
            age: Some(age).filter(|age| STALE_AGE_MIN <= *age),
            allows_burst: shared.pacer.record_response(request.known.len()),
            has_baseline,
            has_other_digest,
            ..collect_changes(&reader.load(), shared, &request, subscriber)
        })
    };
    Ok(if is_download(&request) {
        shared.pacer.downloads.run(build).await
    } else if has_changes(&reader.load(), &request) {
        shared.pacer.updates.run(build).await
    } else {
        build()
    })
}

async fn wait_until_response_is_due(
    reader: &ViewReader,
    pacer: &ResponsePacer,
    request: &SubscribeRequest,
    status: &(dyn Fn() -> PublisherStatus + Sync),
) {
    let deadline = Instant::now() + request.wait.min(SUBSCRIPTION_WAIT_MAX);
    let mut waiter = None;
    loop {
        let now = Instant::now();
        let PublisherStatus { age, wants_new_call, .. } = status();
        if STALE_AGE_MIN <= age || wants_new_call || deadline <= now {
            return;
        }
        // Wake up when the catalog would become stale without further contact with the leader. As
        // long as this call is pending, the agent assumes that its cache is current.
        let wake_at = deadline.min(now + STALE_AGE_MIN.saturating_sub(age));
        if has_changes(&reader.load(), request) {
            drop(waiter);
            let _ = timeout_at(wake_at, pacer.wait_for_turn()).await;
            return;
        }
        match &mut waiter {
            // The next iteration finds a change that has preceded the registration.
            None => waiter = Some(reader.register_waiter(list_topics(request))),
            Some(waiter) => drop(timeout_at(wake_at, waiter.changed()).await),
        }
    }
}

/// Returns whether the agent requests services that it does not have yet.
fn is_download(request: &SubscribeRequest) -> bool {
    request.prefetch.as_ref().is_some_and(|it| it.known == Revision(0) || it.after.is_some())
        || request.known.iter().any(|it| matches!(it, (ExcerptKey::Service(_), Revision(0))))
}

fn has_changes(view: &View, request: &SubscribeRequest) -> bool {
    request.prefetch.as_ref().is_some_and(|it| !view.are_all_services_current(it.known))
        || has_changed_keys(view, request)
}

fn has_changed_keys(view: &View, request: &SubscribeRequest) -> bool {
    request.known.iter().any(|(key, known)| !view.is_excerpt_current(key, *known))
}

/// Returns whether the agent's data differs although its revisions are current. If one of them is not,
/// the agent's next call is compared instead.
fn has_other_digest(view: &View, request: &SubscribeRequest) -> bool {
    let digests = request.known.iter().filter_map(|(key, _)| view.digest_for_cache_key(key));
    request.digest.is_some_and(|it| !has_changed_keys(view, request) && it != digests.sum())
}

/// Collects the data of each subscribed key whose revision differs from the agent's, up to the
/// response size limit, and the next page of prefetched services.
///
/// A service with only new output causes no response, but gets its new revision in the next one.
/// Otherwise the agent would download it again from a server that has restarted since.
fn collect_changes(
    view: &View,
    shared: &SharedSubscriberState,
    request: &SubscribeRequest,
    subscriber: SubscriberKind,
) -> SubscribeResponse {
    let mut response =
        SubscribeResponse { revision: view.revision(), ..SubscribeResponse::default() };
    let mut bytes = 0;
    for (key, known) in &request.known {
        if view.revision_for_cache_key(key) == *known {
            continue;
        }
        let excerpt = match subscriber {
            SubscriberKind::LocalDc => shared.excerpts.encode(view, key, *known),
            SubscriberKind::RemoteDc => encode_global_token(view, key),
        };
        if EXCERPTS_BYTES_MAX < bytes + excerpt.len() {
            break;
        }
        bytes += excerpt.len();
        response.changed.push((key.clone(), excerpt));
    }
    let Some(prefetch) = &request.prefetch else { return response };
    let page_bytes = if shared.pacer.is_overloaded() { 0 } else { PREFETCH_PAGE_BYTES };
    let page = shared.pages.build(view, prefetch, page_bytes);
    if RPC_BODY_BYTES_MAX / 8 * 7 < bytes + page.size_bytes() {
        // Both do not fit into one message. The agent's next call follows immediately.
        response.changed.clear();
    }
    response.prefetch_pause = shared.pacer.record_page(page.size_bytes());
    SubscribeResponse { prefetch: Some(page), ..response }
}

/// Waits until the catalog reaches `revision`, and returns `false` on timeout. The timeout is
/// short, because another server may be more current.
async fn wait_for_revision(reader: &ViewReader, revision: Revision) -> bool {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    loop {
        let is_caught_up = {
            let view = reader.load();
            view.has_entire_catalog() && revision <= view.revision()
        };
        if is_caught_up || deadline <= Instant::now() {
            return is_caught_up;
        }
        // Poll the revision. Waiters are woken only for specific topics, such as one service, and
        // the revision can advance without a change to any given topic.
        sleep(CATCH_UP_POLL_INTERVAL).await;
    }
}

fn list_topics(request: &SubscribeRequest) -> Vec<Topic> {
    let keys = request.known.iter().map(|(key, _)| match key {
        ExcerptKey::Service(name) => Topic::Instances(name.clone()),
        ExcerptKey::Node(name) => Topic::Node(name.clone()),
        ExcerptKey::Token(secret) => Topic::Token(*secret),
    });
    keys.chain(request.prefetch.is_some().then_some(Topic::Discovery)).collect()
}

const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);
