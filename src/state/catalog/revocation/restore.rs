//! Decides which tokens a restore omits from a backup, and which it retains from the live catalog.
//!
//! The server that receives the backup edits it before it is replicated, so the edits need no
//! support from the other servers. Applying the restore then only merges the records.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;

use crate::acl::TokenGrants;
use crate::acl::stored::{AclPolicy, AclRole, AclToken, SecretHash};
use crate::catalog::revocation::{RemovalCause, TokenRemoval};
use crate::catalog::state::Catalog;

/// The facts about a restore that decide which tokens exist after it.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenRestoreOptions {
    /// The secret of the token that requests the restore.
    pub caller: Option<SecretHash>,
    /// Whether the live cluster has written the backup.
    pub is_own_backup: bool,
    /// Whether the operator wants the deleted tokens back.
    pub revives_tokens: bool,
}

impl Catalog {
    /// Edits the tokens of this backup before it replaces `live`. Returns its tokens that were
    /// deleted in `live`, which are omitted unless they are to be revived. `new_id` supplies the
    /// IDs for copies of policies.
    pub fn prepare_tokens_for_restore(
        &mut self,
        live: &Self,
        options: TokenRestoreOptions,
        new_id: &dyn Fn() -> UuidText,
    ) -> Vec<Arc<AclToken>> {
        let deleted = self.find_deleted_tokens(live, options.is_own_backup);
        if !options.revives_tokens {
            let removal =
                TokenRemoval { revision: live.tables.applied, cause: RemovalCause::Deletion };
            for token in &deleted {
                self.remove_acl_token(&token.accessor);
                self.revocations.put(SecretHash::from_secret(token.secret.as_str()), removal);
            }
        }
        for (secret, accessor) in &live.acl.secrets {
            let Some(token) = live.acl.tokens.get(accessor) else { continue };
            // The leader does not create an initial management token again, so it must survive the
            // restore of a backup that knows nothing about it.
            let is_initial = live.has_initial_secret(*secret);
            let is_caller = options.caller == Some(*secret) && !token.is_anonymous();
            if is_caller || (is_initial && !self.is_initial_secret_used(*secret)) {
                self.retain_rights(live, token, new_id);
            }
        }
        if !options.is_own_backup {
            // Another cluster's initial management token must not survive the next restore, which
            // may undo this one. Applying the restore adds the secrets of `live` again.
            for secret in self.acl.secrets.keys() {
                self.revocations.initial_secrets.remove(secret);
            }
        }
        deleted
    }

    /// Continues the records of `live` in this catalog, which has just replaced it.
    pub(in crate::catalog) fn merge_revocation_records(
        &mut self,
        live: &Self,
        revision: Revision,
        revives_tokens: bool,
    ) {
        for (secret, removal) in &live.revocations.removals {
            let Some(accessor) = self.acl.secrets.get(secret).cloned() else {
                self.revocations.put(*secret, *removal);
                continue;
            };
            // The token was deleted while the backup was being replicated. A machine needs its
            // agent token, and is removed only together with it.
            if removal.cause == RemovalCause::Deletion
                && !revives_tokens
                && self.pki.machine_by_accessor(&accessor).is_none()
            {
                self.remove_acl_token(&accessor);
                self.revocations.put(*secret, *removal);
            }
        }
        for secret in live.acl.secrets.keys() {
            if self.acl.secrets.contains_key(secret) {
                self.revocations.forget(*secret);
            } else {
                self.revocations
                    .put(*secret, TokenRemoval { revision, cause: RemovalCause::Restore });
            }
        }
        self.revocations.initial_secrets.extend(live.revocations.initial_secrets.iter().copied());
        self.revocations.trim();
    }

    fn find_deleted_tokens(&self, live: &Self, is_own_backup: bool) -> Vec<Arc<AclToken>> {
        // A cluster whose disks were rolled back has never had the newest tokens of its own backup.
        let was_live = is_own_backup && self.tables.applied <= live.tables.applied;
        let is_deleted = |secret: SecretHash| match live.revocations.cause(secret) {
            Some(cause) => cause == RemovalCause::Deletion,
            None => was_live && live.acl_token_by_secret(secret).is_none(),
        };
        let deleted = self.acl.secrets.iter().filter(|(secret, _)| is_deleted(**secret));
        // An expired token grants nothing, and a restore never undoes a machine's removal.
        deleted
            .filter_map(|(_, accessor)| self.acl.tokens.get(accessor).cloned())
            .filter(|token| !token.is_expired(live.tables.clock))
            .filter(|token| self.pki.machine_by_accessor(&token.accessor).is_none())
            .collect()
    }

    /// Gives the secret of `token` the rights that it has in `live`, without changing the rights of
    /// any other token.
    fn retain_rights(&mut self, live: &Self, token: &AclToken, new_id: &dyn Fn() -> UuidText) {
        let secret = SecretHash::from_secret(token.secret.as_str());
        if let Some(restored) = self.acl_token_by_secret(secret) {
            if has_same_rights(&self.grants_for_token(&restored), &live.grants_for_token(token)) {
                return;
            }
            self.remove_acl_token(&restored.accessor);
        }
        let mut token = token.clone();
        for role in std::mem::take(&mut token.roles).iter().filter_map(|id| live.acl_role(id)) {
            if self.has_same_role(live, role) {
                token.roles.push(role.id.clone());
                continue;
            }
            let identities = role.identities.clone();
            token.policies.extend(role.policies.iter().cloned());
            token.identities.services.extend(identities.services);
            token.identities.nodes.extend(identities.nodes);
            token.identities.templated.extend(identities.templated);
        }
        let mut seen = BTreeSet::new();
        token.policies.retain(|id| seen.insert(id.clone()));
        let policies = token.policies.iter().filter_map(|id| live.acl_policy(id));
        token.policies = policies.map(|policy| self.retain_policy(&policy, new_id)).collect();
        token.method.take_if(|name| self.auth_method(name).is_none());
        self.put_acl_token(&Arc::new(token));
        self.revocations.forget(secret);
    }

    /// Returns the ID of a policy with the rules of `policy`, and adds one if necessary.
    fn retain_policy(&mut self, policy: &AclPolicy, new_id: &dyn Fn() -> UuidText) -> UuidText {
        if self.has_same_policy(policy) {
            return policy.id.clone();
        }
        let mut copy = policy.clone();
        if self.acl_policy(&copy.id).is_some() || self.acl_policy_by_name(&copy.name).is_some() {
            copy.id = new_id();
            copy.name = format!("retained-{}", copy.id);
            copy.description = format!("The policy {:?} before a restore", policy.name);
        }
        let id = copy.id.clone();
        self.put_acl_policy(&Arc::new(copy));
        id
    }

    fn has_same_role(&self, live: &Self, role: &AclRole) -> bool {
        let mut policies = role.policies.iter().filter_map(|id| live.acl_policy(id));
        self.acl_role(&role.id).is_some_and(|restored| {
            restored.policies == role.policies && restored.identities == role.identities
        }) && policies.all(|policy| self.has_same_policy(&policy))
    }

    fn has_same_policy(&self, policy: &AclPolicy) -> bool {
        self.acl_policy(&policy.id).is_some_and(|restored| has_same_rules(&restored, policy))
    }
}

fn has_same_rights(one: &TokenGrants, other: &TokenGrants) -> bool {
    // Consul's management tokens also have the legacy type, and lictor's only the policy.
    let are_unrestricted = one.is_unrestricted() && other.is_unrestricted();
    let are_rules_equal = one.is_management == other.is_management
        && one.rules == other.rules
        && one.policies.len() == other.policies.len()
        && one.policies.iter().zip(&other.policies).all(|(one, other)| has_same_rules(one, other));
    one.expires == other.expires && (are_unrestricted || are_rules_equal)
}

fn has_same_rules(one: &AclPolicy, other: &AclPolicy) -> bool {
    one.rules == other.rules && one.datacenters == other.datacenters
}
