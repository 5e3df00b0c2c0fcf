//! Lists all replicated tables, sorted by prefix byte.
//!
//! This is also the loading order, so nodes come before their services.
//!
//! | field | meaning |
//! |---|---|
//! | `prefix` | the first byte of each stored key; existing data directories depend on it |
//! | `label` | the name that `snapshot inspect` shows; `None` for internal tables |
//! | `keys` | the keys of all rows, in order |
//! | `value` | the stored value of one row; uses `?` if the row does not exist |
//! | `load` | inserts a stored value into the catalog; uses `?` if its node is missing |

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::cluster::enrolment::Digest;
use lictor_base::model::maintenance::MaintenanceTarget;
use lictor_base::model::name::{CheckId, KvKey, NodeName, ServiceId, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::service::Service;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use lictor_base::model::zone_update::{UpdateReceipt, ZoneRecord};
use serde::{Deserialize, Serialize};

use crate::acl::stored::SecretHash;
use crate::catalog::command::StageRestorePart;
use crate::catalog::coordinates::NodeCoordinates;
use crate::catalog::row::key::{KV_TABLE, STAGED_TABLE, TOMBSTONE_TABLE, join};
use crate::catalog::row::{RowError, encode_row, load};
use crate::catalog::state::Catalog;

tables! {
    |catalog|
    /// The revisions at which each table last changed.
    Tables {
        prefix: b'A',
        label: None,
        keys: [RowKey::Tables],
        value: catalog.tables,
        load: |tables| catalog.tables = tables,
    }
    /// The autopilot configuration.
    Autopilot {
        prefix: b'B',
        label: Some("autopilot settings"),
        keys: [RowKey::Autopilot],
        value: catalog.autopilot.as_ref()?,
        load: |entry| catalog.autopilot = Some(Arc::new(entry)),
    }
    AclPolicy(id: UuidText) {
        prefix: b'C',
        label: Some("policies"),
        keys: catalog.acl.policies.keys().cloned().map(RowKey::AclPolicy),
        value: catalog.acl.policies.get(id)?,
        load: |policy| catalog.put_acl_policy(&Arc::new(policy)),
    }
    AclRole(id: UuidText) {
        prefix: b'D',
        label: Some("roles"),
        keys: catalog.acl.roles.keys().cloned().map(RowKey::AclRole),
        value: catalog.acl.roles.get(id)?,
        load: |role| catalog.put_acl_role(&Arc::new(role)),
    }
    AclToken(id: UuidText) {
        prefix: b'E',
        label: Some("tokens"),
        keys: catalog.acl.tokens.keys().cloned().map(RowKey::AclToken),
        value: catalog.acl.tokens.get(id)?,
        load: |token| catalog.put_acl_token(&Arc::new(token)),
    }
    /// An auth method, keyed by its case-folded name.
    AuthMethod(name: String) {
        prefix: b'F',
        label: Some("auth methods"),
        keys: catalog.acl.methods.keys().cloned().map(RowKey::AuthMethod),
        value: catalog.acl.methods.get(name)?,
        load: |method| catalog.put_auth_method(&Arc::new(method)),
    }
    BindingRule(id: UuidText) {
        prefix: b'G',
        label: Some("binding rules"),
        keys: catalog.acl.bindings.keys().cloned().map(RowKey::BindingRule),
        value: catalog.acl.bindings.get(id)?,
        load: |rule| catalog.put_binding_rule(&Arc::new(rule)),
    }
    /// The records of one name in a dynamic zone.
    ZoneName(zone: String, name: String) {
        prefix: b'H',
        label: Some("names of DNS zones"),
        keys: catalog.zones.iter().flat_map(|(apex, zone)| {
            zone.names.keys().map(|name| RowKey::ZoneName(apex.clone(), name.clone()))
        }),
        value: {
            let stored = catalog.zones.get(zone)?;
            let records = stored.names.get(name)?.to_vec();
            let is_reset = stored.is_reset;
            ZoneNameRow { zone: zone.clone(), name: name.clone(), records, is_reset }
        },
        load: |ZoneNameRow { zone, name, records, is_reset }| {
            let zone = catalog.zones.entry(zone).or_default();
            zone.is_reset |= is_reset;
            zone.set_records(&name, records);
        },
    }
    /// The outcome of a recent signed DNS update, kept so that a replay gets the same response and
    /// is not applied again.
    Receipt(receipt: UpdateReceipt) {
        prefix: b'I',
        label: None,
        keys: catalog.update_receipts.keys().copied().map(RowKey::Receipt),
        value: catalog.update_receipts.get_key_value(receipt)?,
        load: |(receipt, outcome)| catalog.update_receipts.insert(receipt, outcome),
    }
    /// The cluster CA, including its private key.
    Authority {
        prefix: b'J',
        label: Some("cluster CA"),
        keys: [RowKey::Authority],
        value: catalog.pki.authority()?,
        load: |authority| catalog.pki.authority = Some(Arc::new(authority)),
    }
    JoinToken(secret_hash: Digest) {
        prefix: b'K',
        label: Some("join tokens"),
        keys: catalog.pki.join_tokens.keys().copied().map(RowKey::JoinToken),
        value: catalog.pki.join_token(secret_hash)?,
        load: |token| catalog.pki.put_join_token(token),
    }
    Machine(node: NodeName) {
        prefix: b'L',
        label: Some("machines"),
        keys: catalog.pki.machines.keys().cloned().map(RowKey::Machine),
        value: catalog.pki.machine(node)?,
        load: |machine| catalog.pki.put_machine(machine),
    }
    /// The key of a removed machine, and the time of the removal.
    RevokedKey(key: Digest) {
        prefix: b'M',
        label: Some("revoked keys"),
        keys: catalog.pki.revoked.keys().copied().map(RowKey::RevokedKey),
        value: catalog.pki.revoked.get_key_value(key)?,
        load: |(key, removed)| catalog.pki.revoke_key(key, removed),
    }
    /// A node and its revision.
    Node(name: NodeName) {
        prefix: b'N',
        label: Some("nodes"),
        keys: catalog.nodes.keys().cloned().map(RowKey::Node),
        value: {
            let entry = catalog.nodes.get(name)?;
            NodeRow { node: (*entry.node).clone(), revision: entry.revision }
        },
        load: |NodeRow { node, revision }| catalog.put_node(&Arc::new(node), revision),
    }
    /// A node's network coordinates.
    Coordinates(node: NodeName) {
        prefix: b'O',
        label: Some("coordinates of nodes"),
        keys: catalog.coordinates.keys().cloned().map(RowKey::Coordinates),
        value: CoordinatesRow { node: folded_node_name(node)?, known: (**catalog.coordinates.get(node)?).clone() },
        load: |CoordinatesRow { node, known }| {
            let name = catalog.nodes.get(&node)?.node.name.clone();
            catalog.coordinates.insert(name, Arc::new(known))
        },
    }
    Maintenance(target: MaintenanceTarget) {
        prefix: b'P',
        label: Some("maintenance records"),
        keys: catalog.maintenance.keys().cloned().map(RowKey::Maintenance),
        value: catalog.maintenance.get(target)?,
        load: |record| catalog.put_maintenance(record),
    }
    PreparedQuery(id: PreparedQueryId) {
        prefix: b'Q',
        label: Some("prepared queries"),
        keys: catalog.prepared_queries.keys().cloned().map(RowKey::PreparedQuery),
        value: catalog.prepared_query(id)?,
        load: |query| catalog.put_prepared_query(&Arc::new(query)),
    }
    /// The primaries of a service, until they are migrated to `Failover`.
    Primaries(service: ServiceName) {
        prefix: b'R',
        label: None,
        keys: catalog.primaries.keys().cloned().map(RowKey::Primaries),
        value: (service.folded(), catalog.primaries.get(service)?),
        load: |(service, primaries)| catalog.primaries.insert(service, primaries),
    }
    Service(node: NodeName, id: ServiceId) {
        prefix: b'S',
        label: Some("services"),
        keys: catalog.nodes.iter().flat_map(|(node, entry)| {
            entry.services.keys().map(|id| RowKey::Service(node.clone(), id.clone()))
        }),
        value: {
            let service = catalog.nodes.get(node)?.services.get(id)?;
            ServiceRow { node: folded_node_name(node)?, service: (**service).clone() }
        },
        load: |ServiceRow { node, mut service }| {
            catalog.nodes.get(&node)?;
            catalog.intern_service_strings(&mut service);
            catalog.put_service(&node, &Arc::new(service), Revision(0));
        },
    }
    Check(node: NodeName, id: CheckId) {
        prefix: b'T',
        label: Some("checks"),
        keys: catalog.nodes.iter().flat_map(|(node, entry)| {
            entry.checks.keys().map(|id| RowKey::Check(node.clone(), id.clone()))
        }),
        value: catalog.nodes.get(node)?.checks.get(id)?,
        load: |mut check @ Check { .. }| {
            catalog.nodes.get(&check.node)?;
            catalog.intern_check_strings(&mut check);
            catalog.put_check(&Arc::new(check), Revision(0));
        },
    }
    /// The revision at which a service last changed.
    ServiceRevision(name: ServiceName) {
        prefix: b'U',
        label: None,
        keys: catalog.services.keys().cloned().map(RowKey::ServiceRevision),
        value: {
            let entry = catalog.services.get(name)?;
            ServiceRevisionRow { name: entry.name.as_str().to_owned(), revision: entry.revision }
        },
        load: |ServiceRevisionRow { name, revision }| {
            let name = ServiceName::new(&name).ok()?;
            let entry = Arc::make_mut(catalog.services.get_mut(&name)?);
            // The service's name has the letter case of its most recently registered instance.
            // Instances are loaded in key order instead, so restore the name from this row.
            entry.name = name;
            entry.revision = revision;
        },
    }
    Key(key: KvKey) {
        prefix: KV_TABLE,
        label: Some("keys"),
        keys: catalog.kv.keys().cloned().map(RowKey::Key),
        value: catalog.kv.get(key)?,
        load: |pair| drop(catalog.put_kv_pair(&Arc::new(pair))),
    }
    Tombstone(key: KvKey) {
        prefix: TOMBSTONE_TABLE,
        label: Some("deleted keys"),
        keys: catalog.tombstones.keys().cloned().map(RowKey::Tombstone),
        value: TombstoneRow { name: key.clone(), revision: *catalog.tombstones.get(key)? },
        load: |TombstoneRow { name, revision }| catalog.put_tombstone(&name, revision),
    }
    Session(id: SessionId) {
        prefix: b'X',
        label: Some("sessions"),
        keys: catalog.sessions.keys().copied().map(RowKey::Session),
        value: catalog.sessions.get(id)?,
        load: |session| catalog.put_session(&Arc::new(session)),
    }
    /// The time until which a key's lock cannot be acquired.
    LockDelay(key: KvKey) {
        prefix: b'Y',
        label: Some("lock delays"),
        keys: catalog.lock_delays.keys().cloned().map(RowKey::LockDelay),
        value: LockDelayRow { key: key.clone(), until: *catalog.lock_delays.get(key)? },
        load: |LockDelayRow { key, until }| catalog.set_lock_delay(&key, until),
    }
    /// One chunk of a backup that was uploaded for a restore in progress.
    Staged(number: u32) {
        prefix: STAGED_TABLE,
        label: None,
        keys: catalog.staged.iter().flat_map(|staged| staged.parts.keys().copied().map(RowKey::Staged)),
        value: {
            let staged = catalog.staged.as_ref()?;
            let bytes = staged.parts.get(number)?.clone();
            StageRestorePart { restore: staged.id.clone(), number: *number, bytes }
        },
        load: |part| catalog.try_append_backup_chunk(&part)?,
    }
    Failover(service: ServiceName) {
        prefix: b'a',
        label: Some("failover records"),
        keys: catalog.failovers.keys().cloned().map(RowKey::Failover),
        value: (service.folded(), catalog.failovers.get(service)?),
        load: |(service, record)| catalog.failovers.insert(service, record),
    }
    RemovedToken(secret: SecretHash) {
        prefix: b'b',
        label: Some("removed tokens"),
        keys: catalog.revocations.removals.keys().copied().map(RowKey::RemovedToken),
        value: catalog.revocations.removals.get_key_value(secret)?,
        load: |(secret, removal)| catalog.revocations.put(secret, removal),
    }
    /// An initial management secret that has had a token.
    InitialSecret(secret: SecretHash) {
        prefix: b'c',
        label: None,
        keys: catalog.revocations.initial_secrets.iter().copied().map(RowKey::InitialSecret),
        value: catalog.has_initial_secret(*secret).then_some(secret)?,
        load: |secret| catalog.revocations.initial_secrets.insert(secret),
    }
}

/// Returns the case-folded node name. Rows store this form, so that they need no rewrite when only
/// the letter case of the node's name changes.
fn folded_node_name(node: &NodeName) -> Option<NodeName> {
    NodeName::new(node.folded()).ok()
}

#[derive(Serialize, Deserialize)]
struct ZoneNameRow {
    zone: String,
    name: String,
    records: Vec<ZoneRecord>,
    /// Whether a restore emptied the zone because the backup did not contain it
    /// (`DynamicZone::is_reset`). Such a zone has only the row with its apex records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_reset: bool,
}

#[derive(Serialize, Deserialize)]
struct NodeRow {
    node: Node,
    /// The revision at which the node, its services or its checks last changed.
    revision: Revision,
}

#[derive(Serialize, Deserialize)]
struct CoordinatesRow {
    /// The case-folded node name.
    node: NodeName,
    known: NodeCoordinates,
}

#[derive(Serialize, Deserialize)]
struct ServiceRow {
    node: NodeName,
    service: Service,
}

/// A service's revision and its name in the original case, which the row key does not preserve.
#[derive(Serialize, Deserialize)]
struct ServiceRevisionRow {
    name: String,
    revision: Revision,
}

#[derive(Serialize, Deserialize)]
struct TombstoneRow {
    name: KvKey,
    /// The revision at which the key was deleted.
    revision: Revision,
}

#[derive(Serialize, Deserialize)]
struct LockDelayRow {
    key: KvKey,
    until: Now,
}
