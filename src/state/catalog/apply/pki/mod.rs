//! Applies the commands that change the cluster CA, join tokens and machines.

use std::sync::Arc;

use lictor_base::model::cluster::enrolment::{Authority, EnrolmentError, JoinToken, Machine};
use lictor_base::model::limits::JOIN_TOKENS_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;

use crate::acl::stored::{AclToken, SecretHash};
use crate::catalog::apply::{acl, registration};
use crate::catalog::command::{Enrolment, JoinTokenRevoke};
use crate::catalog::reply::{Changes, Rejection, Reply, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Stores the CA if its generation follows the stored one, so that only one of several concurrent
/// rotations takes effect. A rotation that ends trust in the previous CA revokes all join tokens.
pub(super) fn set_authority(
    catalog: &mut Catalog,
    revision: Revision,
    authority: &Authority,
    changes: &mut Changes,
) -> Reply {
    let stored = catalog.pki.authority().map_or(0, |stored| stored.generation);
    if stored.checked_add(1) != Some(authority.generation) {
        return Reply::CasMismatch;
    }
    catalog.pki.authority = Some(Arc::new(authority.clone()));
    record_pki_change(RowKey::Authority, changes);
    if authority.retired.first().is_some_and(|previous| previous.certificate.is_none()) {
        for secret_hash in catalog.pki.join_tokens.clone().keys().copied() {
            revoke_join_token(catalog, revision, &JoinTokenRevoke { secret_hash }, changes);
        }
    }
    Reply::Done(revision)
}

/// Stores a new join token, and deletes the stale ones.
pub(super) fn create_join_token(
    catalog: &mut Catalog,
    revision: Revision,
    token: &JoinToken,
    changes: &mut Changes,
) -> Reply {
    let pki = &mut catalog.pki;
    let now = catalog.tables.clock;
    if pki.join_token(&token.secret_hash).is_some() {
        return Reply::CasMismatch;
    }
    let stale = pki.stale_join_tokens(now);
    if JOIN_TOKENS_MAX <= pki.join_tokens.len() - stale.len() {
        return Reply::Rejected(Rejection::Enrolment(EnrolmentError::TooManyTokens));
    }
    for hash in stale {
        pki.remove_join_token(hash);
        record_pki_change(RowKey::JoinToken(hash), changes);
    }
    pki.put_join_token(JoinToken { uses: 0, ..token.clone() });
    record_pki_change(RowKey::JoinToken(token.secret_hash), changes);
    Reply::Done(revision)
}

/// Marks a join token as revoked. The machines that it has enrolled are not affected.
pub(super) fn revoke_join_token(
    catalog: &mut Catalog,
    revision: Revision,
    revoke: &JoinTokenRevoke,
    changes: &mut Changes,
) -> Reply {
    let Some(token) = catalog.pki.join_tokens.get_mut(&revoke.secret_hash) else {
        return Reply::Rejected(Rejection::Enrolment(EnrolmentError::UnknownToken));
    };
    if !token.is_revoked {
        Arc::make_mut(token).is_revoked = true;
        record_pki_change(RowKey::JoinToken(revoke.secret_hash), changes);
    }
    Reply::Done(revision)
}

/// Uses the join token once, and stores the machine and its agent token. A retry changes nothing,
/// so the caller must read the agent token from the catalog afterwards.
pub(super) fn enrol(
    catalog: &mut Catalog,
    revision: Revision,
    enrolment: &Enrolment,
    changes: &mut Changes,
) -> Reply {
    let now = catalog.tables.clock;
    if let Err(error) = catalog.check_enrolment(enrolment, now) {
        return Reply::Rejected(Rejection::Enrolment(error));
    }
    if catalog.pki.machine(&enrolment.node).is_some() {
        return Reply::Done(revision);
    }
    let accessor = &enrolment.agent_token.accessor;
    if catalog.pki.machine_by_accessor(accessor).is_some() {
        return Reply::Rejected(Rejection::AclSecretTaken);
    }
    // This is the last step that can fail, so it precedes all other changes.
    let reply = acl::put_token(catalog, revision, &enrolment.agent_token, changes);
    if !matches!(reply, Reply::Done(_)) {
        return reply;
    }
    let mut services = Vec::new();
    if let Some(hash) = enrolment.secret_hash
        && let Some(token) = catalog.pki.join_tokens.get_mut(&hash)
    {
        Arc::make_mut(token).uses += 1;
        services.clone_from(&token.services);
        record_pki_change(RowKey::JoinToken(hash), changes);
    }
    catalog.pki.put_machine(Machine {
        node: enrolment.node.clone(),
        node_id: enrolment.node_id.clone(),
        key: enrolment.key,
        is_server: enrolment.is_server,
        services,
        join_token: enrolment.secret_hash,
        accessor: accessor.clone(),
        enrolled: now,
    });
    record_pki_change(RowKey::Machine(enrolment.node.clone()), changes);
    reply
}

/// Deletes a machine, its agent token and its node, and revokes its key. Succeeds if there is no
/// such machine. Also deletes the revocations of keys whose certificates have all expired.
pub(super) fn remove_machine(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    changes: &mut Changes,
) -> Reply {
    let Some(machine) = catalog.pki.remove_machine(node) else { return Reply::Done(revision) };
    record_pki_change(RowKey::Machine(machine.node.clone()), changes);
    acl::delete_token(catalog, revision, &machine.accessor, changes);
    registration::remove_node(catalog, revision, &machine.node, changes);
    let now = catalog.tables.clock;
    for key in catalog.pki.stale_revocations(now) {
        catalog.pki.remove_revocation(key);
        record_pki_change(RowKey::RevokedKey(key), changes);
    }
    catalog.pki.revoke_key(machine.key, now);
    record_pki_change(RowKey::RevokedKey(machine.key), changes);
    Reply::Done(revision)
}

/// If the `live` catalog has a CA, copies its PKI tables and its machines' agent tokens over those
/// of the `restored` one. A restore then neither locks out a machine nor undoes a removal.
pub(super) fn retain_live_pki(restored: &mut Catalog, live: &Catalog) {
    if live.pki.authority().is_none() {
        return;
    }
    restored.clear_pki();
    restored.pki = live.pki.clone();
    for token in live.pki.machines().filter_map(|it| live.acl.tokens.get(&it.accessor)) {
        let secret = SecretHash::from_secret(token.secret.as_str());
        if let Some(duplicate) = restored.acl.secrets.get(&secret).cloned() {
            restored.remove_acl_token(&duplicate);
        }
        // An operator may have linked the token to policies or roles that the backup lacks.
        let mut token = AclToken::clone(token);
        token.policies.retain(|id| restored.acl_policy(id).is_some());
        token.roles.retain(|id| restored.acl_role(id).is_some());
        restored.put_acl_token(&Arc::new(token));
        restored.revocations.forget(secret);
    }
}

impl Catalog {
    /// Removes the machines that `live` has removed from this backup, and returns their names. Their
    /// nodes would otherwise return to DNS, with checks that no agent can update.
    pub fn omit_removed_machines(&mut self, live: &Self) -> Vec<NodeName> {
        let removed = self.pki.machines().filter(|machine| {
            live.pki.is_revoked(&machine.key) && live.pki.machine(&machine.node).is_none()
        });
        let removed: Vec<_> = removed.map(|machine| machine.node.clone()).collect();
        for node in &removed {
            // Unlike the command, this must not decide a failover, because the backup lacks the node's
            // successor. The restore gives a primary time to register.
            remove_machine(self, self.tables.applied, node, &mut Changes::default());
        }
        removed
    }

    /// Deletes the CA, the join tokens, and the machines with their agent tokens.
    pub fn clear_pki(&mut self) {
        for machine in std::mem::take(&mut self.pki).machines() {
            self.remove_acl_token(&machine.accessor);
        }
    }
}

fn record_pki_change(row: RowKey, changes: &mut Changes) {
    changes.rows.insert(row);
    changes.topics.insert(Topic::Pki);
}

#[cfg(test)]
mod tests;
