//! Keys of all versions of Consul, and what becomes of them.

use std::fmt::Write as _;
use std::path::Path;

use expect_test::expect_file;
use fs_err as fs;

use crate::keys::CONFIG;
use crate::schema::{Effect, Table, Type};

#[test]
fn every_key_of_every_version_is_known() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/config/versions");
    let mut keys = 0;
    for version in ["0.7", "1.8", "1.22"] {
        let file = folder.join(format!("{version}.txt"));
        let text = fs::read_to_string(&file).unwrap();
        let mut shown = String::new();
        for line in text.lines() {
            match line.split_once(": ") {
                Some((key, _)) if !line.starts_with('#') => {
                    let effect = effect(&CONFIG, key);
                    let effect = effect.unwrap_or_else(|| panic!("{version}: `{key}` is unknown"));
                    writeln!(shown, "{key}: {effect}").unwrap();
                    keys += 1;
                }
                _ => writeln!(shown, "{line}").unwrap(),
            }
        }
        expect_file![file].assert_eq(&shown);
    }
    assert!(400 <= keys, "only {keys} keys");
    assert_eq!(effect(&CONFIG, "ports.dsn"), None);
}

/// What becomes of a dotted key; keys may hold dots themselves.
fn effect(table: &Table, path: &str) -> Option<&'static str> {
    let ends = path.match_indices('.').map(|(at, _)| at).chain([path.len()]);
    let (key, rest) = ends.into_iter().find_map(|end| {
        let (name, rest) = path.split_at(end);
        Some((table.find(name)?, rest.strip_prefix('.').unwrap_or_default()))
    })?;
    let own = match key.effect {
        Effect::Works => "works",
        Effect::Idle => "no effect, which is said at the start",
        Effect::Ignored => "no effect",
    };
    match key.holds {
        _ if rest.is_empty() => Some(own),
        Type::Object(inner) | Type::Objects(inner) | Type::MapOfObjects(inner) => {
            let inner = effect(inner, rest)?;
            Some(if key.effect == Effect::Works { inner } else { own })
        }
        Type::Any => Some(own),
        _ => None,
    }
}
