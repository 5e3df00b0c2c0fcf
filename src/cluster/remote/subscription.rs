//! Implements the server side of subscriptions: blocks until a service, node or token that an agent
//! has cached changes, and returns the changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::config::dns::STALE_AGE_MIN;
use lictor_base::model::limits::{
    CATCH_UP_TIMEOUT, EXCERPT_INSTANCES_MAX, EXCERPTS_BYTES_MAX, EXCERPTS_MAX, RPC_BODY_BYTES_MAX,
    SUBSCRIPTION_WAIT_MAX,
};
use lictor_base::model::number::Revision;
use lictor_base::supervise::Throttle;
use lictor_base::util::rate::TokenBucket;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{CommandLevel, Excerpt, ExcerptKey, View};
use lictor_state::cluster::RpcError;
use lictor_state::publish::ViewReader;
use tokio::time::{Instant, sleep, timeout_at};

use crate::remote::baseline::BaselineCache;
use crate::remote::message::{SubscribeRequest, SubscribeResponse, decode_message, encode_message};
use crate::remote::prefetch::{self, PrefetchPage, PrefetchRequest};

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
    /// The highest command level that all servers support, or `None` to publish none.
    pub level: Option<CommandLevel>,
    /// Whether to respond even without a change, so that the agent calls again.
    pub wants_new_call: bool,
}

/// The state that all subscribers of a server share.
pub struct SharedSubscriberState {
    /// Below this limit, subscribers get each change at once; above it, they batch changes.
    responses: Throttle,
    baselines: BaselineCache,
}

impl Default for SharedSubscriberState {
    fn default() -> Self {
        Self { responses: Throttle::new(UNBATCHED_RESPONSES), baselines: BaselineCache::default() }
    }
}

impl SharedSubscriberState {
    /// Counts a response, and returns whether the load is below the limit.
    fn record_response(&self, keys: usize) -> bool {
        self.responses.charge(u32::try_from(1 + keys / KEYS_PER_RESPONSE_COST).unwrap_or(u32::MAX))
    }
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
    status: impl Fn() -> PublisherStatus + Send,
) -> Result<Bytes, RpcError> {
    let request: SubscribeRequest = decode_message(body)?;
    let has_baseline = Some(request.delta.is_some());
    let Some(request) = shared.baselines.expand(request) else {
        let miss = SubscribeResponse { has_baseline: Some(false), ..SubscribeResponse::default() };
        return Ok(encode_message(&miss));
    };
    // An agent can briefly exceed its limit on cached services, nodes and tokens before it evicts
    // some, so accept requests with up to twice that many keys.
    if 2 * EXCERPTS_MAX < request.known.len() {
        let message = format!("{TOO_MANY_KEYS} {EXCERPTS_MAX} services, nodes and tokens");
        return Err(RpcError::Refused(message));
    }
    let prefetch = request.prefetch.as_ref().filter(|_| subscriber == SubscriberKind::LocalDc);
    let newest = request.known.iter().map(|(_, known)| *known).max().unwrap_or_default();
    if !wait_for_revision(reader, newest.max(request.at_least)).await {
        return Ok(encode_message(&SubscribeResponse {
            is_behind: true,
            has_baseline,
            ..SubscribeResponse::default()
        }));
    }
    let deadline = Instant::now() + request.wait.min(SUBSCRIPTION_WAIT_MAX);
    // Register the waiter before loading the view, so that no change is missed in between.
    let mut topics: Vec<Topic> = request.known.iter().map(|(key, _)| topic_for_key(key)).collect();
    if prefetch.is_some() {
        topics.extend([Topic::Nodes, Topic::Services, Topic::Checks]);
    }
    let mut waiter = reader.register_waiter(topics);
    loop {
        let now = Instant::now();
        let PublisherStatus { age, level, wants_new_call } = status();
        let stale_at = now + STALE_AGE_MIN.saturating_sub(age);
        let age = Some(age).filter(|age| STALE_AGE_MIN <= *age);
        let has_new_level = request.level.zip(level).is_some_and(|(known, level)| known != level);
        let must_respond = age.is_some() || has_new_level || wants_new_call || deadline <= now;
        if let Some(response) = build_response_if_changed(
            &reader.load(),
            subscriber,
            &request.known,
            prefetch,
            must_respond,
        ) {
            let allows_burst = shared.record_response(request.known.len());
            return Ok(encode_message(&SubscribeResponse {
                age,
                level,
                allows_burst,
                has_baseline,
                ..response
            }));
        }
        // Wake up when the catalog would become stale without further contact with the leader. As
        // long as this call is pending, the agent assumes that its cache is current.
        let mut wake_at = deadline.min(stale_at);
        if level.is_some_and(|level| level < CommandLevel::CURRENT) {
            wake_at = wake_at.min(now + LEVEL_POLL_INTERVAL);
        }
        let _ = timeout_at(wake_at, waiter.changed()).await;
    }
}

/// Returns a response if anything has changed or `must_respond` is set.
fn build_response_if_changed(
    view: &View,
    subscriber: SubscriberKind,
    known: &[(ExcerptKey, Revision)],
    prefetch: Option<&PrefetchRequest>,
    must_respond: bool,
) -> Option<SubscribeResponse> {
    let has_page =
        prefetch.is_some_and(|request| request.known != prefetch::last_change_revision(view));
    let mut response = collect_changed_subscriptions(view, subscriber, known);
    if response.changed.is_empty() && !has_page && !must_respond {
        return None;
    }
    response.prefetch =
        prefetch.map(|request| prefetch::build_changed_services_page(view, request));
    let excerpt_bytes: usize = response.changed.iter().map(|(_, excerpt)| excerpt.len()).sum();
    let page_bytes = response.prefetch.as_ref().map_or(0, PrefetchPage::size_bytes);
    if RPC_BODY_BYTES_MAX / 8 * 7 < excerpt_bytes + page_bytes {
        // The changes to the subscribed keys and the changes to the prefetched services do not fit
        // into one message together. Send only the prefetched services; the agent's next call
        // follows immediately and fetches the rest.
        response.changed.clear();
    }
    Some(response)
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

fn topic_for_key(key: &ExcerptKey) -> Topic {
    match key {
        ExcerptKey::Service(name) => Topic::Service(name.clone()),
        ExcerptKey::Node(name) => Topic::Node(name.clone()),
        ExcerptKey::Token(_) => Topic::Acl,
    }
}

/// Collects the data of each subscribed service, node and token whose revision differs from the
/// agent's, up to the response size limit.
fn collect_changed_subscriptions(
    view: &View,
    subscriber: SubscriberKind,
    known: &[(ExcerptKey, Revision)],
) -> SubscribeResponse {
    let mut response =
        SubscribeResponse { revision: view.revision(), ..SubscribeResponse::default() };
    let mut bytes = 0;
    for (key, known) in known {
        if view.revision_for_cache_key(key) == *known {
            continue;
        }
        let excerpt = match subscriber {
            SubscriberKind::LocalDc => build_excerpt_for_local_dc(view, key, *known),
            SubscriberKind::RemoteDc => build_excerpt_for_remote_dc(view, key),
        };
        let mut excerpt = encode_message(&excerpt);
        if EXCERPTS_BYTES_MAX < excerpt.len() {
            excerpt = encode_message(&build_too_large_placeholder(view, key));
        }
        if EXCERPTS_BYTES_MAX < bytes + excerpt.len() {
            break;
        }
        bytes += excerpt.len();
        response.changed.push((key.clone(), excerpt));
    }
    response
}

fn build_excerpt_for_local_dc(view: &View, key: &ExcerptKey, known: Revision) -> Excerpt {
    if let ExcerptKey::Service(name) = key
        && let Some(service) = view.service(name.folded())
        && EXCERPT_INSTANCES_MAX < service.instances.len()
    {
        return build_too_large_placeholder(view, key);
    }
    view.collect_for_client_cache(key, known)
}

/// Returns the data for `key` that another datacenter may see: the permissions of a global token,
/// and nothing for any other key.
fn build_excerpt_for_remote_dc(view: &View, key: &ExcerptKey) -> Excerpt {
    let revision = view.revision_for_cache_key(key);
    let ExcerptKey::Token(secret) = key else {
        return Excerpt { revision, ..Excerpt::default() };
    };
    let token =
        view.acl_token_by_secret(*secret).filter(|token| !token.is_local && !token.is_anonymous());
    let grants = token.map(|token| Arc::new(view.grants_for_token(&token)));
    Excerpt { revision, grants, ..Excerpt::default() }
}

fn build_too_large_placeholder(view: &View, key: &ExcerptKey) -> Excerpt {
    let revision = view.revision_for_cache_key(key);
    Excerpt { revision, is_too_large: true, ..Excerpt::default() }
}

/// The start of a refusal by which client agents recognize an older server's lower limit.
pub(super) const TOO_MANY_KEYS: &str = "an agent may subscribe to at most";

/// The responses that a server sends before its subscribers batch changes: 1,000 a second.
const UNBATCHED_RESPONSES: TokenBucket = TokenBucket::new(Duration::from_millis(1), 2_000);

/// Decoding and watching this many keys counts as one more response.
const KEYS_PER_RESPONSE_COST: usize = 32;

const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A change of the level wakes no waiter, and agents omit fields until they learn that it has risen.
const LEVEL_POLL_INTERVAL: Duration = Duration::from_secs(1);
