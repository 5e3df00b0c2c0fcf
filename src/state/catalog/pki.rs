//! Stores the cluster CA, the join tokens, the enrolled machines and the revoked keys, and decides
//! whether a machine may enrol.
//!
//! Invariants
//! - No two machines share a name, a key or an agent token, and no machine has a revoked key.
//! - No join token is used more often than it allows.

use std::sync::Arc;

use imbl::OrdMap;
use lictor_base::model::cluster::enrolment::{
    Authority, Digest, EnrolmentError, JoinToken, Machine,
};
use lictor_base::model::limits::{CERTIFICATE_TTL_MAX, JOIN_TOKEN_RETENTION};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;

use crate::acl::stored::SecretHash;
use crate::catalog::command::Enrolment;
use crate::catalog::diff::diff_maps;
use crate::catalog::multi_map::MultiMap;
use crate::catalog::state::Catalog;

/// The catalog's tables for the cluster CA and enrolment. Empty on client agents.
#[derive(Clone, Debug, Default)]
pub struct Pki {
    pub(in crate::catalog) authority: Option<Arc<Authority>>,
    /// Join tokens by the hash of their secret.
    pub(in crate::catalog) join_tokens: OrdMap<Digest, Arc<JoinToken>>,
    join_tokens_by_expiry: MultiMap<Now, Digest>,
    pub(in crate::catalog) machines: OrdMap<NodeName, Arc<Machine>>,
    /// Index of machines by key.
    machine_keys: OrdMap<Digest, NodeName>,
    /// Index of machines by the accessor ID of their agent token.
    machine_accessors: OrdMap<UuidText, NodeName>,
    /// Index of machines by their lowercase node ID.
    machine_ids: MultiMap<String, NodeName>,
    /// The keys of removed machines, with the time of the removal.
    pub(in crate::catalog) revoked: OrdMap<Digest, Now>,
    revoked_by_time: MultiMap<Now, Digest>,
}

impl Pki {
    #[must_use]
    pub fn authority(&self) -> Option<&Arc<Authority>> {
        self.authority.as_ref()
    }

    #[must_use]
    pub fn join_token(&self, secret_hash: &Digest) -> Option<&Arc<JoinToken>> {
        self.join_tokens.get(secret_hash)
    }

    /// Returns all join tokens, ordered by ID.
    pub fn join_tokens(&self) -> impl Iterator<Item = &Arc<JoinToken>> {
        self.join_tokens.values()
    }

    #[must_use]
    pub fn machine(&self, node: &NodeName) -> Option<&Arc<Machine>> {
        self.machines.get(node)
    }

    /// Returns the machine whose agent token has this accessor ID.
    #[must_use]
    pub fn machine_by_accessor(&self, accessor: &UuidText) -> Option<&Arc<Machine>> {
        self.machine(self.machine_accessors.get(accessor)?)
    }

    /// Returns all machines, ordered by name.
    pub fn machines(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.machines.values()
    }

    #[must_use]
    pub fn has_machines(&self) -> bool {
        !self.machines.is_empty()
    }

    pub fn revoked_keys(&self) -> impl Iterator<Item = &Digest> {
        self.revoked.keys()
    }

    /// Returns the keys whose revocation has changed since `before`, and whether each is revoked.
    pub fn revocations_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (Digest, bool)> {
        diff_maps(&before.revoked, &self.revoked).map(|(key, _, now)| (*key, now.is_some()))
    }

    #[must_use]
    pub fn is_revoked(&self, key: &Digest) -> bool {
        self.revoked.contains_key(key)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.row_count() == 0
    }

    pub(in crate::catalog) fn row_count(&self) -> usize {
        let rows = self.join_tokens.len() + self.machines.len() + self.revoked.len();
        rows + usize::from(self.authority.is_some())
    }

    pub(in crate::catalog) fn put_join_token(&mut self, token: JoinToken) {
        self.remove_join_token(token.secret_hash);
        self.join_tokens_by_expiry.insert(token.expires, token.secret_hash);
        self.join_tokens.insert(token.secret_hash, Arc::new(token));
    }

    pub(in crate::catalog) fn remove_join_token(&mut self, secret_hash: Digest) {
        if let Some(token) = self.join_tokens.remove(&secret_hash) {
            self.join_tokens_by_expiry.remove(token.expires, secret_hash);
        }
    }

    /// Returns the join tokens that expired at least [`JOIN_TOKEN_RETENTION`] ago.
    pub(in crate::catalog) fn stale_join_tokens(&self, now: Now) -> Vec<Digest> {
        let tokens = self.join_tokens_by_expiry.iter();
        let stale = tokens.take_while(|(expires, _)| expires.after(JOIN_TOKEN_RETENTION) <= now);
        stale.map(|(_, secret_hash)| *secret_hash).collect()
    }

    pub(in crate::catalog) fn revoke_key(&mut self, key: Digest, now: Now) {
        self.remove_revocation(key);
        self.revoked.insert(key, now);
        self.revoked_by_time.insert(now, key);
    }

    pub(in crate::catalog) fn remove_revocation(&mut self, key: Digest) {
        if let Some(revoked_at) = self.revoked.remove(&key) {
            self.revoked_by_time.remove(revoked_at, key);
        }
    }

    /// Returns the revoked keys whose certificates have all expired.
    pub(in crate::catalog) fn stale_revocations(&self, now: Now) -> Vec<Digest> {
        let keys = self.revoked_by_time.iter();
        let stale = keys.take_while(|(revoked_at, _)| revoked_at.after(CERTIFICATE_TTL_MAX) < now);
        stale.map(|(_, key)| *key).collect()
    }

    pub(in crate::catalog) fn put_machine(&mut self, machine: Machine) {
        self.machine_keys.insert(machine.key, machine.node.clone());
        self.machine_accessors.insert(machine.accessor.clone(), machine.node.clone());
        self.machine_ids.insert(machine.node_id.to_ascii_lowercase(), machine.node.clone());
        self.machines.insert(machine.node.clone(), Arc::new(machine));
    }

    pub(in crate::catalog) fn remove_machine(&mut self, node: &NodeName) -> Option<Arc<Machine>> {
        let machine = self.machines.remove(node)?;
        self.machine_keys.remove(&machine.key);
        self.machine_accessors.remove(&machine.accessor);
        self.machine_ids.remove(machine.node_id.to_ascii_lowercase(), machine.node.clone());
        Some(machine)
    }

    pub(in crate::catalog) fn check_invariants(&self, violations: &mut Vec<String>) {
        for token in self.join_tokens().filter(|token| token.uses_max < token.uses) {
            violations.push(format!("join token {} was used too often", token.id()));
        }
        for (name, machine) in &self.machines {
            if self.machine_keys.get(&machine.key) != Some(name)
                || self.machine_accessors.get(&machine.accessor) != Some(name)
                || !self.machine_ids.contains_key(machine.node_id.to_ascii_lowercase())
            {
                violations.push(format!("machine {name} is not indexed by its key, token and ID"));
            }
            if self.is_revoked(&machine.key) {
                violations.push(format!("machine {name} has a revoked key"));
            }
        }
        let sizes = [
            self.machine_keys.len(),
            self.machine_accessors.len(),
            self.machine_ids.iter().count(),
        ];
        if sizes != [self.machines.len(); 3] {
            violations.push("the machine indexes contain stale entries".to_owned());
        }
        let by_time = [&self.join_tokens_by_expiry, &self.revoked_by_time];
        if by_time.map(|index| index.iter().count()) != [self.join_tokens.len(), self.revoked.len()]
        {
            violations.push("join tokens or revoked keys are not indexed by time".to_owned());
        }
    }
}

impl Catalog {
    #[must_use]
    pub fn pki(&self) -> &Pki {
        &self.pki
    }

    /// Returns the machine whose agent token has this secret.
    #[must_use]
    pub fn machine_by_agent_token(&self, secret: SecretHash) -> Option<&Arc<Machine>> {
        self.pki.machine_by_accessor(self.acl.secrets.get(&secret)?)
    }

    /// Gives a machine a new key and revokes its old one, in a catalog that is about to be restored.
    pub fn replace_machine_key(&mut self, node: &NodeName, key: Digest, now: Now) {
        let Some(machine) = self.pki.remove_machine(node) else { return };
        self.pki.revoke_key(machine.key, now);
        self.pki.put_machine(Machine { key, ..Machine::clone(&machine) });
    }

    /// Checks an enrolment without applying it, so that a server can refuse it without writing to
    /// the Raft log.
    ///
    /// A retry has the name, key and role of an existing machine. It passes with any valid join
    /// token, and with the original one even if that is now expired or used up.
    ///
    /// # Errors
    /// Returns the first reason for a refusal. The join token is checked first, so that a caller
    /// without one learns nothing about the cluster's nodes.
    pub fn check_enrolment(&self, enrolment: &Enrolment, now: Now) -> Result<(), EnrolmentError> {
        let pki = &self.pki;
        let retried = pki.machine(&enrolment.node).filter(|machine| {
            machine.key == enrolment.key && machine.is_server == enrolment.is_server
        });
        let has_original_token = retried.is_some_and(|it| it.join_token == enrolment.secret_hash);
        match &enrolment.secret_hash {
            Some(hash) => {
                let token = pki.join_token(hash).ok_or(EnrolmentError::UnknownToken)?;
                if token.is_revoked {
                    return Err(EnrolmentError::Revoked);
                }
                if !has_original_token {
                    check_token_is_usable(token, enrolment, now)?;
                }
            }
            None if !enrolment.is_server => return Err(EnrolmentError::UnknownToken),
            None if pki.has_machines() && !has_original_token => {
                return Err(EnrolmentError::AlreadyFounded);
            }
            None => {}
        }
        if retried.is_some() { Ok(()) } else { self.check_identity_is_free(enrolment) }
    }

    fn check_identity_is_free(&self, enrolment: &Enrolment) -> Result<(), EnrolmentError> {
        let Enrolment { secret_hash, node, node_id, key, .. } = enrolment;
        let pki = &self.pki;
        if pki.is_revoked(key) {
            return Err(EnrolmentError::Removed);
        }
        // The first server may have registered its node before it enrols itself.
        if pki.machine(node).is_some() || (secret_hash.is_some() && self.nodes.contains_key(node)) {
            return Err(EnrolmentError::NameTaken);
        }
        if pki.machine_keys.contains_key(key) {
            return Err(EnrolmentError::KeyTaken);
        }
        let is_id_taken = self.node_ids.get(node_id).is_some_and(|owner| owner != node)
            || pki.machine_ids.contains_key(node_id.to_ascii_lowercase());
        if is_id_taken && !node_id.is_empty() {
            return Err(EnrolmentError::NodeIdTaken);
        }
        Ok(())
    }
}

fn check_token_is_usable(
    token: &JoinToken,
    enrolment: &Enrolment,
    now: Now,
) -> Result<(), EnrolmentError> {
    if token.expires <= now {
        return Err(EnrolmentError::Expired);
    }
    if token.uses_max <= token.uses {
        return Err(EnrolmentError::UsedUp);
    }
    match (enrolment.is_server, token.is_server) {
        (true, false) => Err(EnrolmentError::NeedsServerToken),
        (false, true) => Err(EnrolmentError::NeedsClientToken),
        (true, true) | (false, false) => Ok(()),
    }
}
