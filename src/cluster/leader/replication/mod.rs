//! Computes the commands that align the ACLs of a secondary datacenter with those of the primary.
//!
//! A secondary datacenter stores its local tokens, replicas of the primary's policies and roles,
//! and any policies and roles that were created in it under an earlier lictor version. It does not
//! store global tokens, but looks them up in the primary datacenter.

use std::collections::BTreeSet;

use lictor_base::model::principal::TokenSecret;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::replication::{
    PrimaryAcls, ReplicatedAcl, add_replication_suffix, revision_from_replication_suffix,
};
use lictor_state::acl::stored::{AclPolicy, AclRole, AclToken};
use lictor_state::catalog::command::AclDelete;
use lictor_state::catalog::{Command, View};

/// Returns commands that remove the global ACL tokens from a secondary datacenter, which must store
/// only local ones. Global tokens restored from a snapshot are deleted. Those created in this
/// datacenter become local tokens, since they were never valid elsewhere. The anonymous token and
/// the configured `initial_management` token are unchanged.
#[must_use]
pub fn plan_global_token_cleanup(view: &View, initial: Option<&TokenSecret>) -> Vec<Command> {
    let mut tokens = view.acl_tokens();
    tokens.retain(|it| !it.is_local && !it.is_anonymous() && Some(&it.secret) != initial);
    let commands = tokens.iter().map(|token| {
        if view.is_restored_global_token(token) {
            Command::AclTokenDelete(AclDelete { id: token.accessor.clone() })
        } else {
            Command::AclTokenSet(Box::new(AclToken { is_local: true, ..AclToken::clone(token) }))
        }
    });
    commands.collect()
}

/// Returns commands that update the local replicas of the primary datacenter's policies and roles,
/// and delete the replicas whose original was deleted. Policies and roles that were created in this
/// datacenter are left alone.
#[must_use]
pub fn plan_acl_replication(view: &View, primary: &PrimaryAcls) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut policies = BTreeSet::new();
    let mut roles = BTreeSet::new();
    for row in &primary.rows {
        match row {
            ReplicatedAcl::Policy(policy) => {
                policies.insert(&policy.id);
                commands.extend(plan_policy_replication(view, policy));
            }
            ReplicatedAcl::Role(role) => {
                roles.insert(&role.id);
                commands.extend(plan_role_replication(view, role));
            }
        }
    }
    // Delete a replica that the primary datacenter no longer lists only if the primary's revision
    // is higher than the one recorded in the replica's description. Otherwise the primary has lost
    // data, and deleting the policy or role would permanently remove it from the local tokens that
    // use it.
    let may_delete = |description: &str| {
        revision_from_replication_suffix(description)
            .is_some_and(|revision| revision < primary.revision)
    };
    for role in view.acl_roles() {
        if !roles.contains(&role.id) && may_delete(&role.description) {
            commands.push(Command::AclRoleDelete(AclDelete { id: role.id.clone() }));
        }
    }
    // The primary stores `builtin/global-read-only` only on demand, so its absence is no deletion.
    for policy in view.acl_policies().iter().filter(|policy| !policy.is_global_read_only()) {
        if !policies.contains(&policy.id) && may_delete(&policy.description) {
            commands.push(Command::AclPolicyDelete(AclDelete { id: policy.id.clone() }));
        }
    }
    commands
}

fn plan_policy_replication(view: &View, original: &AclPolicy) -> Option<Command> {
    let holder = view.acl_policy_by_name(&original.name);
    let mut replica = AclPolicy {
        name: unique_replica_name(&original.name, &original.id, holder.as_ref().map(|it| &it.id)),
        description: add_replication_suffix(&original.description, original.modify_revision),
        ..original.clone()
    };
    let is_current = view.acl_policy(&original.id).is_some_and(|stored| {
        replica.create_revision = stored.create_revision;
        replica.modify_revision = stored.modify_revision;
        *stored == replica
    });
    (!is_current).then(|| Command::AclPolicySet(Box::new(replica)))
}

fn plan_role_replication(view: &View, original: &AclRole) -> Option<Command> {
    let holder = view.acl_role_by_name(&original.name);
    let mut replica = AclRole {
        name: unique_replica_name(&original.name, &original.id, holder.map(|it| &it.id)),
        description: add_replication_suffix(&original.description, original.modify_revision),
        ..original.clone()
    };
    let is_current = view.acl_role(&original.id).is_some_and(|stored| {
        replica.create_revision = stored.create_revision;
        replica.modify_revision = stored.modify_revision;
        **stored == replica
    });
    (!is_current).then(|| Command::AclRoleSet(Box::new(replica)))
}

/// Returns the name under which a policy or role from the primary datacenter is stored: `name`, or
/// `NAME-ID` if a different local policy or role already has that name. `holder` is the ID of the
/// local one called `name`, if any.
fn unique_replica_name(name: &str, id: &UuidText, holder: Option<&UuidText>) -> String {
    if holder.is_none_or(|holder| holder == id) { name.to_owned() } else { format!("{name}-{id}") }
}

#[cfg(test)]
mod tests;
