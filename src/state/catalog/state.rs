//! What a catalog is made of: persistent maps, shared between all its clones.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use lictor_base::model::address::Address;
use lictor_base::model::autopilot::AutopilotEntry;
use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::kv::KvPair;
use lictor_base::model::name::{CheckId, KvKey, NodeName, ServiceId, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::service::Service;
use lictor_base::model::session::{Session, SessionId};
use lictor_base::model::time::Now;
use lictor_base::model::zone_update::{UpdateOutcome, UpdateReceipt};
use serde::{Deserialize, Serialize};

use crate::catalog::acl::AclTables;
use crate::catalog::backup::BackupDecoder;
use crate::catalog::coordinates::NodeCoordinates;
use crate::catalog::prepared::CompiledQuery;
use crate::catalog::zones::DynamicZone;

/// The whole replicated state.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// Machines, with what runs on them.
    pub(in crate::catalog) nodes: OrdMap<NodeName, Arc<NodeEntry>>,
    /// Which node has a UUID.
    pub(in crate::catalog) node_ids: OrdMap<String, NodeName>,
    /// Instances by what they serve.
    pub(in crate::catalog) services: OrdMap<ServiceName, Arc<ServiceEntry>>,
    /// Nodes by address, for reverse names.
    pub(in crate::catalog) node_addresses: OrdSet<(IpAddr, NodeName)>,
    /// Instances with an address of their own, for reverse names.
    pub(in crate::catalog) service_addresses: OrdSet<(IpAddr, ServiceName, NodeName, ServiceId)>,
    /// Where nodes are in the network.
    pub(in crate::catalog) coordinates: OrdMap<NodeName, Arc<NodeCoordinates>>,
    pub(in crate::catalog) kv: OrdMap<KvKey, Arc<KvPair>>,
    /// When keys that are gone were deleted, so that indexes of what is left do not go backwards.
    pub(in crate::catalog) tombstones: OrdMap<KvKey, Revision>,
    pub(in crate::catalog) sessions: OrdMap<SessionId, Arc<Session>>,
    /// Which sessions end with a node.
    pub(in crate::catalog) node_sessions: OrdSet<(NodeName, SessionId)>,
    /// Which sessions depend on a check.
    pub(in crate::catalog) check_sessions: OrdSet<(NodeName, CheckId, SessionId)>,
    /// Which locks a session holds; no entry for one that holds none.
    pub(in crate::catalog) session_keys: OrdMap<SessionId, OrdSet<KvKey>>,
    /// Until when nobody may have the lock of a key, whether that is there or not.
    pub(in crate::catalog) lock_delays: OrdMap<KvKey, Now>,
    /// The same in the order in which they end.
    pub(in crate::catalog) lock_delays_by_expiry: OrdSet<(Now, KvKey)>,
    /// What the leader does with servers by itself; nothing until the first leader says so.
    pub(in crate::catalog) autopilot: Option<Arc<AutopilotEntry>>,
    /// A backup that is about to be restored.
    pub(in crate::catalog) staged: Option<Arc<StagedRestore>>,
    pub(in crate::catalog) prepared_queries: OrdMap<PreparedQueryId, Arc<CompiledQuery>>,
    /// Which prepared query has a folded name.
    pub(in crate::catalog) prepared_names: OrdMap<String, PreparedQueryId>,
    /// Which template answers names that begin so, folded; the empty beginning is one.
    pub(in crate::catalog) prepared_templates: OrdMap<String, PreparedQueryId>,
    /// Which prepared queries end with a session.
    pub(in crate::catalog) prepared_sessions: OrdSet<(SessionId, PreparedQueryId)>,
    /// Folded names of prepared queries that have dots, their labels from the right.
    pub(in crate::catalog) prepared_dotted: OrdSet<String>,
    /// Tokens, policies and roles.
    pub(in crate::catalog) acl: AclTables,
    /// Zones that take dynamic updates, by apex.
    pub(in crate::catalog) zones: OrdMap<String, DynamicZone>,
    /// The results of the updates whose signatures still count.
    pub(in crate::catalog) update_receipts: OrdMap<UpdateReceipt, UpdateOutcome>,
    /// When tables as a whole last changed.
    pub(in crate::catalog) tables: TableRevisions,
}

/// When each table last changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRevisions {
    /// The last command that was applied, whether it changed anything or not.
    pub applied: Revision,
    /// When it was proposed, by the clock of who proposed it.
    #[serde(default)]
    pub clock: Now,
    pub nodes: Revision,
    /// The last time that a node vanished.
    pub node_extinction: Revision,
    pub services: Revision,
    /// The last time that the last instance of a service vanished.
    pub service_extinction: Revision,
    pub checks: Revision,
    pub kv: Revision,
    #[serde(default)]
    pub prepared_queries: Revision,
    /// The newest tombstone that was reaped: older deletions are forgotten.
    pub tombstones_reaped: Revision,
    #[serde(default)]
    pub sessions: Revision,
    /// The last time that a session ended.
    #[serde(default)]
    pub session_extinction: Revision,
    #[serde(default)]
    pub coordinates: Revision,
    /// Any token, policy or role.
    #[serde(default)]
    pub acl: Revision,
    /// When the first token was stored that may do everything; zero before.
    #[serde(default)]
    pub acl_bootstrapped: Revision,
    /// The last time that a backup took the place of everything; no answer is older than that.
    #[serde(default)]
    pub restored: Revision,
    /// When that was proposed.
    #[serde(default)]
    pub restored_at: Now,
    /// How long its nodes wait for their agents from then on, if not for the usual time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_grace: Option<Duration>,
    /// The serial of the live domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_serial: Option<u32>,
    /// The digest of the settings that it last grew for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_settings: Option<u64>,
}

/// A backup that is set aside until all its parts are there.
#[derive(Clone, Debug)]
pub struct StagedRestore {
    pub id: String,
    /// Its parts from 0 on, without a gap; never none.
    pub parts: OrdMap<u32, Bytes>,
    /// What was read of them, or why they are no backup. Each part is read as it comes: a million rows that were read
    /// with the last word would hold up every other write.
    pub(in crate::catalog) decoder: Result<BackupDecoder, String>,
}

/// A node and what runs on it.
#[derive(Clone, Debug)]
pub struct NodeEntry {
    pub node: Arc<Node>,
    pub services: OrdMap<ServiceId, Arc<Service>>,
    /// Its checks, those of its services included.
    pub checks: OrdMap<CheckId, Arc<Check>>,
    /// Those of its checks that are about the whole machine, by id; its instances share the list.
    pub node_checks: Arc<Vec<Arc<Check>>>,
    /// When any of these last changed.
    pub revision: Revision,
}

/// A service and its instances.
#[derive(Clone, Debug)]
pub struct ServiceEntry {
    /// The name, as the last instance that was put in place spelled it.
    pub name: ServiceName,
    /// Instances in order of node and id.
    pub instances: OrdMap<(NodeName, ServiceId), Arc<Instance>>,
    /// When an instance, its node or one of its checks last changed, came or went.
    pub revision: Revision,
}

/// One instance, joined with everything that an answer needs.
#[derive(Clone, Debug)]
pub struct Instance {
    /// The machine that it runs on.
    pub node: Arc<Node>,
    pub service: Arc<Service>,
    /// Checks of the whole machine, by id.
    pub node_checks: Arc<Vec<Arc<Check>>>,
    /// Checks of this instance, by id.
    pub service_checks: Vec<Arc<Check>>,
}

impl Instance {
    /// All checks that decide about it: the node's, then its own.
    pub fn checks(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.node_checks.iter().chain(&self.service_checks)
    }

    /// The worst word of all its checks.
    #[must_use]
    pub fn status(&self) -> HealthStatus {
        HealthStatus::worst(self.checks().map(|check| check.status))
    }

    /// The first of its checks that say what [`Instance::status`] says; nothing if it has none.
    #[must_use]
    pub fn worst_check(&self) -> Option<&Arc<Check>> {
        let status = self.status();
        self.checks().find(|check| check.status == status)
    }

    /// Where it is reached: its own address, else its node's.
    #[must_use]
    pub fn address(&self) -> &Address {
        self.service.address.as_ref().unwrap_or(&self.node.address)
    }

    /// Its share of the traffic, by its health; nothing while critical.
    #[must_use]
    pub fn weight(&self) -> u16 {
        match self.status() {
            HealthStatus::Passing => self.service.weights.passing,
            HealthStatus::Warning => self.service.weights.warning,
            HealthStatus::Critical => 0,
        }
    }

    /// Whether it carries a tag, in any case of letters.
    #[must_use]
    pub fn has_tag(&self, folded_tag: &str) -> bool {
        self.service.tags.iter().any(|tag| tag.folded() == folded_tag)
    }
}

impl Catalog {
    /// When each table last changed.
    #[must_use]
    pub fn tables(&self) -> TableRevisions {
        self.tables
    }
}
