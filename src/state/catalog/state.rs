//! Defines the catalog's tables as persistent maps, which share structure between clones.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use lictor_base::model::address::Address;
use lictor_base::model::check::Check;
use lictor_base::model::cluster::autopilot::AutopilotEntry;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::kv::KvPair;
use lictor_base::model::locality::Locality;
use lictor_base::model::maintenance::{Maintenance, MaintenanceTarget};
use lictor_base::model::name::{CheckId, KvKey, NodeName, ServiceId, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::{Priority, Revision};
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::service::Service;
use lictor_base::model::session::{Session, SessionId};
use lictor_base::model::time::Now;
use lictor_base::model::zone_update::{UpdateOutcome, UpdateReceipt};
use serde::{Deserialize, Serialize};

use crate::catalog::acl::AclTables;
use crate::catalog::backup::BackupDecoder;
use crate::catalog::coordinates::NodeCoordinates;
use crate::catalog::delta::ChangeLog;
use crate::catalog::digest::LazyDigest;
use crate::catalog::failover::FailoverRecords;
use crate::catalog::multi_map::MultiMap;
use crate::catalog::new_output::OutputChanges;
use crate::catalog::pki::Pki;
use crate::catalog::prepared::CompiledQuery;
use crate::catalog::revocation::RevocationRecords;
use crate::catalog::zones::DynamicZone;

/// The entire replicated state.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// Nodes by name, with their services and checks.
    pub(in crate::catalog) nodes: NodeTable,
    /// Maps node UUIDs to node names.
    pub(in crate::catalog) node_ids: OrdMap<String, NodeName>,
    /// Service instances, grouped by service name.
    pub(in crate::catalog) services: ServiceIndex,
    /// Index of nodes by address, for reverse DNS lookups.
    pub(in crate::catalog) node_addresses: OrdSet<(IpAddr, NodeName)>,
    /// Index of the instances that have their own address, for reverse DNS lookups.
    pub(in crate::catalog) service_addresses: OrdSet<(IpAddr, ServiceName, NodeName, ServiceId)>,
    /// Index of the checks with any status other than `passing`, by node.
    pub(in crate::catalog) failing_checks: MultiMap<NodeName, CheckId>,
    /// Index of the checks that a server or consul-esm may have to run, by node.
    pub(in crate::catalog) runnable_checks: MultiMap<NodeName, CheckId>,
    /// Index of the session checks, by their node and the name of their sessions.
    pub(in crate::catalog) session_checks: MultiMap<(NodeName, String), CheckId>,
    /// Network coordinates by node.
    pub(in crate::catalog) coordinates: OrdMap<NodeName, Arc<NodeCoordinates>>,
    pub(in crate::catalog) kv: OrdMap<KvKey, Arc<KvPair>>,
    /// The revision at which each deleted key was removed. Keeps blocking-query indexes from
    /// decreasing.
    pub(in crate::catalog) tombstones: OrdMap<KvKey, Revision>,
    /// The revision of the last change in [some folders](crate::catalog::folders) of keys.
    pub(in crate::catalog) folder_revisions: OrdMap<KvKey, Revision>,
    pub(in crate::catalog) sessions: SessionTable,
    /// Index of sessions by node.
    pub(in crate::catalog) node_sessions: OrdSet<(NodeName, SessionId)>,
    /// Index of sessions by the checks that they depend on.
    pub(in crate::catalog) check_sessions: OrdSet<(NodeName, CheckId, SessionId)>,
    /// The keys locked by each session. Sessions without locks have no entry.
    pub(in crate::catalog) session_keys: OrdMap<SessionId, OrdSet<KvKey>>,
    /// The time until which each key's lock cannot be acquired. The key itself need not exist.
    pub(in crate::catalog) lock_delays: OrdMap<KvKey, Now>,
    /// Index of `lock_delays`, ordered by expiry time.
    pub(in crate::catalog) lock_delays_by_expiry: OrdSet<(Now, KvKey)>,
    /// The autopilot configuration. `None` until the first leader sets it.
    pub(in crate::catalog) autopilot: Option<Arc<AutopilotEntry>>,
    /// The backup chunks uploaded so far for an unfinished restore, if there is one.
    pub(in crate::catalog) staged: Option<Arc<StagedRestore>>,
    pub(in crate::catalog) prepared_queries: OrdMap<PreparedQueryId, Arc<CompiledQuery>>,
    /// Maps case-folded prepared query names to IDs.
    pub(in crate::catalog) prepared_names: OrdMap<String, PreparedQueryId>,
    /// Maps the lowercase name of each prepared query template to its ID. A template matches every
    /// requested name that starts with its name, so an empty name matches all.
    pub(in crate::catalog) prepared_templates: OrdMap<String, PreparedQueryId>,
    /// Index of prepared queries by the session that they are bound to.
    pub(in crate::catalog) prepared_sessions: OrdSet<(SessionId, PreparedQueryId)>,
    /// The lowercase prepared query names that contain dots, with their labels reversed (`db.eu`
    /// becomes `eu.db`). A range scan then finds the queries below a DNS name.
    pub(in crate::catalog) prepared_dotted: OrdSet<String>,
    pub(in crate::catalog) maintenance: OrdMap<MaintenanceTarget, Arc<Maintenance>>,
    /// Has an entry for each service that uses `failback = false`.
    pub(in crate::catalog) failovers: FailoverRecords,
    /// The primaries of those services, as the [old rules](crate::catalog::apply::replay) store them.
    /// Empty unless `failovers` is.
    pub(in crate::catalog) primaries: OrdMap<ServiceName, Arc<[Primary]>>,
    pub(in crate::catalog) acl: AclTables,
    pub(in crate::catalog) revocations: RevocationRecords,
    pub(in crate::catalog) pki: Pki,
    /// Zones that accept dynamic updates, by apex.
    pub(in crate::catalog) zones: OrdMap<String, DynamicZone>,
    /// Outcomes of the dynamic updates whose signatures are still valid, so that a replay is not
    /// applied twice.
    pub(in crate::catalog) update_receipts: OrdMap<UpdateReceipt, UpdateOutcome>,
    pub(in crate::catalog) tables: TableRevisions,
    /// The range that ends at `tables.checks`.
    pub(in crate::catalog) output_changes: OutputChanges,
}

pub type NodeTable = OrdMap<NodeName, Arc<NodeEntry>>;

pub type SessionTable = OrdMap<SessionId, Arc<Session>>;

pub(in crate::catalog) type ServiceIndex = OrdMap<ServiceName, Arc<ServiceEntry>>;

/// The revision at which each table last changed, and other catalog-wide metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRevisions {
    /// The revision of the last applied command, even if it changed nothing.
    pub applied: Revision,
    /// The time at which the last applied command was proposed, by the proposer's clock.
    #[serde(default)]
    pub clock: Now,
    pub nodes: Revision,
    /// The revision of the most recent node deletion.
    pub node_extinction: Revision,
    pub services: Revision,
    /// The most recent revision at which a service lost its last instance.
    pub service_extinction: Revision,
    pub checks: Revision,
    pub kv: Revision,
    #[serde(default)]
    pub prepared_queries: Revision,
    /// The revision of the newest key tombstone that has been garbage-collected. A missing key
    /// without a tombstone counts as deleted at this revision.
    pub tombstones_reaped: Revision,
    #[serde(default)]
    pub sessions: Revision,
    /// The most recent revision at which a session was destroyed.
    #[serde(default)]
    pub session_extinction: Revision,
    #[serde(default)]
    pub coordinates: Revision,
    /// The revision of the last change to any ACL table.
    #[serde(default)]
    pub acl: Revision,
    /// The revision at which ACLs were bootstrapped, or 0 if they have not been.
    #[serde(default)]
    pub acl_bootstrapped: Revision,
    /// Whether the removal of a token leaves a record. It is set once all servers can store those.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub records_revocations: bool,
    /// The revision at which a backup was last restored. No blocking query returns a lower index.
    #[serde(default)]
    pub restored: Revision,
    /// The time at which the last restore was proposed.
    #[serde(default)]
    pub restored_at: Now,
    /// How long after `restored_at` a restored node stays in the catalog if its agent has not
    /// joined. `None` selects the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_grace: Option<Duration>,
    /// Identifies the cluster whose snapshot was last restored, unless that is this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<u64>,
    /// The SOA serial of the service discovery domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_serial: Option<u32>,
    /// Hash of the servers' DNS configuration, as of the last `DnsSettingsChanged` command. A
    /// server whose hash differs submits that command to advance the SOA serial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_settings: Option<u64>,
}

/// A backup that is being uploaded in chunks for a restore that has not been committed yet.
#[derive(Clone, Debug)]
pub struct StagedRestore {
    pub id: String,
    /// The chunks of the backup, numbered consecutively from 0. Never empty.
    pub parts: OrdMap<u32, Bytes>,
    /// The decoder that has consumed the chunks so far, or the error that stopped it. Each chunk is
    /// decoded on arrival, because decoding a million rows when the restore is committed would
    /// block all other writes.
    pub(in crate::catalog) decoder: Result<BackupDecoder, String>,
}

/// An instance with `failback = false` that has had the lowest priority number in DNS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) struct Primary {
    pub node: NodeName,
    pub id: ServiceId,
    pub priority: Priority,
}

/// A node with its services and checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEntry {
    /// The revision at which the node, its services or its checks last changed. It comes first, so
    /// that comparing two versions visits no row.
    pub revision: Revision,
    pub node: Arc<Node>,
    pub services: OrdMap<ServiceId, Arc<Service>>,
    /// All checks on the node, including service checks.
    pub checks: OrdMap<CheckId, Arc<Check>>,
    /// The node-level checks, sorted by ID. All instances on the node share this list.
    pub node_checks: Arc<Vec<Arc<Check>>>,
    pub(in crate::catalog) digest: LazyDigest,
}

impl NodeEntry {
    /// Returns the check `serfHealth`, which only the node of an agent has.
    #[must_use]
    pub fn serf_health(&self) -> Option<&Check> {
        // The map is keyed by the lowercase ID.
        self.checks.get("serfhealth").map(AsRef::as_ref)
    }

    /// Returns whether the leader has confirmed that the node's agent has failed.
    #[must_use]
    pub fn is_marked_failed(&self) -> bool {
        let check = self.serf_health();
        check.is_some_and(|it| it.is_leader_managed() && it.status == HealthStatus::Critical)
    }
}

/// A service and its instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceEntry {
    /// The revision at which an instance, its node or its checks were last added, changed or
    /// removed. It comes first, so that comparing two versions visits no instance.
    pub revision: Revision,
    /// The service name, in the letter case of the most recently registered instance.
    pub name: ServiceName,
    /// Instances ordered by node name and service ID.
    pub instances: OrdMap<(NodeName, ServiceId), Arc<Instance>>,
    /// The number of instances whose priority is not the default. If it is 0, a DNS answer for a
    /// large service need not visit every instance.
    pub prioritized_instances: usize,
    /// The number of instances that have a failing check or no usable address. If it is 0, a report
    /// of the service's health need not visit any instance.
    pub(in crate::catalog) impaired_instances: usize,
    pub(in crate::catalog) changes: ChangeLog,
    pub(in crate::catalog) output_changes: OutputChanges,
    pub(in crate::catalog) digest: LazyDigest,
}

/// A service instance, joined with its node and checks so that readers need no further lookups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub node: Arc<Node>,
    pub service: Arc<Service>,
    /// The node-level checks, sorted by ID.
    pub node_checks: Arc<Vec<Arc<Check>>>,
    /// The instance's own checks, sorted by ID.
    pub service_checks: Vec<Arc<Check>>,
}

impl Instance {
    /// Returns all checks that determine the instance's health: node checks first, then service
    /// checks.
    pub fn checks(&self) -> impl Iterator<Item = &Arc<Check>> + Clone {
        self.node_checks.iter().chain(&self.service_checks)
    }

    /// Returns the worst status among the instance's checks.
    #[must_use]
    pub fn status(&self) -> HealthStatus {
        HealthStatus::worst(self.checks().map(|check| check.status))
    }

    /// Returns the check that best explains the instance's health, or `None` if it has no checks.
    #[must_use]
    pub fn worst_check(&self) -> Option<&Arc<Check>> {
        self.checks().min_by_key(|check| check.cause())
    }

    /// Returns the service's address, falling back to the node's address.
    #[must_use]
    pub fn address(&self) -> &Address {
        self.service.address.as_ref().unwrap_or(&self.node.address)
    }

    /// Returns the service's locality, falling back to the node's locality.
    #[must_use]
    pub fn locality(&self) -> Option<&Locality> {
        self.service.locality.as_deref().or(self.node.locality.as_deref())
    }

    /// Returns the load-balancing weight for the instance's current health, or 0 if it is critical.
    #[must_use]
    pub fn weight(&self) -> u16 {
        match self.status() {
            HealthStatus::Passing => self.service.weights.passing,
            HealthStatus::Warning => self.service.weights.warning,
            HealthStatus::Critical => 0,
        }
    }

    /// Returns whether the instance has a tag, ignoring case. The argument must already be
    /// case-folded.
    #[must_use]
    pub fn has_tag(&self, folded_tag: &str) -> bool {
        self.service.tags.iter().any(|tag| tag.folded() == folded_tag)
    }
}

impl Catalog {
    /// Returns the revision at which each table last changed.
    #[must_use]
    pub fn table_revisions(&self) -> TableRevisions {
        self.tables
    }
}
