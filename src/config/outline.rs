//! What files state → an outline without secrets, and two outlines → what differs, in the operator's own keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use lictor_base::model::secret_name::is_secret_name;
use lictor_dns::zone::{StaticZone, format_name};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::keys::CONFIG;
use crate::schema::{Effect, Table, Type};
use crate::settings::{Counts, ROWS};
use crate::value::{Kind, Value};
use crate::{read, watch};

/// The settings, services, checks, watches and zones of an agent's files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Outline {
    /// By `service web-1` or `setting ports.dns`: each value, with its dotted path within.
    items: BTreeMap<String, Vec<(String, String)>>,
    /// Settings that the agent's command line states, so that no file changes them.
    fixed: BTreeSet<String>,
}

/// An item that would come, change or go.
#[derive(Clone, Debug)]
pub struct OutlineChange {
    sign: char,
    item: String,
    details: Vec<String>,
    pub needs_restart: bool,
}

impl Outline {
    /// Outlines the merged files of an agent with this command line.
    pub(crate) fn new(files: &Value, flags: &Value) -> Self {
        let mut outline = Self::default();
        each_item(files, &CONFIG, "", &mut |item, value| {
            let is_secret = item.strip_prefix(SETTING).is_some_and(is_secret_key);
            // Watches have no ids: those about the same thing are one item.
            let values = outline.items.entry(item).or_default();
            let path =
                if values.is_empty() { String::new() } else { format!("[{}]", values.len()) };
            flatten(value, &path, is_secret, values);
        });
        each_item(flags, &CONFIG, "", &mut |item, value| {
            // Lists and maps add up.
            if !matches!(value.kind, Kind::List(_) | Kind::Object(_)) {
                outline.fixed.insert(item);
            }
        });
        outline
    }

    /// Adds zones, in time that grows with their records.
    pub fn add_zones<'z>(&mut self, zones: impl Iterator<Item = &'z StaticZone>) {
        for zone in zones {
            let (mut count, mut sum) = (0_usize, 0_u32);
            for (owner, set) in zone.rrsets() {
                for data in set.data() {
                    count += 1;
                    sum = sum.wrapping_add(digest(&format!(
                        "{owner} {} {} {data}",
                        set.ttl().0,
                        set.record_type()
                    )));
                }
            }
            let values = vec![
                ("records".to_owned(), count.to_string()),
                ("content".to_owned(), format!("{HIDDEN}{sum:x}")),
            ];
            self.items.insert(format!("{ZONE}{}", format_name(zone.apex())), values);
        }
    }

    /// Leaves out what the other side says nothing about: its files, or its zones.
    pub fn narrow(&mut self, has_files: bool, has_zones: bool) {
        // Files that name no folder of zones take all zones away, unless a flag of the agent names it.
        let has_zones = has_zones || !self.fixed.contains("setting zones_dir");
        self.items.retain(|item, _| if item.starts_with(ZONE) { has_zones } else { has_files });
    }

    /// Takes over what a reload applies. What needs a restart stays, and so goes on to differ.
    pub fn reload(&mut self, next: Self) {
        self.items.retain(|item, _| needs_restart(item));
        self.items.extend(next.items.into_iter().filter(|(item, _)| !needs_restart(item)));
    }

    /// What would change if an agent that runs with this outline got `next`.
    #[must_use]
    pub fn changes(&self, next: &Self) -> Vec<OutlineChange> {
        let all: BTreeSet<&String> = self.items.keys().chain(next.items.keys()).collect();
        let change = |item: &String| {
            let (before, after) = (self.items.get(item), next.items.get(item));
            let (sign, details) = match (before, after) {
                (None, _) if !item.starts_with(SETTING) => ('+', Vec::new()),
                (_, None) if !item.starts_with(SETTING) => ('-', Vec::new()),
                _ => ('~', Some(details([before, after])).filter(|it| !it.is_empty())?),
            };
            Some(OutlineChange {
                sign,
                item: item.clone(),
                details,
                needs_restart: needs_restart(item),
            })
        };
        all.into_iter().filter(|item| !self.fixed.contains(*item)).filter_map(change).collect()
    }
}

impl fmt::Display for OutlineChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.details.is_empty() { "" } else { ": " };
        let restart = if self.needs_restart { " (needs a restart)" } else { "" };
        write!(out, "{} {}{colon}{}{restart}", self.sign, self.item, self.details.join(", "))
    }
}

fn details(sides: [Option<&Vec<(String, String)>>; 2]) -> Vec<String> {
    let [before, after]: [BTreeMap<&str, &str>; 2] = sides
        .map(|side| side.into_iter().flatten().map(|(path, value)| (&**path, &**value)).collect());
    let paths: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let detail = |path: &&str| {
        let [before, after] = [&before, &after].map(|side| *side.get(path).unwrap_or(&"unset"));
        let is_hidden = before.starts_with(HIDDEN) || after.starts_with(HIDDEN);
        let text = if is_hidden {
            format!("{path} differs")
        } else {
            format!("{path} {before} → {after}")
        };
        (before != after).then(|| text.trim_start_matches(['.', ' ']).to_owned())
    };
    paths.into_iter().filter_map(detail).collect()
}

/// Shows each definition, and each key that has an effect.
fn each_item(object: &Value, table: &Table, prefix: &str, see: &mut impl FnMut(String, &Value)) {
    for field in object.fields() {
        let Some(key) = table.find(&field.key).filter(|key| key.effect == Effect::Works) else {
            continue;
        };
        match key.holds {
            Type::Object(inner) => {
                each_item(&field.value, inner, &format!("{prefix}{}.", key.name), see);
            }
            Type::Objects(_) => {
                for definition in read::items(object, key.name) {
                    see(name_of(key.name, definition), definition);
                }
            }
            _ => see(format!("{SETTING}{prefix}{}", key.name), &field.value),
        }
    }
}

fn name_of(list: &str, definition: &Value) -> String {
    if list == "watches" {
        return format!("watch {}", watch::name(definition));
    }
    let mut ids = ["id", "check_id", "name"].into_iter().map(|key| read::text(definition, key));
    format!("{} {}", list.trim_end_matches('s'), ids.find(|id| !id.is_empty()).unwrap_or_default())
}

fn flatten(value: &Value, path: &str, is_secret: bool, values: &mut Vec<(String, String)>) {
    let text = match &value.kind {
        Kind::Null => return,
        Kind::Bool(is_on) => is_on.to_string(),
        Kind::Number(number) => number.clone(),
        Kind::Text(text) => format!("{text:?}"),
        Kind::List(items) if items.iter().all(|item| read::own_str(item).is_some()) => {
            format!("{:?}", items.iter().filter_map(read::own_str).collect::<Vec<_>>())
        }
        Kind::List(items) | Kind::Blocks(items) => {
            for (number, item) in items.iter().enumerate() {
                let path = if number == 0 { path.to_owned() } else { format!("{path}[{number}]") };
                flatten(item, &path, is_secret, values);
            }
            return;
        }
        Kind::Object(fields) if fields.is_empty() => "{}".to_owned(),
        Kind::Object(fields) => {
            for field in fields {
                flatten(
                    &field.value,
                    &format!("{path}.{}", field.key),
                    is_secret || is_secret_key(&field.key),
                    values,
                );
            }
            return;
        }
    };
    // A URL may have a password or a parameter that is one.
    let is_hidden = is_secret || text.contains(['@', '=']) || SHOWN_BYTES_MAX < text.len();
    values.push((
        path.to_owned(),
        if is_hidden { format!("{HIDDEN}{:x}", digest(&text)) } else { text },
    ));
}

pub(crate) fn is_secret_key(key: &str) -> bool {
    let key = key.to_lowercase();
    key == "encrypt"
        || is_secret_name(&key)
        || ["token", "secret", "password", "header", "body", "args", "script", "handler"]
            .iter()
            .any(|word| key.contains(word))
}

/// Enough to see a change, and too little to find a secret by.
fn digest(text: &str) -> u32 {
    Sha256::digest(text).first_chunk().copied().map_or(0, u32::from_be_bytes)
}

fn needs_restart(item: &str) -> bool {
    item.strip_prefix(SETTING)
        .is_some_and(|key| ROWS.iter().any(|row| row.key == key && row.counts != Counts::Reload))
}

const SETTING: &str = "setting ";

const ZONE: &str = "zone ";

/// What the digest of a value that is not shown begins with.
const HIDDEN: char = '#';

const SHOWN_BYTES_MAX: usize = 100;
