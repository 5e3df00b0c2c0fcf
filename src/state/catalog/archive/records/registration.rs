//! Maps nodes, services and checks to the fields of Consul's `RegisterRequest`.

use std::sync::Arc;

use lictor_base::model::check::{Check, CheckSettings, CheckedService, ExternalCheckDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::locality::Locality;
use lictor_base::model::maintenance::Failback;
use lictor_base::model::mesh::MeshConfig;
use lictor_base::model::named_port::{NamedPort, NamedPorts};
use lictor_base::model::node::{Meta, Node};
use lictor_base::model::number::{Priority, Weights};
use lictor_base::model::service::{Service, TaggedAddress};
use lictor_base::model::time::Now;
use rmpv::Value;
use serde_json::Value as Json;

use crate::catalog::archive::records::consul_compat::{
    self, pack_under_consul_or_lictor_key, unpack_from_lictor_or_consul_key,
};
use crate::catalog::archive::records::packed::{ConsulCodec, field, is_go_zero, map, map_entry};

record!(Node {
    name: "Node",
    id: "" as NodeUuid,
    address: "Address",
    tagged_addresses: "TaggedAddresses",
    meta: "NodeMeta",
    locality: "" as LocalityField,
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(Service {
    id: "ID",
    name: "Service",
    tags: "Tags",
    address: "Address",
    tagged_addresses: "TaggedAddresses",
    meta: "" as ServiceMeta,
    port: "" as DefaultPort,
    weights: "Weights",
    enable_tag_override: "EnableTagOverride",
    mesh: "" as MeshFields,
    priority: "" as PriorityField,
    failback: "",
    locality: "" as LocalityField,
    ports: "" as PortsField,
    socket_path: "" as SocketPathField,
    is_from_file: "" as FileMarkField,
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(TaggedAddress { address: "Address", port: "Port" });

record!(NamedPort { name: "Name", port: "Port", is_default: "Default" });

record!(CheckedService { id: "ServiceID", name: "ServiceName", tags: "ServiceTags" });

record!(ExternalCheckDefinition {
    http: "HTTP",
    tls_skip_verify: "TLSSkipVerify",
    header: "Header",
    method: "Method",
    body: "Body",
    tcp: "TCP",
    interval: "Interval",
    timeout: "Timeout",
    deregister_after: "DeregisterCriticalServiceAfter",
    status: "LictorStatus",
    tls_server_name: "TLSServerName",
    disable_redirects: "DisableRedirects",
    tcp_use_tls: "TCPUseTLS",
    udp: "UDP",
    h2ping: "H2PING",
    h2ping_use_tls: "H2PingUseTLS",
    grpc: "GRPC",
    grpc_use_tls: "GRPCUseTLS",
    os_service: "OSService",
    script_args: "ScriptArgs",
    docker_container_id: "DockerContainerID",
    shell: "Shell",
    alias_node: "AliasNode",
    alias_service: "AliasService",
    session_name: "SessionName",
    ttl: "TTL",
    output_bytes_max: "OutputMaxSize",
});

struct NodeUuid(String);

struct ServiceMeta(Arc<Meta>);

packed! {
    NodeUuid: |it| pack_under_consul_or_lictor_key("ID", &it.0, consul_compat::consul_accepts_node_id(&it.0)), |node| unpack_from_lictor_or_consul_key(node, "ID").map(Self);
    ServiceMeta: |it| pack_under_consul_or_lictor_key("Meta", &*it.0, consul_compat::consul_accepts_service_meta(&it.0)),
        |service| unpack_from_lictor_or_consul_key(service, "Meta").map(Arc::new).map(Self);
    Failback: |it| optional_entry("LictorNoFailback", (!it.0).then_some(true.into())),
        |service| Ok(Self(!field::<bool>(service, "LictorNoFailback")?));
    // Services registered before Consul 1.2.3 have no weights, so use the defaults.
    Weights: |it| map([("Passing", it.passing.pack()), ("Warning", it.warning.pack())]),
        |value| Ok(Self::new(field(value, "Passing")?, field(value, "Warning")?).unwrap_or_default());
}

impl ConsulCodec for Check {
    fn pack(&self) -> Value {
        map([
            ("Node", self.node.pack()),
            ("CheckID", self.id.pack()),
            ("Name", self.name.pack()),
            ("Status", self.status_str().into()),
            ("Notes", self.notes.pack()),
            ("Output", self.output.pack()),
            ("", self.service.pack()),
            ("Type", self.kind.pack()),
            ("", self.settings.as_deref().map_or(Value::Nil, pack_check_settings)),
            ("Definition", self.definition.pack()),
            ("LictorSince", self.status_since.pack()),
            ("", optional_entry("LictorHasPassed", self.has_passed_before.then_some(true.into()))),
            ("", FileMarkField(self.is_from_file.then_some(true)).pack()),
            ("", optional_entry("LictorGraceEnd", self.grace_end.map(|it| it.pack()))),
            (
                "",
                optional_entry(
                    "LictorMirrorsMaintenance",
                    self.mirrors_maintenance.then_some(true.into()),
                ),
            ),
            ("CreateIndex", self.create_revision.pack()),
            ("ModifyIndex", self.modify_revision.pack()),
        ])
    }

    fn unpack(check: &Value) -> Result<Self, String> {
        let status_text: String = field(check, "Status")?;
        let mut definition: Option<Box<ExternalCheckDefinition>> = field(check, "Definition")?;
        let status = HealthStatus::parse(&status_text).unwrap_or_else(|| {
            definition.get_or_insert_default().status = status_text;
            HealthStatus::Warning
        });
        let has_service = !is_go_zero(map_entry(check, "ServiceID"));
        Ok(Self {
            node: field(check, "Node")?,
            id: field(check, "CheckID")?,
            name: field(check, "Name")?,
            status,
            notes: field(check, "Notes")?,
            output: field(check, "Output")?,
            service: has_service.then(|| CheckedService::unpack(check)).transpose()?,
            kind: field(check, "Type")?,
            definition,
            settings: CheckSettings::new(
                &field::<String>(check, "Interval")?,
                &field::<String>(check, "Timeout")?,
                field(check, "ExposedPort")?,
            ),
            has_passed_before: field(check, "LictorHasPassed")?,
            has_result: None,
            retrying_since: None,
            awaits_new_address: false,
            grace_end: Some(field(check, "LictorGraceEnd")?).filter(|it| *it != Now(0)),
            mirrors_maintenance: field(check, "LictorMirrorsMaintenance")?,
            is_from_file: FileMarkField::unpack(check)?.0 == Some(true),
            status_since: field(check, "LictorSince")?,
            create_revision: field(check, "CreateIndex")?,
            modify_revision: field(check, "ModifyIndex")?,
        })
    }
}

fn pack_check_settings(settings: &CheckSettings) -> Value {
    map([
        ("Interval", Value::from(&*settings.interval)),
        ("Timeout", Value::from(&*settings.timeout)),
        ("ExposedPort", settings.exposed_port.pack()),
    ])
}

/// Returns a map with one entry, or nil if there is no value. Flattening nil adds no entry.
fn optional_entry(name: &str, value: Option<Value>) -> Value {
    value.map_or(Value::Nil, |value| map([(name, value)]))
}

/// The `Port` of a service. Consul 1.22 stores 0 for a service with `Ports`. lictor stores the
/// default port, for the Consul versions that ignore `Ports`.
struct DefaultPort(u16);

impl ConsulCodec for DefaultPort {
    fn pack(&self) -> Value {
        map([("Port", self.0.pack())])
    }

    fn unpack(service: &Value) -> Result<Self, String> {
        let ports: Vec<NamedPort> = field(service, "Ports")?;
        let default = ports.iter().find(|port| port.is_default).map(|port| port.port);
        Ok(Self(default.unwrap_or(field(service, "Port")?)))
    }
}

/// The `Ports` of a service. An invalid list is dropped, so that the service is still restored.
struct PortsField(NamedPorts);

impl ConsulCodec for PortsField {
    fn pack(&self) -> Value {
        let ports = || self.0.iter().map(NamedPort::pack).collect();
        optional_entry("Ports", (!self.0.is_empty()).then(ports))
    }

    fn unpack(service: &Value) -> Result<Self, String> {
        Ok(Self(NamedPorts::new(field(service, "Ports")?, 0).unwrap_or_default()))
    }
}

/// Whether a service or a check comes from a file. It is omitted if that is unknown.
struct FileMarkField(Option<bool>);

impl ConsulCodec for FileMarkField {
    fn pack(&self) -> Value {
        optional_entry("LictorFromFile", self.0.map(Value::from))
    }

    fn unpack(record: &Value) -> Result<Self, String> {
        Ok(Self(map_entry(record, "LictorFromFile").as_bool()))
    }
}

/// The `SocketPath` of a service, which is omitted if it is empty.
struct SocketPathField(String);

impl ConsulCodec for SocketPathField {
    fn pack(&self) -> Value {
        optional_entry("SocketPath", (!self.0.is_empty()).then(|| self.0.pack()))
    }

    fn unpack(service: &Value) -> Result<Self, String> {
        field(service, "SocketPath").map(Self)
    }
}

/// The `Locality` of a node or a service. An invalid one is dropped, like invalid `Ports`.
struct LocalityField(Option<Arc<Locality>>);

impl ConsulCodec for LocalityField {
    fn pack(&self) -> Value {
        let pack = |it: &Locality| map([("Region", it.region.pack()), ("Zone", it.zone.pack())]);
        optional_entry("Locality", self.0.as_deref().map(pack))
    }

    fn unpack(parent: &Value) -> Result<Self, String> {
        let locality = map_entry(parent, "Locality");
        // Also accept the lowercase names that these fields have in Consul's JSON files.
        let name = |key: &str| {
            let text: Option<String> = field(locality, key)?;
            text.map_or_else(|| field::<String>(locality, &key.to_ascii_lowercase()), Ok)
        };
        Ok(Self(Locality::new(&name("Region")?, &name("Zone")?).unwrap_or_default()))
    }
}

/// The priority of a service, which Consul does not have.
struct PriorityField(Priority);

impl ConsulCodec for PriorityField {
    fn pack(&self) -> Value {
        optional_entry("LictorPriority", (!self.0.is_default()).then(|| self.0.0.pack()))
    }

    fn unpack(service: &Value) -> Result<Self, String> {
        let is_set = !map_entry(service, "LictorPriority").is_nil();
        Ok(Self(if is_set {
            Priority(field(service, "LictorPriority")?)
        } else {
            Priority::default()
        }))
    }
}

/// The `Kind`, `Proxy` and `Connect` fields of a service.
struct MeshFields(Option<Box<MeshConfig>>);

impl ConsulCodec for MeshFields {
    fn pack(&self) -> Value {
        let Some(mesh) = &self.0 else { return Value::Nil };
        let proxy = serde_json::from_str::<Json>(&mesh.proxy)
            .ok()
            .filter(consul_compat::consul_accepts_proxy_settings);
        map([
            ("Kind", mesh.kind.pack()),
            ("Proxy", proxy.pack()),
            ("LictorProxy", mesh.proxy.pack()),
            ("Connect", map([("Native", mesh.is_native.pack())])),
        ])
    }

    fn unpack(service: &Value) -> Result<Self, String> {
        let mut proxy: String = field(service, "LictorProxy")?;
        if proxy.is_empty()
            && let Some(mut settings) = field(service, "Proxy")?
        {
            omit_zero_values(&mut settings);
            proxy = settings.to_string();
        }
        let is_native = field(map_entry(service, "Connect"), "Native")?;
        let mesh = MeshConfig { kind: field(service, "Kind")?, proxy, is_native };
        Ok(Self((mesh != MeshConfig::default()).then(|| Box::new(mesh))))
    }
}

/// Removes zero values from a proxy's settings, as Consul's API does. The user-defined `Config` is
/// left unchanged.
fn omit_zero_values(value: &mut Json) {
    match value {
        Json::Object(entries) => entries.retain(|key, value| {
            if key != "Config" {
                omit_zero_values(value);
            }
            value.is_object() || !is_go_zero(&value.pack())
        }),
        Json::Array(items) => items.iter_mut().for_each(omit_zero_values),
        _ => {}
    }
}
