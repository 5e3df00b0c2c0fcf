//! Provides read access to the catalog, along with the revisions that blocking queries compare.

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use ipnet::IpNet;
use lictor_base::model::check::Check;
use lictor_base::model::cluster::autopilot::AutopilotConfig;
use lictor_base::model::kv::KvPair;
use lictor_base::model::name::{CheckId, KvKey, NodeName, ServiceId, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::session::{Session, SessionId};

use crate::catalog::multi_map::MultiMap;
use crate::catalog::reply::Topic;
use crate::catalog::state::{
    Catalog, Instance, NodeEntry, NodeTable, ServiceEntry, SessionTable, StagedRestore,
};

impl Catalog {
    /// Returns the table of nodes, which can be compared with a later version without keeping the
    /// rest of the catalog in memory.
    #[must_use]
    pub fn node_table(&self) -> &NodeTable {
        &self.nodes
    }

    #[must_use]
    pub fn node(&self, folded_name: &str) -> Option<&Arc<NodeEntry>> {
        self.nodes.get(folded_name)
    }

    /// Returns all nodes, ordered by name.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<NodeEntry>> {
        self.nodes.values()
    }

    /// Returns the total number of nodes, services, keys, tombstones, sessions and prepared
    /// queries.
    #[must_use]
    pub fn object_count(&self) -> usize {
        let services = self.nodes.len() + self.services.len();
        services
            + self.kv.len()
            + self.tombstones.len()
            + self.sessions.len()
            + self.prepared_queries.len()
    }

    /// Returns whether a list of everything in `topic` visits more than `limit` rows. The cost of
    /// the answer depends only on `limit`.
    #[must_use]
    pub fn has_more_rows_than(&self, limit: usize, topic: &Topic) -> bool {
        let node_rows = |entry: &Arc<NodeEntry>| 1 + entry.services.len() + entry.checks.len();
        let rows = match topic {
            Topic::Nodes | Topic::Coordinates => self.nodes.len(),
            Topic::Services | Topic::Checks | Topic::Discovery => {
                self.nodes().take(limit + 1).map(node_rows).sum()
            }
            Topic::FailingChecks => self.failing_checks.iter().take(limit + 1).count(),
            Topic::Node(name) => self.nodes.get(name).map_or(0, node_rows),
            Topic::Service(name) | Topic::Instances(name) => {
                self.services.get(name).map_or(0, |it| it.instances.len())
            }
            Topic::KeyPrefix(prefix) | Topic::KeyTree(prefix) => {
                self.kv_pairs_with_prefix(prefix.as_bytes()).take(limit + 1).count()
                    + self.tombstones_with_prefix(prefix.as_bytes()).take(limit + 1).count()
            }
            Topic::Sessions => self.sessions.len(),
            Topic::NodeSessions(node) => self.sessions_on_node(node).take(limit + 1).count(),
            Topic::PreparedQueries => self.prepared_queries.len(),
            Topic::Acl => self.acl.tokens.len() + self.acl.policies.len() + self.acl.roles.len(),
            Topic::Zones => self.zones.values().map(|zone| zone.record_count).sum(),
            Topic::Maintenance => self.maintenance.len(),
            Topic::Pki => self.pki.row_count(),
            Topic::Key(_)
            | Topic::NodeCoordinates(_)
            | Topic::Session(_)
            | Topic::Token(_)
            | Topic::PreparedQuery(_)
            | Topic::Restore => 1,
        };
        limit < rows
    }

    #[must_use]
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the number of distinct service names.
    #[must_use]
    pub fn service_count(&self) -> usize {
        self.services.len()
    }

    #[must_use]
    pub fn key_count(&self) -> usize {
        self.kv.len()
    }

    #[must_use]
    pub fn node_by_id(&self, id: &str) -> Option<&Arc<NodeEntry>> {
        self.node_ids.get(id).and_then(|name| self.nodes.get(name))
    }

    /// Returns the revision at which a node, its services or its checks last changed. For an
    /// unknown node, returns the revision of the last node deletion.
    #[must_use]
    pub fn node_revision(&self, folded_name: &str) -> Revision {
        let found = self.node(folded_name).map(|entry| entry.revision);
        found.unwrap_or(self.tables.node_extinction).max(self.tables.restored)
    }

    #[must_use]
    pub fn service(&self, folded_name: &str) -> Option<&Arc<ServiceEntry>> {
        self.services.get(folded_name)
    }

    /// Returns all services, ordered by name.
    pub fn services(&self) -> impl Iterator<Item = &Arc<ServiceEntry>> {
        self.services.values()
    }

    /// Returns the revision at which a service last changed. For an unknown service, returns the
    /// last revision at which any service lost its last instance.
    #[must_use]
    pub fn service_revision(&self, folded_name: &str) -> Revision {
        let found = self.service(folded_name).map(|entry| entry.revision);
        found.unwrap_or(self.tables.service_extinction).max(self.tables.restored)
    }

    /// Returns the `X-Consul-Index` for a query about one service, which is normally the revision
    /// at which the service last changed.
    ///
    /// If the service is unknown and no service has ever been deleted, returns the revision of the
    /// last change to any node, service or check. This matches Consul, whose clients may wait on an
    /// index that they got from a different query.
    #[must_use]
    pub fn service_blocking_query_index(&self, folded_name: &str) -> Revision {
        let tables = &self.tables;
        if self.services.contains_key(folded_name) || Revision(0) < tables.service_extinction {
            return self.service_revision(folded_name);
        }
        tables.nodes.max(tables.services).max(tables.checks).max(tables.restored)
    }

    /// Returns the `X-Consul-Index` for a query about a node's checks. As in Consul, for an unknown
    /// node it is at least the revision of the last change to any check.
    #[must_use]
    pub fn node_checks_blocking_query_index(&self, folded_name: &str) -> Revision {
        let revision = self.node_revision(folded_name);
        if self.nodes.contains_key(folded_name) {
            revision
        } else {
            revision.max(self.tables.checks)
        }
    }

    /// Returns the checks that have `status`, or else all checks, ordered by node and ID. Only a
    /// search for passing checks visits the others.
    pub fn checks_with_status<'a>(
        &'a self,
        status: Option<&'a str>,
    ) -> Box<dyn Iterator<Item = (&'a Arc<NodeEntry>, &'a Arc<Check>)> + 'a> {
        let has_status =
            move |(_, check): &(_, &Arc<Check>)| status.is_none_or(|it| it == check.status_str());
        if Topic::for_check_status(status) == Topic::Checks {
            let all =
                self.nodes().flat_map(|entry| entry.checks.values().map(move |it| (entry, it)));
            return Box::new(all.filter(has_status));
        }
        Box::new(self.failing_checks().filter(has_status))
    }

    /// Returns the checks with any status other than `passing`, ordered by node and ID.
    pub fn failing_checks(&self) -> impl Iterator<Item = (&Arc<NodeEntry>, &Arc<Check>)> {
        self.indexed_checks(&self.failing_checks)
    }

    /// Returns the checks that a server or consul-esm may have to run, ordered by node and ID.
    pub fn runnable_checks(&self) -> impl Iterator<Item = (&Arc<NodeEntry>, &Arc<Check>)> {
        self.indexed_checks(&self.runnable_checks).filter(|(node, _)| node.serf_health().is_none())
    }

    fn indexed_checks<'a>(
        &'a self,
        index: &'a MultiMap<NodeName, CheckId>,
    ) -> impl Iterator<Item = (&'a Arc<NodeEntry>, &'a Arc<Check>)> {
        index.iter().filter_map(|(node, id)| {
            let entry = self.nodes.get(node)?;
            Some((entry, entry.checks.get(id)?))
        })
    }

    #[must_use]
    pub fn instance(&self, node: &NodeName, id: &ServiceId) -> Option<&Arc<Instance>> {
        let service = self.nodes.get(node)?.services.get(id)?;
        self.services.get(&service.name)?.instances.get(&(node.clone(), id.clone()))
    }

    /// Returns the nodes with this address, ordered by name.
    pub fn nodes_by_ip(&self, ip: IpAddr) -> impl Iterator<Item = &Arc<NodeEntry>> {
        self.nodes_in_ip_range(ip, ip)
    }

    /// Returns the nodes whose address is in `network`, ordered by address and name.
    pub fn nodes_in_network(&self, network: IpNet) -> impl Iterator<Item = &Arc<NodeEntry>> {
        self.nodes_in_ip_range(network.network(), network.broadcast())
    }

    fn nodes_in_ip_range(
        &self,
        first: IpAddr,
        last: IpAddr,
    ) -> impl Iterator<Item = &Arc<NodeEntry>> {
        let Ok(lower_bound) = NodeName::new(NAME_LOWER_BOUND) else {
            unreachable!("a space is a valid name")
        };
        self.node_addresses
            .range((Bound::Included((first, lower_bound)), Bound::Unbounded))
            .take_while(move |(found, _)| *found <= last)
            .filter_map(|(_, name)| self.nodes.get(name))
    }

    /// Returns the service and node name of each instance whose service address is `ip`, ordered by
    /// name.
    pub fn services_by_ip(&self, ip: IpAddr) -> impl Iterator<Item = (&ServiceName, &NodeName)> {
        self.services_in_ip_range(ip, ip)
    }

    /// Returns the service and node name of each instance whose service address is in `network`,
    /// ordered by address and name.
    pub fn services_in_network(
        &self,
        network: IpNet,
    ) -> impl Iterator<Item = (&ServiceName, &NodeName)> {
        self.services_in_ip_range(network.network(), network.broadcast())
    }

    fn services_in_ip_range(
        &self,
        first: IpAddr,
        last: IpAddr,
    ) -> impl Iterator<Item = (&ServiceName, &NodeName)> {
        let lower_bound = (
            NodeName::new(NAME_LOWER_BOUND),
            ServiceName::new(NAME_LOWER_BOUND),
            ServiceId::new(ID_LOWER_BOUND),
        );
        let (Ok(node), Ok(name), Ok(id)) = lower_bound else {
            unreachable!("the lower bounds are valid names")
        };
        self.service_addresses
            .range((Bound::Included((first, name, node, id)), Bound::Unbounded))
            .take_while(move |(found, ..)| *found <= last)
            .map(|(_, name, node, _)| (name, node))
    }

    #[must_use]
    pub fn kv_pair(&self, key: impl AsRef<[u8]>) -> Option<&Arc<KvPair>> {
        self.kv.get(key.as_ref())
    }

    /// Returns the revision at which a key was last set, which is at least 1. As in Consul, a
    /// missing key gets the revision of the last change to any key.
    #[must_use]
    pub fn key_revision(&self, key: impl AsRef<[u8]>) -> Revision {
        let found = self.kv_pair(key).map(|entry| entry.modify_revision);
        found.unwrap_or(self.tables.kv).max(self.tables.restored).max(Revision(1))
    }

    /// Returns the pairs whose keys start with `prefix`, ordered by key.
    pub fn kv_pairs_with_prefix<'a>(
        &'a self,
        prefix: &'a (impl AsRef<[u8]> + ?Sized),
    ) -> impl Iterator<Item = &'a Arc<KvPair>> {
        let prefix = prefix.as_ref();
        self.kv
            .range::<_, [u8]>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(move |(key, _)| key.starts_with(prefix))
            .map(|(_, entry)| entry)
    }

    /// Returns the revision at which a key with this prefix was last set or deleted, which is at
    /// least 1.
    ///
    /// If no key or tombstone has the prefix, returns the revision of the last change to any key.
    /// This matches Consul, whose clients may wait on an index that they got for a different
    /// prefix.
    #[must_use]
    pub fn kv_prefix_revision(&self, prefix: impl AsRef<[u8]>) -> Revision {
        let prefix = prefix.as_ref();
        let latest = if prefix.is_empty() { None } else { self.find_last_key_change(prefix) };
        let revision = latest.map(|latest| latest.max(self.tables.tombstones_reaped));
        revision.unwrap_or(self.tables.kv).max(Revision(1))
    }

    /// Returns each tombstone under `prefix`: the deleted key or key prefix, and the revision of
    /// its deletion.
    pub(in crate::catalog) fn tombstones_with_prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a KvKey, &'a Revision)> {
        self.tombstones
            .range::<_, [u8]>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    #[must_use]
    pub fn tombstone_count(&self) -> usize {
        self.tombstones.len()
    }

    /// Returns the revision of the oldest tombstone.
    #[must_use]
    pub fn oldest_tombstone_revision(&self) -> Option<Revision> {
        self.tombstones.values().min().copied()
    }

    #[must_use]
    pub fn session(&self, id: SessionId) -> Option<&Arc<Session>> {
        self.sessions.get(&id)
    }

    /// Like [`Self::node_table`], for the sessions.
    #[must_use]
    pub fn session_table(&self) -> &SessionTable {
        &self.sessions
    }

    /// Returns all sessions, ordered by ID.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.sessions.values()
    }

    /// Returns the sessions bound to a node, ordered by ID.
    pub fn sessions_on_node<'a>(
        &'a self,
        node: &'a NodeName,
    ) -> impl Iterator<Item = &'a Arc<Session>> {
        self.node_sessions
            .range((node.clone(), SessionId::MIN)..)
            .take_while(move |(found, _)| found == node)
            .filter_map(|(_, id)| self.sessions.get(id))
    }

    /// Returns the revision at which a session was created. For an unknown session, returns the
    /// revision of the last change to any session.
    #[must_use]
    pub fn session_revision(&self, id: SessionId) -> Revision {
        let found = self.session(id).map(|found| found.modify_revision);
        found.unwrap_or(self.tables.sessions).max(self.tables.restored)
    }

    /// Returns the blocking-query index for a node's sessions: the last revision at which a session
    /// was created on this node or destroyed on any node. Deletions are not tracked per node.
    #[must_use]
    pub fn node_session_revision(&self, node: &NodeName) -> Revision {
        let created = self.sessions_on_node(node).map(|session| session.modify_revision).max();
        created.unwrap_or_default().max(self.tables.session_extinction)
    }

    /// Returns the stored autopilot configuration, or the defaults if none is stored.
    #[must_use]
    pub fn autopilot_settings(&self) -> AutopilotConfig {
        self.autopilot().map_or_default(|entry| entry.settings.clone())
    }

    /// Returns the backup chunks uploaded so far for an unfinished restore, if there is one.
    #[must_use]
    pub fn restore_in_progress(&self) -> Option<&Arc<StagedRestore>> {
        self.staged.as_ref()
    }

    pub fn kv_keys(&self) -> impl Iterator<Item = &KvKey> {
        self.kv.keys()
    }
}

/// Start of a range scan that must include every node or service name. Names contain no control
/// characters, so none sorts before a single space.
const NAME_LOWER_BOUND: &str = " ";

/// Start of a range scan that must include every service ID. Unlike names, IDs may contain control
/// characters.
const ID_LOWER_BOUND: &str = "\0";

#[cfg(test)]
mod tests {
    use lictor_base::model::health::HealthStatus;
    use lictor_base::model::time::Now;

    use super::*;
    use crate::catalog::apply::apply;
    use crate::catalog::fixture::parse_command;

    #[test]
    fn search_for_critical_checks_visits_no_passing_check() {
        let mut catalog = Catalog::default();
        let status = |number| if number % 100 == 0 { "critical" } else { "passing" };
        let checks = (0..1_000).map(|number| format!("check n c{number} {}", status(number)));
        for (line, revision) in std::iter::once("node n".to_owned()).chain(checks).zip(1..) {
            apply(&mut catalog, Revision(revision), Now(0), &parse_command(&line));
        }
        // Without the index knowing, every check that a search visits now becomes a match.
        let entry = Arc::make_mut(catalog.nodes.get_mut("n").unwrap());
        for id in entry.checks.clone().keys() {
            Arc::make_mut(&mut entry.checks[id]).status = HealthStatus::Critical;
        }
        assert_eq!(catalog.checks_with_status(Some("critical")).count(), 10);
    }
}
