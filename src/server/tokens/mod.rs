//! Principal × catalog → Authorizer.
//!
//! What a token may do is worked out once, and again when any token, policy or role has changed. An agent that is no
//! server asks one about each secret that it is shown for the first time, and follows what the token grants from then on:
//! a change counts at once, and what is known goes on while no server can be asked.

mod file;

mod own;

mod two_datacenters;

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
pub(in crate::server) use crate::server::tokens::own::OwnTokens;
pub(in crate::server) use crate::server::tokens::two_datacenters::TwoDatacenters;

/// The tokens that the catalog has, and those of this agent.
pub(in crate::server) struct KnownTokens {
    reader: ViewReader,
    /// At an agent that is no server: what it holds of the catalog.
    held: Option<CatalogCache>,
    config: AclConfig,
    rules: RuleSettings,
    own: OwnTokens,
    data_dir: Option<PathBuf>,
    /// What the recovery token may do.
    recovery: Authorizer,
    /// By secret: what was worked out.
    known: Mutex<HashMap<Box<str>, KnownToken>>,
}

/// What a token may do, as of some state of the catalog.
#[derive(Clone)]
struct KnownToken {
    /// The last change of any token, policy or role that was looked at.
    revision: Revision,
    expires: Option<Now>,
    /// Nothing where nobody has the secret.
    found: Option<Authorizer>,
}

impl KnownTokens {
    pub(in crate::server) fn new(
        config: &Config,
        node: &NodeName,
        reader: ViewReader,
        held: Option<CatalogCache>,
        catalog: &CatalogAccess,
    ) -> Self {
        let rules = RuleSettings {
            datacenter: config.datacenter.clone(),
            default: config.acl.default_policy,
            enable_key_list_policy: config.acl.enable_key_list_policy,
            missing_rules: config
                .settings
                .log_missing_rules
                .then(|| catalog.recall.missing.clone()),
        };
        let recovery = RuleSet::new(DefaultPolicy::Deny)
            .with_exact_rule(NamedResource::Agent, node.folded(), AccessLevel::Write)
            .with_prefix_rule(NamedResource::Node, "", AccessLevel::Read);
        Self {
            reader,
            held,
            config: config.acl.clone(),
            rules,
            own: catalog.tokens.clone(),
            data_dir: config.data_dir.clone(),
            recovery: Authorizer::from_rules(recovery),
            known: Mutex::default(),
        }
    }

    /// The same, but while nobody says what a token may do, it may do nothing, whatever `down_policy` is.
    pub(in crate::server) fn allowing_no_strangers(mut self) -> Self {
        if self.config.down_policy == DownPolicy::Allow {
            self.config.down_policy = DownPolicy::ExtendCache;
        }
        self
    }

    /// Whether a token with this secret is known, whatever it grants.
    fn grants(&self, secret: SecretHash) -> bool {
        let view = self.reader.load();
        // Every catalog has the token of those who show none, also one that nobody told of it.
        view.covers_token(secret) && view.grants_for_secret(secret).is_some()
    }

    fn is_recovery(&self, secret: &TokenSecret) -> bool {
        // By their hashes, so that the time tells nothing about the secret.
        let hash = |secret: &TokenSecret| SecretHash::from_secret(secret.as_str());
        self.own.load().agent_recovery.as_ref().is_some_and(|own| hash(own) == hash(secret))
    }

    /// What a token may do that no server says anything about; nothing where what is known counts.
    fn while_down(
        &self,
        view: &View,
        secret: SecretHash,
    ) -> Option<Result<Authorizer, TokenError>> {
        let held = self.held.as_ref()?;
        let is_known = view.covers_token(secret);
        match self.config.down_policy {
            DownPolicy::Allow if !is_known => Some(Ok(Authorizer::allow_all())),
            DownPolicy::Deny if self.config.token_ttl < held.age() => Some(Err(TokenError::Denied)),
            _ => (!is_known).then_some(Err(TokenError::Denied)),
        }
    }

    fn judge(&self, secret: &TokenSecret) -> Result<Authorizer, TokenError> {
        if self.is_recovery(secret) {
            return Ok(self.recovery.clone());
        }
        let view = self.reader.load();
        if self.held.is_some()
            && let Some(judged) = self.while_down(&view, SecretHash::from_secret(secret.as_str()))
        {
            return judged;
        }
        let (now, revision) = (clock::now(), view.tables().acl);
        let before = lock(&self.known).get(secret.as_str()).cloned();
        if let Some(known) = &before
            && known.revision == revision
            && known.expires.is_none_or(|expires| now < expires)
        {
            return known.found.clone().ok_or(TokenError::Unknown);
        }
        let grants = view.grants_for_secret(SecretHash::from_secret(secret.as_str()));
        let grants = grants.filter(|grants| !grants.is_expired(now));
        let expires = grants.as_ref().and_then(|grants| grants.expires);
        let found = grants.map(|grants| grants.authorizer(&self.rules));
        // Answers that were made under it stay right where nothing changed for this token.
        let found = match (found, before.and_then(|before| before.found)) {
            (Some(found), Some(before)) => Some(found.reuse_if_equal(&before)),
            (found, _) => found,
        };
        let mut known = lock(&self.known);
        if TOKENS_CACHED_MAX <= known.len() {
            known.clear();
        }
        let entry = KnownToken { revision, expires, found: found.clone() };
        known.insert(Box::from(secret.as_str()), entry);
        found.ok_or(TokenError::Unknown)
    }
}

impl TokenResolver for KnownTokens {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        match self.secret_for(principal) {
            Some(secret) => self.judge(&secret),
            None if *principal == Principal::Dns => Ok(READS_ALL.clone()),
            None => Ok(Authorizer::allow_all()),
        }
    }

    fn needs_server_lookup(&self) -> bool {
        self.held.is_some()
    }

    fn fetch_token(&self, principal: &Principal) -> Option<TokenLookupFuture> {
        let held = self.held.as_ref()?;
        let secret = self.secret_for(principal)?;
        let key = ExcerptKey::Token(SecretHash::from_secret(secret.as_str()));
        if held.is_cached(&key) || self.is_recovery(&secret) {
            return None;
        }
        let held = held.clone();
        Some(Box::pin(async move {
            match held.subscribe(&key).await {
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
        let own = self.own.load();
        let secret = match principal {
            Principal::Agent | Principal::Services => return None,
            Principal::Dns if self.config.dns_reads_all => return None,
            Principal::Token(secret) => Some(secret),
            Principal::Anonymous => own.default.as_ref(),
            Principal::Dns => own.dns.as_ref().or(own.default.as_ref()),
        };
        Some(secret.cloned().unwrap_or_else(|| TokenSecret::new(ANONYMOUS_SECRET)))
    }

    fn set_agent_token(
        &self,
        token: AgentTokenKind,
        secret: Option<TokenSecret>,
    ) -> Result<(), String> {
        self.own.replace(token, secret)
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
