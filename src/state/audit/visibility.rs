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

#[cfg(test)]
mod tests {
    use lictor_base::model::limits::AUDIT_TARGET_BYTES_MAX;
    use lictor_base::model::name::ServiceName;
    use serde_json::json;

    use super::*;
    use crate::acl::AccessLevel::{Deny, List, Read};
    use crate::acl::{ClusterResource, DefaultPolicy, RuleSet};

    fn build_rules() -> RuleSet {
        RuleSet::new(DefaultPolicy::Deny)
            .with_key_list_policy()
            .with_cluster_rule(ClusterResource::Acl, Read)
            .with_exact_rule(NamedResource::Node, "web1", Read)
            .with_exact_rule(NamedResource::Service, "web", Read)
    }

    #[test]
    fn target_needs_the_permission_that_lists_it() {
        let long_key = format!("listed/{}", "x".repeat(AUDIT_TARGET_BYTES_MAX));
        let rules = build_rules()
            .with_cluster_rule(ClusterResource::Operator, Read)
            .with_prefix_rule(NamedResource::Key, "read/", Read)
            .with_prefix_rule(NamedResource::Key, "listed/", List)
            .with_exact_rule(NamedResource::Key, &long_key, Deny);
        let acl = Authorizer::from_rules(rules);
        let check = AuditedChange::new(AuditKind::Registration, "register check", "up");
        for (change, expected) in [
            (AuditedChange::new(AuditKind::Key, "set key", "listed/a"), true),
            (AuditedChange::new(AuditKind::Key, "set key", "read/a"), false),
            (AuditedChange::new(AuditKind::Key, "set key", &long_key), false),
            (AuditedChange::new(AuditKind::Zone, "update records of", "a.example."), false),
            (AuditedChange::new(AuditKind::Server, AuditedChange::REMOVE_SERVER, "1"), true),
            (AuditedChange::new(AuditKind::Server, "force-leave", "db1"), false),
            (AuditedChange { service: ServiceName::new("web").ok(), ..check.clone() }, true),
            (AuditedChange { has_unknown_service: true, ..check }, false),
        ] {
            assert_eq!(acl.can_read_audited_change(&change), expected, "{change}");
        }
    }

    #[test]
    fn origins_need_access_to_their_nodes() {
        let records = [("s1", "web1"), ("s1", "db1"), ("web1", "web1")].map(|(server, agent)| {
            json!({
                "Time": "2026-11-23T16:00:00Z", "Server": server, "Agent": agent,
                "Address": "192.0.2.1", "Caller": {"Name": "bot"}, "Result": "ok", "Count": 1,
                "Change": {"Kind": "acl", "Action": "log out"},
            })
        });
        let mut report = serde_json::from_value(json!({"Records": records, "Gaps": []})).unwrap();
        Authorizer::from_rules(build_rules()).hide_audited_origins(&mut report);
        let origins = report.records.iter().map(|it| {
            (it.server.as_str(), it.agent.as_ref().map(NodeName::as_str), it.address.is_some())
        });
        assert_eq!(
            origins.collect::<Vec<_>>(),
            [
                ("(hidden)", Some("web1"), true),
                ("(hidden)", None, false),
                ("web1", Some("web1"), false)
            ]
        );
    }
}
