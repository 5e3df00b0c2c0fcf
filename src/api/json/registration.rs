//! Parses the bodies of `/v1/catalog/register` and `/v1/catalog/deregister` into commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use lictor_base::model::address::{Address, AddressError};
use lictor_base::model::check::{CheckSettings, ExternalCheckDefinition};
use lictor_base::model::field_size::{
    validate_check_field, validate_string, validate_tagged_addresses,
};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{
    CHECK_TEXT_BYTES_MAX, CHECKS_MAX, NAME_BYTES_MAX, SERVICE_SOCKET_PATH_BYTES_MAX,
};
use lictor_base::model::locality::Locality;
use lictor_base::model::maintenance::Failback;
use lictor_base::model::meta;
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName};
use lictor_base::model::named_port::{NamedPort, NamedPorts};
use lictor_base::model::node::Node;
use lictor_base::model::number::{Priority, Revision, Weights, parse_port};
use lictor_base::model::service::{Service, TaggedAddress, parse_tags};
use lictor_base::util::redact::HIDDEN;
use lictor_config::parse_service_mesh_config;
use lictor_state::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, NodeAttributes, Registration,
};
use lictor_state::catalog::{Command, View};
use serde_json::Value;

use crate::error::ApiError;
use crate::json::object::{JsonObject, parse_json};

/// A command and its target datacenter. An empty `datacenter` means the local one.
#[derive(Debug)]
pub(crate) struct DatacenterCommand {
    pub datacenter: String,
    pub command: Command,
}

/// Parses the body of `/v1/catalog/register`. `view` supplies the node's locality if the body omits
/// it.
/// # Errors
/// Returns [`ApiError::Decode`] for malformed JSON or wrong types, and [`ApiError::Refused`] or
/// [`ApiError::Invalid`] for a missing or invalid field.
pub(crate) fn parse_registration(body: &[u8], view: &View) -> Result<DatacenterCommand, ApiError> {
    let value = parse_json(body)?;
    let root =
        JsonObject::from_value(&value, "RegisterRequest")?.reject_unknown_fields(REGISTER_KEYS)?;
    let node = parse_node_name(&root)?;
    // `SkipNodeUpdate` only protects an existing node. An unknown node is still created from the
    // request's fields, even if they contain only its name.
    let skip_node_update = root.get_bool("SkipNodeUpdate")?;
    if !skip_node_update && root.get_str("Address")?.is_empty() {
        return Err(ApiError::refused("Must provide address if SkipNodeUpdate is not set"));
    }
    let stored =
        if skip_node_update { None } else { view.node(node.folded()).map(|entry| &*entry.node) };
    let node_info = Some(parse_node_attributes(&root, "NodeMeta", stored)?);
    let service = match root.get_object("Service", "NodeService")? {
        Some(object) => Some(parse_service(&object.reject_unknown_fields(SERVICE_KEYS)?, &node)?),
        None => None,
    };
    let mut checks = Vec::new();
    let single = root.get_object("Check", "HealthCheck")?;
    for object in single.into_iter().chain(root.get_objects("Checks", "HealthCheck")?) {
        checks.push(parse_check(&object.reject_unknown_fields(CHECK_KEYS)?, &node)?);
    }
    if CHECKS_MAX < checks.len() {
        return Err(ApiError::Invalid(format!(
            "Too many checks: at most {CHECKS_MAX} are allowed"
        )));
    }
    let registration = Registration { node, node_info, service, checks };
    let datacenter = root.get_str("Datacenter")?.to_owned();
    let command = if skip_node_update { Command::Welcome } else { Command::Register };
    Ok(DatacenterCommand { datacenter, command: command(Box::new(registration)) })
}

/// Parses the body of `/v1/catalog/deregister`.
/// # Errors
/// Returns the same errors as [`parse_registration`].
pub(crate) fn parse_deregistration(body: &[u8]) -> Result<DatacenterCommand, ApiError> {
    let value = parse_json(body)?;
    let root = JsonObject::from_value(&value, "DeregisterRequest")?
        .reject_unknown_fields(DEREGISTER_KEYS)?;
    let node = parse_node_name(&root)?;
    let service_id = root.get_str("ServiceID")?;
    let check_id = root.get_str("CheckID")?;
    let target = if !service_id.is_empty() {
        DeregistrationTarget::Service(map_err_to_invalid_input(
            ServiceId::new(service_id),
            "service ID",
        )?)
    } else if !check_id.is_empty() {
        DeregistrationTarget::Check(map_err_to_invalid_input(CheckId::new(check_id), "check ID")?)
    } else {
        DeregistrationTarget::Node
    };
    let datacenter = root.get_str("Datacenter")?.to_owned();
    Ok(DatacenterCommand {
        datacenter,
        command: Command::Deregister(Deregistration { node, target }),
    })
}

/// Parses the `Node` field.
/// # Errors
/// Returns [`ApiError::Refused`] if the field is missing or empty.
pub(crate) fn parse_node_name(root: &JsonObject<'_>) -> Result<NodeName, ApiError> {
    let text = root.get_str("Node")?;
    if text.is_empty() {
        return Err(ApiError::refused("Must provide node"));
    }
    map_err_to_invalid_input(NodeName::new(text), "node name")
}

/// Parses a node's ID, addresses and metadata. `meta_key` is the name of the metadata field.
///
/// Without a `Locality` field, the node keeps the locality of `stored`, because many clients do not
/// know that field. An empty object removes the locality.
/// # Errors
/// Returns the same errors as [`parse_registration`].
pub(crate) fn parse_node_attributes(
    root: &JsonObject<'_>,
    meta_key: &'static str,
    stored: Option<&Node>,
) -> Result<NodeAttributes, ApiError> {
    let id = root.get_str("ID")?;
    if !id.is_empty() {
        validate_node_id(id)?;
    }
    let tagged_addresses = root.get_string_map("TaggedAddresses")?;
    map_err_to_invalid_input(
        validate_tagged_addresses("TaggedAddresses", tagged_addresses.iter()),
        "node",
    )?;
    Ok(NodeAttributes {
        id: id.to_ascii_lowercase(),
        address: map_err_to_invalid_input(
            Address::parse_lenient(root.get_str("Address")?),
            "node address",
        )?,
        tagged_addresses,
        meta: map_err_to_invalid_input(
            meta::parse_lenient(root.get_string_map(meta_key)?),
            meta_key,
        )?,
        locality: match root.get_value("Locality") {
            Some(_) => parse_locality(root)?,
            None => stored.and_then(|node| node.locality.clone()),
        },
    })
}

fn validate_node_id(id: &str) -> Result<(), ApiError> {
    let error = |text: &str| Err(ApiError::Refused(format!("Bad node ID: {text}")));
    if id.len() != 36 {
        return error("uuid string is wrong length");
    }
    if uuid::Uuid::try_parse(id).is_err() {
        return error("uuid is improperly formatted");
    }
    Ok(())
}

/// Parses a service to be registered on `node`.
/// # Errors
/// Returns the same errors as [`parse_registration`].
pub(crate) fn parse_service(object: &JsonObject<'_>, node: &NodeName) -> Result<Service, ApiError> {
    let id = object.get_str("ID")?;
    let service = object.get_str("Service")?;
    if service.is_empty() {
        return Err(ApiError::refused("Must provide service name with ID"));
    }
    let id = if id.is_empty() { service } else { id };
    let id = map_err_to_invalid_input(ServiceId::new(id), "service ID")?;
    let text = object.get_str("Address")?;
    let address = match Address::parse_optional(text) {
        Ok(address) => address,
        Err(AddressError::Unspecified) => {
            return Err(ApiError::refused("Invalid service address"));
        }
        Err(_) => Some(map_err_to_invalid_input(Address::parse_lenient(text), "service address")?),
    };
    let meta = meta::parse(object.get_string_map("Meta")?).map_err(|error| {
        let context = format!("node {} and serviceID {id}", node.as_str());
        ApiError::Refused(format!(
            "failed inserting service: Invalid Service Meta for {context}: {error}"
        ))
    })?;
    let port = parse_service_port(object)?;
    let ports = parse_named_ports(object, port)?;
    let priority = object.get_i64("Priority")?.map(Priority::try_from).transpose();
    let socket_path = get_str_lenient(object, "SocketPath");
    map_err_to_invalid_input(
        validate_string("SocketPath", socket_path, SERVICE_SOCKET_PATH_BYTES_MAX),
        "service",
    )?;
    Ok(Service {
        id,
        name: map_err_to_invalid_input(ServiceName::new(service), "service name")?,
        tags: map_err_to_invalid_input(parse_tags(&object.get_str_list("Tags")?), "service tags")?,
        address,
        tagged_addresses: parse_tagged_addresses(object)?,
        meta: meta.into(),
        port: ports.default_port().unwrap_or(port),
        weights: parse_weights(object)?,
        enable_tag_override: object.get_bool("EnableTagOverride")?,
        mesh: {
            let part = |key| object.get_value(key).cloned();
            map_err_to_invalid_input(
                parse_service_mesh_config(object.get_str("Kind")?, part("Proxy"), part("Connect")),
                "Proxy",
            )?
        },
        priority: map_err_to_invalid_input(priority, "Priority")?.unwrap_or_default(),
        failback: object.get_optional_bool("Failback")?.map_or_default(Failback),
        locality: parse_locality(object)?,
        ports,
        socket_path: socket_path.to_owned(),
        is_from_file: None,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    })
}

fn parse_tagged_addresses(
    object: &JsonObject<'_>,
) -> Result<BTreeMap<String, TaggedAddress>, ApiError> {
    let mut addresses = BTreeMap::new();
    let input = object.get_map("TaggedAddresses", "map[string]structs.ServiceAddress")?;
    for (network, value) in input.into_iter().flatten() {
        let tagged = JsonObject::from_value(value, "ServiceAddress")?;
        let address = TaggedAddress {
            address: tagged.get_str("Address")?.to_owned(),
            port: parse_service_port(&tagged)?,
        };
        addresses.insert(network.clone(), address);
    }
    let pairs = addresses.iter().map(|(tag, tagged)| (tag, &tagged.address));
    map_err_to_invalid_input(validate_tagged_addresses("TaggedAddresses", pairs), "service")?;
    Ok(addresses)
}

fn parse_service_port(object: &JsonObject<'_>) -> Result<u16, ApiError> {
    let number = object.get_i64("Port")?.unwrap_or(0);
    // Some clients send -1 for a service without a port.
    parse_port(number.max(0))
        .map_err(|_| ApiError::Invalid(format!("Invalid service port: {number}")))
}

fn parse_named_ports(service: &JsonObject<'_>, service_port: u16) -> Result<NamedPorts, ApiError> {
    let mut ports = Vec::new();
    for entry in service.get_objects("Ports", "ServicePort")? {
        let entry = entry.reject_unknown_fields(&["Name", "Port", "Default"])?;
        ports.push(NamedPort {
            name: entry.get_str("Name")?.to_owned(),
            port: parse_service_port(&entry)?,
            is_default: entry.get_bool("Default")?,
        });
    }
    map_err_to_invalid_input(NamedPorts::new(ports, service_port), "Ports")
}

/// Parses the `Locality` field of a node or a service.
fn parse_locality(parent: &JsonObject<'_>) -> Result<Option<Arc<Locality>>, ApiError> {
    let Some(object) = parent.get_object("Locality", "Locality")? else { return Ok(None) };
    let region = object.get_str("Region")?;
    let zone = object.get_str("Zone")?;
    // A zone without a region is ignored, as in a service file.
    let locality = Locality::new(region, if region.is_empty() { "" } else { zone });
    map_err_to_invalid_input(locality, "Locality")
}

fn parse_weights(object: &JsonObject<'_>) -> Result<Weights, ApiError> {
    let Some(weights) = object.get_object("Weights", "Weights")? else {
        return Ok(Weights::default());
    };
    let passing = weights.get_i64("Passing")?.unwrap_or(0);
    let warning = weights.get_i64("Warning")?.unwrap_or(0);
    // Go clients send `Passing: 0` if they set no weights, so use the defaults. Consul does the
    // same for catalog registrations, although its agent API rejects 0.
    if passing == 0 {
        return Ok(Weights::default());
    }
    Ok(Weights::clamped(passing, warning))
}

/// Parses a check to be registered on `node`.
/// # Errors
/// Returns the same errors as [`parse_registration`].
pub(crate) fn parse_check(
    object: &JsonObject<'_>,
    node: &NodeName,
) -> Result<CheckRegistration, ApiError> {
    let check_node = object.get_str("Node")?;
    if !check_node.is_empty() && check_node.to_lowercase() != node.folded() {
        let text = format!("check node {check_node:?} does not match node {:?}", node.as_str());
        return Err(ApiError::Refused(text));
    }
    let id = object.get_str("CheckID")?;
    let check_name = object.get_str("Name")?;
    let id = if id.is_empty() { check_name } else { id };
    if id.is_empty() {
        let text = "failed inserting check: a check needs a `CheckID` or a `Name`";
        return Err(ApiError::refused(text));
    }
    for key in ["Name", "Notes"] {
        let result = validate_string(key, object.get_str(key)?, CHECK_TEXT_BYTES_MAX);
        map_err_to_invalid_input(result, "check")?;
    }
    for key in ["Type", "Interval", "Timeout"] {
        validate_check_strings(key, [get_str_lenient(object, key)])?;
    }
    let definition = object.get_object("Definition", "HealthCheckDefinition")?;
    let mut external =
        definition.as_ref().map(parse_check_definition).transpose()?.unwrap_or_default();
    if external.has_hidden_secrets() {
        return Err(ApiError::Invalid(format!(
            "the check's definition has `{HIDDEN}` in place of a secret: read it with a token that may \
             write to its service or node"
        )));
    }
    let status = match object.get_str("Status")? {
        // A check without a status starts as critical.
        "" => HealthStatus::Critical,
        status_name => match HealthStatus::parse(status_name) {
            Some(status) => status,
            None if status_name.len() <= NAME_BYTES_MAX => {
                status_name.clone_into(&mut external.status);
                HealthStatus::Warning
            }
            None => return Err(ApiError::invalid("Bad check status")),
        },
    };
    let service_id = object.get_str("ServiceID")?;
    let service_id = if service_id.is_empty() {
        None
    } else {
        Some(map_err_to_invalid_input(ServiceId::new(service_id), "service ID")?)
    };
    Ok(CheckRegistration {
        id: map_err_to_invalid_input(CheckId::new(id), "check ID")?,
        name: check_name.to_owned(),
        status,
        notes: object.get_str("Notes")?.to_owned(),
        output: object.get_str("Output")?.to_owned(),
        service_id,
        kind: parse_check_type(object, definition.as_ref())?,
        definition: (external != ExternalCheckDefinition::default()).then(|| Box::new(external)),
        has_passed: None,
        has_result: None,
        is_retrying: false,
        awaits_new_address: false,
        grace: None,
        mirrors_maintenance: false,
        is_from_file: false,
        settings: CheckSettings::new(
            get_str_lenient(object, "Interval"),
            get_str_lenient(object, "Timeout"),
            object.get_u64("ExposedPort").ok().and_then(|it| it.try_into().ok()).unwrap_or(0),
        ),
    })
}

/// Returns the check's `Type`, or infers it from the definition if it is not set.
fn parse_check_type(
    object: &JsonObject<'_>,
    definition: Option<&JsonObject<'_>>,
) -> Result<String, ApiError> {
    let input = object.get_str("Type")?;
    if !input.is_empty() {
        return Ok(input.to_owned());
    }
    let Some(definition) = definition else { return Ok(String::new()) };
    for (key, kind) in [("HTTP", "http"), ("TCP", "tcp")] {
        if !definition.get_str(key)?.is_empty() {
            return Ok(kind.to_owned());
        }
    }
    // Responses have the TTL in nanoseconds, and clients write them back.
    let has_ttl = match definition.get_u64("TTL") {
        Ok(nanos) => nanos != 0,
        Err(_) => !definition.get_str("TTL")?.is_empty(),
    };
    Ok(if has_ttl { "ttl".to_owned() } else { String::new() })
}

/// Parses a check definition. Unknown fields are ignored, because clients send fields of agent
/// checks too.
fn parse_check_definition(object: &JsonObject<'_>) -> Result<ExternalCheckDefinition, ApiError> {
    let mut header: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (header_name, values) in
        object.get_map("Header", "map[string][]string")?.into_iter().flatten()
    {
        let values: &[Value] = match values {
            Value::Array(values) => values,
            Value::Null => &[],
            other => return Err(object.field_type_error("Header", other, "[]string")),
        };
        let text = |value| object.element_as_str("Header", value).map(str::to_owned);
        header
            .insert(header_name.clone(), values.iter().map(text).collect::<Result<_, ApiError>>()?);
    }
    validate_check_strings("Header", header.keys().chain(header.values().flatten()))?;
    let bounded =
        |key: &str, text: &str| validate_check_strings(key, [text]).map(|()| text.to_owned());
    let strict = |key: &'static str| bounded(key, object.get_str(key)?);
    let string = |key: &str| bounded(key, get_str_lenient(object, key));
    let flag = |key: &str| object.get_bool(key).unwrap_or_default();
    let script_args = object.get_str_list("ScriptArgs").unwrap_or_default();
    validate_check_strings("ScriptArgs", &script_args)?;
    Ok(ExternalCheckDefinition {
        http: strict("HTTP")?,
        tls_skip_verify: object.get_bool("TLSSkipVerify")?,
        header,
        method: strict("Method")?,
        body: strict("Body")?,
        tcp: strict("TCP")?,
        interval: object.get_duration("Interval")?,
        timeout: object.get_duration("Timeout")?,
        deregister_after: object.get_duration("DeregisterCriticalServiceAfter")?,
        status: String::new(),
        tls_server_name: string("TLSServerName")?,
        disable_redirects: flag("DisableRedirects"),
        tcp_use_tls: flag("TCPUseTLS"),
        udp: string("UDP")?,
        h2ping: string("H2PING")?,
        h2ping_use_tls: flag("H2PingUseTLS"),
        grpc: string("GRPC")?,
        grpc_use_tls: flag("GRPCUseTLS"),
        os_service: string("OSService")?,
        script_args: script_args.into_iter().map(str::to_owned).collect(),
        docker_container_id: string("DockerContainerID")?,
        shell: string("Shell")?,
        alias_node: string("AliasNode")?,
        alias_service: string("AliasService")?,
        session_name: string("SessionName")?,
        ttl: object.get_duration("TTL").unwrap_or_default(),
        output_bytes_max: object.get_u64("OutputMaxSize").unwrap_or_default(),
    })
}

/// Returns a string field, or `""` if it has another type. Used for the fields that Consul 1.8
/// lacks, and in which it therefore accepts any value.
fn get_str_lenient<'a>(object: &JsonObject<'a>, key: &str) -> &'a str {
    object.get_str(key).unwrap_or_default()
}

fn validate_check_strings(
    key: &str,
    strings: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<(), ApiError> {
    map_err_to_invalid_input(validate_check_field(key, strings), "check")
}

/// Converts a parse error into an `Invalid {what}: …` API error.
pub(crate) fn map_err_to_invalid_input<T, F: std::fmt::Display>(
    parsed: Result<T, F>,
    what: &str,
) -> Result<T, ApiError> {
    parsed.map_err(|error| ApiError::Invalid(format!("Invalid {what}: {error}")))
}

/// The fields accepted in a registration.
///
/// `Namespace` and similar fields are sent by clients of newer Consul versions. As in Consul,
/// `Token` is ignored in favor of the request's token.
const REGISTER_KEYS: &[&str] = &[
    "Token",
    "CreateIndex",
    "ModifyIndex",
    "Datacenter",
    "ID",
    "Node",
    "Address",
    "TaggedAddresses",
    "NodeMeta",
    "Service",
    "Check",
    "Checks",
    "SkipNodeUpdate",
    "Namespace",
    "Partition",
    "PeerName",
    "Locality",
];

/// The JSON fields accepted for a service. Read-only fields are included because clients often read
/// a service, edit it and send all of it back.
pub(crate) const SERVICE_KEYS: &[&str] = &[
    "Kind",
    "ID",
    "Service",
    "Tags",
    "Address",
    "TaggedAddresses",
    "Meta",
    "Port",
    "Ports",
    "Priority",
    "Failback",
    "SocketPath",
    "Weights",
    "EnableTagOverride",
    "Proxy",
    "Connect",
    "ContentHash",
    "CreateIndex",
    "ModifyIndex",
    "Datacenter",
    "Namespace",
    "Partition",
    "PeerName",
    "Locality",
];

/// The fields accepted for a check.
pub(crate) const CHECK_KEYS: &[&str] = &[
    "Node",
    "CheckID",
    "Name",
    "Status",
    "Notes",
    "Output",
    "ServiceID",
    "ServiceName",
    "ServiceTags",
    "Type",
    "Definition",
    "Interval",
    "Timeout",
    "ExposedPort",
    "CreateIndex",
    "ModifyIndex",
    "Namespace",
    "Partition",
    "PeerName",
];

/// The fields accepted in a deregistration. `Address` is included because clients copy it from the
/// registration.
const DEREGISTER_KEYS: &[&str] = &[
    "Token",
    "Datacenter",
    "Node",
    "Address",
    "ServiceID",
    "CheckID",
    "Namespace",
    "Partition",
    "PeerName",
];
