//! Reads a `ServiceDefinition` from a validated document.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use lictor_base::model::address::{Address, AddressError};
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::field_size::{validate_string, validate_tagged_addresses};
use lictor_base::model::limits::{
    ADDRESS_BYTES_MAX, CHECKS_MAX, SERVICE_SOCKET_PATH_BYTES_MAX, SERVICE_TAGS_MAX,
};
use lictor_base::model::locality::Locality;
use lictor_base::model::maintenance::Failback;
use lictor_base::model::mesh::MeshConfig;
use lictor_base::model::meta;
use lictor_base::model::name::{ServiceId, ServiceName, Tag};
use lictor_base::model::named_port::{NamedPort, NamedPorts, NamedPortsError};
use lictor_base::model::node::Meta;
use lictor_base::model::number::{Priority, Weights, parse_port};
use lictor_base::model::service::{TaggedAddress, TagsError, parse_tags};

use crate::definition::check::{self, CheckContext};
use crate::definition::mesh::to_json;
use crate::definition::probe::CHECK_SCHEMA;
use crate::error::ConfigError;
use crate::network;
use crate::read::{self, Diagnostics};
use crate::schema::keys::{discarded_key, supported_key};
use crate::schema::{InputOrigin, KeyMatching, Schema, SchemaType, ignore_reason as reason};
use crate::syntax::value::{ConfigValue, ValueKind};

/// Reads a service, reporting errors to `diagnostics`. Returns `None` if its name or ID is invalid.
pub(crate) fn read_service(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
) -> Option<ServiceDefinition> {
    let name = read_service_name(diagnostics, value)?;
    let configured_id = read::get_str(value, "id");
    let id = match ServiceId::new(if configured_id.is_empty() {
        name.as_str()
    } else {
        configured_id
    }) {
        Ok(id) => id,
        Err(error) => {
            let text = format!("the id of service `{name}` is invalid: {error}");
            let consul_message = format!("Invalid service ID: {error}");
            diagnostics
                .report(ConfigError::at(read::key_location(value, "id"), text), consul_message);
            return None;
        }
    };
    let address = read_address(diagnostics, value);
    let meta = read_meta(diagnostics, value, &name);
    let weights = read_weights(diagnostics, value, &name);
    let (port, ports) = read_ports(diagnostics, value, &name);
    Some(ServiceDefinition {
        tags: read_tags(diagnostics, value, &name),
        address,
        tagged_addresses: read_tagged_addresses(diagnostics, value),
        meta: meta.into(),
        port,
        weights,
        enable_tag_override: read::get_bool(value, "enable_tag_override").unwrap_or(false),
        mesh: read_service_mesh_config(diagnostics, value, &name),
        priority: read_priority(diagnostics, value, &name),
        failback: read::get_bool(value, "failback").map_or_default(Failback),
        locality: read_locality(diagnostics, value),
        ports,
        socket_path: read_socket_path(diagnostics, value),
        checks: read_service_checks(diagnostics, value, &id, &name),
        token: read::get_str(value, "token").to_owned(),
        id,
        name,
    })
}

fn read_service_name(diagnostics: &mut Diagnostics, value: &ConfigValue) -> Option<ServiceName> {
    let text = read::get_str(value, "name");
    if text.is_empty() {
        let error = ConfigError::at(read::key_location(value, "name"), "a service without a name");
        diagnostics.report(
            error.with_hint("set `name`, which clients use to look up the service"),
            "Missing service name",
        );
        return None;
    }
    match ServiceName::new(text) {
        Ok(name) => {
            // The agent warns about the names from other sources when it registers them.
            if diagnostics.origin == InputOrigin::Operator
                && let Some(warning) = name.dns_warning()
            {
                diagnostics.warn(read::key_location(value, "name"), warning);
            }
            Some(name)
        }
        Err(error) => {
            let location = read::key_location(value, "name");
            diagnostics.report(
                ConfigError::at(location, error.to_string()),
                format!("Invalid service name: {error}"),
            );
            None
        }
    }
}

fn read_tags(diagnostics: &mut Diagnostics, value: &ConfigValue, name: &ServiceName) -> Arc<[Tag]> {
    let configured = read::get_list(value, "tags");
    // Consul before 1.0 accepted a single `tag`.
    let single =
        if configured.is_empty() { value.get("tag").map(std::slice::from_ref) } else { None };
    let items = single.unwrap_or(configured);
    let texts: Vec<&str> =
        items.iter().map(|item| read::as_str(item).unwrap_or_default()).collect();
    match parse_tags(&texts) {
        Ok(tags) => return tags,
        Err(TagsError::TooMany(count)) => {
            let text = format!("service `{name}` has {count} tags, {SERVICE_TAGS_MAX} are allowed");
            let consul_message = format!("Invalid service tags: more than {SERVICE_TAGS_MAX}");
            diagnostics
                .report(ConfigError::at(read::key_location(value, "tags"), text), consul_message);
        }
        Err(error @ TagsError::TooLong(_)) => {
            let text = format!("service `{name}`: {error}");
            let consul_message = format!("Invalid service tags: {error}");
            diagnostics
                .report(ConfigError::at(read::key_location(value, "tags"), text), consul_message);
        }
        Err(TagsError::Invalid(errors)) => {
            for (index, error) in errors {
                let location = items.get(index).map_or(&value.location, |item| &item.location);
                let text = format!("a tag of service `{name}` is invalid: {error}");
                diagnostics.report(
                    ConfigError::at(location, text),
                    format!("Invalid service tag: {error}"),
                );
            }
        }
    }
    Arc::default()
}

fn read_address(diagnostics: &mut Diagnostics, value: &ConfigValue) -> Option<Address> {
    let text = render_service_address_template(diagnostics, value);
    match (Address::parse_optional(&text), diagnostics.origin) {
        (Ok(Some(address)), InputOrigin::Operator) => {
            if let Some(text) = address.dns_warning() {
                diagnostics.warn(read::key_location(value, "address"), text);
            }
            Some(address)
        }
        (Ok(address), _) => address,
        // Like Consul, accept an invalid host name from the API. DNS omits it from answers.
        (Err(AddressError::InvalidHost(_)), InputOrigin::ApiClient)
            if text.len() <= ADDRESS_BYTES_MAX =>
        {
            Address::parse_lenient(&text).ok()
        }
        (Err(error), _) => {
            let hint = match error {
                AddressError::Unspecified => {
                    "set the address that clients should connect to, or omit it"
                }
                AddressError::Empty | AddressError::InvalidHost(_) | AddressError::TooLong(_) => {
                    "write `10.0.0.5` or `db.example.com`"
                }
            };
            let location = read::key_location(value, "address");
            diagnostics.report(
                ConfigError::at(location, error.to_string()).with_hint(hint),
                "Invalid service address",
            );
            None
        }
    }
}

/// Returns the `address` of a service or tagged address. In a configuration file, an address
/// template such as `{{ GetPrivateIP }}` is rendered; Consul would treat it as a host name.
fn render_service_address_template<'a>(
    diagnostics: &mut Diagnostics,
    value: &'a ConfigValue,
) -> Cow<'a, str> {
    let text = read::get_str(value, "address");
    match diagnostics.origin {
        InputOrigin::Operator
            if diagnostics.is_for_other_host && network::template::is_template(text) =>
        {
            Cow::Borrowed("")
        }
        InputOrigin::Operator => {
            let rendered = network::render_template_or_report_error(
                diagnostics,
                read::key_location(value, "address"),
                "address",
                text,
            );
            rendered.unwrap_or_default()
        }
        InputOrigin::ApiClient => Cow::Borrowed(text),
    }
}

fn read_tagged_addresses(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
) -> BTreeMap<String, TaggedAddress> {
    let Some(ValueKind::Object(entries)) = value.get("tagged_addresses").map(|map| &map.kind)
    else {
        return BTreeMap::new();
    };
    let mut addresses = BTreeMap::new();
    for entry in entries {
        let text = render_service_address_template(diagnostics, &entry.value);
        let error = match Address::new(&text) {
            Ok(address) if !address.is_usable() => {
                Some(AddressError::InvalidHost(text.to_string()))
            }
            result => result.err(),
        };
        if let Some(error) = error
            && diagnostics.origin == InputOrigin::Operator
        {
            let location = read::key_location(&entry.value, "address");
            diagnostics.warn(location, format!("tagged address `{}`: {error}", entry.key));
        }
        let address = TaggedAddress {
            address: text.into_owned(),
            port: read_port(diagnostics, &entry.value),
        };
        addresses.insert(entry.key.clone(), address);
    }
    let pairs = addresses.iter().map(|(tag, tagged)| (tag, &tagged.address));
    if let Err(error) = validate_tagged_addresses("tagged_addresses", pairs) {
        let at = ConfigError::at(read::key_location(value, "tagged_addresses"), error.to_string());
        diagnostics.report(at, format!("Invalid service: {error}"));
    }
    addresses
}

fn read_socket_path(diagnostics: &mut Diagnostics, value: &ConfigValue) -> String {
    let path = read::get_str(value, "socket_path");
    if let Err(error) = validate_string("socket_path", path, SERVICE_SOCKET_PATH_BYTES_MAX) {
        let at = ConfigError::at(read::key_location(value, "socket_path"), error.to_string());
        diagnostics.report(at, format!("Invalid service: {error}"));
    }
    path.to_owned()
}

/// Returns the service's port and its named ports.
///
/// Only two default ports are an error. The
/// first entry is the default if none is marked, and an invalid list only provides the port.
fn read_ports(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    name: &ServiceName,
) -> (u16, NamedPorts) {
    let entries = read::get_list(value, "ports");
    let is_marked = |entry: &ConfigValue| read::get_bool(entry, "default") == Some(true);
    let default_index = entries.iter().position(is_marked).unwrap_or(0);
    let port = match (read_port(diagnostics, value), entries.get(default_index)) {
        (0, Some(default)) => read_port(diagnostics, default),
        (port, _) => port,
    };
    let ports = entries.iter().enumerate().map(|(index, entry)| NamedPort {
        name: read::get_str(entry, "name").to_owned(),
        port: parse_port(read::get_integer(entry, "port").unwrap_or(0)).unwrap_or(0),
        is_default: index == default_index || is_marked(entry),
    });
    let ports = NamedPorts::new(ports.collect(), port).unwrap_or_else(|error| {
        let location = read::key_location(value, "ports");
        if matches!(error, NamedPortsError::TwoDefaults(..)) {
            let text = format!("invalid ports of service `{name}`: {error}");
            diagnostics.report(ConfigError::at(location, text), format!("Invalid Ports: {error}"));
        } else {
            let text = format!("service `{name}` gets port {port} and no named ports: {error}");
            diagnostics.warn(location, text);
        }
        NamedPorts::default()
    });
    (port, ports)
}

fn read_priority(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    name: &ServiceName,
) -> Priority {
    let Some(number) = read::get_integer(value, "priority") else { return Priority::default() };
    Priority::try_from(number).unwrap_or_else(|error| {
        let text = format!("invalid priority of service `{name}`: {error}");
        let at = ConfigError::at(read::key_location(value, "priority"), text);
        diagnostics.report(at, format!("Invalid Priority: {error}"));
        Priority::default()
    })
}

/// Reads the `locality` block of a service or of the agent.
pub(crate) fn read_locality(
    diagnostics: &mut Diagnostics,
    parent: &ConfigValue,
) -> Option<Arc<Locality>> {
    let value = parent.get("locality")?;
    let region = read::get_str(value, "region");
    let zone = read::get_str(value, "zone");
    if region.is_empty() && !zone.is_empty() {
        diagnostics.warn(&value.location, "`locality` is ignored: it has a zone but no region");
        return None;
    }
    Locality::new(region, zone).unwrap_or_else(|error| {
        let at = ConfigError::at(&value.location, format!("invalid locality: {error}"));
        diagnostics.report(at, format!("Invalid Locality: {error}"));
        None
    })
}

fn read_port(diagnostics: &mut Diagnostics, value: &ConfigValue) -> u16 {
    let configured = read::get_integer(value, "port").unwrap_or(0);
    if configured < 0 && diagnostics.origin == InputOrigin::Operator {
        // Treat a negative port as "no port", as Consul does for its own listeners.
        diagnostics.warn(
            read::key_location(value, "port"),
            format!("a port of {configured} is treated as unset"),
        );
        return 0;
    }
    parse_port(configured).unwrap_or_else(|error| {
        if configured < 0 {
            // Some clients send -1 to mean "no port".
            return 0;
        }
        let at = ConfigError::at(read::key_location(value, "port"), error.to_string());
        let consul_message = format!("Invalid service port: {}", error.0);
        diagnostics.report(at.with_hint("valid ports are 0 to 65535"), consul_message);
        0
    })
}

fn read_meta(diagnostics: &mut Diagnostics, value: &ConfigValue, name: &ServiceName) -> Meta {
    meta::parse(read::get_string_map(value, "meta")).unwrap_or_else(|error| {
        let text = format!("invalid meta of service `{name}`: {error}");
        let consul_message = format!("Invalid Service Meta: {error}");
        diagnostics
            .report(ConfigError::at(read::key_location(value, "meta"), text), consul_message);
        Meta::new()
    })
}

fn read_service_mesh_config(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    name: &ServiceName,
) -> Option<Box<MeshConfig>> {
    let part = |key| value.get(key).map(to_json);
    let sidecar = part("connect").and_then(|it| find_field(&it, "sidecarservice").cloned());
    let proxy = part("proxy").or_else(|| find_field(sidecar.as_ref()?, "proxy").cloned());
    if proxy.is_some_and(|it| find_field(&it, "upstreams").is_some()) {
        let text =
            "has upstreams, but lictor has no service mesh; let it connect to their DNS names";
        diagnostics.warn(&value.location, format!("service `{name}` {text}"));
    }
    crate::definition::mesh::parse_service_mesh_config(
        read::get_str(value, "kind"),
        part("proxy"),
        part("connect"),
    )
    .unwrap_or_else(|error| {
        let text = format!("service `{name}`: {error}");
        diagnostics
            .report(ConfigError::at(&value.location, text), format!("Invalid Proxy: {error}"));
        None
    })
}

/// Finds a field that is not empty, in any letter case, and with or without underscores. An HCL
/// block is a list of objects.
fn find_field<'a>(value: &'a serde_json::Value, name: &str) -> Option<&'a serde_json::Value> {
    let mut fields = value.get(0).unwrap_or(value).as_object()?.iter();
    let (_, found) = fields.find(|(key, _)| key.replace('_', "").eq_ignore_ascii_case(name))?;
    (found.is_object() || found.get(0).is_some()).then_some(found)
}

fn read_weights(diagnostics: &mut Diagnostics, value: &ConfigValue, name: &ServiceName) -> Weights {
    let Some(configured) = value.get("weights") else { return Weights::default() };
    // A missing weight is Go's zero value in an API body, and Consul's default of 1 in a file.
    let default_weight = match diagnostics.origin {
        InputOrigin::ApiClient => 0,
        InputOrigin::Operator => 1,
    };
    let weight = |key| read::get_integer(configured, key).unwrap_or(default_weight);
    Weights::new(weight("passing"), weight("warning")).unwrap_or_else(|error| {
        let text = format!("Invalid weight definition for service {name}: {error}");
        diagnostics.report(
            ConfigError::at(&configured.location, text),
            format!("Invalid Weights: {error}"),
        );
        Weights::default()
    })
}

fn read_service_checks(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    id: &ServiceId,
    name: &ServiceName,
) -> Vec<CheckDefinition> {
    let single = value.get("check").filter(|check| !check::is_empty_check(check));
    let list = read::get_list(value, "checks").iter().filter(|check| !check::is_empty_check(check));
    // Match Consul's order of checks, because it determines generated IDs such as `service:web:2`,
    // which scripts rely on: `check` comes after `checks` in a file, but before them in an API
    // body.
    let configured: Vec<&ConfigValue> = match diagnostics.origin {
        InputOrigin::Operator => list.chain(single).collect(),
        InputOrigin::ApiClient => single.into_iter().chain(list).collect(),
    };
    if CHECKS_MAX < configured.len() {
        let text =
            format!("service `{name}` has {} checks, {CHECKS_MAX} are allowed", configured.len());
        diagnostics.report(
            ConfigError::at(&value.location, text.clone()),
            format!("Invalid check: {text}"),
        );
        return Vec::new();
    }
    let mut definitions: Vec<CheckDefinition> = Vec::with_capacity(configured.len());
    for (index, check) in configured.iter().enumerate() {
        let generated_id = match configured.len() {
            1 => format!("service:{id}"),
            _ => format!("service:{id}:{}", index + 1),
        };
        let context = CheckContext::Service { id, name, generated_id };
        let Some(definition) = check::read_check(diagnostics, check, &context) else { continue };
        let previous = definitions.iter_mut().find(|existing| existing.id == definition.id);
        match (previous, diagnostics.origin) {
            (None, _) => definitions.push(definition),
            // Consul's API registers the checks in order, so the last duplicate wins.
            (Some(previous), InputOrigin::ApiClient) => *previous = definition,
            (Some(_), InputOrigin::Operator) => {
                let text =
                    format!("service `{name}` has two checks with the id `{}`", definition.id);
                let consul_message = format!("Invalid check: {text}");
                diagnostics.report(ConfigError::at(&check.location, text), consul_message);
            }
        }
    }
    definitions
}

/// The schema of a service definition, for both files and HTTP bodies.
pub(crate) static SERVICE_SCHEMA: Schema = Schema {
    matching: KeyMatching::Loose,
    keys: &[
        supported_key("id", SchemaType::Text),
        supported_key("name", SchemaType::Text),
        supported_key("tags", SchemaType::Texts),
        supported_key("tag", SchemaType::Text),
        supported_key("address", SchemaType::Text),
        supported_key("tagged_addresses", SchemaType::MapOfObjects(&TAGGED_ADDRESS_SCHEMA)),
        supported_key("meta", SchemaType::Map),
        supported_key("port", SchemaType::Integer),
        supported_key("ports", SchemaType::Objects(&PORT_SCHEMA)),
        supported_key("socket_path", SchemaType::Text),
        supported_key("check", SchemaType::Object(&CHECK_SCHEMA)),
        supported_key("checks", SchemaType::Objects(&CHECK_SCHEMA)),
        supported_key("token", SchemaType::Text),
        supported_key("weights", SchemaType::Object(&WEIGHTS_SCHEMA)),
        supported_key("priority", SchemaType::Integer),
        supported_key("failback", SchemaType::Bool),
        supported_key("locality", SchemaType::Object(&LOCALITY_SCHEMA)),
        supported_key("enable_tag_override", SchemaType::Bool),
        supported_key("kind", SchemaType::Text),
        supported_key("proxy", SchemaType::Any),
        supported_key("connect", SchemaType::Any),
        discarded_key("proxy_destination", reason::MESH),
        discarded_key("namespace", reason::TENANCY),
        discarded_key("partition", reason::TENANCY),
        discarded_key("peer_name", reason::GRPC),
        discarded_key("ai", reason::ENTERPRISE),
    ],
};

/// The schema of an entry in a service's `ports` list.
static PORT_SCHEMA: Schema = Schema {
    matching: KeyMatching::Loose,
    keys: &[
        supported_key("name", SchemaType::Text),
        supported_key("port", SchemaType::Integer),
        supported_key("default", SchemaType::Bool),
    ],
};

pub(crate) static LOCALITY_SCHEMA: Schema = Schema {
    matching: KeyMatching::Loose,
    keys: &[supported_key("region", SchemaType::Text), supported_key("zone", SchemaType::Text)],
};

static TAGGED_ADDRESS_SCHEMA: Schema = Schema {
    matching: KeyMatching::Loose,
    keys: &[supported_key("address", SchemaType::Text), supported_key("port", SchemaType::Integer)],
};

static WEIGHTS_SCHEMA: Schema = Schema {
    matching: KeyMatching::Loose,
    keys: &[
        supported_key("passing", SchemaType::Integer),
        supported_key("warning", SchemaType::Integer),
    ],
};
