//! Builds a catalog from snapshot records and reports the skipped records and fields.

use std::io::BufRead;
use std::sync::Arc;

use bytes::Bytes;
use lictor_base::model::check::Check;
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::limits::COORDINATE_SEGMENTS_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::service::{CONSUL_SERVICE, Service};
use rmpv::Value;

use crate::acl::AclRule;
use crate::acl::auth_method::{BindingKind, BindingRule};
use crate::acl::stored::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, AclPolicy, AclToken};
use crate::catalog::archive::records::packed::{ConsulCodec, field, is_go_zero, map, map_entry};
use crate::catalog::archive::records::parse::{for_each_record_in_background, read_header};
use crate::catalog::archive::records::provenance::{
    REASON_ENTERPRISE, REASON_NO_PEERING, REASON_OLD_SERVERS,
};
use crate::catalog::archive::records::{
    ACL_BOOTSTRAP_INDEX, ArchiveProvenance, dangling, record_type,
};
use crate::catalog::row::is_uploaded_backup_chunk_row;
use crate::catalog::state::Catalog;

/// Functions that parse the text of ACL rules. The caller supplies them because the parser is in a
/// crate that this one does not depend on.
#[derive(Clone, Copy)]
pub struct AclRuleParser {
    pub policy: fn(&str) -> Result<Vec<AclRule>, String>,
    /// Parses the rules of legacy tokens (before Consul 1.4).
    pub legacy: fn(&str) -> Result<Vec<AclRule>, String>,
}

/// Loads a catalog from `state.bin`.
///
/// # Errors
/// Returns a user-facing message if the file is invalid.
pub(in crate::catalog::archive) fn load(
    source: &mut dyn BufRead,
    rules: AclRuleParser,
) -> Result<(Catalog, ArchiveProvenance), String> {
    let (header, last_index) = read_header(source)?;
    let provenance = ArchiveProvenance {
        is_from_consul: is_go_zero(map_entry(&header, "Lictor")),
        ..ArchiveProvenance::default()
    };
    let mut loader = RecordLoader { catalog: Catalog::default(), provenance, rule_parser: rules };
    loader.catalog.tables.applied = last_index;
    for_each_record_in_background(source, |kind, record| loader.load_record(kind, record))?;
    dangling::drop_dangling_sessions(&mut loader.catalog, &mut loader.provenance);
    super::query_guard::remove_guards(&mut loader.catalog);
    dangling::drop_dangling_acl_links(&mut loader.catalog, &mut loader.provenance);
    Ok((loader.catalog, loader.provenance))
}

struct RecordLoader {
    catalog: Catalog,
    provenance: ArchiveProvenance,
    rule_parser: AclRuleParser,
}

impl RecordLoader {
    /// Adds a record to the catalog, or counts it as skipped.
    fn load_record(&mut self, kind: u8, record: &Value) -> Result<(), String> {
        let Some((label, name_field, subject)) = describe_record(kind, record) else {
            if kind != record_type::CHUNKS || !is_go_zero(record) {
                self.provenance.count_unsupported_record(kind);
            }
            return Ok(());
        };
        if !record.is_map() && kind != record_type::COORDINATES {
            return Err(format!(
                "it has the type of {label}, but no fields; save the snapshot again"
            ));
        }
        let name = || field::<String>(subject, name_field).unwrap_or_default();
        if let Some((reason, tenant)) = find_peer_partition_or_namespace(record)
            .or_else(|| find_peer_partition_or_namespace(subject))
        {
            self.provenance.is_enterprise |= reason == REASON_ENTERPRISE;
            self.provenance.count_skipped_record(
                label,
                reason,
                Some(format!("`{}` of `{tenant}`", name())),
            );
            return Ok(());
        }
        let loaded = match kind {
            record_type::REGISTRATION => self.load_registration(record),
            record_type::COORDINATES => self.load_coordinates(record),
            _ => self.decode_and_insert_record(kind, record).map(|stored| {
                self.provenance.count_lost_fields((label, name_field), record, &stored);
            }),
        };
        let Err(error) = loaded else { return Ok(()) };
        if !self.provenance.is_from_consul {
            return Err(format!("`{}` of the {label}: {error}", name()));
        }
        // Fail instead of skipping an invalid policy, role or index record, since that could widen
        // access, for example by dropping a deny rule.
        if matches!(kind, record_type::POLICY | record_type::ROLE | record_type::INDEX) {
            return Err(format!(
                "`{}` of the {label}: {error}; correct it in Consul, and save again",
                name()
            ));
        }
        let name: String = name().chars().take(NAME_CHARS_MAX).collect();
        self.provenance.count_skipped_record(
            label,
            "lictor cannot store them",
            Some(format!("`{name}` ({error})")),
        );
        Ok(())
    }

    /// Adds a record with one row to the catalog, and returns the re-encoded row.
    fn decode_and_insert_record(&mut self, kind: u8, record: &Value) -> Result<Value, String> {
        let catalog = &mut self.catalog;
        Ok(match kind {
            record_type::KEY => insert_row(record, |it| drop(catalog.put_kv_pair(it)))?,
            record_type::TOMBSTONE => {
                // Consul keeps a key's tombstone after the key is recreated, so skip it if the key
                // exists.
                let key = field(record, "Key")?;
                if !catalog.kv.contains_key(&key) {
                    catalog.put_tombstone(&key, field(record, "ModifyIndex")?);
                }
                fields_read(&["Key", "ModifyIndex"])
            }
            record_type::SESSION => insert_row(record, |it| catalog.put_session(it))?,
            record_type::PREPARED_QUERY => insert_row(record, |it| catalog.put_prepared_query(it))?,
            record_type::AUTOPILOT => {
                insert_row(record, |it| catalog.autopilot = Some(Arc::clone(it)))?
            }
            record_type::TOKEN => self.load_token(record.clone())?,
            record_type::LEGACY_TOKEN => {
                let [secret, name] = ["ID", "Name"].map(|name| map_entry(record, name).clone());
                let token = self.load_token(map([
                    ("SecretID", secret),
                    ("Description", name),
                    ("Name", Value::Nil),
                    ("", record.clone()),
                ]))?;
                map([("", token), ("", fields_read(&["ID", "Name"]))])
            }
            record_type::POLICY => {
                let policy = AclPolicy::unpack(record)?;
                let stored = policy.pack();
                if !policy.is_global_management() {
                    let rules = (self.rule_parser.policy)(&policy.text)?;
                    catalog.put_acl_policy(&Arc::new(AclPolicy { rules, ..policy }));
                }
                stored
            }
            record_type::ROLE => insert_row(record, |it| catalog.put_acl_role(it))?,
            record_type::AUTH_METHOD => insert_row(record, |it| catalog.put_auth_method(it))?,
            record_type::BINDING_RULE => {
                let rule = Arc::new(BindingRule::unpack(record)?);
                if self.provenance.is_from_consul && rule.kind == BindingKind::Unknown {
                    return Err("its bind type is unknown".to_owned());
                }
                catalog.put_binding_rule(&rule);
                rule.pack()
            }
            record_type::LEGACY_BOOTSTRAP => {
                if !field::<bool>(record, "AllowBootstrap")? {
                    catalog.tables.acl_bootstrapped = catalog.tables.applied;
                }
                fields_read(&["AllowBootstrap", "CreateIndex", "ModifyIndex"])
            }
            record_type::INDEX
                if map_entry(record, "Key").as_str() == Some(ACL_BOOTSTRAP_INDEX) =>
            {
                catalog.tables.acl_bootstrapped = field(record, "Value")?;
                fields_read(&["Key", "Value"])
            }
            record_type::INDEX => {
                let key: Bytes = field(record, "LictorKey")?;
                let row: Bytes = field(record, "LictorRow")?;
                if !key.is_empty() && !is_uploaded_backup_chunk_row(&key) {
                    catalog.load_row(&key, &row).map_err(|error| error.to_string())?;
                }
                // The index of a table follows from its rows.
                fields_read(&["Key", "Value", "LictorKey", "LictorRow"])
            }
            _ => Value::Nil,
        })
    }

    fn load_registration(&mut self, record: &Value) -> Result<(), String> {
        let Self { catalog, provenance, .. } = self;
        let name: NodeName = field(record, "Node")?;
        let last_index = catalog.tables.applied;
        if !catalog.nodes.contains_key(&name) {
            let mut node = Node::unpack(record)?;
            if node.modify_revision == Revision(0) {
                // Consul 1.7 saves no `CreateIndex` or `ModifyIndex` for nodes, so use the
                // snapshot's last index.
                node.create_revision = last_index;
                node.modify_revision = last_index;
            }
            // The records of a node's services and checks repeat its fields, so compare them once.
            let others = ["Datacenter", "Service", "Check", "LictorIndex", "LictorNode"];
            let stored = map([("", node.pack()), ("", fields_read(&others))]);
            provenance.count_lost_fields(("nodes", "Node"), record, &stored);
            catalog.put_node(
                &Arc::new(node),
                field::<Option<_>>(record, "LictorIndex")?.unwrap_or(last_index),
            );
            provenance.datacenter = provenance.datacenter.take().or(field(record, "Datacenter")?);
        }
        // Choose the revision at which the service last changed. Consul's snapshots lack it, so use
        // the snapshot's last index. lictor's snapshots store it in a separate record, so pass 0,
        // which leaves it unchanged.
        let revision = if provenance.is_from_consul { last_index } else { Revision(0) };
        if let Some(mut service) = field::<Option<Service>>(record, "Service")? {
            if provenance.is_from_consul && service.id.folded() == CONSUL_SERVICE {
                provenance.count_skipped_record("instances of `consul`", REASON_OLD_SERVERS, None);
                return Ok(());
            }
            let original = map_entry(record, "Service");
            provenance.count_lost_fields(("services", "ID"), original, &service.pack());
            catalog.intern_service_strings(&mut service);
            catalog.put_service(&name, &Arc::new(service), revision);
        }
        if let Some(check) = field::<Option<Check>>(record, "Check")? {
            if check.service.as_ref().is_some_and(|it| catalog.instance(&name, &it.id).is_none()) {
                return Err("its service is left out".to_owned());
            }
            let original = map_entry(record, "Check");
            provenance.count_lost_fields(("checks", "CheckID"), original, &check.pack());
            let original_case =
                field::<Option<NodeName>>(record, "LictorNode")?.filter(|it| *it == name);
            let mut check = Check { node: original_case.unwrap_or(name), ..check };
            catalog.intern_check_strings(&mut check);
            catalog.put_check(&Arc::new(check), revision);
        }
        Ok(())
    }

    fn load_coordinates(&mut self, record: &Value) -> Result<(), String> {
        for item in record.as_array().into_iter().flatten() {
            let Some(entry) = self.catalog.nodes.get(&field::<NodeName>(item, "Node")?) else {
                continue;
            };
            let segment = field(item, "Segment")?;
            let coordinate: Coordinate = field(item, "Coord")?;
            let others = fields_read(&["Node", "Segment", "LictorIndex"]);
            let stored = map([("Coord", coordinate.pack()), ("", others)]);
            self.provenance.count_lost_fields(("coordinates of nodes", "Node"), item, &stored);
            let coordinates =
                Arc::make_mut(self.catalog.coordinates.entry(entry.node.name.clone()).or_default());
            if coordinates.segments.len() < COORDINATE_SEGMENTS_MAX {
                coordinates.segments.insert(segment, coordinate);
            }
            coordinates.revision = field(item, "LictorIndex")?;
        }
        Ok(())
    }

    /// Adds a token to the catalog, and returns it re-encoded.
    fn load_token(&mut self, mut record: Value) -> Result<Value, String> {
        if is_go_zero(map_entry(&record, "AccessorID")) {
            // Tokens had no accessor ID before Consul 1.4, so generate one. It may be predictable,
            // since only the secret grants access.
            let accessor = match map_entry(&record, "SecretID").as_str() {
                Some(ANONYMOUS_SECRET) => ANONYMOUS_ACCESSOR.to_owned(),
                _ => format!("00000000-0000-4000-8000-{:012x}", self.catalog.acl.tokens.len()),
            };
            record = map([("AccessorID", accessor.into()), ("", record)]);
        }
        let mut token = AclToken::unpack(&record)?;
        if let Some(legacy) = &mut token.legacy {
            legacy.rules = (self.rule_parser.legacy)(&legacy.text)?;
            let tables = &mut self.catalog.tables;
            // The oldest Consul versions do not record that ACLs were bootstrapped. Assume that
            // they were if a management token exists.
            if self.provenance.is_from_consul
                && legacy.is_management
                && tables.acl_bootstrapped.0 == 0
            {
                tables.acl_bootstrapped = tables.applied;
            }
        }
        let stored = token.pack();
        self.catalog.put_acl_token(&Arc::new(token));
        Ok(stored)
    }
}

/// Decodes a row, passes it to `insert`, and returns it re-encoded.
fn insert_row<T: ConsulCodec>(
    record: &Value,
    insert: impl FnOnce(&Arc<T>),
) -> Result<Value, String> {
    let row = Arc::new(T::unpack(record)?);
    insert(&row);
    Ok(T::pack(&row))
}

/// Returns a placeholder for the re-encoded form of fields that the loader handles without a codec.
fn fields_read(names: &[&str]) -> Value {
    Value::Map(names.iter().map(|&name| (name.into(), true.into())).collect())
}

/// Returns what messages need to identify a snapshot record: a label such as `services`, the name
/// of a non-secret identifying field such as `ID`, and the map that contains that field. Returns
/// `None` for unsupported record types.
fn describe_record(kind: u8, record: &Value) -> Option<(&'static str, &'static str, &Value)> {
    let part = |name| Some(map_entry(record, name)).filter(|part| part.is_map());
    Some(match kind {
        record_type::REGISTRATION => match (part("Service"), part("Check")) {
            (Some(service), _) => ("services", "ID", service),
            (None, Some(check)) => ("checks", "CheckID", check),
            (None, None) => ("nodes", "Node", record),
        },
        record_type::KEY => ("keys", "Key", record),
        record_type::TOMBSTONE => ("deleted keys", "Key", record),
        record_type::SESSION => ("sessions", "Name", record),
        record_type::COORDINATES => ("coordinates of nodes", "Node", record),
        record_type::PREPARED_QUERY => ("prepared queries", "Name", record),
        record_type::TOKEN | record_type::LEGACY_TOKEN => ("tokens", "AccessorID", record),
        record_type::POLICY => ("policies", "Name", record),
        record_type::ROLE => ("roles", "Name", record),
        record_type::AUTH_METHOD => ("auth methods", "Name", record),
        record_type::BINDING_RULE => ("binding rules", "ID", record),
        record_type::AUTOPILOT | record_type::LEGACY_BOOTSTRAP | record_type::INDEX => {
            ("settings", "Key", record)
        }
        _ => return None,
    })
}

/// If a record belongs to a peered cluster or to a non-default partition or namespace, returns the
/// reason for skipping it and the name of that peer, partition or namespace. Loading the record
/// could overwrite a local object with the same name.
fn find_peer_partition_or_namespace(map: &Value) -> Option<(&'static str, &str)> {
    let non_empty = |name| map_entry(map, name).as_str().filter(|text| !text.is_empty());
    let mut tenants = ["Partition", "Namespace"].into_iter().filter_map(non_empty);
    let tenant = tenants.find(|name| *name != "default").map(|name| (REASON_ENTERPRISE, name));
    non_empty("PeerName").map(|peer| (REASON_NO_PEERING, peer)).or(tenant)
}

const NAME_CHARS_MAX: usize = 60;
