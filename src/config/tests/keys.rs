//! Tests that the keys of every Consul version are recognized, and records how each is treated.

use std::fmt::Write as _;
use std::path::Path;

use expect_test::expect_file;
use fs_err as fs;

use crate::schema::keys::CONFIG_SCHEMA;
use crate::schema::{KeySupport, Schema, SchemaType};

#[test]
fn keys_of_all_consul_versions_are_known() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/config/versions");
    let mut keys = 0;
    for version in ["0.7", "1.8", "1.22", "2.1"] {
        let file = dir.join(format!("{version}.txt"));
        let text = fs::read_to_string(&file).unwrap();
        let mut output = String::new();
        for line in text.lines() {
            match line.split_once(": ") {
                Some((key, _)) if !line.starts_with('#') => {
                    let support = describe_support(&CONFIG_SCHEMA, key);
                    let support =
                        support.unwrap_or_else(|| panic!("{version}: `{key}` is unknown"));
                    writeln!(output, "{key}: {support}").unwrap();
                    keys += 1;
                }
                _ => writeln!(output, "{line}").unwrap(),
            }
        }
        expect_file![file].assert_eq(&output);
    }
    assert!(400 <= keys, "only {keys} keys");
    assert_eq!(describe_support(&CONFIG_SCHEMA, "ports.dsn"), None);
}

/// Describes how lictor treats a dotted key, or returns `None` if it is unknown. Key names may
/// themselves contain dots.
fn describe_support(schema: &Schema, path: &str) -> Option<&'static str> {
    let ends = path.match_indices('.').map(|(at, _)| at).chain([path.len()]);
    let (key, rest) = ends.into_iter().find_map(|end| {
        let (name, rest) = path.split_at(end);
        Some((schema.find_key(name)?, rest.strip_prefix('.').unwrap_or_default()))
    })?;
    let description = match key.support {
        KeySupport::Supported => "works",
        support if support.warning_reason().is_some() => "no effect, with a warning at startup",
        KeySupport::NoEffect(_) | KeySupport::Discarded(_) => "no effect",
    };
    match key.value_type {
        _ if rest.is_empty() => Some(description),
        SchemaType::Object(inner)
        | SchemaType::Objects(inner)
        | SchemaType::MapOfObjects(inner) => {
            let inner = describe_support(inner, rest)?;
            Some(if key.support == KeySupport::Supported { inner } else { description })
        }
        SchemaType::Any => Some(description),
        _ => None,
    }
}
