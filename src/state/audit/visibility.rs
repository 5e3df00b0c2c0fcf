//! Limits the audit log to the names and addresses that a token could also list elsewhere.

use lictor_base::model::name::NodeName;
use lictor_base::model::report::audit::{AuditKind, AuditReport, AuditedChange};

use crate::acl::{Authorizer, NamedResource};

impl Authorizer {
    /// Returns whether the token may list the target of a change. Every record also needs `acl:read`.
    #[must_use]
    pub fn can_read_audited_change(&self, change: &AuditedChange) -> bool {
        self.can_list_audited_target(change)
            && change.service.as_ref().is_none_or(|it| self.can_read_service(it))
            && (!change.has_unknown_service || self.can_read_all(NamedResource::Service))
            && change.node.as_ref().is_none_or(|it| self.can_read_node(it))
    }

    /// Removes the agents, servers and addresses that the token may not read from `report`.
    pub fn hide_audited_origins(&self, report: &mut AuditReport) {
        let acl = self.clone().without_missing_rule_log();
        if acl.can_read_all(NamedResource::Node) {
            return;
        }
        for record in &mut report.records {
            record.agent.take_if(|agent| !acl.can_read_node(agent));
            // The address of a direct request may be that of any node.
            if record.agent.as_ref().is_none_or(|agent| *agent == record.server) {
                record.address = None;
            }
        }
        // The Raft configuration lists the servers.
        if acl.can_read_operator() {
            return;
        }
        let Ok(placeholder) = NodeName::new(HIDDEN_SERVER) else { return };
        let servers = report.records.iter_mut().map(|it| &mut it.server);
        for server in servers.chain(report.gaps.iter_mut().map(|it| &mut it.server)) {
            if !acl.can_read_node(server) {
                server.clone_from(&placeholder);
            }
        }
    }

    fn can_list_audited_target(&self, change: &AuditedChange) -> bool {
        let target = change.target.as_str();
        if target.is_empty() && change.action != AuditedChange::DELETE_TREE {
            return true;
        }
        match change.kind {
            AuditKind::Key => {
                let can_read = match change.truncated_target() {
                    // A rule for a longer name may deny the original key.
                    Some(start) => {
                        self.can_read_all_with_prefix(NamedResource::Key, start.as_bytes())
                    }
                    None => self.can_read_key(target),
                };
                can_read && self.can_list_keys(target)
            }
            AuditKind::Query => self.can_read_query(target) || self.can_write_acl(),
            AuditKind::Server => self.can_read_operator() && self.can_list_audited_member(change),
            // The service and the node of the change, or `acl:read`, cover these targets.
            AuditKind::Registration
            | AuditKind::Maintenance
            | AuditKind::Acl
            | AuditKind::Enrolment
            | AuditKind::Ca
            | AuditKind::Keyring
            | AuditKind::Snapshot => true,
            // Only a snapshot lists the names in a zone.
            AuditKind::Zone | AuditKind::Other => self.can_save_and_restore_snapshots(),
        }
    }

    /// The target is a Raft peer, or else the name or the address of any gossip member.
    fn can_list_audited_member(&self, change: &AuditedChange) -> bool {
        [AuditedChange::REMOVE_SERVER, AuditedChange::TRANSFER_LEADERSHIP]
            .contains(&&*change.action)
            || self.can_read_all(NamedResource::Node)
    }
}

const HIDDEN_SERVER: &str = "(hidden)";
