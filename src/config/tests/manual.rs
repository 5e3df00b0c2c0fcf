//! Tests that the manual documents every supported key with its type.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use expect_test::expect_file;
use fs_err as fs;

use crate::definition::probe::CHECK_SCHEMA;
use crate::definition::service::SERVICE_SCHEMA;
use crate::schema::keys::CONFIG_SCHEMA;
use crate::schema::{KeySupport, Schema, SchemaType};
use crate::settings::{AppliesOn, ROWS};
use crate::tests::render_load_result;
use crate::{ConfigSources, FlagSetting};

/// Run `cargo golden` to regenerate the manual's tables.
#[test]
fn manual_tables_match_setting_rows() {
    let page = read_manual_page("configuration");
    let mut section = "";
    let mut paragraphs = Vec::new();
    for paragraph in page.split("\n\n") {
        section = paragraph.strip_prefix("## ").unwrap_or(section);
        let mut rows = ROWS.iter().filter(|row| row.section == section).peekable();
        if !paragraph.starts_with("| key | type |") || rows.peek().is_none() {
            paragraphs.push(paragraph.to_owned());
            continue;
        }
        let mut schema = paragraph.lines().take(2).collect::<Vec<_>>().join("\n");
        let has_reload = schema.contains("| reload |");
        for row in rows {
            let reload = match row.applies_on {
                AppliesOn::Restart if !has_reload => "",
                AppliesOn::Restart => " no |",
                AppliesOn::Reload => " yes |",
                AppliesOn::TlsReload => " TLS only |",
            };
            let key = row.key;
            let value_type = manual_type_name(row.value_type);
            let default = row.default;
            write!(schema, "\n| `{key}` | {value_type} | {default} |{reload}{} |", row.description)
                .unwrap();
        }
        if paragraph.ends_with('\n') {
            schema.push('\n');
        }
        paragraphs.push(schema);
    }
    expect_file!["../../manual/configuration.md"].assert_eq(&paragraphs.join("\n\n"));
}

#[test]
fn manual_documents_every_supported_config_key() {
    let page = read_manual_page("configuration");
    let mut keys = collect_keys(&CONFIG_SCHEMA, "");
    keys.extend(collect_keys(&SERVICE_SCHEMA, "service."));
    keys.retain(|_, (support, _)| *support == KeySupport::Supported);
    assert_keys_documented(&page, &keys);
}

#[test]
fn manual_documents_every_check_key() {
    assert_keys_documented(&read_manual_page("checks"), &collect_keys(&CHECK_SCHEMA, ""));
}

#[test]
fn manual_defaults_match_actual_defaults() {
    let page = read_manual_page("configuration");
    let rows: BTreeMap<&str, &str> = page.lines().filter_map(parse_table_row).collect();
    let render = |flags| {
        render_load_result(&ConfigSources { flags, ..ConfigSources::default() }, Path::new("/"))
    };
    let mut tried = 0;
    for line in page.lines().filter(|line| parse_table_row(line).is_some()) {
        let cells: Vec<&str> = line.split(" | ").collect();
        let key = cells[0].trim_matches(['|', ' ', '`']);
        let default = cells[2];
        let literal = default.strip_prefix('`').and_then(|text| text.strip_suffix('`'));
        let number = Some(default).filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        // Test only literal defaults that a flag can set. Skip a default that is the name of
        // another key, the keys of service definitions, and keys whose value is a map.
        let value = literal.or(number).filter(|value| !rows.contains_key(value));
        let Some(value) = value else { continue };
        if key.starts_with("service.") || rows[key] == "map" {
            continue;
        }
        let setting = FlagSetting { flag: key.into(), key: key.into(), value: value.into() };
        assert_eq!(render(vec![setting]), render(Vec::new()), "`{key}` is {value} by default");
        tried += 1;
    }
    assert!(50 < tried, "only {tried} defaults were compared");
}

/// Asserts that the page documents every key. A supported key needs a row with its type or a
/// mention in another row; other keys must be mentioned outside the tables.
fn assert_keys_documented(page: &str, keys: &BTreeMap<String, (KeySupport, &str)>) {
    let rows: BTreeMap<&str, &str> = page.lines().filter_map(parse_table_row).collect();
    let mut errors = Vec::new();
    for (key, (support, value_type)) in keys {
        let quoted = format!("`{key}`");
        let in_row = page.lines().any(|line| line.starts_with('|') && line.contains(&quoted));
        let below = page.lines().any(|line| !line.starts_with('|') && line.contains(&quoted));
        match (support, rows.get(key.as_str())) {
            (KeySupport::Supported, Some(documented)) if documented != value_type => {
                errors
                    .push(format!("`{key}` is a {value_type}, but is documented as {documented}"));
            }
            (KeySupport::Supported, None) if !in_row => errors.push(format!("`{key}` has no row")),
            (KeySupport::NoEffect(_) | KeySupport::Discarded(_), _) if !below => {
                errors.push(format!("`{key}` has no effect, but the page does not mention it"));
            }
            _ => {}
        }
    }
    let unknown = rows.keys().filter(|key| !keys.contains_key(**key));
    errors.extend(unknown.map(|key| format!("`{key}` is documented but does not exist")));
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
}

/// Parses the key and type from a table row of the form `| key | type | …`.
fn parse_table_row(line: &str) -> Option<(&str, &str)> {
    let (key, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
    let (value_type, _) = rest.split_once(" | ")?;
    TYPE_NAMES.contains(&value_type).then_some((key, value_type))
}

/// Maps each dotted key of the schema to its support level and type. A supported object is replaced
/// by its nested keys.
fn collect_keys(schema: &Schema, prefix: &str) -> BTreeMap<String, (KeySupport, &'static str)> {
    let mut found = BTreeMap::new();
    for key in schema.keys {
        let name = format!("{prefix}{}", key.name);
        match key.value_type {
            SchemaType::Object(inner)
                if key.support == KeySupport::Supported && key.name != "check" =>
            {
                found.extend(collect_keys(inner, &format!("{name}.")));
            }
            value_type => {
                found.insert(name, (key.support, manual_type_name(value_type)));
            }
        }
    }
    found
}

fn manual_type_name(value_type: SchemaType) -> &'static str {
    match value_type {
        SchemaType::Bool => "boolean",
        SchemaType::Integer | SchemaType::Number => "number",
        SchemaType::Text => "text",
        SchemaType::Duration => "duration",
        SchemaType::Texts => "list",
        SchemaType::MapOfIntegers
        | SchemaType::Map
        | SchemaType::MapOfTexts
        | SchemaType::MapOfObjects(_) => "map",
        SchemaType::Object(_) => "object",
        SchemaType::Objects(_) => "objects",
        SchemaType::Any => "any",
    }
}

fn read_manual_page(name: &str) -> String {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../src/manual");
    fs::read_to_string(dir.join(format!("{name}.md"))).unwrap()
}

const TYPE_NAMES: &[&str] =
    &["boolean", "number", "text", "duration", "list", "map", "object", "objects", "any"];
