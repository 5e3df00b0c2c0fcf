//! Records → Catalog, and what was left out of it.

use std::io::{self, BufRead, Read as _};
use std::sync::Arc;

use bytes::Bytes;
use lictor_base::model::check::Check;
use lictor_base::model::limits::{COORDINATE_SEGMENTS_MAX, SNAPSHOT_RECORD_BYTES_MAX};
use lictor_base::model::name::NodeName;
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::service::{CONSUL_SERVICE, Service};
use rmpv::Value;

use crate::acl::AclRule;
use crate::acl::auth_method::{BindingKind, BindingRule};
use crate::acl::stored::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, AclPolicy, AclToken};
use crate::catalog::archive::records::left_out::{ENTERPRISE, NO_PEERING, OLD_SERVERS};
use crate::catalog::archive::records::packed::{Packed, entry, field, is_zero, map};
use crate::catalog::archive::records::{ACL_BOOTSTRAP, Provenance, kind, loose_ends};
use crate::catalog::row::is_staged;
use crate::catalog::state::Catalog;

/// Reads the texts of ACL rules, whose language a floor above this one knows.
#[derive(Clone, Copy)]
pub struct RuleParser {
    pub policy: fn(&str) -> Result<Vec<AclRule>, String>,
    /// For tokens of the kind before Consul 1.4.
    pub legacy: fn(&str) -> Result<Vec<AclRule>, String>,
}

/// Reads `state.bin` to its end.
///
/// # Errors
/// What is wrong with it, for people.
pub(in crate::catalog::archive) fn load(
    source: &mut dyn BufRead,
    rules: RuleParser,
) -> Result<(Catalog, Provenance), String> {
    let header = read_value(source).unwrap_or(Value::Nil);
    let last = entry(&header, "LastIndex").as_u64().map(Revision);
    let last = last.ok_or("neither Consul nor lictor wrote it; save the snapshot again")?;
    let provenance =
        Provenance { is_consuls: is_zero(entry(&header, "Lictor")), ..Provenance::default() };
    let mut loader = RecordLoader { catalog: Catalog::default(), provenance, rules };
    loader.catalog.tables.applied = last;
    for number in 1_u64.. {
        let Some(kind) = (&mut *source).bytes().next() else { break };
        let kind = kind.map_err(|fault| fault.to_string())?;
        let record = read_value(source).map_err(|fault| {
            format!(
                "record {number} cannot be read as MessagePack ({fault}); save the snapshot again"
            )
        })?;
        loader.take(kind, &record).map_err(|fault| format!("record {number}: {fault}"))?;
    }
    loose_ends::drop_sessions(&mut loader.catalog, &mut loader.provenance);
    loose_ends::drop_links(&mut loader.catalog, &mut loader.provenance);
    Ok((loader.catalog, loader.provenance))
}

fn read_value(source: &mut dyn BufRead) -> io::Result<Value> {
    // The library would read it as nil.
    if source.fill_buf()?.first() == Some(&NEVER_USED) {
        return Err(io::Error::other("no value begins with its first byte"));
    }
    let mut limited = source.take(SNAPSHOT_RECORD_BYTES_MAX);
    rmpv::decode::read_value_with_max_depth(&mut limited, DEPTH_MAX).map_err(|fault| match limited
        .limit()
    {
        0 => io::Error::other(format!("it is larger than {SNAPSHOT_RECORD_BYTES_MAX} bytes")),
        _ => fault.into(),
    })
}

struct RecordLoader {
    catalog: Catalog,
    provenance: Provenance,
    rules: RuleParser,
}

impl RecordLoader {
    /// Puts a record into the catalog, or counts it as left out.
    fn take(&mut self, kind: u8, record: &Value) -> Result<(), String> {
        let Some((called, named_by, subject)) = subject_of(kind, record) else {
            if kind != kind::CHUNKS || !is_zero(record) {
                self.provenance.leave_out_type(kind);
            }
            return Ok(());
        };
        if !record.is_map() && kind != kind::COORDINATES {
            return Err(format!(
                "it has the type of {called}, but no fields; save the snapshot again"
            ));
        }
        let name = || field::<String>(subject, named_by).unwrap_or_default();
        if let Some((reason, home)) = other_home(record).or_else(|| other_home(subject)) {
            self.provenance.is_enterprise |= reason == ENTERPRISE;
            self.provenance.leave_out(called, reason, Some(format!("`{}` of `{home}`", name())));
            return Ok(());
        }
        let Err(fault) = self.put(kind, record) else { return Ok(()) };
        if !self.provenance.is_consuls {
            return Err(format!("`{}` of the {called}: {fault}", name()));
        }
        // Without a policy that denies something, a token might be allowed more than before.
        if matches!(kind, kind::POLICY | kind::ROLE | kind::INDEX) {
            return Err(format!(
                "`{}` of the {called}: {fault}; correct it in Consul, and save again",
                name()
            ));
        }
        let name: String = name().chars().take(NAME_CHARS_MAX).collect();
        self.provenance.leave_out(
            called,
            "lictor cannot hold them",
            Some(format!("`{name}` ({fault})")),
        );
        Ok(())
    }

    fn put(&mut self, kind: u8, record: &Value) -> Result<(), String> {
        let catalog = &mut self.catalog;
        match kind {
            kind::REGISTRATION => self.register(record)?,
            kind::COORDINATES => self.locate(record)?,
            kind::KEY => catalog.put_pair(&shared(record)?),
            kind::TOMBSTONE => {
                // Consul keeps the tombstone of a key that was written again.
                let key = field(record, "Key")?;
                if !catalog.kv.contains_key(&key) {
                    catalog.tombstones.insert(key, field(record, "ModifyIndex")?);
                }
            }
            kind::SESSION => catalog.put_session(&shared(record)?),
            kind::PREPARED_QUERY => catalog.put_prepared(&shared(record)?),
            kind::AUTOPILOT => catalog.autopilot = Some(shared(record)?),
            kind::TOKEN => self.put_token(record.clone())?,
            kind::OLD_TOKEN => {
                let [secret, name] = ["ID", "Name"].map(|name| entry(record, name).clone());
                self.put_token(map([
                    ("SecretID", secret),
                    ("Description", name),
                    ("", record.clone()),
                ]))?;
            }
            kind::POLICY => {
                let policy = AclPolicy::unpack(record)?;
                if !policy.is_global_management() {
                    let rules = (self.rules.policy)(&policy.text)?;
                    catalog.put_acl_policy(&Arc::new(AclPolicy { rules, ..policy }));
                }
            }
            kind::ROLE => catalog.put_acl_role(&shared(record)?),
            kind::AUTH_METHOD => catalog.put_auth_method(&shared(record)?),
            kind::BINDING_RULE => {
                let rule: Arc<BindingRule> = shared(record)?;
                if self.provenance.is_consuls && rule.kind == BindingKind::Unknown {
                    return Err("it binds neither a service, nor a node, nor a role".to_owned());
                }
                catalog.put_binding_rule(&rule);
            }
            kind::OLD_BOOTSTRAP if !field::<bool>(record, "AllowBootstrap")? => {
                catalog.tables.acl_bootstrapped = catalog.tables.applied;
            }
            kind::INDEX if entry(record, "Key").as_str() == Some(ACL_BOOTSTRAP) => {
                catalog.tables.acl_bootstrapped = field(record, "Value")?;
            }
            kind::INDEX => {
                let (key, row): (Bytes, Bytes) =
                    (field(record, "LictorKey")?, field(record, "LictorRow")?);
                if !key.is_empty() && !is_staged(&key) {
                    catalog.load_row(&key, &row).map_err(|fault| fault.to_string())?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn register(&mut self, record: &Value) -> Result<(), String> {
        let Self { catalog, provenance, .. } = self;
        let (name, last): (NodeName, _) = (field(record, "Node")?, catalog.tables.applied);
        if !catalog.nodes.contains_key(&name) {
            let mut node = Node::unpack(record)?;
            if node.modify_revision == Revision(0) {
                // Consul 1.7 saves no indexes of nodes.
                (node.create_revision, node.modify_revision) = (last, last);
            }
            catalog.put_node(
                &Arc::new(node),
                field::<Option<_>>(record, "LictorIndex")?.unwrap_or(last),
            );
            provenance.datacenter = provenance.datacenter.take().or(field(record, "Datacenter")?);
        }
        // lictor's own snapshots say exactly when each service last changed, in rows of their own.
        let revision = if provenance.is_consuls { last } else { Revision(0) };
        if let Some(mut service) = field::<Option<Service>>(record, "Service")? {
            if provenance.is_consuls && service.id.folded() == CONSUL_SERVICE {
                provenance.leave_out("instances of `consul`", OLD_SERVERS, None);
                return Ok(());
            }
            catalog.share_service(&mut service);
            catalog.put_service(&name, &Arc::new(service), revision);
        }
        if let Some(check) = field::<Option<Check>>(record, "Check")? {
            if check.service.as_ref().is_some_and(|it| catalog.instance(&name, &it.id).is_none()) {
                return Err("its service is left out".to_owned());
            }
            let spelled = field::<Option<NodeName>>(record, "LictorNode")?.filter(|it| *it == name);
            let mut check = Check { node: spelled.unwrap_or(name), ..check };
            catalog.share_check(&mut check);
            catalog.put_check(&Arc::new(check), revision);
        }
        Ok(())
    }

    fn locate(&mut self, record: &Value) -> Result<(), String> {
        for item in record.as_array().into_iter().flatten() {
            let Some(entry) = self.catalog.nodes.get(&field::<NodeName>(item, "Node")?) else {
                continue;
            };
            let (segment, coordinate) = (field(item, "Segment")?, field(item, "Coord")?);
            let known =
                Arc::make_mut(self.catalog.coordinates.entry(entry.node.name.clone()).or_default());
            if known.segments.len() < COORDINATE_SEGMENTS_MAX {
                known.segments.insert(segment, coordinate);
            }
            known.revision = field(item, "LictorIndex")?;
        }
        Ok(())
    }

    fn put_token(&mut self, mut record: Value) -> Result<(), String> {
        if is_zero(entry(&record, "AccessorID")) {
            // Tokens had none before Consul 1.4. An accessor opens nothing, so it may be guessed.
            let accessor = match entry(&record, "SecretID").as_str() {
                Some(ANONYMOUS_SECRET) => ANONYMOUS_ACCESSOR.to_owned(),
                _ => format!("00000000-0000-4000-8000-{:012x}", self.catalog.acl.tokens.len()),
            };
            record = map([("AccessorID", accessor.into()), ("", record)]);
        }
        let mut token = AclToken::unpack(&record)?;
        if let Some(legacy) = &mut token.legacy {
            legacy.rules = (self.rules.legacy)(&legacy.text)?;
            let tables = &mut self.catalog.tables;
            // The oldest versions do not note that the first token was made.
            if self.provenance.is_consuls && legacy.is_management && tables.acl_bootstrapped.0 == 0
            {
                tables.acl_bootstrapped = tables.applied;
            }
        }
        self.catalog.put_acl_token(&Arc::new(token));
        Ok(())
    }
}

fn shared<T: Packed>(record: &Value) -> Result<Arc<T>, String> {
    T::unpack(record).map(Arc::new)
}

/// For a type that lictor takes: what such records are called, the field that names one without giving a secret away, and
/// the map that has this field.
fn subject_of(kind: u8, record: &Value) -> Option<(&'static str, &'static str, &Value)> {
    let part = |name| Some(entry(record, name)).filter(|part| part.is_map());
    Some(match kind {
        kind::REGISTRATION => match (part("Service"), part("Check")) {
            (Some(service), _) => ("services", "ID", service),
            (None, Some(check)) => ("checks", "CheckID", check),
            (None, None) => ("nodes", "Node", record),
        },
        kind::KEY => ("keys", "Key", record),
        kind::TOMBSTONE => ("deleted keys", "Key", record),
        kind::SESSION => ("sessions", "Name", record),
        kind::COORDINATES => ("coordinates of nodes", "Node", record),
        kind::PREPARED_QUERY => ("prepared queries", "Name", record),
        kind::TOKEN | kind::OLD_TOKEN => ("tokens", "AccessorID", record),
        kind::POLICY => ("policies", "Name", record),
        kind::ROLE => ("roles", "Name", record),
        kind::AUTH_METHOD => ("auth methods", "Name", record),
        kind::BINDING_RULE => ("binding rules", "ID", record),
        kind::AUTOPILOT | kind::OLD_BOOTSTRAP | kind::INDEX => ("settings", "Key", record),
        _ => return None,
    })
}

/// The peer, partition or namespace that something belongs to, unless that is ours: it would replace ours of its name.
fn other_home(map: &Value) -> Option<(&'static str, &str)> {
    let stated = |name| entry(map, name).as_str().filter(|text| !text.is_empty());
    let mut tenants = ["Partition", "Namespace"].into_iter().filter_map(stated);
    let tenant = tenants.find(|name| *name != "default").map(|name| (ENTERPRISE, name));
    stated("PeerName").map(|peer| (NO_PEERING, peer)).or(tenant)
}

/// The one byte that begins no MessagePack value.
const NEVER_USED: u8 = 0xc1;

/// How deep the library may call itself: twice for each level of a JSON document, which has 128 at most.
const DEPTH_MAX: usize = 300;

const NAME_CHARS_MAX: usize = 60;
