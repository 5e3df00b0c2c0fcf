//! Resolves the identity behind a request (a `Principal`, usually an ACL token) to its permissions
//! (an `Authorizer`), using the ACL data in the catalog.
//!
//! Authorizers are cached, and rebuilt when the token's own grants change. A client agent fetches
//! each token from a server on first use and then subscribes to it. Changes therefore apply
//! immediately, and cached tokens keep working while no server is reachable.

mod deny_record;

mod file;

mod follower;

mod settings;

mod store;

mod secondary;

mod watch;

pub(crate) mod validity;

pub(crate) mod reloader;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use lictor_base::model::limits::TOKENS_CACHED_MAX;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::uuid_text::UuidText;
use lictor_cluster::remote::{CatalogCache, RemoteQueryError, SubscribeOutcome};
use lictor_config::{Config, DownPolicy};
use lictor_state::acl::stored::{ANONYMOUS_SECRET, SecretHash};
use lictor_state::acl::{
    AccessLevel, AgentTokenKind, Authorizer, DefaultPolicy, MissingRules, NamedResource, RuleSet,
    RuleSettings, TokenChangeFuture, TokenError, TokenGrants, TokenLookupFuture, TokenResolver,
};
use lictor_state::catalog::{ExcerptKey, View};
use lictor_state::publish::ViewReader;
use metrics::{Counter, Histogram};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::clock;
pub use crate::tokens::deny_record::AclSettingsError;
pub(crate) use crate::tokens::deny_record::{
    DenyRecord, check_server_acls, refuse_denying_cluster,
};
pub(crate) use crate::tokens::follower::AclFollower;
pub(crate) use crate::tokens::secondary::SecondaryTokenResolver;
pub(crate) use crate::tokens::settings::AclSettings;
pub(crate) use crate::tokens::store::AgentTokenStore;

/// Resolves the tokens in the catalog and this agent's own tokens.
pub(crate) struct CatalogTokenResolver {
    reader: ViewReader,
    /// The catalog cache from which tokens are fetched, or `None` if the full catalog is local.
    catalog_cache: Option<CatalogCache>,
    down_policy: DownPolicy,
    token_ttl: Duration,
    datacenter: Datacenter,
    missing_rules: Option<MissingRules>,
    /// Whether the servers can change the settings in `agent_tokens`.
    may_adopt_acls: bool,
    agent_tokens: AgentTokenStore,
    data_dir: Option<PathBuf>,
    /// The permissions of the agent recovery token.
    recovery: Authorizer,
    /// Cached authorizers, keyed by token secret.
    authorizers: Mutex<HashMap<Box<str>, CachedAuthorizer>>,
    metrics: ResolverMetrics,
}

/// Metric handles, cached because every HTTP request resolves a token.
struct ResolverMetrics {
    resolve_time: Histogram,
    cache_hits: Counter,
    cache_misses: Counter,
}

#[derive(Clone)]
struct CachedAuthorizer {
    /// The revision of the ACL table at which the token last had these grants.
    revision: Revision,
    settings: AclSettings,
    /// Both are `None` if no valid token has this secret.
    grants: Option<Arc<TokenGrants>>,
    authorizer: Option<Authorizer>,
}

impl CatalogTokenResolver {
    pub(crate) fn new(
        config: &Config,
        node: &NodeName,
        reader: ViewReader,
        cache: Option<CatalogCache>,
        agent_tokens: &AgentTokenStore,
        missing_rules: &MissingRules,
    ) -> Self {
        let recovery = RuleSet::new(DefaultPolicy::Deny)
            .with_exact_rule(NamedResource::Agent, node.folded(), AccessLevel::Write)
            .with_prefix_rule(NamedResource::Node, "", AccessLevel::Read);
        Self {
            reader,
            catalog_cache: cache,
            down_policy: config.acl.down_policy,
            token_ttl: config.acl.token_ttl,
            datacenter: config.datacenter.clone(),
            missing_rules: config.settings.log_missing_rules.then(|| missing_rules.clone()),
            may_adopt_acls: config.may_adopt_acls(),
            agent_tokens: agent_tokens.clone(),
            data_dir: config.data_dir.clone(),
            recovery: Authorizer::from_rules(recovery),
            authorizers: Mutex::default(),
            metrics: ResolverMetrics {
                resolve_time: metrics::histogram!("consul.acl.ResolveToken"),
                cache_hits: metrics::counter!("consul.acl.token.cache_hit"),
                cache_misses: metrics::counter!("consul.acl.token.cache_miss"),
            },
        }
    }

    /// Changes a `down_policy` of `allow` to `extend-cache`. During an outage, a token that is not
    /// cached is then denied instead of being granted everything, while cached tokens keep their
    /// permissions.
    pub(crate) fn with_fail_closed_down_policy(mut self) -> Self {
        if self.down_policy == DownPolicy::Allow {
            self.down_policy = DownPolicy::ExtendCache;
        }
        self
    }

    /// Returns whether a token with this secret is known to exist.
    fn has_token(&self, secret: SecretHash) -> bool {
        let view = self.reader.load();
        // First check that the view has current information about this token. Finding the token is
        // not enough: every view contains a built-in anonymous token, even in a cache that never
        // fetched it from a server.
        view.can_resolve_token_locally(secret) && view.grants_for_secret(secret).is_some()
    }

    fn is_recovery_token(&self, secret: &TokenSecret) -> bool {
        // Compare hashes, so that the timing does not leak the secret.
        let hash = |secret: &TokenSecret| SecretHash::from_secret(secret.as_str());
        self.agent_tokens
            .load()
            .agent_recovery
            .as_ref()
            .is_some_and(|agent_tokens| hash(agent_tokens) == hash(secret))
    }

    /// Applies the `down_policy` setting if the token could not be fetched from a server, or if the
    /// policy is `deny` and the cache is older than `token_ttl`. Returns `None` if the token should
    /// be resolved normally.
    fn apply_down_policy(
        &self,
        view: &View,
        secret: SecretHash,
    ) -> Option<Result<Authorizer, TokenError>> {
        let cache = self.catalog_cache.as_ref()?;
        let is_known = view.can_resolve_token_locally(secret);
        match self.down_policy {
            DownPolicy::Allow if !is_known => Some(Ok(Authorizer::allow_all())),
            DownPolicy::Deny if self.token_ttl < cache.time_since_last_confirmation() => {
                Some(Err(TokenError::Denied))
            }
            _ => (!is_known).then_some(Err(TokenError::Denied)),
        }
    }

    fn resolve_secret_and_record_metrics(
        &self,
        secret: &TokenSecret,
    ) -> Result<Authorizer, TokenError> {
        let started = Instant::now();
        let result = self.resolve_secret(secret, Some(&self.metrics));
        self.metrics.resolve_time.record(started.elapsed().as_secs_f64() * 1_000.0);
        result
    }

    /// Resolves a secret, and counts the cache hit or miss in `counters`, if given.
    fn resolve_secret(
        &self,
        secret: &TokenSecret,
        counters: Option<&ResolverMetrics>,
    ) -> Result<Authorizer, TokenError> {
        if self.is_recovery_token(secret) {
            return Ok(self.recovery.clone());
        }
        let view = self.reader.load();
        if self.catalog_cache.is_some()
            && let Some(result) =
                self.apply_down_policy(&view, SecretHash::from_secret(secret.as_str()))
        {
            return result;
        }
        let now = clock::now();
        let revision = view.table_revisions().acl;
        let settings = self.agent_tokens.settings();
        let before = self.authorizers.lock().get(secret.as_str()).cloned();
        if let Some(cached) = &before
            && cached.revision == revision
            && cached.settings == settings
            && cached.grants.as_ref().is_none_or(|grants| !grants.is_expired(now))
        {
            if let Some(counters) = counters {
                counters.cache_hits.increment(1);
            }
            return cached.authorizer.clone().ok_or(TokenError::Unknown);
        }
        if let Some(counters) = counters {
            counters.cache_misses.increment(1);
        }
        let grants = view.grants_for_secret(SecretHash::from_secret(secret.as_str()));
        let grants = grants.filter(|grants| !grants.is_expired(now));
        let authorizer = match before {
            Some(before) if before.settings == settings && before.grants == grants => {
                before.authorizer
            }
            before => grants.as_ref().map(|grants| {
                self.build_authorizer(grants, settings, before.and_then(|it| it.authorizer))
            }),
        };
        let mut cached = self.authorizers.lock();
        if TOKENS_CACHED_MAX <= cached.len() {
            cached.clear();
        }
        let entry = CachedAuthorizer { revision, settings, grants, authorizer: authorizer.clone() };
        cached.insert(Box::from(secret.as_str()), entry);
        authorizer.ok_or(TokenError::Unknown)
    }

    /// Returns `previous` if the permissions are unchanged. Cached DNS answers are tied to that
    /// instance, and a new one would invalidate them.
    fn build_authorizer(
        &self,
        grants: &TokenGrants,
        settings: AclSettings,
        previous: Option<Authorizer>,
    ) -> Authorizer {
        let authorizer = grants.build_authorizer(&RuleSettings {
            datacenter: self.datacenter.clone(),
            default: settings.default_policy,
            enable_key_list_policy: settings.enable_key_list_policy,
            missing_rules: self.missing_rules.clone(),
        });
        match previous {
            Some(previous) => authorizer.reuse_previous_if_equal(&previous),
            None => authorizer,
        }
    }
}

impl TokenResolver for CatalogTokenResolver {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        match self.token_secret_for_principal(principal) {
            // The DNS token is not measured, because that would slow down every query.
            Some(secret) if *principal == Principal::Dns => self.resolve_secret(&secret, None),
            Some(secret) => self.resolve_secret_and_record_metrics(&secret),
            None if *principal == Principal::Dns && self.is_acl_enabled() => Ok(READS_ALL.clone()),
            None => Ok(Authorizer::allow_all()),
        }
    }

    fn is_acl_enabled(&self) -> bool {
        self.agent_tokens.settings().enabled
    }

    fn default_policy(&self) -> DefaultPolicy {
        self.agent_tokens.settings().default_policy
    }

    fn depends_on_server_acls(&self) -> bool {
        self.agent_tokens.settings().depends_on_servers
    }

    fn needs_server_lookup(&self) -> bool {
        self.catalog_cache.is_some() && self.is_acl_enabled()
    }

    fn fetch_token(&self, principal: &Principal) -> Option<TokenLookupFuture> {
        let cache = self.catalog_cache.as_ref()?;
        let secret = self.token_secret_for_principal(principal)?;
        let key = ExcerptKey::Token(SecretHash::from_secret(secret.as_str()));
        if cache.is_cached(&key) || self.is_recovery_token(&secret) {
            return None;
        }
        let cache = cache.clone();
        Some(Box::pin(async move {
            match cache.subscribe(&key).await {
                Ok(SubscribeOutcome::Absent) => Err(TokenError::Unknown),
                // The lookup was rejected because too many are in progress. Deny the request: the
                // servers are not down, so `down_policy` must not grant access.
                Err(RemoteQueryError::Overloaded) => Err(TokenError::Denied),
                // If the servers are unreachable, `authorizer` applies `down_policy` later.
                Ok(SubscribeOutcome::Cached | SubscribeOutcome::TooLarge)
                | Err(RemoteQueryError::Unreachable(_)) => Ok(()),
            }
        }))
    }

    fn watch_token(&self, principal: &Principal) -> Option<TokenChangeFuture> {
        watch::watch_token(self, principal, self, None)
    }

    fn watch_agent_tokens(&self) -> Option<TokenChangeFuture> {
        Some(Box::pin(self.agent_tokens.watch()))
    }

    fn token_secret_for_principal(&self, principal: &Principal) -> Option<TokenSecret> {
        let settings = self.agent_tokens.settings();
        if !settings.enabled {
            return None;
        }
        let agent_tokens = self.agent_tokens.load();
        let secret = match principal {
            Principal::Agent => return None,
            Principal::Dns if settings.dns_reads_all => return None,
            Principal::Token(secret) => Some(secret),
            Principal::Anonymous => agent_tokens.default.as_ref(),
            Principal::Dns => agent_tokens.dns.as_ref().or(agent_tokens.default.as_ref()),
        };
        Some(secret.cloned().unwrap_or_else(|| TokenSecret::new(ANONYMOUS_SECRET)))
    }

    fn file_services_secret(&self) -> Option<TokenSecret> {
        self.agent_tokens.load().file_services.clone()
    }

    fn token_accessor(&self, principal: &Principal) -> Option<UuidText> {
        let secret = self.token_secret_for_principal(principal)?;
        self.reader.load().accessor_for_secret(SecretHash::from_secret(secret.as_str()))
    }

    fn set_agent_token(
        &self,
        token: AgentTokenKind,
        secret: Option<TokenSecret>,
    ) -> Result<(), String> {
        self.agent_tokens.set_token(token, secret)
    }

    fn bootstrap_reset_revision(&self) -> Option<Revision> {
        let path = self.data_dir.as_ref()?.join("acl-bootstrap-reset");
        let text = fs_err::read_to_string(path).ok()?;
        text.trim().parse().ok().map(Revision)
    }
}

/// The authorizer for DNS when `dns_reads_all` is set. It can read all services, nodes and prepared
/// queries.
static READS_ALL: LazyLock<Authorizer> = LazyLock::new(|| {
    let kinds = [NamedResource::Service, NamedResource::Node, NamedResource::Query];
    let none = RuleSet::new(DefaultPolicy::Deny);
    Authorizer::from_rules(
        kinds
            .into_iter()
            .fold(none, |rules, kind| rules.with_prefix_rule(kind, "", AccessLevel::Read)),
    )
});
