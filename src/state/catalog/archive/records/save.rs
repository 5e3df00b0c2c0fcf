//! Catalog → records, one at a time.

use std::io::{self, Read};

use bytes::Bytes;
use lictor_base::model::check::Check;
use lictor_base::model::name::{Datacenter, NodeName};
use rmpv::Value;

use crate::acl::stored::AclPolicy;
use crate::catalog::archive::records::packed::{Packed, map};
use crate::catalog::archive::records::{ACL_BOOTSTRAP, consul_accepts, kind};
use crate::catalog::pieces::Pieces;
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// The bytes of `state.bin`, made while they are read.
pub(in crate::catalog::archive) fn save(catalog: &Catalog, datacenter: &Datacenter) -> impl Read {
    let tables = catalog.tables;
    let header = map([("LastIndex", tables.applied.pack()), ("Lictor", true.into())]);
    let bootstrap = (0 < tables.acl_bootstrapped.0).then(|| {
        (
            kind::INDEX,
            map([("Key", ACL_BOOTSTRAP.into()), ("Value", tables.acl_bootstrapped.pack())]),
        )
    });
    let built_in = (!catalog.acl.tokens.is_empty())
        .then(|| (kind::POLICY, AclPolicy::global_management().pack()));
    let rows = catalog
        .row_keys()
        .filter_map(|key| record(catalog, datacenter, &key).or_else(|| own_row(catalog, &key)));
    let records = built_in.into_iter().chain(rows).chain(bootstrap);
    let records = records.map(|(kind, value)| encode(&[kind], &value));
    Pieces::new(std::iter::once(encode(&[], &header)).chain(records))
}

/// The record that Consul has for a row, if it has one.
fn record(catalog: &Catalog, datacenter: &Datacenter, key: &RowKey) -> Option<(u8, Value)> {
    let on_node = |node: &NodeName, part: (&str, Value)| {
        let node = catalog.nodes.get(node)?.node.pack();
        Some((
            kind::REGISTRATION,
            map([("", node), ("Datacenter", datacenter.as_str().into()), part]),
        ))
    };
    Some(match key {
        RowKey::Node(node) => {
            on_node(node, ("LictorIndex", catalog.nodes.get(node)?.revision.pack()))?
        }
        RowKey::Service(node, id) => {
            on_node(node, ("Service", catalog.nodes.get(node)?.services.get(id)?.pack()))?
        }
        RowKey::Check(node, id) => {
            let entry = catalog.nodes.get(node)?;
            let check = entry.checks.get(id)?;
            // Consul refuses a check that spells its node in other letters.
            let accepted = Check { node: entry.node.name.clone(), ..Check::clone(check) };
            on_node(
                node,
                ("", map([("Check", accepted.pack()), ("LictorNode", check.node.pack())])),
            )?
        }
        RowKey::Coordinates(node) => {
            let known = catalog.coordinates.get(node)?;
            let segments = known.segments.iter().map(|(segment, coordinate)| {
                map([
                    ("Node", node.pack()),
                    ("Segment", segment.pack()),
                    ("Coord", coordinate.pack()),
                    ("LictorIndex", known.revision.pack()),
                ])
            });
            (kind::COORDINATES, Value::Array(segments.collect()))
        }
        RowKey::Key(key) => (kind::KEY, catalog.kv.get(key)?.pack()),
        RowKey::Tombstone(key) => (
            kind::TOMBSTONE,
            map([("Key", key.pack()), ("ModifyIndex", catalog.tombstones.get(key)?.pack())]),
        ),
        RowKey::Session(id) => (kind::SESSION, catalog.sessions.get(id)?.pack()),
        RowKey::PreparedQuery(id) => {
            let query =
                catalog.prepared_query(id).filter(|it| consul_accepts::prepared_query(it))?;
            (kind::PREPARED_QUERY, query.pack())
        }
        RowKey::Autopilot => (kind::AUTOPILOT, catalog.autopilot.as_ref()?.pack()),
        RowKey::AclToken(id) => (kind::TOKEN, catalog.acl.tokens.get(id)?.pack()),
        RowKey::AclPolicy(id) => (kind::POLICY, catalog.acl.policies.get(id)?.pack()),
        RowKey::AclRole(id) => (kind::ROLE, catalog.acl.roles.get(id)?.pack()),
        RowKey::AuthMethod(name) => (kind::AUTH_METHOD, catalog.acl.methods.get(name)?.pack()),
        RowKey::BindingRule(id) => (kind::BINDING_RULE, catalog.acl.bindings.get(id)?.pack()),
        // All other tables, and so every new one, travel as rows of our own.
        _ => return None,
    })
}

/// A row as the data dir has it. Consul takes the record for the index of a table `lictor`, and has no use for it.
fn own_row(catalog: &Catalog, key: &RowKey) -> Option<(u8, Value)> {
    let (key, row) = (key.to_bytes().into(), catalog.row(key)?.into());
    Some((
        kind::INDEX,
        map([
            ("Key", "lictor".into()),
            ("Value", 1.into()),
            ("LictorKey", key),
            ("LictorRow", row),
        ]),
    ))
}

fn encode(before: &[u8], value: &Value) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(USUAL_RECORD_BYTES);
    bytes.extend_from_slice(before);
    write(&mut bytes, value)?;
    Ok(bytes.into())
}

/// Writes bytes as a text, as Consul does. It panics at a key of the newer type for bytes.
fn write(out: &mut Vec<u8>, value: &Value) -> io::Result<()> {
    let count = |items| u32::try_from(items).map_err(io::Error::other);
    match value {
        Value::Binary(bytes) => {
            rmp::encode::write_str_len(out, count(bytes.len())?)?;
            out.extend_from_slice(bytes);
        }
        Value::Map(entries) => {
            rmp::encode::write_map_len(out, count(entries.len())?)?;
            for (key, value) in entries {
                write(out, key)?;
                write(out, value)?;
            }
        }
        _ => rmpv::encode::write_value(out, value)?,
    }
    Ok(())
}

const USUAL_RECORD_BYTES: usize = 512;
