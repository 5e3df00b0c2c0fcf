//! Checks that the catalog's tables and their secondary indexes are consistent with each other.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdSet;
use lictor_base::model::check::Check;
use lictor_base::model::limits::COORDINATE_SEGMENTS_MAX;
use lictor_base::model::number::Priority;

use crate::catalog::state::Catalog;

impl Catalog {
    /// Returns a message for each violated invariant. A non-empty result after a command indicates
    /// a bug.
    #[must_use]
    pub fn find_violations(&self) -> Vec<String> {
        let mut violations = self.find_violations_after_load();
        self.check_service_invariants(&mut violations);
        self.check_check_indexes(&mut violations);
        self.check_acl_link_indexes(&mut violations);
        self.check_folder_invariants(&mut violations);
        violations
    }

    /// Checks a catalog that was just loaded from rows in their order. This omits the indexes of
    /// instances, which loading has derived, and which take seconds to check in a large catalog.
    pub(in crate::catalog) fn find_violations_after_load(&self) -> Vec<String> {
        let mut violations = Vec::new();
        self.check_node_invariants(&mut violations);
        self.check_session_invariants(&mut violations);
        self.check_lock_invariants(&mut violations);
        self.check_prepared_query_invariants(&mut violations);
        self.check_acl_invariants(&mut violations);
        self.check_revocation_invariants(&mut violations);
        self.pki.check_invariants(&mut violations);
        for key in self.tombstones.keys().filter(|key| self.kv.contains_key(*key)) {
            violations.push(format!("key {key:?} has an entry and a tombstone"));
        }
        for (name, coordinates) in &self.coordinates {
            if !self.nodes.contains_key(name) {
                violations.push(format!("coordinates exist for unknown node {name}"));
            }
            if coordinates.segments.is_empty()
                || COORDINATE_SEGMENTS_MAX < coordinates.segments.len()
            {
                violations.push(format!(
                    "coordinates of {name} in {} segments",
                    coordinates.segments.len()
                ));
            }
        }
        for (ip, name) in &self.node_addresses {
            if self.nodes.get(name).and_then(|entry| entry.node.address.dns_ip()) != Some(*ip) {
                violations.push(format!("address {ip} does not belong to node {name}"));
            }
        }
        if let Some(staged) = &self.staged
            && (staged.parts.is_empty()
                || !staged.parts.keys().copied().eq(0..staged.uploaded_chunk_count()))
        {
            violations.push(format!("the parts of restore {} have a gap", staged.id));
        }
        violations
    }

    fn check_node_invariants(&self, violations: &mut Vec<String>) {
        for (name, entry) in &self.nodes {
            if entry.node.name != *name {
                violations.push(format!("node {name} is stored as {}", entry.node.name));
            }
            if !entry.node.id.is_empty() && self.node_ids.get(&entry.node.id) != Some(name) {
                violations.push(format!("node {name} is not indexed by its id"));
            }
            for check in entry.checks.values() {
                let service = check.service.as_ref();
                if service.is_some_and(|checked| !entry.services.contains_key(&checked.id)) {
                    violations.push(format!("check {} on {name} has no service", check.id));
                }
            }
        }
        for (id, name) in &self.node_ids {
            if self.nodes.get(name).is_none_or(|entry| entry.node.id != *id) {
                violations.push(format!("node id {id} belongs to no node"));
            }
        }
    }

    fn check_check_indexes(&self, violations: &mut Vec<String>) {
        let mut rebuilt = Self::default();
        for check in self.nodes().flat_map(|entry| entry.checks.values()) {
            rebuilt.reindex_check(None, Some(check));
        }
        if rebuilt.failing_checks != self.failing_checks
            || rebuilt.runnable_checks != self.runnable_checks
            || rebuilt.session_checks != self.session_checks
        {
            violations.push("the indexes of checks are out of date".to_owned());
        }
    }

    fn check_service_invariants(&self, violations: &mut Vec<String>) {
        for (name, entry) in &self.nodes {
            for id in entry.services.keys() {
                if self.instance(name, id).is_none() {
                    violations.push(format!("service {id} on {name} is not indexed by its name"));
                }
            }
        }
        for (ip, name, node, id) in &self.service_addresses {
            let service = self.nodes.get(node).and_then(|entry| entry.services.get(id));
            let matching = service.filter(|service| service.name == *name);
            if matching.and_then(|service| service.address.as_ref()?.dns_ip()) != Some(*ip) {
                violations.push(format!("address {ip} does not belong to service {id} on {node}"));
            }
        }
        for (service_name, service_entry) in &self.services {
            if service_entry.instances.is_empty() {
                violations.push(format!("service {service_name} has no instance"));
            }
            let priorities = service_entry.instances.values().map(|it| it.service.priority);
            let prioritized = priorities.filter(|it| *it != Priority::default()).count();
            if prioritized != service_entry.prioritized_instances {
                violations.push(format!("service {service_name} miscounts its priorities"));
            }
            let impaired = service_entry.instances.values().filter(|it| it.is_impaired());
            if impaired.count() != service_entry.impaired_instances {
                violations.push(format!("service {service_name} miscounts its failures"));
            }
            for ((node, id), instance) in &service_entry.instances {
                let Some(entry) = self.nodes.get(node) else {
                    violations.push(format!("instance {id} on {node} has no node"));
                    continue;
                };
                let is_same =
                    entry.services.get(id).is_some_and(|s| Arc::ptr_eq(s, &instance.service))
                        && Arc::ptr_eq(&entry.node, &instance.node)
                        && instance.service.name == *service_name;
                if !is_same {
                    violations.push(format!("instance {id} on {node} is out of date"));
                }
                let applies = |check: &Arc<Check>| {
                    check.service.as_ref().is_none_or(|checked| checked.id == *id)
                };
                let expected: Vec<_> =
                    entry.checks.values().filter(|check| applies(check)).collect();
                let is_listed =
                    |check: &Arc<Check>| instance.checks().any(|c| Arc::ptr_eq(c, check));
                if expected.len() != instance.checks().count()
                    || !expected.into_iter().all(is_listed)
                {
                    violations
                        .push(format!("instance {id} on {node} has an outdated list of checks"));
                }
            }
        }
    }

    fn check_session_invariants(&self, violations: &mut Vec<String>) {
        let mut check_links = 0;
        for (id, session) in &self.sessions {
            let entry = self.nodes.get(&session.node);
            if session.id != *id || !self.node_sessions.contains(&(session.node.clone(), *id)) {
                violations.push(format!("session {id} is not indexed by its id and node"));
            }
            if entry.is_none() {
                violations.push(format!("session {id} is on an unknown node"));
            }
            let ids: BTreeSet<_> = session.check_ids().cloned().collect();
            check_links += ids.len();
            for check in ids {
                let found = entry.and_then(|entry| entry.checks.get(&check));
                if found.is_none_or(|found| !found.allows_session()) {
                    violations.push(format!("session {id} outlived check {check}"));
                }
                if !self.check_sessions.contains(&(session.node.clone(), check.clone(), *id)) {
                    violations.push(format!("session {id} is not indexed by check {check}"));
                }
            }
        }
        if self.node_sessions.len() != self.sessions.len()
            || self.check_sessions.len() != check_links
        {
            violations.push("the session indexes contain stale entries".to_owned());
        }
    }

    fn check_lock_invariants(&self, violations: &mut Vec<String>) {
        let mut locked = 0;
        for (key, entry) in &self.kv {
            let Some(session) = entry.session else { continue };
            locked += 1;
            if !self.sessions.contains_key(&session) {
                violations.push(format!("key {key:?} is locked by an unknown session"));
            }
            if !self.session_keys.get(&session).is_some_and(|keys| keys.contains(key)) {
                violations.push(format!("key {key:?} is not indexed by the session that locks it"));
            }
            if self.lock_delays.contains_key(key) {
                violations.push(format!("key {key:?} is locked before its lock delay has passed"));
            }
        }
        if self.session_keys.values().map(OrdSet::len).sum::<usize>() != locked
            || self.session_keys.values().any(OrdSet::is_empty)
        {
            violations.push("the lock index contains stale entries".to_owned());
        }
        let delays = self.lock_delays.iter().map(|(key, until)| (*until, key.clone()));
        if delays.collect::<OrdSet<_>>() != self.lock_delays_by_expiry {
            violations.push("the expiry index does not match the lock delays".to_owned());
        }
    }
}
