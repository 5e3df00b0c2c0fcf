//! Implements the functions that templates can call.

use crate::network::template::attribute::{format_attribute, join_address_attributes};
use crate::network::template::eval::{TemplateBudget, TemplateValue};
use crate::network::template::filter::{filter_addresses, is_forwardable, is_private};
use crate::network::template::interfaces::{InterfaceAddress, NetworkInterfaces};
use crate::network::template::math::eval_address_arithmetic;
use crate::network::template::sort::sort_addresses;

/// Each function's name and a usage example: go-sockaddr's functions first, then Go's built-ins.
const FUNCTIONS: &[(&str, &str)] = &[
    ("GetAllInterfaces", "GetAllInterfaces"),
    ("GetDefaultInterfaces", "GetDefaultInterfaces"),
    ("GetPrivateInterfaces", "GetPrivateInterfaces"),
    ("GetPublicInterfaces", "GetPublicInterfaces"),
    ("GetInterfaceIP", "GetInterfaceIP \"eth0\""),
    ("GetInterfaceIPs", "GetInterfaceIPs \"eth0\""),
    ("GetPrivateIP", "GetPrivateIP"),
    ("GetPrivateIPs", "GetPrivateIPs"),
    ("GetPublicIP", "GetPublicIP"),
    ("GetPublicIPs", "GetPublicIPs"),
    ("include", "GetAllInterfaces | include \"name\" \"eth0\""),
    ("exclude", "GetAllInterfaces | exclude \"name\" \"docker0\""),
    ("sort", "GetAllInterfaces | sort \"default,-size\""),
    ("unique", "GetAllInterfaces | unique \"name\""),
    ("limit", "GetAllInterfaces | limit 1"),
    ("offset", "GetAllInterfaces | offset 1"),
    ("math", "GetAllInterfaces | math \"network\" \"+1\""),
    ("attr", "GetAllInterfaces | attr \"address\""),
    ("join", "GetAllInterfaces | join \"address\" \" \""),
    ("and", "and . ."),
    ("or", "or GetPublicIP GetPrivateIP"),
    ("not", "not GetPublicIP"),
    ("eq", "eq GetPublicIP \"\""),
    ("ne", "ne GetPublicIP \"\""),
    ("len", "len GetAllInterfaces"),
    ("index", "index GetAllInterfaces 0"),
    ("print", "print GetPrivateIP"),
    ("println", "println GetPrivateIP"),
    ("printf", "printf \"%s\" GetPrivateIP"),
];

/// Returns the usage example of a function.
///
/// # Errors
/// Returns a message, with a suggestion if possible, if the function is unknown.
pub(super) fn lookup_function_usage(name: &str) -> Result<&'static str, String> {
    if let Some((_, usage)) = FUNCTIONS.iter().find(|(candidate, _)| *candidate == name) {
        return Ok(usage);
    }
    let folded = name.to_lowercase();
    let distance =
        |candidate: &str| strsim::damerau_levenshtein(&candidate.to_lowercase(), &folded);
    let nearest = FUNCTIONS
        .iter()
        .map(|(candidate, _)| *candidate)
        .min_by_key(|candidate| distance(candidate));
    let suggestion = nearest.filter(|candidate| distance(candidate) <= 1 + name.len() / 4);
    Err(match suggestion {
        Some(candidate) => {
            format!("`{name}` is not a template function; did you mean `{candidate}`?")
        }
        None => format!(
            "`{name}` is not a template function; a string needs quotes, as in `\"{name}\"`"
        ),
    })
}

/// The number of evaluation steps that compiling one regular expression counts as, against a
/// template's step limit (`TemplateBudget`).
const REGEX_COST: usize = 10_000;

pub(super) fn call_function(
    name: &str,
    arguments: &[TemplateValue],
    interfaces: &NetworkInterfaces,
    budget: &mut TemplateBudget,
) -> Result<TemplateValue, String> {
    let sizes = arguments.iter().map(|item| match item {
        TemplateValue::Addresses(list) => list.len(),
        TemplateValue::Text(text) => text.len(),
        TemplateValue::Number(_) | TemplateValue::Bool(_) | TemplateValue::Address(_) => 1,
    });
    let all = if name.starts_with("Get") { interfaces.addresses.len() } else { 0 };
    budget.deduct_steps(1 + all + sizes.sum::<usize>())?;
    budget.deduct_steps(match (name, arguments) {
        // `include` and `exclude` count extra against the template's step limit: they may compile a
        // regex, and they scan the addresses once per `|`-separated value.
        (
            "include" | "exclude",
            [_, TemplateValue::Text(value), TemplateValue::Addresses(list)],
        ) => REGEX_COST + value.split('|').count().saturating_mul(list.len()),
        ("GetInterfaceIP" | "GetInterfaceIPs", _) => REGEX_COST,
        ("join", [_, TemplateValue::Text(separator), TemplateValue::Addresses(list)]) => {
            separator.len().saturating_mul(list.len())
        }
        _ => 0,
    })?;
    if let Some(result) = call_interface_function(name, arguments, interfaces, budget) {
        return result;
    }
    match (name, arguments) {
        (
            "include",
            [TemplateValue::Text(by), TemplateValue::Text(value), TemplateValue::Addresses(list)],
        ) => Ok(TemplateValue::Addresses(filter_addresses(by, value, list)?.included)),
        (
            "exclude",
            [TemplateValue::Text(by), TemplateValue::Text(value), TemplateValue::Addresses(list)],
        ) => Ok(TemplateValue::Addresses(filter_addresses(by, value, list)?.excluded)),
        ("sort", [TemplateValue::Text(by), TemplateValue::Addresses(list)]) => {
            Ok(TemplateValue::Addresses(sort_addresses(by, list, interfaces, budget)?))
        }
        ("unique", [TemplateValue::Text(by), TemplateValue::Addresses(list)]) => {
            dedup_addresses(by, list).map(TemplateValue::Addresses)
        }
        ("limit", [TemplateValue::Number(count), TemplateValue::Addresses(list)])
            if 0 <= *count =>
        {
            let count = usize::try_from(*count).unwrap_or(usize::MAX);
            Ok(TemplateValue::Addresses(list.iter().take(count).cloned().collect()))
        }
        ("offset", [TemplateValue::Number(count), TemplateValue::Addresses(list)]) => {
            skip_addresses(*count, list).map(TemplateValue::Addresses)
        }
        (
            "math",
            [
                TemplateValue::Text(operation),
                TemplateValue::Text(value),
                TemplateValue::Addresses(list),
            ],
        ) => {
            let results =
                list.iter().map(|address| eval_address_arithmetic(operation, value, address));
            Ok(TemplateValue::Addresses(results.collect::<Result<_, _>>()?))
        }
        ("attr", [TemplateValue::Text(name), TemplateValue::Address(address)]) => {
            format_attribute(name, address).map(TemplateValue::Text)
        }
        ("attr", [TemplateValue::Text(name), TemplateValue::Addresses(list)]) => match list.first()
        {
            Some(address) => format_attribute(name, address).map(TemplateValue::Text),
            None => Ok(TemplateValue::Text(String::new())),
        },
        (
            "join",
            [
                TemplateValue::Text(name),
                TemplateValue::Text(separator),
                TemplateValue::Addresses(list),
            ],
        ) => join_address_attributes(name, separator, list).map(TemplateValue::Text),
        (_, arguments) => {
            call_go_builtin(name, arguments).unwrap_or_else(|| Err(usage_error(name, arguments)))
        }
    }
}

/// Calls one of the `Get*` functions, which query the host's interfaces. Returns `None` if the name
/// or arguments do not match.
fn call_interface_function(
    name: &str,
    arguments: &[TemplateValue],
    interfaces: &NetworkInterfaces,
    budget: &mut TemplateBudget,
) -> Option<Result<TemplateValue, String>> {
    let all = &interfaces.addresses;
    let mut sorted =
        |by: &str, list: Vec<InterfaceAddress>| sort_addresses(by, &list, interfaces, budget);
    // Returns the private or public addresses that could serve as a node address, best first.
    let mut usable = |wants_private: bool| {
        let is_up = |address: &&InterfaceAddress| address.is_up() && is_forwardable(address);
        let mut list = sorted("default,type,size", all.iter().filter(is_up).cloned().collect())?;
        list.retain(|address| is_private(address) == wants_private);
        Ok(list)
    };
    let addresses = |list: Vec<InterfaceAddress>| {
        join_address_attributes("address", " ", &list).map(TemplateValue::Text)
    };
    let first = |list: Vec<InterfaceAddress>| addresses(list.into_iter().take(1).collect());
    Some(match (name, arguments) {
        ("GetAllInterfaces", []) => Ok(TemplateValue::Addresses(all.clone())),
        ("GetDefaultInterfaces", []) => match &interfaces.default_interface {
            Some(name) => {
                let list = all.iter().filter(|address| address.name == *name);
                Ok(TemplateValue::Addresses(list.cloned().collect()))
            }
            None => Err("this host has no default route through a gateway".to_owned()),
        },
        ("GetPrivateInterfaces", []) => usable(true).map(TemplateValue::Addresses),
        ("GetPublicInterfaces", []) => usable(false).map(TemplateValue::Addresses),
        ("GetPrivateIP", []) => usable(true).and_then(first),
        ("GetPublicIP", []) => usable(false).and_then(first),
        ("GetPrivateIPs", []) => sorted("type,size", all.clone()).and_then(|mut list| {
            list.retain(|address| is_private(address) && is_forwardable(address));
            addresses(list)
        }),
        ("GetPublicIPs", []) => sorted("type,size", all.clone()).and_then(|mut list| {
            list.retain(|address| !is_private(address));
            addresses(list)
        }),
        ("GetInterfaceIP", [TemplateValue::Text(name)]) => filter_addresses("name", name, all)
            .and_then(|filtered| {
                let list = filtered.included.into_iter().filter(is_forwardable).collect();
                first(sorted("type,size", list)?)
            }),
        ("GetInterfaceIPs", [TemplateValue::Text(name)]) => filter_addresses("name", name, all)
            .and_then(|filtered| addresses(sorted("type,size", filtered.included)?)),
        _ => return None,
    })
}

/// Calls one of the supported Go template built-ins. Returns `None` if the name or arguments do not
/// match.
fn call_go_builtin(
    name: &str,
    arguments: &[TemplateValue],
) -> Option<Result<TemplateValue, String>> {
    Some(match (name, arguments) {
        ("and", [.., last]) => {
            let falsy = arguments.iter().find(|item| !item.is_truthy());
            Ok(falsy.unwrap_or(last).clone())
        }
        ("or", [.., last]) => {
            let truthy = arguments.iter().find(|item| item.is_truthy());
            Ok(truthy.unwrap_or(last).clone())
        }
        ("not", [item]) => Ok(TemplateValue::Bool(!item.is_truthy())),
        ("eq", [first, others @ ..]) if !others.is_empty() => {
            Ok(TemplateValue::Bool(others.contains(first)))
        }
        ("ne", [first, second]) => Ok(TemplateValue::Bool(first != second)),
        ("len", [TemplateValue::Addresses(list)]) => Ok(length_to_value(list.len())),
        ("len", [TemplateValue::Text(text)]) => Ok(length_to_value(text.len())),
        ("index", [TemplateValue::Addresses(list), TemplateValue::Number(index)]) => {
            let address = usize::try_from(*index).ok().and_then(|index| list.get(index));
            let found = address.cloned().map(TemplateValue::Address);
            found.ok_or_else(|| format!("`index {index}`: there are only {}", list.len()))
        }
        ("print", items) => join_values_as_text(items, "").map(TemplateValue::Text),
        ("println", items) => {
            join_values_as_text(items, " ").map(|text| TemplateValue::Text(text + "\n"))
        }
        ("printf", [TemplateValue::Text(format), items @ ..]) => {
            printf(format, items).map(TemplateValue::Text)
        }
        _ => return None,
    })
}

fn length_to_value(length: usize) -> TemplateValue {
    TemplateValue::Number(i64::try_from(length).unwrap_or(i64::MAX))
}

fn join_values_as_text(items: &[TemplateValue], separator: &str) -> Result<String, String> {
    Ok(items.iter().map(TemplateValue::to_text).collect::<Result<Vec<_>, _>>()?.join(separator))
}

/// Implements `printf` for the verbs `%s`, `%v` and `%d`.
fn printf(format: &str, items: &[TemplateValue]) -> Result<String, String> {
    let mut text = String::new();
    let mut items = items.iter();
    let mut chars = format.chars();
    while let Some(ch) = chars.next() {
        if ch != '%' {
            text.push(ch);
            continue;
        }
        match chars.next() {
            Some('%') => text.push('%'),
            Some('s' | 'v' | 'd') => {
                let item = items.next().ok_or("`printf` has too few values")?;
                text.push_str(&item.to_text()?);
            }
            _ => return Err("`printf` supports only `%s`, `%v`, `%d` and `%%`".to_owned()),
        }
    }
    if items.next().is_some() { Err("`printf` has too many values".to_owned()) } else { Ok(text) }
}

/// Removes consecutive addresses with the same name or address, depending on `by`.
fn dedup_addresses(by: &str, list: &[InterfaceAddress]) -> Result<Vec<InterfaceAddress>, String> {
    let by = by.to_lowercase();
    let is_same = |one: &mut InterfaceAddress, other: &mut InterfaceAddress| match by.as_str() {
        "name" => one.name == other.name,
        _ => one.net == other.net,
    };
    if by != "name" && by != "address" {
        return Err(format!("`unique {by:?}` is not supported; use \"address\" or \"name\""));
    }
    let mut list = list.to_vec();
    list.dedup_by(is_same);
    Ok(list)
}

/// Skips the first `count` addresses. A negative `count` keeps only that many from the end.
fn skip_addresses(count: i64, list: &[InterfaceAddress]) -> Result<Vec<InterfaceAddress>, String> {
    let distance = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    let start = if count < 0 { list.len().checked_sub(distance) } else { Some(distance) };
    let rest = start.and_then(|start| list.get(start..));
    rest.map(<[_]>::to_vec)
        .ok_or_else(|| format!("`offset {count}`: there are only {}", list.len()))
}

fn usage_error(name: &str, arguments: &[TemplateValue]) -> String {
    let given = match arguments {
        [] => "nothing".to_owned(),
        items => items.iter().map(TemplateValue::describe).collect::<Vec<_>>().join(", "),
    };
    let usage = lookup_function_usage(name).unwrap_or_default();
    format!("`{name}` was given {given}; write `{usage}`")
}
