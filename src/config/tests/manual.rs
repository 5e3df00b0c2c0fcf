//! The manual has every key, with its type.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use expect_test::expect_file;
use fs_err as fs;

use crate::keys::CONFIG;
use crate::probe::CHECK;
use crate::schema::{Effect, Table, Type};
use crate::service::SERVICE;
use crate::settings::{Counts, ROWS};
use crate::tests::show;
use crate::{FlagSetting, Sources};

/// `cargo golden` writes them.
#[test]
fn tables_of_the_configuration_page_are_made_of_the_rows() {
    let page = page("configuration");
    let (mut section, mut paragraphs) = ("", Vec::new());
    for paragraph in page.split("\n\n") {
        section = paragraph.strip_prefix("## ").unwrap_or(section);
        let mut rows = ROWS.iter().filter(|row| row.section == section).peekable();
        if !paragraph.starts_with("| key | type |") || rows.peek().is_none() {
            paragraphs.push(paragraph.to_owned());
            continue;
        }
        let mut table = paragraph.lines().take(2).collect::<Vec<_>>().join("\n");
        let has_reload = table.contains("| reload |");
        for row in rows {
            let reload = match row.counts {
                Counts::Restart if !has_reload => "",
                Counts::Restart => " no |",
                Counts::Reload => " yes |",
                Counts::ReloadOfTls => " TLS only |",
            };
            let (key, holds, default) = (row.key, word(row.holds), row.default);
            write!(table, "\n| `{key}` | {holds} | {default} |{reload}{} |", row.meaning).unwrap();
        }
        paragraphs.push(table);
    }
    expect_file!["../../manual/configuration.md"].assert_eq(&paragraphs.join("\n\n"));
}

#[test]
fn the_page_of_the_configuration_has_every_key() {
    let page = page("configuration");
    let mut keys = keys(&CONFIG, "");
    keys.extend(self::keys(&SERVICE, "service."));
    compare(&page, &keys);
}

#[test]
fn the_page_of_checks_has_every_key() {
    compare(&page("checks"), &keys(&CHECK, ""));
}

#[test]
fn the_page_of_the_configuration_has_the_defaults() {
    let page = page("configuration");
    let rows: BTreeMap<&str, &str> = page.lines().filter_map(row).collect();
    let show = |flags| show(&Sources { flags, ..Sources::default() }, Path::new("/"));
    let mut tried = 0;
    for line in page.lines().filter(|line| row(line).is_some()) {
        let cells: Vec<&str> = line.split(" | ").collect();
        let (key, default) = (cells[0].trim_matches(['|', ' ', '`']), cells[2]);
        let literal = default.strip_prefix('`').and_then(|text| text.strip_suffix('`'));
        let number = Some(default).filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        // A default may be another key's value, and there is no flag for a key of a service or a map.
        let value = literal.or(number).filter(|value| !rows.contains_key(value));
        let Some(value) = value.filter(|_| !key.starts_with("service.") && rows[key] != "map")
        else {
            continue;
        };
        let setting = FlagSetting { flag: key.into(), key: key.into(), value: value.into() };
        assert_eq!(show(vec![setting]), show(Vec::new()), "`{key}` is {value} by default");
        tried += 1;
    }
    assert!(50 < tried, "only {tried} defaults were compared");
}

/// Compares a page with keys: those that work have a row with their type, or are named in another one; those without
/// effect are named below the tables.
fn compare(page: &str, keys: &BTreeMap<String, (Effect, &str)>) {
    let rows: BTreeMap<&str, &str> = page.lines().filter_map(row).collect();
    let mut faults = Vec::new();
    for (key, (effect, holds)) in keys {
        let named = format!("`{key}`");
        let in_row = page.lines().any(|line| line.starts_with('|') && line.contains(&named));
        let below = page.lines().any(|line| !line.starts_with('|') && line.contains(&named));
        match (effect, rows.get(key.as_str())) {
            (Effect::Works, Some(written)) if written != holds => {
                faults.push(format!("`{key}` is a {holds}, and the page says {written}"));
            }
            (Effect::Works, None) if !in_row => faults.push(format!("`{key}` has no row")),
            (Effect::Idle | Effect::Ignored, _) if !below => {
                faults.push(format!("`{key}` has no effect, and the page does not say so"));
            }
            _ => {}
        }
    }
    let unknown = rows.keys().filter(|key| !keys.contains_key(**key));
    faults.extend(unknown.map(|key| format!("there is no `{key}`")));
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

/// The key and the type of a row `| key | type |`.
fn row(line: &str) -> Option<(&str, &str)> {
    let (key, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
    let (holds, _) = rest.split_once(" | ")?;
    TYPES.contains(&holds).then_some((key, holds))
}

/// Every key of a table by its dotted name, with what it does and holds. Objects of which some keys work are left out:
/// their keys stand for them.
fn keys(table: &Table, before: &str) -> BTreeMap<String, (Effect, &'static str)> {
    let mut found = BTreeMap::new();
    for key in table.keys {
        let name = format!("{before}{}", key.name);
        match key.holds {
            Type::Object(inner) if key.effect == Effect::Works && key.name != "check" => {
                found.extend(keys(inner, &format!("{name}.")));
            }
            holds => {
                found.insert(name, (key.effect, word(holds)));
            }
        }
    }
    found
}

/// What the manual calls a type.
fn word(holds: Type) -> &'static str {
    match holds {
        Type::Bool => "boolean",
        Type::Integer | Type::Number => "number",
        Type::Text => "text",
        Type::Duration => "duration",
        Type::Texts => "list",
        Type::MapOfIntegers | Type::Map | Type::MapOfTexts | Type::MapOfObjects(_) => "map",
        Type::Object(_) => "object",
        Type::Objects(_) => "objects",
        Type::Any => "any",
    }
}

fn page(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../src/manual");
    fs::read_to_string(folder.join(format!("{name}.md"))).unwrap()
}

const TYPES: &[&str] =
    &["boolean", "number", "text", "duration", "list", "map", "object", "objects", "any"];
