//! Serializes the catalog as a stream of snapshot records.

use std::io::{self, Read};

use bytes::Bytes;
use lictor_base::model::check::Check;
use lictor_base::model::name::Datacenter;
use rmpv::Value;

use crate::acl::stored::AclPolicy;
use crate::catalog::archive::records::packed::{ConsulCodec, map};
use crate::catalog::archive::records::{ACL_BOOTSTRAP_INDEX, consul_compat, record_type};
use crate::catalog::chunk_reader::ChunkReader;
use crate::catalog::row::RowKey;
use crate::catalog::state::{Catalog, NodeEntry};

/// Returns a reader that generates `state.bin` lazily.
pub(in crate::catalog::archive) fn state_file_reader<'a>(
    catalog: &'a Catalog,
    datacenter: &'a Datacenter,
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
    let encode = |(kind, value)| encode_record(&[kind], &value);
    let mut registrations = RegistrationEncoder { catalog, datacenter, node: None };
    let rows = catalog.row_keys().filter_map(move |key| {
        registrations.encode(&key).or_else(|| {
            to_consul_record(catalog, &key)
                .or_else(|| embed_row_in_index_record(catalog, &key))
                .map(encode)
        })
    });
    let records = built_in.map(encode).into_iter().chain(rows).chain(bootstrap.map(encode));
    ChunkReader::new(std::iter::once(encode_record(&[], &header)).chain(records))
}

/// Encodes the records of nodes, services and checks. Each repeats the fields of its node.
struct RegistrationEncoder<'a> {
    catalog: &'a Catalog,
    datacenter: &'a Datacenter,
    /// The node of the previous record, with its packed fields. Rows are ordered by node.
    node: Option<(&'a NodeEntry, Value)>,
}

impl RegistrationEncoder<'_> {
    /// Returns `None` for the rows of other tables.
    fn encode(&mut self, key: &RowKey) -> Option<io::Result<Bytes>> {
        let (RowKey::Node(name) | RowKey::Service(name, _) | RowKey::Check(name, _)) = key else {
            return None;
        };
        if self.node.as_ref().is_none_or(|(entry, _)| entry.node.name != *name) {
            let entry = self.catalog.nodes.get(name)?;
            let datacenter = ("Datacenter", self.datacenter.as_str().into());
            self.node = Some((entry, map([("", entry.node.pack()), datacenter])));
        }
        let (entry, node_fields) = self.node.as_ref()?;
        let own_fields = match key {
            RowKey::Service(_, id) => map([("Service", entry.services.get(id)?.pack())]),
            RowKey::Check(_, id) => {
                let check = entry.checks.get(id)?;
                // Consul rejects a check whose node name differs in case from the node's.
                let accepted = Check { node: entry.node.name.clone(), ..Check::clone(check) };
                map([("Check", accepted.pack()), ("LictorNode", check.node.pack())])
            }
            _ => map([("LictorIndex", entry.revision.pack())]),
        };
        let mut bytes = Vec::with_capacity(TYPICAL_RECORD_BYTES);
        bytes.push(record_type::REGISTRATION);
        let written = write_map(&mut bytes, &[node_fields.as_map()?, own_fields.as_map()?]);
        Some(written.map(|()| bytes.into()))
    }
}

/// Converts any other row to a Consul record, or returns `None` if Consul has no equivalent.
fn to_consul_record(catalog: &Catalog, key: &RowKey) -> Option<(u8, Value)> {
    Some(match key {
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
    let row = catalog.row(key)?.into();
    let key = key.to_bytes().into();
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
    if let Some(bytes) = value.as_slice() {
        rmp::encode::write_str_len(out, u32::try_from(bytes.len()).map_err(io::Error::other)?)?;
        out.extend_from_slice(bytes);
        Ok(())
    } else if let Value::Map(entries) = value {
        write_map(out, &[entries])
    } else {
        Ok(rmpv::encode::write_value(out, value)?)
    }
}

/// Writes one map with the entries of all `parts`.
fn write_map(out: &mut Vec<u8>, parts: &[&[(Value, Value)]]) -> io::Result<()> {
    let count: usize = parts.iter().map(|part| part.len()).sum();
    rmp::encode::write_map_len(out, u32::try_from(count).map_err(io::Error::other)?)?;
    for (key, value) in parts.iter().copied().flatten() {
        write_msgpack(out, key)?;
        write_msgpack(out, value)?;
    }
    Ok(())
}

const TYPICAL_RECORD_BYTES: usize = 512;
