//! Waits for the events that can change a token's permissions.

use std::time::Duration;

use futures_util::future::OptionFuture;
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_config::DownPolicy;
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{TokenChangeFuture, TokenResolver};
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::publish::TopicWaiter;

use crate::clock;
use crate::tokens::CatalogTokenResolver;

/// Implements [`TokenResolver::watch_token`] for `tokens`, which consists of the resolvers of the
/// `local` datacenter and, in a secondary one, of the `primary`.
pub(super) fn watch_token(
    tokens: &dyn TokenResolver,
    principal: &Principal,
    local: &CatalogTokenResolver,
    primary: Option<&CatalogTokenResolver>,
) -> Option<TokenChangeFuture> {
    let agent_tokens = local.agent_tokens.watch();
    let Some(secret) = tokens.token_secret_for_principal(principal) else {
        // The principal needs a token as soon as the agent adopts stricter settings.
        return if local.may_adopt_acls { Some(Box::pin(agent_tokens)) } else { None };
    };
    let secret = SecretHash::from_secret(secret.as_str());
    let register =
        |it: &CatalogTokenResolver| it.reader.register_waiter(vec![Topic::Token(secret)]);
    let mut local_acls = register(local);
    let mut primary_acls = primary.map(register);
    // The servers send no updates for a token that is not cached.
    let retry = tokens.fetch_token(principal).map(|_| RETRY_INTERVAL);
    let resolvers = std::iter::once(local).chain(primary);
    let timeouts = resolvers.flat_map(|it| {
        [time_until_expiry(&it.reader.load(), secret, clock::now()), time_until_denial(it, secret)]
    });
    let timeout = timeouts.flatten().chain(retry).min();
    // Boxed, so that this rare case does not enlarge every waiting query.
    let timer = timeout.map(|timeout| Box::pin(tokio::time::sleep(timeout)));
    Some(Box::pin(async move {
        tokio::select! {
            biased;
            () = local_acls.changed() => {}
            Some(()) = OptionFuture::from(primary_acls.as_mut().map(TopicWaiter::changed)) => {}
            () = agent_tokens => {}
            Some(()) = OptionFuture::from(timer) => {}
        }
    }))
}

/// Returns the remaining lifetime of a token that has not expired yet. The leader deletes expired
/// tokens, but only later, and not during an outage.
fn time_until_expiry(view: &View, secret: SecretHash, now: Now) -> Option<Duration> {
    let expires = match view.acl_token_by_secret(secret) {
        Some(stored) => stored.expires,
        None => view.grants_for_secret(secret)?.expires,
    };
    expires.filter(|expires| now < *expires).map(|expires| expires.since(now))
}

/// Returns when to test again whether `down_policy = "deny"` rejects a cached token. Neither the
/// loss of the servers nor their return changes the cache.
fn time_until_denial(resolver: &CatalogTokenResolver, secret: SecretHash) -> Option<Duration> {
    let cache = resolver.catalog_cache.as_ref()?;
    let applies = resolver.down_policy == DownPolicy::Deny
        && resolver.reader.load().can_resolve_token_locally(secret);
    applies.then(|| {
        let age = cache.time_since_last_confirmation();
        resolver.token_ttl.saturating_sub(age).max(DENIAL_INTERVAL_MIN)
    })
}

/// Interval between attempts to fetch a token that is unknown, or whose servers are unreachable.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

const DENIAL_INTERVAL_MIN: Duration = Duration::from_secs(1);

#[test]
fn timer_runs_only_until_the_token_expires() {
    use lictor_base::model::uuid_text::UuidText;
    use lictor_state::acl::TokenGrants;
    use lictor_state::acl::stored::ANONYMOUS_ACCESSOR;
    use lictor_state::catalog::apply::CachedCatalog;
    use lictor_state::catalog::view::ExcerptSet;

    let grants = std::sync::Arc::new(TokenGrants {
        accessor: UuidText::new(ANONYMOUS_ACCESSOR).unwrap(),
        policies: Vec::new(),
        rules: Vec::new(),
        is_management: false,
        expires: Some(Now(5_000)),
    });
    let mut cache = CachedCatalog::default();
    let secret = SecretHash::from_secret("s");
    cache.replace_grants(secret, Some(grants));
    let view = cache.view(ExcerptSet::default());
    let timeouts = [2_000, 5_000].map(|now| time_until_expiry(&view, secret, Now(now)));
    assert_eq!(timeouts, [Some(Duration::from_secs(3)), None]);
}
