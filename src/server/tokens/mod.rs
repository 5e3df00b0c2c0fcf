//! Principal × catalog → Authorizer.
//!
//! What a token may do is worked out once, and again when any token, policy or role has changed. An agent that is no
//! server asks one about each secret that it is shown for the first time, and follows what the token grants from then on:
//! a change counts at once, and what is known goes on while no server can be asked.

mod file;

mod store;

mod secondary;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{LazyLock, Mutex};

use lictor_base::model::limits::TOKENS_CACHED_MAX;
use lictor_base::model::lock::lock;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::time::Now;
use lictor_cluster::remote::{CatalogCache, RemoteQueryError, SubscribeOutcome};
use lictor_config::{AclConfig, Config, DownPolicy};
use lictor_state::acl::stored::{ANONYMOUS_SECRET, SecretHash};
use lictor_state::acl::{
    AccessLevel, AgentTokenKind, Authorizer, DefaultPolicy, NamedResource, RuleSet, RuleSettings,
    TokenError, TokenLookupFuture, TokenResolver,
};
use lictor_state::catalog::{ExcerptKey, View};
use lictor_state::publish::ViewReader;

use crate::server::catalog_access::CatalogAccess;
use crate::server::clock;
pub(in crate::server) use crate::server::tokens::secondary::SecondaryTokenResolver;
pub(in crate::server) use crate::server::tokens::store::AgentTokenStore;

/// The tokens that the catalog has, and those of this agent.
pub(in crate::server) struct CatalogTokenResolver {
    reader: ViewReader,
    /// At an agent that is no server: what it holds of the catalog.
    catalog_cache: Option<CatalogCache>,
    config: AclConfig,
    rules: RuleSettings,
    agent_tokens: AgentTokenStore,
    data_dir: Option<PathBuf>,
    /// What the recovery token may do.
    recovery: Authorizer,
    /// By secret: what was worked out.
    authorizers: Mutex<HashMap<Box<str>, CachedAuthorizer>>,
}

/// What a token may do, as of some state of the catalog.
#[derive(Clone)]
struct CachedAuthorizer {
    /// The last change of any token, policy or role that was looked at.
    revision: Revision,
    expires: Option<Now>,
    /// Nothing where nobody has the secret.
    authorizer: Option<Authorizer>,
}

impl CatalogTokenResolver {
    pub(in crate::server) fn new(
        config: &Config,
        node: &NodeName,
        reader: ViewReader,
        cache: Option<CatalogCache>,
        catalog: &CatalogAccess,
    ) -> Self {
        let rules = RuleSettings {
            datacenter: config.datacenter.clone(),
            default: config.acl.default_policy,
            enable_key_list_policy: config.acl.enable_key_list_policy,
            missing_rules: config
                .settings
                .log_missing_rules
                .then(|| catalog.diagnostics.local_missing.clone()),
        };
        let recovery = RuleSet::new(DefaultPolicy::Deny)
            .with_exact_rule(NamedResource::Agent, node.folded(), AccessLevel::Write)
            .with_prefix_rule(NamedResource::Node, "", AccessLevel::Read);
        Self {
            reader,
            catalog_cache: cache,
            config: config.acl.clone(),
            rules,
            agent_tokens: catalog.tokens.clone(),
            data_dir: config.data_dir.clone(),
            recovery: Authorizer::from_rules(recovery),
            authorizers: Mutex::default(),
        }
    }

    /// The same, but while nobody says what a token may do, it may do nothing, whatever `down_policy` is.
    pub(in crate::server) fn without_down_policy_allow(mut self) -> Self {
        if self.config.down_policy == DownPolicy::Allow {
            self.config.down_policy = DownPolicy::ExtendCache;
        }
        self
    }

    /// Whether a token with this secret is known, whatever it grants.
    fn has_token(&self, secret: SecretHash) -> bool {
        let view = self.reader.load();
        // Every catalog has the token of those who show none, also one that nobody told of it.
        view.covers_token(secret) && view.grants_for_secret(secret).is_some()
    }

    fn is_recovery_token(&self, secret: &TokenSecret) -> bool {
        // By their hashes, so that the time tells nothing about the secret.
        let hash = |secret: &TokenSecret| SecretHash::from_secret(secret.as_str());
        self.agent_tokens
            .load()
            .agent_recovery
            .as_ref()
            .is_some_and(|agent_tokens| hash(agent_tokens) == hash(secret))
    }

    /// What a token may do that no server says anything about; nothing where what is known counts.
    fn apply_down_policy(
        &self,
        view: &View,
        secret: SecretHash,
    ) -> Option<Result<Authorizer, TokenError>> {
        let cache = self.catalog_cache.as_ref()?;
        let is_known = view.covers_token(secret);
        match self.config.down_policy {
            DownPolicy::Allow if !is_known => Some(Ok(Authorizer::allow_all())),
            DownPolicy::Deny if self.config.token_ttl < cache.age() => {
                Some(Err(TokenError::Denied))
            }
            _ => (!is_known).then_some(Err(TokenError::Denied)),
        }
    }

    fn resolve_secret(&self, secret: &TokenSecret) -> Result<Authorizer, TokenError> {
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
        let (now, revision) = (clock::now(), view.tables().acl);
        let before = lock(&self.authorizers).get(secret.as_str()).cloned();
        if let Some(cached) = &before
            && cached.revision == revision
            && cached.expires.is_none_or(|expires| now < expires)
        {
            return cached.authorizer.clone().ok_or(TokenError::Unknown);
        }
        let grants = view.grants_for_secret(SecretHash::from_secret(secret.as_str()));
        let grants = grants.filter(|grants| !grants.is_expired(now));
        let expires = grants.as_ref().and_then(|grants| grants.expires);
        let authorizer = grants.map(|grants| grants.authorizer(&self.rules));
        // Answers that were made under it stay right where nothing changed for this token.
        let authorizer = match (authorizer, before.and_then(|before| before.authorizer)) {
            (Some(authorizer), Some(before)) => Some(authorizer.reuse_if_equal(&before)),
            (authorizer, _) => authorizer,
        };
        let mut cached = lock(&self.authorizers);
        if TOKENS_CACHED_MAX <= cached.len() {
            cached.clear();
        }
        let entry = CachedAuthorizer { revision, expires, authorizer: authorizer.clone() };
        cached.insert(Box::from(secret.as_str()), entry);
        authorizer.ok_or(TokenError::Unknown)
    }
}

impl TokenResolver for CatalogTokenResolver {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        match self.secret_for(principal) {
            Some(secret) => self.resolve_secret(&secret),
            None if *principal == Principal::Dns => Ok(READS_ALL.clone()),
            None => Ok(Authorizer::allow_all()),
        }
    }

    fn needs_server_lookup(&self) -> bool {
        self.catalog_cache.is_some()
    }

    fn fetch_token(&self, principal: &Principal) -> Option<TokenLookupFuture> {
        let cache = self.catalog_cache.as_ref()?;
        let secret = self.secret_for(principal)?;
        let key = ExcerptKey::Token(SecretHash::from_secret(secret.as_str()));
        if cache.is_cached(&key) || self.is_recovery_token(&secret) {
            return None;
        }
        let cache = cache.clone();
        Some(Box::pin(async move {
            match cache.subscribe(&key).await {
                Ok(SubscribeOutcome::Absent) => Err(TokenError::Unknown),
                // So many ask at one time that it is no sign of an outage.
                Err(RemoteQueryError::Overloaded) => Err(TokenError::Denied),
                // While no server answers, the operator's policy decides.
                Ok(SubscribeOutcome::Cached | SubscribeOutcome::TooLarge)
                | Err(RemoteQueryError::Unreachable(_)) => Ok(()),
            }
        }))
    }

    fn secret_for(&self, principal: &Principal) -> Option<TokenSecret> {
        let agent_tokens = self.agent_tokens.load();
        let secret = match principal {
            Principal::Agent | Principal::Services => return None,
            Principal::Dns if self.config.dns_reads_all => return None,
            Principal::Token(secret) => Some(secret),
            Principal::Anonymous => agent_tokens.default.as_ref(),
            Principal::Dns => agent_tokens.dns.as_ref().or(agent_tokens.default.as_ref()),
        };
        Some(secret.cloned().unwrap_or_else(|| TokenSecret::new(ANONYMOUS_SECRET)))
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

/// What DNS may see that shows everything.
static READS_ALL: LazyLock<Authorizer> = LazyLock::new(|| {
    let kinds = [NamedResource::Service, NamedResource::Node, NamedResource::Query];
    let none = RuleSet::new(DefaultPolicy::Deny);
    Authorizer::from_rules(
        kinds
            .into_iter()
            .fold(none, |rules, kind| rules.with_prefix_rule(kind, "", AccessLevel::Read)),
    )
});
