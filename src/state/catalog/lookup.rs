//! Catalog → what readers ask for, each with the revision that a blocking query compares.

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use ipnet::IpNet;
use lictor_base::model::autopilot::AutopilotConfig;
use lictor_base::model::kv::KvPair;
use lictor_base::model::name::{KvKey, NodeName, ServiceId, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::session::{Session, SessionId};

use crate::catalog::state::{Catalog, Instance, NodeEntry, ServiceEntry, StagedRestore};

impl Catalog {
    /// A node with what runs on it, by folded name.
    #[must_use]
    pub fn node(&self, folded_name: &str) -> Option<&Arc<NodeEntry>> {
        self.nodes.get(folded_name)
    }

    /// All nodes, by name.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<NodeEntry>> {
        self.nodes.values()
    }

    /// How many nodes, services, keys, deletions, sessions and prepared queries there are together.
    #[must_use]
    pub fn object_count(&self) -> usize {
        let services = self.nodes.len() + self.services.len();
        services
            + self.kv.len()
            + self.tombstones.len()
            + self.sessions.len()
            + self.prepared_queries.len()
    }

    /// How many nodes there are.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The node that has a UUID.
    #[must_use]
    pub fn node_by_id(&self, id: &str) -> Option<&Arc<NodeEntry>> {
        self.node_ids.get(id).and_then(|name| self.nodes.get(name))
    }

    /// When something on a node last changed; for an unknown one, when a node last vanished.
    #[must_use]
    pub fn node_revision(&self, folded_name: &str) -> Revision {
        let found = self.node(folded_name).map(|entry| entry.revision);
        found.unwrap_or(self.tables.node_extinction).max(self.tables.restored)
    }

    /// A service and its instances, by folded name.
    #[must_use]
    pub fn service(&self, folded_name: &str) -> Option<&Arc<ServiceEntry>> {
        self.services.get(folded_name)
    }

    /// All services, by name.
    pub fn services(&self) -> impl Iterator<Item = &Arc<ServiceEntry>> {
        self.services.values()
    }

    /// When a service last changed; for an unknown one, when a service last vanished.
    #[must_use]
    pub fn service_revision(&self, folded_name: &str) -> Revision {
        let found = self.service(folded_name).map(|entry| entry.revision);
        found.unwrap_or(self.tables.service_extinction).max(self.tables.restored)
    }

    /// The index of an answer about a service. Until any service has vanished, Consul gives an unknown one the index of
    /// the whole catalog, and a client may come with an index that it got for something else.
    #[must_use]
    pub fn service_index(&self, folded_name: &str) -> Revision {
        let tables = &self.tables;
        if self.services.contains_key(folded_name) || Revision(0) < tables.service_extinction {
            return self.service_revision(folded_name);
        }
        tables.nodes.max(tables.services).max(tables.checks).max(tables.restored)
    }

    /// The index of an answer about the checks of a node: for an unknown one, when any check last changed, as in Consul.
    #[must_use]
    pub fn node_checks_index(&self, folded_name: &str) -> Revision {
        let revision = self.node_revision(folded_name);
        if self.nodes.contains_key(folded_name) {
            revision
        } else {
            revision.max(self.tables.checks)
        }
    }

    #[must_use]
    pub fn instance(&self, node: &NodeName, id: &ServiceId) -> Option<&Arc<Instance>> {
        let service = self.nodes.get(node)?.services.get(id)?;
        self.services.get(&service.name)?.instances.get(&(node.clone(), id.clone()))
    }

    /// Nodes whose address this is, by name.
    pub fn nodes_by_ip(&self, ip: IpAddr) -> impl Iterator<Item = &Arc<NodeEntry>> {
        self.nodes_in_ip_range(ip, ip)
    }

    /// Nodes whose address is in a network, by address and name.
    pub fn nodes_in_network(&self, network: IpNet) -> impl Iterator<Item = &Arc<NodeEntry>> {
        self.nodes_in_ip_range(network.network(), network.broadcast())
    }

    fn nodes_in_ip_range(
        &self,
        first: IpAddr,
        last: IpAddr,
    ) -> impl Iterator<Item = &Arc<NodeEntry>> {
        let Ok(lower_bound) = NodeName::new(NAME_LOWER_BOUND) else {
            unreachable!("a space is a name")
        };
        self.node_addresses
            .range((Bound::Included((first, lower_bound)), Bound::Unbounded))
            .take_while(move |(found, _)| *found <= last)
            .filter_map(|(_, name)| self.nodes.get(name))
    }

    /// Services that have an instance whose own address this is, and its node; by name.
    pub fn services_by_ip(&self, ip: IpAddr) -> impl Iterator<Item = (&ServiceName, &NodeName)> {
        self.services_in_ip_range(ip, ip)
    }

    /// Services that have an instance whose own address is in a network, and its node; by address and name.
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
        let (Ok(node), Ok(name), Ok(id)) = lower_bound else { unreachable!("these are names") };
        self.service_addresses
            .range((Bound::Included((first, name, node, id)), Bound::Unbounded))
            .take_while(move |(found, ..)| *found <= last)
            .map(|(_, name, node, _)| (name, node))
    }

    /// The entry under a key.
    #[must_use]
    pub fn kv_pair(&self, key: impl AsRef<[u8]>) -> Option<&Arc<KvPair>> {
        self.kv.get(key.as_ref())
    }

    /// When a key was last set; for one that is not there, when any key last changed, as in Consul. At least 1.
    #[must_use]
    pub fn key_revision(&self, key: impl AsRef<[u8]>) -> Revision {
        let found = self.kv_pair(key).map(|entry| entry.modify_revision);
        found.unwrap_or(self.tables.kv).max(self.tables.restored).max(Revision(1))
    }

    /// The entries whose keys begin with a text, in order; all for an empty one.
    pub fn pairs_with_prefix<'a>(
        &'a self,
        prefix: &'a (impl AsRef<[u8]> + ?Sized),
    ) -> impl Iterator<Item = &'a Arc<KvPair>> {
        let prefix = prefix.as_ref();
        self.kv
            .range::<_, [u8]>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(move |(key, _)| key.starts_with(prefix))
            .map(|(_, entry)| entry)
    }

    /// When a key with this beginning was last set or deleted; where none is known, when any key last changed, as in
    /// Consul: clients carry the index of one prefix to the next. At least 1.
    #[must_use]
    pub fn prefix_revision(&self, prefix: impl AsRef<[u8]>) -> Revision {
        let prefix = prefix.as_ref();
        let set = || self.pairs_with_prefix(prefix).map(|entry| entry.modify_revision).max();
        let deleted = || self.tombstones_with_prefix(prefix).map(|(_, revision)| *revision).max();
        let latest = if prefix.is_empty() { None } else { set().max(deleted()) };
        let revision = latest.map(|latest| latest.max(self.tables.tombstones_reaped));
        revision.unwrap_or(self.tables.kv).max(Revision(1))
    }

    /// The deletions of keys, and of trees of them, that begin with a text.
    pub(in crate::catalog) fn tombstones_with_prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a KvKey, &'a Revision)> {
        self.tombstones
            .range::<_, [u8]>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Tombstones that are kept.
    #[must_use]
    pub fn tombstone_count(&self) -> usize {
        self.tombstones.len()
    }

    /// When the key that has been gone for the longest was deleted.
    #[must_use]
    pub fn oldest_tombstone(&self) -> Option<Revision> {
        self.tombstones.values().min().copied()
    }

    #[must_use]
    pub fn session(&self, id: SessionId) -> Option<&Arc<Session>> {
        self.sessions.get(&id)
    }

    /// All sessions, by id.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.sessions.values()
    }

    /// The sessions that end with a node, by id.
    pub fn sessions_on_node<'a>(
        &'a self,
        node: &'a NodeName,
    ) -> impl Iterator<Item = &'a Arc<Session>> {
        self.node_sessions
            .range((node.clone(), SessionId::MIN)..)
            .take_while(move |(found, _)| found == node)
            .filter_map(|(_, id)| self.sessions.get(id))
    }

    /// When a session began; for an unknown one, when any session last began or ended.
    #[must_use]
    pub fn session_revision(&self, id: SessionId) -> Revision {
        let found = self.session(id).map(|found| found.modify_revision);
        found.unwrap_or(self.tables.sessions).max(self.tables.restored)
    }

    /// When a session on a node last began, or one anywhere last ended.
    #[must_use]
    pub fn node_session_revision(&self, node: &NodeName) -> Revision {
        let created = self.sessions_on_node(node).map(|session| session.modify_revision).max();
        created.unwrap_or_default().max(self.tables.session_extinction)
    }

    /// The same, or the defaults where nothing was decided yet.
    #[must_use]
    pub fn autopilot_settings(&self) -> AutopilotConfig {
        self.autopilot().map(|entry| entry.settings.clone()).unwrap_or_default()
    }

    /// A backup that is about to be restored.
    #[must_use]
    pub fn staged_restore(&self) -> Option<&Arc<StagedRestore>> {
        self.staged.as_ref()
    }

    /// All keys that are there.
    pub fn keys(&self) -> impl Iterator<Item = &KvKey> {
        self.kv.keys()
    }
}

/// Sorts before every name that a client can choose: names hold no control characters, and this is the
/// first that is none.
const NAME_LOWER_BOUND: &str = " ";

/// The same for ids, which hold any characters.
const ID_LOWER_BOUND: &str = "\0";
