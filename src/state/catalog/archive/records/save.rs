//! Serializes the catalog as a stream of snapshot records.

use std::io::{self, Read};

use bytes::Bytes;
use lictor_base::model::check::Check;
use lictor_base::model::name::{Datacenter, NodeName};
use rmpv::Value;

use crate::acl::stored::AclPolicy;
use crate::catalog::archive::records::packed::{ConsulCodec, map};
use crate::catalog::archive::records::{ACL_BOOTSTRAP_INDEX, consul_compat, record_type};
use crate::catalog::chunk_reader::ChunkReader;
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Returns a reader that generates `state.bin` lazily.
pub(in crate::catalog::archive) fn state_file_reader(
    catalog: &Catalog,
    datacenter: &Datacenter,
) -> impl Read {
    let tables = catalog.tables;
    let header = map([("LastIndex", tables.applied.pack()), ("Lictor", true.into())]);
    let bootstrap = (0 < tables.acl_bootstrapped.0).then(|| {
        (
            record_type::INDEX,
            map([("Key", ACL_BOOTSTRAP_INDEX.into()), ("Value", tables.acl_bootstrapped.pack())]),
        )
    });
    let built_in = (!catalog.acl.tokens.is_empty())
        .then(|| (record_type::POLICY, AclPolicy::global_management().pack()));
    let rows = catalog.row_keys().filter_map(|key| {
        to_consul_record(catalog, datacenter, &key)
            .or_else(|| embed_row_in_index_record(catalog, &key))
    });
    let records = built_in.into_iter().chain(rows).chain(bootstrap);
    let records = records.map(|(kind, value)| encode_record(&[kind], &value));
    ChunkReader::new(std::iter::once(encode_record(&[], &header)).chain(records))
}

/// Converts a row to a Consul record, or returns `None` if Consul has no equivalent.
fn to_consul_record(
    catalog: &Catalog,
    datacenter: &Datacenter,
    key: &RowKey,
) -> Option<(u8, Value)> {
    let on_node = |node: &NodeName, part: (&str, Value)| {
        let node = catalog.nodes.get(node)?.node.pack();
        Some((
            record_type::REGISTRATION,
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
            // Consul rejects a check whose node name differs in case from the node's.
            let accepted = Check { node: entry.node.name.clone(), ..Check::clone(check) };
            on_node(
                node,
                ("", map([("Check", accepted.pack()), ("LictorNode", check.node.pack())])),
            )?
        }
        RowKey::Coordinates(node) => {
            let coordinates = catalog.coordinates.get(node)?;
            let segments = coordinates.segments.iter().map(|(segment, coordinate)| {
                map([
                    ("Node", node.pack()),
                    ("Segment", segment.pack()),
                    ("Coord", coordinate.pack()),
                    ("LictorIndex", coordinates.revision.pack()),
                ])
            });
            (record_type::COORDINATES, Value::Array(segments.collect()))
        }
        RowKey::Key(key) => (record_type::KEY, catalog.kv.get(key)?.pack()),
        RowKey::Tombstone(key) => (
            record_type::TOMBSTONE,
            map([("Key", key.pack()), ("ModifyIndex", catalog.tombstones.get(key)?.pack())]),
        ),
        RowKey::Session(id) => (record_type::SESSION, catalog.sessions.get(id)?.pack()),
        RowKey::PreparedQuery(id) => {
            let query = super::query_guard::add_guard(catalog.prepared_query(id)?);
            if !consul_compat::consul_accepts_prepared_query(&query) {
                // Embed the row here, so that it includes the guard.
                let mut guarded = Catalog::default();
                guarded.put_prepared_query(&query.into());
                return embed_row_in_index_record(&guarded, key);
            }
            (record_type::PREPARED_QUERY, query.pack())
        }
        RowKey::Autopilot => (record_type::AUTOPILOT, catalog.autopilot.as_ref()?.pack()),
        RowKey::AclToken(id) => (record_type::TOKEN, catalog.acl.tokens.get(id)?.pack()),
        RowKey::AclPolicy(id) => (record_type::POLICY, catalog.acl.policies.get(id)?.pack()),
        RowKey::AclRole(id) => (record_type::ROLE, catalog.acl.roles.get(id)?.pack()),
        RowKey::AuthMethod(name) => {
            (record_type::AUTH_METHOD, catalog.acl.methods.get(name)?.pack())
        }
        RowKey::BindingRule(id) => {
            (record_type::BINDING_RULE, catalog.acl.bindings.get(id)?.pack())
        }
        // Consul has no record type for the remaining tables, so `embed_row_in_index_record` writes their
        // rows.
        _ => return None,
    })
}

/// Embeds a catalog row that Consul has no record type for in an `INDEX` record, which normally
/// holds a table's last-modified index. Consul sees only the index of a table named `lictor`, and
/// ignores the fields with the row.
fn embed_row_in_index_record(catalog: &Catalog, key: &RowKey) -> Option<(u8, Value)> {
    let (key, row) = (key.to_bytes().into(), catalog.row(key)?.into());
    Some((
        record_type::INDEX,
        map([
            ("Key", "lictor".into()),
            ("Value", 1.into()),
            ("LictorKey", key),
            ("LictorRow", row),
        ]),
    ))
}

fn encode_record(prefix: &[u8], value: &Value) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(TYPICAL_RECORD_BYTES);
    bytes.extend_from_slice(prefix);
    write_msgpack(&mut bytes, value)?;
    Ok(bytes.into())
}

/// Writes MessagePack, encoding binary data with the `str` type as Consul does. Consul panics if a
/// key/value key is encoded with MessagePack's newer `bin` type.
fn write_msgpack(out: &mut Vec<u8>, value: &Value) -> io::Result<()> {
    let count = |items| u32::try_from(items).map_err(io::Error::other);
    match value {
        Value::Binary(bytes) => {
            rmp::encode::write_str_len(out, count(bytes.len())?)?;
            out.extend_from_slice(bytes);
        }
        Value::Map(entries) => {
            rmp::encode::write_map_len(out, count(entries.len())?)?;
            for (key, value) in entries {
                write_msgpack(out, key)?;
                write_msgpack(out, value)?;
            }
        }
        _ => rmpv::encode::write_value(out, value)?,
    }
    Ok(())
}

const TYPICAL_RECORD_BYTES: usize = 512;
