//! Stores ACL tokens, policies, roles and auth methods, and resolves a token's grants.
//!
//! Invariants
//! - Tokens and roles only link to policies and roles that exist.
//! - The global management policy and the anonymous token always exist, even if they are not
//!   stored.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use imbl::OrdMap;
use lictor_base::model::check::redacted_first_line;
use lictor_base::model::number::Revision;
use lictor_base::model::report::recent_changes::Attribution;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use lictor_base::util::redact::HIDDEN;
use regex::{Captures, Regex};

use crate::acl::TokenGrants;
use crate::acl::auth_method::{AuthMethod, BindingRule};
use crate::acl::stored::{AclIdentities, AclPolicy, AclRole, AclToken, SecretHash};
use crate::catalog::multi_map::MultiMap;
use crate::catalog::state::Catalog;

#[derive(Clone, Debug, Default)]
pub(in crate::catalog) struct AclTables {
    /// Tokens by accessor ID.
    pub(in crate::catalog) tokens: OrdMap<UuidText, Arc<AclToken>>,
    /// Maps the hash of a token's secret to its accessor ID.
    pub(in crate::catalog) secrets: OrdMap<SecretHash, UuidText>,
    /// Maps each group to the accessor IDs of its tokens.
    token_groups: MultiMap<TokenGroup, UuidText>,
    pub(in crate::catalog) policies: OrdMap<UuidText, Arc<AclPolicy>>,
    /// Maps case-folded policy names to IDs.
    pub(in crate::catalog) policy_names: OrdMap<String, UuidText>,
    pub(in crate::catalog) roles: OrdMap<UuidText, Arc<AclRole>>,
    /// Maps case-folded role names to IDs.
    pub(in crate::catalog) role_names: OrdMap<String, UuidText>,
    /// Maps the ID of each policy to the IDs of the roles that link to it.
    pub(in crate::catalog) roles_by_policy: MultiMap<UuidText, UuidText>,
    /// Auth methods by case-folded name.
    pub(in crate::catalog) methods: OrdMap<String, Arc<AuthMethod>>,
    pub(in crate::catalog) bindings: OrdMap<UuidText, Arc<BindingRule>>,
    /// A client agent's cache of token permissions fetched from the servers, by hash of the token's
    /// secret. Empty on servers.
    pub(in crate::catalog) cached_grants: OrdMap<SecretHash, Arc<TokenGrants>>,
}

/// A property by which tokens are indexed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TokenGroup {
    /// This variant comes first, so that the index begins with the token that expires next.
    ExpiringAt(Now),
    /// The tokens that link to this policy themselves, and not through a role.
    Policy(UuidText),
    Role(UuidText),
    /// The tokens from logins with the auth method that has this lowercase name.
    Method(Box<str>),
}

impl TokenGroup {
    fn list(token: &AclToken) -> impl Iterator<Item = Self> {
        let policies = token.policies.iter().cloned().map(Self::Policy);
        let roles = token.roles.iter().cloned().map(Self::Role);
        let method = token.method.as_ref().map(|name| Self::Method(name.to_lowercase().into()));
        policies.chain(roles).chain(method).chain(token.expires.map(Self::ExpiringAt))
    }
}

impl AclTables {
    /// Estimates the serialized size of all ACL rows without encoding them.
    pub(in crate::catalog) fn estimated_bytes(&self) -> usize {
        let rows = self.tokens.len() + self.policies.len() + self.roles.len();
        let rows = rows + self.methods.len() + self.bindings.len();
        let rules = |policy: &Arc<AclPolicy>| policy.text.len() + RULE_BYTES * policy.rules.len();
        let descriptions =
            self.tokens.values().map(|token| token.name.len() + token.description.len());
        let configs = self.methods.values().map(|method| method.config.len());
        ROW_BYTES * rows
            + self.policies.values().map(rules).chain(configs).chain(descriptions).sum::<usize>()
    }
}

impl Catalog {
    /// Returns all tokens in creation order.
    #[must_use]
    pub fn acl_tokens(&self) -> Vec<Arc<AclToken>> {
        let anonymous = AclToken::anonymous();
        let is_stored = self.acl.tokens.contains_key(&anonymous.accessor);
        let built_in = (!is_stored).then_some(anonymous);
        let mut tokens: Vec<_> =
            built_in.into_iter().chain(self.acl.tokens.values().cloned()).collect();
        tokens.sort_by_cached_key(|token| token.create_revision);
        tokens
    }

    /// Returns the tokens of a group, ordered by accessor ID.
    pub fn acl_tokens_in(&self, group: TokenGroup) -> impl Iterator<Item = &Arc<AclToken>> {
        self.acl.token_groups.get(group).filter_map(|accessor| self.acl.tokens.get(accessor))
    }

    /// Returns the accessor IDs of the expired tokens.
    pub fn expired_acl_tokens(&self, now: Now) -> impl Iterator<Item = &UuidText> {
        let entries = self.acl.token_groups.iter();
        entries.take_while(move |(group, _)| **group <= TokenGroup::ExpiringAt(now)).map(|it| it.1)
    }

    #[must_use]
    pub fn acl_token(&self, accessor: &UuidText) -> Option<Arc<AclToken>> {
        let stored = self.acl.tokens.get(accessor).cloned();
        stored.or_else(|| Some(AclToken::anonymous()).filter(|token| token.accessor == *accessor))
    }

    #[must_use]
    pub fn add_token_description(&self, by: Attribution) -> Attribution {
        let Some(token) = by.accessor.as_ref().and_then(|it| self.acl_token(it)) else { return by };
        Attribution { description: self.redact_token_text(&token, &token.description), ..by }
    }

    /// Returns the first line of the name or description of `token`, without its secret. Also hides
    /// each UUID that is the secret of a stored token, or of a removed one that a restore can revive.
    #[must_use]
    pub fn redact_token_text(&self, token: &AclToken, text: &str) -> String {
        let is_known = |secret: &str| {
            let secret = SecretHash::from_secret(secret);
            self.acl.secrets.contains_key(&secret) || self.revocations.cause(secret).is_some()
        };
        let text = UUID.replace_all(text, |found: &Captures<'_>| {
            let id = &found[0];
            let is_secret = token.secret.as_str().eq_ignore_ascii_case(id)
                || [id, &id.to_lowercase(), &id.to_uppercase()].into_iter().any(is_known);
            if is_secret { HIDDEN } else { id }.to_owned()
        });
        // The secret of a legacy or initial management token need not be a UUID.
        redacted_first_line(&text.replace(token.secret.as_str(), HIDDEN))
    }

    #[must_use]
    pub fn acl_token_by_secret(&self, secret: SecretHash) -> Option<Arc<AclToken>> {
        let stored = self.acl.secrets.get(&secret).and_then(|id| self.acl.tokens.get(id)).cloned();
        let anonymous = || {
            let anonymous = AclToken::anonymous();
            let is_match = SecretHash::from_secret(anonymous.secret.as_str()) == secret;
            is_match.then_some(anonymous)
        };
        stored.or_else(anonymous)
    }

    /// Returns whether a token is global (valid in all datacenters) and came from a restored
    /// snapshot. In a secondary datacenter, Consul had replicated such a token from the primary, so
    /// it is not authoritative.
    #[must_use]
    pub fn is_restored_global_token(&self, token: &AclToken) -> bool {
        !token.is_local && !token.is_anonymous() && token.create_revision < self.tables.restored
    }

    /// Returns a value that differs once a policy or role has changed, or a snapshot was restored.
    /// Comparing two of them visits only the changes.
    #[must_use]
    pub fn policy_and_role_tables(&self) -> impl PartialEq + Send + Sync + use<> {
        (self.tables.restored, self.acl.policies.clone(), self.acl.roles.clone())
    }

    /// Returns the built-in policy, followed by the stored policies ordered by ID.
    #[must_use]
    pub fn acl_policies(&self) -> Vec<Arc<AclPolicy>> {
        let built_in = std::iter::once(AclPolicy::global_management());
        built_in.chain(self.acl.policies.values().cloned()).collect()
    }

    #[must_use]
    pub fn acl_policy(&self, id: &UuidText) -> Option<Arc<AclPolicy>> {
        let stored = self.acl.policies.get(id).cloned();
        stored.or_else(|| Some(AclPolicy::global_management()).filter(|policy| policy.id == *id))
    }

    /// Looks up a policy by name, case-insensitively.
    #[must_use]
    pub fn acl_policy_by_name(&self, name: &str) -> Option<Arc<AclPolicy>> {
        let folded = name.to_lowercase();
        let stored = self.acl.policy_names.get(&folded).and_then(|id| self.acl.policies.get(id));
        let built_in = || Some(AclPolicy::global_management()).filter(|p| p.name == folded);
        stored.cloned().or_else(built_in)
    }

    /// Returns `builtin/global-read-only`, unless a stored policy has its ID or its name. The other
    /// lookups omit it until it is stored, because applying a command must not depend on it.
    #[must_use]
    pub fn unstored_read_only_policy(&self) -> Option<Arc<AclPolicy>> {
        let policy = AclPolicy::global_read_only();
        let is_taken = self.acl.policies.contains_key(&policy.id)
            || self.acl.policy_names.contains_key(&policy.name);
        (!is_taken).then_some(policy)
    }

    /// Returns all roles, ordered by ID.
    pub fn acl_roles(&self) -> impl Iterator<Item = &Arc<AclRole>> {
        self.acl.roles.values()
    }

    #[must_use]
    pub fn acl_role(&self, id: &UuidText) -> Option<&Arc<AclRole>> {
        self.acl.roles.get(id)
    }

    /// Looks up a role by name, case-insensitively.
    #[must_use]
    pub fn acl_role_by_name(&self, name: &str) -> Option<&Arc<AclRole>> {
        self.acl.role_names.get(&name.to_lowercase()).and_then(|id| self.acl.roles.get(id))
    }

    /// Returns all auth methods, ordered by name.
    pub fn auth_methods(&self) -> impl Iterator<Item = &Arc<AuthMethod>> {
        self.acl.methods.values()
    }

    /// Looks up an auth method by name, case-insensitively.
    #[must_use]
    pub fn auth_method(&self, name: &str) -> Option<&Arc<AuthMethod>> {
        self.acl.methods.get(&name.to_lowercase())
    }

    /// Returns all binding rules, ordered by ID.
    pub fn binding_rules(&self) -> impl Iterator<Item = &Arc<BindingRule>> {
        self.acl.bindings.values()
    }

    #[must_use]
    pub fn binding_rule(&self, id: &UuidText) -> Option<&Arc<BindingRule>> {
        self.acl.bindings.get(id)
    }

    /// Returns the grants of the token with this secret, or `None` if there is no such token.
    #[must_use]
    pub fn grants_for_secret(&self, secret: SecretHash) -> Option<Arc<TokenGrants>> {
        let stored = || {
            self.acl_token_by_secret(secret).map(|token| Arc::new(self.grants_for_token(&token)))
        };
        self.acl.cached_grants.get(&secret).cloned().or_else(stored)
    }

    /// Returns the accessor ID of the token with this secret, without collecting its grants.
    #[must_use]
    pub fn accessor_for_secret(&self, secret: SecretHash) -> Option<UuidText> {
        match self.acl.cached_grants.get(&secret) {
            Some(grants) => Some(grants.accessor.clone()),
            None => Some(self.acl_token_by_secret(secret)?.accessor.clone()),
        }
    }

    /// Returns the revision at which a token, or any of its roles or policies, last changed.
    /// Deleting a linked policy or role raises it too, because that modifies the token or role that
    /// had the link.
    #[must_use]
    pub fn token_grants_revision(&self, secret: SecretHash) -> Option<Revision> {
        let token = self.acl_token_by_secret(secret)?;
        let roles = token.roles.iter().filter_map(|id| self.acl.roles.get(id));
        let mut last = token.modify_revision;
        let mut policies = token.policies.clone();
        for role in roles {
            last = last.max(role.modify_revision);
            policies.extend(role.policies.iter().cloned());
        }
        let policies = policies.iter().filter_map(|id| self.acl.policies.get(id));
        Some(policies.map(|policy| policy.modify_revision).fold(last, Revision::max))
    }

    /// Collects a token's grants from its policies, roles, identities and legacy rules.
    #[must_use]
    pub fn grants_for_token(&self, token: &AclToken) -> TokenGrants {
        let roles: Vec<&Arc<AclRole>> =
            token.roles.iter().filter_map(|id| self.acl.roles.get(id)).collect();
        let linked = roles.iter().flat_map(|role| &role.policies).chain(&token.policies);
        let mut ids = BTreeSet::new();
        let linked = linked.filter(|id| ids.insert(*id)).filter_map(|id| self.acl_policy(id));
        let identities = roles.iter().map(|role| &role.identities).chain([&token.identities]);
        let generated: Vec<_> = identities.flat_map(AclIdentities::generate_policies).collect();
        // Generated policies share one ID, so they are compared by content.
        let mut contents = BTreeSet::new();
        let generated =
            generated.iter().filter(|it| contents.insert((&it.name, &it.rules, &it.datacenters)));
        let policies = linked.chain(generated.cloned()).collect();
        let legacy = token.legacy.as_ref();
        TokenGrants {
            accessor: token.accessor.clone(),
            policies,
            rules: legacy.map_or_default(|legacy| legacy.rules.clone()),
            is_management: legacy.is_some_and(|legacy| legacy.is_management),
            expires: token.expires,
        }
    }

    pub(in crate::catalog) fn put_acl_token(&mut self, token: &Arc<AclToken>) {
        self.remove_acl_token(&token.accessor);
        let hash = SecretHash::from_secret(token.secret.as_str());
        self.acl.secrets.insert(hash, token.accessor.clone());
        self.acl.tokens.insert(token.accessor.clone(), Arc::clone(token));
        for group in TokenGroup::list(token) {
            self.acl.token_groups.insert(group, token.accessor.clone());
        }
    }

    pub(in crate::catalog) fn remove_acl_token(&mut self, accessor: &UuidText) {
        if let Some(token) = self.acl.tokens.remove(accessor) {
            self.acl.secrets.remove(&SecretHash::from_secret(token.secret.as_str()));
            for group in TokenGroup::list(&token) {
                self.acl.token_groups.remove(group, accessor.clone());
            }
        }
    }

    pub(in crate::catalog) fn put_acl_policy(&mut self, policy: &Arc<AclPolicy>) {
        self.remove_acl_policy(&policy.id);
        self.acl.policy_names.insert(policy.name.to_lowercase(), policy.id.clone());
        self.acl.policies.insert(policy.id.clone(), Arc::clone(policy));
    }

    pub(in crate::catalog) fn remove_acl_policy(&mut self, id: &UuidText) {
        if let Some(policy) = self.acl.policies.remove(id) {
            self.acl.policy_names.remove(&policy.name.to_lowercase());
        }
    }

    pub(in crate::catalog) fn put_acl_role(&mut self, role: &Arc<AclRole>) {
        self.remove_acl_role(&role.id);
        self.acl.role_names.insert(role.name.to_lowercase(), role.id.clone());
        self.acl.roles.insert(role.id.clone(), Arc::clone(role));
        for policy in &role.policies {
            self.acl.roles_by_policy.insert(policy.clone(), role.id.clone());
        }
    }

    pub(in crate::catalog) fn remove_acl_role(&mut self, id: &UuidText) {
        if let Some(role) = self.acl.roles.remove(id) {
            self.acl.role_names.remove(&role.name.to_lowercase());
            for policy in &role.policies {
                self.acl.roles_by_policy.remove(policy.clone(), id.clone());
            }
        }
    }

    pub(in crate::catalog) fn put_auth_method(&mut self, method: &Arc<AuthMethod>) {
        self.acl.methods.insert(method.lowercase_name(), Arc::clone(method));
    }

    pub(in crate::catalog) fn put_binding_rule(&mut self, rule: &Arc<BindingRule>) {
        self.acl.bindings.insert(rule.id.clone(), Arc::clone(rule));
    }

    pub(in crate::catalog) fn check_acl_link_indexes(&self, violations: &mut Vec<String>) {
        let mut rebuilt = Self::default();
        self.acl.tokens.values().for_each(|token| rebuilt.put_acl_token(token));
        self.acl.roles.values().for_each(|role| rebuilt.put_acl_role(role));
        if rebuilt.acl.token_groups != self.acl.token_groups
            || rebuilt.acl.roles_by_policy != self.acl.roles_by_policy
        {
            violations.push("the indexes of ACL links are out of date".to_owned());
        }
    }

    pub(in crate::catalog) fn check_acl_invariants(&self, violations: &mut Vec<String>) {
        let AclTables {
            tokens,
            secrets,
            policies,
            policy_names,
            roles,
            role_names,
            methods,
            bindings,
            token_groups: _,
            roles_by_policy: _,
            cached_grants: _,
        } = &self.acl;
        let has_policies = |ids: &[UuidText]| ids.iter().all(|id| self.acl_policy(id).is_some());
        for (accessor, token) in tokens {
            let hash = SecretHash::from_secret(token.secret.as_str());
            if token.accessor != *accessor || secrets.get(&hash) != Some(accessor) {
                violations.push(format!("token {accessor} is not indexed by its secret"));
            }
            if !has_policies(&token.policies)
                || !token.roles.iter().all(|id| roles.contains_key(id))
            {
                violations.push(format!("token {accessor} links to a missing policy or role"));
            }
            if token.method.as_ref().is_some_and(|name| self.auth_method(name).is_none()) {
                violations.push(format!("token {accessor} outlives its auth method"));
            }
        }
        for (id, policy) in policies {
            if policy.id != *id || policy_names.get(&policy.name.to_lowercase()) != Some(id) {
                violations.push(format!("policy {id} is not indexed by its name"));
            }
        }
        for (id, role) in roles {
            if role.id != *id || role_names.get(&role.name.to_lowercase()) != Some(id) {
                violations.push(format!("role {id} is not indexed by its name"));
            }
            if !has_policies(&role.policies) {
                violations.push(format!("role {id} links to a missing policy"));
            }
        }
        for (name, method) in methods {
            if method.lowercase_name() != *name {
                violations.push(format!("auth method {name} is stored as {}", method.name));
            }
        }
        for (id, rule) in bindings {
            if rule.id != *id || self.auth_method(&rule.method).is_none() {
                violations.push(format!("binding rule {id} outlives its auth method"));
            }
        }
        let index_sizes = [secrets.len(), policy_names.len(), role_names.len()];
        if index_sizes != [tokens.len(), policies.len(), roles.len()] {
            violations.push("the ACL indexes contain stale entries".to_owned());
        }
    }
}

/// Estimated size of a token, policy, role, auth method or binding rule, excluding its ACL rules.
const ROW_BYTES: usize = 300;

/// Estimated size of one ACL rule.
const RULE_BYTES: usize = 40;

static UUID: LazyLock<Regex> = LazyLock::new(|| {
    #[expect(clippy::expect_used, reason = "the pattern is a constant, and a test compiles it")]
    Regex::new("[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}").expect("it is valid")
});
