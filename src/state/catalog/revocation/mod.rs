//! Remembers which tokens were removed, so that neither a restore nor the leader revives a token
//! that was deleted.
//!
//! Invariants
//! - No token that exists has a record of its removal.
//! - The records contain hashes of secrets, never the secrets.
//!
//! Limits: [`REMOVED_TOKENS_MAX`]. A dropped record errs on the safe side: a token without a record
//! counts as deleted if it is in one of the cluster's own earlier backups. The initial management
//! secrets are never dropped, because an operator adds each of them to a server's configuration.

mod restore;

use imbl::{OrdMap, OrdSet};
use lictor_base::model::limits::REMOVED_TOKENS_MAX;
use lictor_base::model::number::Revision;
use serde::{Deserialize, Serialize};

pub use self::restore::TokenRestoreOptions;
use crate::acl::stored::SecretHash;
use crate::catalog::state::Catalog;

#[derive(Clone, Debug, Default)]
pub(in crate::catalog) struct RevocationRecords {
    pub(in crate::catalog) removals: OrdMap<SecretHash, TokenRemoval>,
    /// Index of `removals`, oldest first.
    removals_by_age: OrdSet<(Revision, SecretHash)>,
    /// The secrets from `acl.tokens.initial_management` that have had a token in this cluster.
    pub(in crate::catalog) initial_secrets: OrdSet<SecretHash>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) struct TokenRemoval {
    pub(in crate::catalog) revision: Revision,
    pub(in crate::catalog) cause: RemovalCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::catalog) enum RemovalCause {
    /// A command deleted the token, its auth method or its machine.
    Deletion,
    /// A restored backup lacked the token.
    Restore,
}

impl RevocationRecords {
    pub(in crate::catalog) fn row_count(&self) -> usize {
        self.removals.len() + self.initial_secrets.len()
    }

    pub(in crate::catalog) fn put(&mut self, secret: SecretHash, removal: TokenRemoval) {
        self.forget(secret);
        self.removals.insert(secret, removal);
        self.removals_by_age.insert((removal.revision, secret));
    }

    /// Returns whether the secret had a record.
    pub(in crate::catalog) fn forget(&mut self, secret: SecretHash) -> bool {
        let Some(removal) = self.removals.remove(&secret) else { return false };
        self.removals_by_age.remove(&(removal.revision, secret));
        true
    }

    /// Drops the oldest records beyond the limit, and returns their secrets.
    pub(in crate::catalog) fn trim(&mut self) -> Vec<SecretHash> {
        let excess = self.removals.len().saturating_sub(REMOVED_TOKENS_MAX);
        let oldest = self.removals_by_age.iter().take(excess);
        let dropped: Vec<SecretHash> = oldest.map(|(_, secret)| *secret).collect();
        for secret in &dropped {
            self.forget(*secret);
        }
        dropped
    }

    pub(in crate::catalog) fn cause(&self, secret: SecretHash) -> Option<RemovalCause> {
        self.removals.get(&secret).map(|removal| removal.cause)
    }
}

impl Catalog {
    /// Returns whether the cluster remembers the deletion of the token with this secret.
    #[must_use]
    pub fn is_token_deleted(&self, secret: SecretHash) -> bool {
        self.revocations.cause(secret) == Some(RemovalCause::Deletion)
    }

    /// Returns whether the cluster has recorded this initial management secret as created.
    #[must_use]
    pub fn has_initial_secret(&self, secret: SecretHash) -> bool {
        self.revocations.initial_secrets.contains(&secret)
    }

    /// Returns whether the leader must not create a token for this initial management secret,
    /// because the token exists or has existed.
    #[must_use]
    pub fn is_initial_secret_used(&self, secret: SecretHash) -> bool {
        self.has_initial_secret(secret)
            || self.is_token_deleted(secret)
            || self.acl_token_by_secret(secret).is_some()
    }

    /// Deletes all records, for a restore in a cluster that has a server which cannot store them.
    pub fn clear_revocation_records(&mut self) {
        self.revocations = RevocationRecords::default();
    }

    pub(in crate::catalog) fn check_revocation_invariants(&self, violations: &mut Vec<String>) {
        for (secret, accessor) in &self.acl.secrets {
            if self.revocations.cause(*secret).is_some() {
                violations.push(format!("token {accessor} exists, but is recorded as removed"));
            }
        }
    }
}

#[cfg(test)]
mod tests;
