//! Catalog ⇄ rows: the state as a sorted list of keys and values, for the mirror on disk and backups.
//!
//! A row's key is a table's letter and the folded names, parted by a zero byte, which no node's can hold; ids may, and
//! come last. A value is MessagePack with field names: a reader ignores fields that it does not know. What can be
//! derived from other rows (joined instances, reverse addresses) is not stored.

mod key;

use std::sync::Arc;

use bytes::Bytes;
use lictor_base::model::check::Check;
use lictor_base::model::kv::KvPair;
use lictor_base::model::name::{Key, NodeName, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use lictor_base::model::session::Session;
use lictor_base::model::time::Now;
use serde::{Deserialize, Serialize};

use crate::catalog::command::StagePart;
use crate::catalog::coordinates::NodeCoordinates;
use crate::catalog::row::key::{KEYS, STAGED, TOMBSTONES};
pub use crate::catalog::row::key::{RowKey, is_staged, tree_rows};
use crate::catalog::state::Catalog;

/// What a row could not be read for.
#[derive(Debug, thiserror::Error)]
pub enum RowFault {
    /// The key is none that this version writes.
    #[error("a row of an unknown table: {0:?}")]
    Table(Vec<u8>),
    /// The value does not decode.
    #[error("the row {key:?} cannot be read")]
    Value { key: String, source: rmp_serde::decode::Error },
    /// A service or check without its node.
    #[error("the row {0:?} belongs to a node that is not there")]
    Orphan(String),
}

/// A node as it is stored.
#[derive(Serialize, Deserialize)]
struct NodeRow {
    node: Node,
    /// When anything on it last changed.
    revision: Revision,
}

/// Where a node is, as it is stored.
#[derive(Serialize, Deserialize)]
struct CoordinatesRow {
    /// Its folded name.
    node: NodeName,
    known: NodeCoordinates,
}

/// A service instance as it is stored.
#[derive(Serialize, Deserialize)]
struct ServiceRow {
    node: NodeName,
    service: Service,
}

/// A revision under a name, as it is stored: the value carries the name's spelling.
#[derive(Serialize, Deserialize)]
struct NamedRevision {
    name: String,
    revision: Revision,
}

/// A tombstone as it is stored.
#[derive(Serialize, Deserialize)]
struct TombstoneRow {
    name: Key,
    /// When it was deleted.
    revision: Revision,
}

/// A lock delay as it is stored.
#[derive(Serialize, Deserialize)]
struct LockDelayRow {
    /// The key whose lock it is.
    key: Key,
    until: Now,
}

impl Catalog {
    /// Whether there is a row of a key or tombstone, by the row's own key.
    #[must_use]
    pub fn has_tree_row(&self, row: &[u8]) -> bool {
        match row.split_first() {
            Some((&KEYS, key)) => self.kv.contains_key(key),
            Some((&TOMBSTONES, key)) => self.tombstones.contains_key(key),
            _ => false,
        }
    }

    /// About how many bytes all rows have, without making them.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        let pairs = self.kv.values().map(|pair| 2 * pair.key.as_bytes().len() + pair.value.len());
        let parts = self.staged.iter().flat_map(|staged| staged.parts.values()).map(Bytes::len);
        let entries =
            self.nodes.values().map(|entry| 1 + entry.services.len() + entry.checks.len());
        let count = self.kv.len() + self.tombstones.len() + self.sessions.len();
        let texts = pairs.chain(parts).sum::<usize>() + self.acl.stored_bytes();
        let fields = ROW_FIELDS_BYTES * count + ENTRY_BYTES * entries.sum::<usize>();
        u64::try_from(texts + fields).unwrap_or(u64::MAX)
    }

    /// The value of a row, or nothing where the row is gone.
    #[must_use]
    pub fn row(&self, key: &RowKey) -> Option<Vec<u8>> {
        match key {
            RowKey::Tables => Some(encode(&self.tables)),
            RowKey::Autopilot => self.autopilot.as_ref().map(|entry| encode(&**entry)),
            RowKey::Node(name) => self.nodes.get(name).map(|entry| {
                encode(&NodeRow { node: (*entry.node).clone(), revision: entry.revision })
            }),
            RowKey::Coordinates(name) => self.coordinates.get(name).and_then(|known| {
                let node = NodeName::new(name.folded()).ok()?;
                Some(encode(&CoordinatesRow { node, known: (**known).clone() }))
            }),
            RowKey::PreparedQuery(id) => self.prepared_query(id).map(|query| encode(&**query)),
            RowKey::AclPolicy(id) => self.acl.policies.get(id).map(|policy| encode(&**policy)),
            RowKey::AclRole(id) => self.acl.roles.get(id).map(|role| encode(&**role)),
            RowKey::AclToken(id) => self.acl.tokens.get(id).map(|token| encode(&**token)),
            RowKey::AuthMethod(name) => self.acl.methods.get(name).map(|method| encode(&**method)),
            RowKey::BindingRule(id) => self.acl.bindings.get(id).map(|rule| encode(&**rule)),
            RowKey::Service(name, id) => {
                let service = self.nodes.get(name)?.services.get(id)?;
                // Folded: a node that is spelled anew must not change the rows of its services.
                let node = NodeName::new(name.folded()).ok()?;
                Some(encode(&ServiceRow { node, service: (**service).clone() }))
            }
            RowKey::Check(name, id) => {
                self.nodes.get(name)?.checks.get(id).map(|check| encode(&**check))
            }
            RowKey::ServiceRevision(name) => self.services.get(name).map(|entry| {
                encode(&NamedRevision {
                    name: entry.name.as_str().to_owned(),
                    revision: entry.revision,
                })
            }),
            RowKey::Key(key) => self.kv.get(key).map(|entry| encode(&**entry)),
            RowKey::Tombstone(key) => self
                .tombstones
                .get(key)
                .map(|revision| encode(&TombstoneRow { name: key.clone(), revision: *revision })),
            RowKey::Session(id) => self.sessions.get(id).map(|session| encode(&**session)),
            RowKey::LockDelay(key) => {
                let delay = |until: &Now| LockDelayRow { key: key.clone(), until: *until };
                self.lock_delays.get(key).map(|until| encode(&delay(until)))
            }
            RowKey::Staged(number) => {
                let staged = self.staged.as_ref()?;
                let (restore, bytes) = (staged.restore.clone(), staged.parts.get(number)?.clone());
                Some(encode(&StagePart { restore, number: *number, bytes }))
            }
        }
    }

    /// All rows, in loading order.
    pub fn rows(&self) -> impl Iterator<Item = (RowKey, Vec<u8>)> + '_ {
        let nodes = self.nodes.keys().map(|name| RowKey::Node(name.clone()));
        let coordinates = self.coordinates.keys().map(|name| RowKey::Coordinates(name.clone()));
        let prepared = self.prepared.keys().map(|id| RowKey::PreparedQuery(id.clone()));
        let services = self.nodes.iter().flat_map(|(name, entry)| {
            entry.services.keys().map(|id| RowKey::Service(name.clone(), id.clone()))
        });
        let checks = self.nodes.iter().flat_map(|(name, entry)| {
            entry.checks.keys().map(|id| RowKey::Check(name.clone(), id.clone()))
        });
        let revisions = self.services.keys().map(|name| RowKey::ServiceRevision(name.clone()));
        let keys = self.kv.keys().map(|key| RowKey::Key(key.clone()));
        let tombstones = self.tombstones.keys().map(|key| RowKey::Tombstone(key.clone()));
        let sessions = self.sessions.keys().map(|id| RowKey::Session(*id));
        let delays = self.lock_delays.keys().map(|key| RowKey::LockDelay(key.clone()));
        let staged = self.staged.iter().flat_map(|staged| staged.parts.keys());
        let policies = self.acl.policies.keys().map(|id| RowKey::AclPolicy(id.clone()));
        let roles = self.acl.roles.keys().map(|id| RowKey::AclRole(id.clone()));
        let tokens = self.acl.tokens.keys().map(|id| RowKey::AclToken(id.clone()));
        let methods = self.acl.methods.keys().map(|name| RowKey::AuthMethod(name.clone()));
        let bindings = self.acl.bindings.keys().map(|id| RowKey::BindingRule(id.clone()));
        [RowKey::Tables, RowKey::Autopilot]
            .into_iter()
            .chain(policies)
            .chain(roles)
            .chain(tokens)
            .chain(methods)
            .chain(bindings)
            .chain(nodes)
            .chain(coordinates)
            .chain(prepared)
            .chain(services)
            .chain(checks)
            .chain(revisions)
            .chain(keys)
            .chain(tombstones)
            .chain(sessions)
            .chain(delays)
            .chain(staged.copied().map(RowKey::Staged))
            .filter_map(|key| self.row(&key).map(|value| (key, value)))
    }

    /// Puts a stored row back. Rows must come in the order of their keys.
    ///
    /// # Errors
    /// [`RowFault`], where the row is none that [`Catalog::rows`] could have written here.
    pub fn load_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowFault> {
        let shown = || String::from_utf8_lossy(key).into_owned();
        let orphan = || RowFault::Orphan(shown());
        match key.first() {
            Some(b'A') => self.tables = decode(key, value)?,
            Some(b'B') => self.autopilot = Some(Arc::new(decode(key, value)?)),
            Some(b'N') => {
                let row: NodeRow = decode(key, value)?;
                self.put_node(&Arc::new(row.node), row.revision);
            }
            Some(b'O') => {
                let row: CoordinatesRow = decode(key, value)?;
                let entry = self.nodes.get(&row.node).ok_or_else(orphan)?;
                self.coordinates.insert(entry.node.name.clone(), Arc::new(row.known));
            }
            Some(b'Q') => self.put_prepared(&Arc::new(decode(key, value)?)),
            Some(b'C') => self.put_acl_policy(&Arc::new(decode(key, value)?)),
            Some(b'D') => self.put_acl_role(&Arc::new(decode(key, value)?)),
            Some(b'E') => self.put_acl_token(&Arc::new(decode(key, value)?)),
            Some(b'F') => self.put_auth_method(&Arc::new(decode(key, value)?)),
            Some(b'G') => self.put_binding_rule(&Arc::new(decode(key, value)?)),
            Some(b'S') => {
                let row: ServiceRow = decode(key, value)?;
                if !self.nodes.contains_key(&row.node) {
                    return Err(orphan());
                }
                let mut service = row.service;
                self.share_service(&mut service);
                self.put_service(&row.node, &Arc::new(service), Revision(0));
            }
            Some(b'T') => {
                let mut check: Check = decode(key, value)?;
                if !self.nodes.contains_key(&check.node) {
                    return Err(orphan());
                }
                self.share_check(&mut check);
                self.put_check(&Arc::new(check), Revision(0));
            }
            Some(b'U') => {
                let row: NamedRevision = decode(key, value)?;
                let name = ServiceName::new(&row.name).map_err(|_| orphan())?;
                let entry = Arc::make_mut(self.services.get_mut(&name).ok_or_else(orphan)?);
                // The first instance that was loaded need not be the one that named the service.
                entry.name = name;
                entry.revision = row.revision;
            }
            Some(&KEYS) => {
                let entry: KvPair = decode(key, value)?;
                self.put_pair(&Arc::new(entry));
            }
            Some(&TOMBSTONES) => {
                let row: TombstoneRow = decode(key, value)?;
                self.tombstones.insert(row.name, row.revision);
            }
            Some(b'X') => {
                let session: Session = decode(key, value)?;
                self.put_session(&Arc::new(session));
            }
            Some(b'Y') => {
                let row: LockDelayRow = decode(key, value)?;
                self.delay_lock(&row.key, row.until);
            }
            Some(&STAGED) => {
                let part: StagePart = decode(key, value)?;
                self.put_part(&part).ok_or_else(orphan)?;
            }
            _ => return Err(RowFault::Table(key.to_vec())),
        }
        Ok(())
    }
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    match rmp_serde::to_vec_named(value) {
        Ok(bytes) => bytes,
        // These types hold only text, numbers and lists, and a Vec takes every write.
        Err(fault) => unreachable!("a row did not encode: {fault}"),
    }
}

fn decode<'a, T: Deserialize<'a>>(key: &[u8], value: &'a [u8]) -> Result<T, RowFault> {
    rmp_serde::from_slice(value).map_err(|source| RowFault::Value {
        key: String::from_utf8_lossy(key).into_owned(),
        source,
    })
}

/// About what a key's row has besides key and value: names of fields and numbers.
const ROW_FIELDS_BYTES: usize = 80;

/// About what the row of a node, an instance or a check has.
const ENTRY_BYTES: usize = 300;

#[cfg(test)]
mod tests;
