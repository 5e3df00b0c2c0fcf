//! Canonical Value → ServiceDefinition.

use std::borrow::Cow;
use std::collections::BTreeMap;

use lictor_base::model::address::{Address, AddressError};
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::limits::{ADDRESS_BYTES_MAX, CHECKS_MAX, SERVICE_TAGS_MAX};
use lictor_base::model::mesh::MeshConfig;
use lictor_base::model::meta;
use lictor_base::model::name::{ServiceId, ServiceName, Tag};
use lictor_base::model::node::Meta;
use lictor_base::model::number::{Weights, parse_port};
use lictor_base::model::service::{TaggedAddress, TagsError, parse_tags};

use crate::check::{self, CheckContext};
use crate::fault::ConfigError;
use crate::keys::{ignored, works};
use crate::mesh::to_json;
use crate::network;
use crate::probe::CHECK;
use crate::read::{self, Notes};
use crate::schema::{Author, Naming, Table, Type};
use crate::value::{Kind, Value};

/// Reads a service. What is wrong is noted; `None` where no definition can be made of it.
pub(crate) fn service(notes: &mut Notes, value: &Value) -> Option<ServiceDefinition> {
    let name = name(notes, value)?;
    let stated_id = read::text(value, "id");
    let id = match ServiceId::new(if stated_id.is_empty() { name.as_str() } else { stated_id }) {
        Ok(id) => id,
        Err(fault) => {
            let text = format!("the id of service `{name}` is unusable: {fault}");
            let consul = format!("Invalid service ID: {fault}");
            notes.problem(ConfigError::at(read::place(value, "id"), text), consul);
            return None;
        }
    };
    let address = address(notes, value);
    let meta = meta(notes, value, &name);
    let weights = weights(notes, value, &name);
    Some(ServiceDefinition {
        tags: tags(notes, value, &name),
        address,
        tagged_addresses: tagged_addresses(notes, value),
        meta,
        port: port(notes, default_port(value)),
        weights,
        enable_tag_override: read::flag(value, "enable_tag_override").unwrap_or(false),
        mesh: mesh(notes, value, &name),
        checks: checks(notes, value, &id, &name),
        token: read::text(value, "token").to_owned(),
        id,
        name,
    })
}

fn name(notes: &mut Notes, value: &Value) -> Option<ServiceName> {
    let text = read::text(value, "name");
    if text.is_empty() {
        let fault = ConfigError::at(read::place(value, "name"), "a service without a name");
        notes.problem(
            fault.with_hint("set `name`, which is what clients ask for"),
            "Missing service name",
        );
        return None;
    }
    match ServiceName::new(text) {
        Ok(name) => {
            if !name.is_dns_label() && notes.author == Author::Operator {
                notes.warn(read::place(value, "name"), dns_warning(&name));
            }
            Some(name)
        }
        Err(fault) => {
            let place = read::place(value, "name");
            notes.problem(
                ConfigError::at(place, fault.to_string()),
                format!("Invalid service name: {fault}"),
            );
            None
        }
    }
}

/// What keeps DNS from finding a service by its name as it is.
fn dns_warning(name: &ServiceName) -> String {
    match name.as_str().rsplit_once('.') {
        Some((tag, service)) => format!(
            "DNS finds service `{name}` only with `\\.` for each dot in its name: `{name}.service` asks for `{service}` with the tag `{tag}`"
        ),
        None => format!("service `{name}` cannot be found by DNS: its name has more than 63 bytes"),
    }
}

fn tags(notes: &mut Notes, value: &Value, name: &ServiceName) -> Vec<Tag> {
    let stated = read::items(value, "tags");
    // A single `tag` was written before Consul 1.0.
    let single = value.entry("tag").filter(|_| stated.is_empty()).map(std::slice::from_ref);
    let items = single.unwrap_or(stated);
    let texts: Vec<&str> =
        items.iter().map(|item| read::own_str(item).unwrap_or_default()).collect();
    match parse_tags(&texts) {
        Ok(tags) => return tags,
        Err(TagsError::TooMany(count)) => {
            let text = format!("service `{name}` has {count} tags, {SERVICE_TAGS_MAX} are allowed");
            let consul = format!("Invalid service tags: more than {SERVICE_TAGS_MAX}");
            notes.problem(ConfigError::at(read::place(value, "tags"), text), consul);
        }
        Err(fault @ TagsError::TooLong(_)) => {
            let text = format!("service `{name}`: {fault}");
            let consul = format!("Invalid service tags: {fault}");
            notes.problem(ConfigError::at(read::place(value, "tags"), text), consul);
        }
        Err(TagsError::Invalid(faults)) => {
            for (index, fault) in faults {
                let place = items.get(index).map_or(&value.place, |item| &item.place);
                let text = format!("a tag of service `{name}` is unusable: {fault}");
                notes
                    .problem(ConfigError::at(place, text), format!("Invalid service tag: {fault}"));
            }
        }
    }
    Vec::new()
}

fn address(notes: &mut Notes, value: &Value) -> Option<Address> {
    let text = stated_address(notes, value);
    match (Address::parse_optional(&text), notes.author) {
        (Ok(address), _) => address,
        // As Consul does; DNS leaves it out.
        (Err(AddressError::InvalidHost(_)), Author::Client) if text.len() <= ADDRESS_BYTES_MAX => {
            Address::parse_lenient(&text).ok()
        }
        (Err(fault), _) => {
            let hint = match fault {
                AddressError::Unspecified => {
                    "state the address that clients shall use, or leave it out"
                }
                AddressError::Empty | AddressError::InvalidHost(_) | AddressError::TooLong(_) => {
                    "write `10.0.0.5` or `db.example.com`"
                }
            };
            let place = read::place(value, "address");
            notes.problem(
                ConfigError::at(place, fault.to_string()).with_hint(hint),
                "Invalid service address",
            );
            None
        }
    }
}

/// The address of a service or a tag. Files can have templates there, though Consul takes them for host names.
fn stated_address<'a>(notes: &mut Notes, value: &'a Value) -> Cow<'a, str> {
    let text = read::text(value, "address");
    match notes.author {
        Author::Operator => {
            let filled = network::filled(notes, read::place(value, "address"), "address", text);
            filled.unwrap_or_default()
        }
        Author::Client => Cow::Borrowed(text),
    }
}

fn tagged_addresses(notes: &mut Notes, value: &Value) -> BTreeMap<String, TaggedAddress> {
    let Some(Kind::Object(entries)) = value.entry("tagged_addresses").map(|map| &map.kind) else {
        return BTreeMap::new();
    };
    let mut addresses = BTreeMap::new();
    for entry in entries {
        let text = stated_address(notes, &entry.value);
        if let Err(fault) = Address::new(&text)
            && notes.author == Author::Operator
        {
            let place = read::place(&entry.value, "address");
            notes.warn(place, format!("tagged address `{}`: {fault}", entry.key));
        }
        let address = TaggedAddress { address: text.into_owned(), port: port(notes, &entry.value) };
        addresses.insert(entry.key.clone(), address);
    }
    addresses
}

/// The object that states the port: the service, or the default one of its `ports`, else the first.
fn default_port(value: &Value) -> &Value {
    let ports = read::items(value, "ports");
    let default = ports.iter().find(|port| read::flag(port, "default") == Some(true));
    default.or(ports.first()).filter(|_| value.entry("port").is_none()).unwrap_or(value)
}

fn port(notes: &mut Notes, value: &Value) -> u16 {
    let stated = read::integer(value, "port").unwrap_or(0);
    if stated < 0 && notes.author == Author::Operator {
        // As Consul's own ports are switched off.
        notes.warn(read::place(value, "port"), format!("a port of {stated} counts as none"));
        return 0;
    }
    parse_port(stated).unwrap_or_else(|fault| {
        if notes.author == Author::Client {
            // Some state -1 where there is none.
            return 0;
        }
        let at = ConfigError::at(read::place(value, "port"), fault.to_string());
        let consul = format!("Invalid service port: {}", fault.0);
        notes.problem(at.with_hint("ports go from 0 to 65535"), consul);
        0
    })
}

fn meta(notes: &mut Notes, value: &Value, name: &ServiceName) -> Meta {
    meta::parse(read::map(value, "meta")).unwrap_or_else(|fault| {
        let text = format!("invalid meta of service `{name}`: {fault}");
        let consul = format!("Invalid Service Meta: {fault}");
        notes.problem(ConfigError::at(read::place(value, "meta"), text), consul);
        Meta::new()
    })
}

fn mesh(notes: &mut Notes, value: &Value, name: &ServiceName) -> Option<Box<MeshConfig>> {
    let part = |key| value.entry(key).map(to_json);
    crate::mesh::mesh(read::text(value, "kind"), part("proxy"), part("connect")).unwrap_or_else(
        |fault| {
            let text = format!("service `{name}`: {fault}");
            notes.problem(ConfigError::at(&value.place, text), format!("Invalid Proxy: {fault}"));
            None
        },
    )
}

fn weights(notes: &mut Notes, value: &Value, name: &ServiceName) -> Weights {
    let Some(stated) = value.entry("weights") else { return Weights::default() };
    // Go's zero values in an API body; Consul's defaults in a file.
    let unstated = match notes.author {
        Author::Client => 0,
        Author::Operator => 1,
    };
    let half = |key| read::integer(stated, key).unwrap_or(unstated);
    Weights::new(half("passing"), half("warning")).unwrap_or_else(|fault| {
        let text = format!("Invalid weight definition for service {name}: {fault}");
        notes.problem(ConfigError::at(&stated.place, text), format!("Invalid Weights: {fault}"));
        Weights::default()
    })
}

fn checks(
    notes: &mut Notes,
    value: &Value,
    id: &ServiceId,
    name: &ServiceName,
) -> Vec<CheckDefinition> {
    let single = value.entry("check").filter(|check| !check::is_empty(check));
    let several = read::items(value, "checks").iter().filter(|check| !check::is_empty(check));
    // Scripts report to checks by their numbers: Consul counts `check` last in a file, and first in its API.
    let stated: Vec<&Value> = match notes.author {
        Author::Operator => several.chain(single).collect(),
        Author::Client => single.into_iter().chain(several).collect(),
    };
    if CHECKS_MAX < stated.len() {
        let text =
            format!("service `{name}` has {} checks, {CHECKS_MAX} are allowed", stated.len());
        notes
            .problem(ConfigError::at(&value.place, text.clone()), format!("Invalid check: {text}"));
        return Vec::new();
    }
    let mut definitions: Vec<CheckDefinition> = Vec::with_capacity(stated.len());
    for (index, check) in stated.iter().enumerate() {
        let generated_id = match stated.len() {
            1 => format!("service:{id}"),
            _ => format!("service:{id}:{}", index + 1),
        };
        let subject = CheckContext::Service { id, name, generated_id };
        let Some(definition) = check::check(notes, check, &subject) else { continue };
        let before = definitions.iter_mut().find(|known| known.id == definition.id);
        match (before, notes.author) {
            (None, _) => definitions.push(definition),
            // Consul's API registers one after the other.
            (Some(before), Author::Client) => *before = definition,
            (Some(_), Author::Operator) => {
                let text = format!("service `{name}` has two checks of the id `{}`", definition.id);
                let consul = format!("Invalid check: {text}");
                notes.problem(ConfigError::at(&check.place, text), consul);
            }
        }
    }
    definitions
}

/// The keys of a service, in files and in HTTP bodies.
pub(crate) static SERVICE: Table = Table {
    naming: Naming::Loose,
    keys: &[
        works("id", Type::Text),
        works("name", Type::Text),
        works("tags", Type::Texts),
        works("tag", Type::Text),
        works("address", Type::Text),
        works("tagged_addresses", Type::MapOfObjects(&TAGGED_ADDRESS)),
        works("meta", Type::Map),
        works("port", Type::Integer),
        works("ports", Type::Objects(&PORT)),
        works("check", Type::Object(&CHECK)),
        works("checks", Type::Objects(&CHECK)),
        works("token", Type::Text),
        works("weights", Type::Object(&WEIGHTS)),
        works("enable_tag_override", Type::Bool),
        works("kind", Type::Text),
        works("proxy", Type::Any),
        works("connect", Type::Any),
        ignored("proxy_destination"),
        ignored("socket_path"),
        ignored("namespace"),
        ignored("partition"),
        ignored("locality"),
        ignored("peer_name"),
    ],
};

/// One of several ports of a service.
static PORT: Table = Table {
    naming: Naming::Loose,
    keys: &[works("name", Type::Text), works("port", Type::Integer), works("default", Type::Bool)],
};

/// An address of a service for one network.
static TAGGED_ADDRESS: Table = Table {
    naming: Naming::Loose,
    keys: &[works("address", Type::Text), works("port", Type::Integer)],
};

/// Weights of a service by its health.
static WEIGHTS: Table = Table {
    naming: Naming::Loose,
    keys: &[works("passing", Type::Integer), works("warning", Type::Integer)],
};
