//! Names and arguments → results: the functions that templates can call.

use crate::template::attribute::{attribute, joined};
use crate::template::choose::{choose, is_forwardable, is_private};
use crate::template::interfaces::{InterfaceAddress, Interfaces};
use crate::template::math::calculate;
use crate::template::order::sort;
use crate::template::run::{Item, TemplateBudget};

/// Each function with the way to use it. The names are go-sockaddr's, then Go's.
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

/// How to use a function.
///
/// # Errors
/// What is wrong with the name, and which one may be meant.
pub(super) fn find(name: &str) -> Result<&'static str, String> {
    if let Some((_, usage)) = FUNCTIONS.iter().find(|(known, _)| *known == name) {
        return Ok(usage);
    }
    let folded = name.to_lowercase();
    let distance = |known: &str| strsim::damerau_levenshtein(&known.to_lowercase(), &folded);
    let nearest = FUNCTIONS.iter().map(|(known, _)| *known).min_by_key(|known| distance(known));
    let meant = nearest.filter(|known| distance(known) <= 1 + name.len() / 4);
    Err(match meant {
        Some(known) => format!("`{name}` is no function of templates; did you mean `{known}`?"),
        None => format!("`{name}` is no function of templates; a text needs quotes, `\"{name}\"`"),
    })
}

/// Steps that a regular expression costs before it has seen anything.
const EXPRESSION_COST: usize = 10_000;

pub(super) fn call(
    name: &str,
    arguments: &[Item],
    interfaces: &Interfaces,
    budget: &mut TemplateBudget,
) -> Result<Item, String> {
    let sizes = arguments.iter().map(|item| match item {
        Item::Many(list) => list.len(),
        Item::Text(text) => text.len(),
        Item::Number(_) | Item::Flag(_) | Item::One(_) => 1,
    });
    let all = if name.starts_with("Get") { interfaces.addresses.len() } else { 0 };
    budget.spend(1 + all + sizes.sum::<usize>())?;
    budget.spend(match (name, arguments) {
        // An expression is compiled, and each of several values may choose an address once more.
        ("include" | "exclude", [_, Item::Text(value), Item::Many(list)]) => {
            EXPRESSION_COST + value.split('|').count().saturating_mul(list.len())
        }
        ("GetInterfaceIP" | "GetInterfaceIPs", _) => EXPRESSION_COST,
        ("join", [_, Item::Text(between), Item::Many(list)]) => {
            between.len().saturating_mul(list.len())
        }
        _ => 0,
    })?;
    if let Some(result) = source(name, arguments, interfaces, budget) {
        return result;
    }
    match (name, arguments) {
        ("include", [Item::Text(by), Item::Text(value), Item::Many(list)]) => {
            Ok(Item::Many(choose(by, value, list)?.included))
        }
        ("exclude", [Item::Text(by), Item::Text(value), Item::Many(list)]) => {
            Ok(Item::Many(choose(by, value, list)?.excluded))
        }
        ("sort", [Item::Text(by), Item::Many(list)]) => {
            Ok(Item::Many(sort(by, list, interfaces, budget)?))
        }
        ("unique", [Item::Text(by), Item::Many(list)]) => unique(by, list).map(Item::Many),
        ("limit", [Item::Number(count), Item::Many(list)]) if 0 <= *count => {
            let count = usize::try_from(*count).unwrap_or(usize::MAX);
            Ok(Item::Many(list.iter().take(count).cloned().collect()))
        }
        ("offset", [Item::Number(count), Item::Many(list)]) => offset(*count, list).map(Item::Many),
        ("math", [Item::Text(what), Item::Text(value), Item::Many(list)]) => {
            let results = list.iter().map(|address| calculate(what, value, address));
            Ok(Item::Many(results.collect::<Result<_, _>>()?))
        }
        ("attr", [Item::Text(name), Item::One(address)]) => {
            attribute(name, address).map(Item::Text)
        }
        ("attr", [Item::Text(name), Item::Many(list)]) => match list.first() {
            Some(address) => attribute(name, address).map(Item::Text),
            None => Ok(Item::Text(String::new())),
        },
        ("join", [Item::Text(name), Item::Text(between), Item::Many(list)]) => {
            joined(name, between, list).map(Item::Text)
        }
        (_, arguments) => general(name, arguments).unwrap_or_else(|| Err(misused(name, arguments))),
    }
}

/// The functions that begin with the machine's interfaces.
fn source(
    name: &str,
    arguments: &[Item],
    interfaces: &Interfaces,
    budget: &mut TemplateBudget,
) -> Option<Result<Item, String>> {
    let all = &interfaces.addresses;
    let mut sorted = |by: &str, list: Vec<InterfaceAddress>| sort(by, &list, interfaces, budget);
    // Those that could be a node's address, best first.
    let mut usable = |wants_private: bool| {
        let is_up = |address: &&InterfaceAddress| address.is_up() && is_forwardable(address);
        let mut list = sorted("default,type,size", all.iter().filter(is_up).cloned().collect())?;
        list.retain(|address| is_private(address) == wants_private);
        Ok(list)
    };
    let addresses = |list: Vec<InterfaceAddress>| joined("address", " ", &list).map(Item::Text);
    let first = |list: Vec<InterfaceAddress>| addresses(list.into_iter().take(1).collect());
    Some(match (name, arguments) {
        ("GetAllInterfaces", []) => Ok(Item::Many(all.clone())),
        ("GetDefaultInterfaces", []) => match &interfaces.default {
            Some(name) => {
                let list = all.iter().filter(|address| address.name == *name);
                Ok(Item::Many(list.cloned().collect()))
            }
            None => Err("this machine has no default route through a gateway".to_owned()),
        },
        ("GetPrivateInterfaces", []) => usable(true).map(Item::Many),
        ("GetPublicInterfaces", []) => usable(false).map(Item::Many),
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
        ("GetInterfaceIP", [Item::Text(name)]) => choose("name", name, all).and_then(|chosen| {
            let list = chosen.included.into_iter().filter(is_forwardable).collect();
            first(sorted("type,size", list)?)
        }),
        ("GetInterfaceIPs", [Item::Text(name)]) => choose("name", name, all)
            .and_then(|chosen| addresses(sorted("type,size", chosen.included)?)),
        _ => return None,
    })
}

/// Go's own functions, as far as they make sense here.
fn general(name: &str, arguments: &[Item]) -> Option<Result<Item, String>> {
    Some(match (name, arguments) {
        ("and", [.., last]) => {
            let empty = arguments.iter().find(|item| !item.is_something());
            Ok(empty.unwrap_or(last).clone())
        }
        ("or", [.., last]) => {
            let something = arguments.iter().find(|item| item.is_something());
            Ok(something.unwrap_or(last).clone())
        }
        ("not", [item]) => Ok(Item::Flag(!item.is_something())),
        ("eq", [first, others @ ..]) if !others.is_empty() => {
            Ok(Item::Flag(others.contains(first)))
        }
        ("ne", [first, second]) => Ok(Item::Flag(first != second)),
        ("len", [Item::Many(list)]) => Ok(count(list.len())),
        ("len", [Item::Text(text)]) => Ok(count(text.len())),
        ("index", [Item::Many(list), Item::Number(index)]) => {
            let address = usize::try_from(*index).ok().and_then(|index| list.get(index));
            let found = address.cloned().map(Item::One);
            found.ok_or_else(|| format!("`index {index}`: there are only {}", list.len()))
        }
        ("print", items) => printed(items, "").map(Item::Text),
        ("println", items) => printed(items, " ").map(|text| Item::Text(text + "\n")),
        ("printf", [Item::Text(format), items @ ..]) => formatted(format, items).map(Item::Text),
        _ => return None,
    })
}

fn count(length: usize) -> Item {
    Item::Number(i64::try_from(length).unwrap_or(i64::MAX))
}

fn printed(items: &[Item], between: &str) -> Result<String, String> {
    Ok(items.iter().map(Item::print).collect::<Result<Vec<_>, _>>()?.join(between))
}

/// `printf`, with the verbs that texts and whole numbers need.
fn formatted(format: &str, items: &[Item]) -> Result<String, String> {
    let mut text = String::new();
    let mut items = items.iter();
    let mut letters = format.chars();
    while let Some(letter) = letters.next() {
        if letter != '%' {
            text.push(letter);
            continue;
        }
        match letters.next() {
            Some('%') => text.push('%'),
            Some('s' | 'v' | 'd') => {
                let item = items.next().ok_or("`printf` has too few values")?;
                text.push_str(&item.print()?);
            }
            _ => return Err("`printf` knows only `%s`, `%v`, `%d` and `%%`".to_owned()),
        }
    }
    if items.next().is_some() { Err("`printf` has too many values".to_owned()) } else { Ok(text) }
}

/// Leaves out what is like the one before it.
fn unique(by: &str, list: &[InterfaceAddress]) -> Result<Vec<InterfaceAddress>, String> {
    let is_same = |one: &mut InterfaceAddress, other: &mut InterfaceAddress| match by {
        "name" => one.name == other.name,
        _ => one.net == other.net,
    };
    let by = by.to_lowercase();
    if by != "name" && by != "address" {
        return Err(format!("`unique {by:?}` is not known; known are \"address\" and \"name\""));
    }
    let mut list = list.to_vec();
    list.dedup_by(is_same);
    Ok(list)
}

/// The list without its beginning, or only its end for a negative number.
fn offset(count: i64, list: &[InterfaceAddress]) -> Result<Vec<InterfaceAddress>, String> {
    let distance = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    let start = if count < 0 { list.len().checked_sub(distance) } else { Some(distance) };
    let rest = start.and_then(|start| list.get(start..));
    rest.map(<[_]>::to_vec)
        .ok_or_else(|| format!("`offset {count}`: there are only {}", list.len()))
}

fn misused(name: &str, arguments: &[Item]) -> String {
    let given = match arguments {
        [] => "nothing".to_owned(),
        items => items.iter().map(Item::kind).collect::<Vec<_>>().join(", "),
    };
    let usage = find(name).unwrap_or_default();
    format!("`{name}` was given {given}; write `{usage}`")
}
