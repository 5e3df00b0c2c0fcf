//! Summarizes configuration files without their secrets, and diffs two summaries by configuration
//! key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use lictor_base::model::report::plan::NodeFiles;
use lictor_base::util::secret_name::is_secret_name;
use lictor_dns::signer::SignedZone;
use lictor_dns::zone::{StaticZone, format_name};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::dns::signing::SignedZones;
use crate::schema::keys::CONFIG_SCHEMA;
use crate::schema::{KeySupport, Schema, SchemaType};
use crate::settings::{AppliesOn, ROWS};
use crate::syntax::value::{ConfigValue, ValueKind};
use crate::{ConfigError, LoadedConfig, read, watch};

/// A secret-free summary of the settings, services, checks, watches and zones in an agent's files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigOutline {
    /// Maps an item name, such as `service web-1` or `setting ports.dns`, to its
    /// `(dotted path, value)` pairs.
    items: BTreeMap<String, Vec<(String, String)>>,
    /// Settings set by command-line flags, which files cannot override.
    fixed: BTreeSet<String>,
    /// The warnings about the files, in the preview of a reload.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The services and checks, in the preview of a reload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definitions: Option<NodeFiles>,
    /// Set in the summary of a running agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reload_rules: Option<ReloadRules>,
}

/// The state by which a running agent rejects files that are valid in themselves.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReloadRules {
    pub allows_scripts: bool,
    /// The files that define services or checks.
    pub defining_files: Vec<String>,
}

/// What a caller without a token may learn about reloads.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReloadCount {
    pub started: u64,
    pub finished: u64,
    /// Whether the agent has rejected the last finished reload, or a zone in it.
    pub rejected: bool,
}

/// The result of a successful reload.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReloadOutcome {
    pub changes: Vec<ConfigChange>,
    pub warnings: Vec<String>,
}

/// An added, changed or removed item in a configuration diff, or a zone that a reload rejected.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigChange {
    sign: char,
    item: String,
    details: Vec<String>,
    pub needs_restart: bool,
}

impl ConfigOutline {
    /// Builds the configuration summary from the merged files and the merged command-line flags.
    pub(crate) fn new(files: &ConfigValue, flags: &ConfigValue) -> Self {
        let mut outline = Self::default();
        visit_settings_and_definitions(files, &CONFIG_SCHEMA, "", &mut |item, value| {
            let is_secret = item.strip_prefix(SETTING_PREFIX).is_some_and(is_secret_key);
            // Watches have no IDs, so several watches of the same type and target get the same
            // name. Append their values to one entry of the summary.
            let values = outline.items.entry(item).or_default();
            let path =
                if values.is_empty() { String::new() } else { format!("[{}]", values.len()) };
            flatten_value(value, &path, is_secret, values);
        });
        visit_settings_and_definitions(flags, &CONFIG_SCHEMA, "", &mut |item, value| {
            // Record only scalar flags as overriding the files. A list or map from a flag is merged
            // with the files' value, so editing a file still changes it.
            if !matches!(value.kind, ValueKind::List(_) | ValueKind::Object(_)) {
                outline.fixed.insert(item);
            }
        });
        outline
    }

    /// Adds a record count and digest for each zone, and the keys of those in `signed`. Takes time
    /// linear in the number of records.
    pub fn add_zones<'z>(
        &mut self,
        zones: impl Iterator<Item = &'z StaticZone>,
        signed: &SignedZones,
    ) {
        for zone in zones {
            let mut count = 0_usize;
            let mut sum = 0_u32;
            for (owner, set) in zone.rrsets() {
                for data in set.data() {
                    count += 1;
                    sum = sum.wrapping_add(short_digest(&format!(
                        "{owner} {} {} {data}",
                        set.ttl().0,
                        set.record_type()
                    )));
                }
            }
            let mut values = vec![
                ("records".to_owned(), count.to_string()),
                ("content".to_owned(), format!("{DIGEST_PREFIX}{sum:x}")),
            ];
            let keys = signed.get(&zone.folded_apex()).map(SignedZone::key_tags);
            values.extend(keys.map(|tags| ("key_tags".to_owned(), tags)));
            self.items.insert(format!("{ZONE_PREFIX}{}", format_name(zone.apex())), values);
        }
    }

    /// Prepares this summary for a diff with one that was built from only some kinds of files.
    /// `has_files` and `has_zones` indicate whether the other summary covers configuration files
    /// and zone files; entries of a kind that it does not cover are removed.
    pub fn retain_settings_or_zones(&mut self, has_files: bool, has_zones: bool) {
        // Unless a command-line flag sets `zones_dir`, the configuration files decide which zones
        // exist. Keep the zones then, so that the diff shows that files without `zones_dir` would
        // remove them.
        let has_zones = has_zones || !self.fixed.contains("setting zones_dir");
        self.items
            .retain(|item, _| if item.starts_with(ZONE_PREFIX) { has_zones } else { has_files });
    }

    /// Returns the reasons for which the running agent would reject `next`, although it is valid. Files
    /// are compared by name, because `next` is in another directory.
    #[must_use]
    pub fn find_rejections(&self, next: &LoadedConfig) -> Vec<ConfigError> {
        let Some(rules) = &self.reload_rules else { return Vec::new() };
        let mut errors = next.files.find_emptied_files(|name| {
            let name = Path::new(name).file_name();
            rules.defining_files.iter().any(|it| Path::new(it).file_name() == name)
        });
        let is_set_by_flag = ["setting enable_script_checks", "setting enable_local_script_checks"]
            .iter()
            .any(|item| self.fixed.contains(*item));
        if !rules.allows_scripts || !is_set_by_flag {
            errors.extend(next.disabled_checks.iter().cloned());
        }
        if !rules.allows_scripts && next.disabled_checks.is_empty() {
            errors.extend(next.config.reject_scripts_until_restart().err());
        }
        errors
    }

    /// Updates this summary of the running configuration after a reload from `next`. Settings that
    /// need a restart keep their old values, so that later diffs still show them as changed.
    pub fn update_after_reload(&mut self, next: Self) {
        self.items.retain(|item, _| needs_restart(item));
        self.items.extend(next.items.into_iter().filter(|(item, _)| !needs_restart(item)));
    }

    /// Returns the changes from this summary to `next`, ignoring settings that command-line flags
    /// override.
    #[must_use]
    pub fn diff(&self, next: &Self) -> Vec<ConfigChange> {
        let all: BTreeSet<&String> = self.items.keys().chain(next.items.keys()).collect();
        let change = |item: &String| {
            let before = self.items.get(item);
            let after = next.items.get(item);
            let (sign, mut details) = match (before, after) {
                (None, _) if !item.starts_with(SETTING_PREFIX) => ('+', Vec::new()),
                (_, None) if !item.starts_with(SETTING_PREFIX) => ('-', Vec::new()),
                _ => ('~', Some(diff_values([before, after])).filter(|it| !it.is_empty())?),
            };
            if applies_on(item) == AppliesOn::TlsReload {
                details.push("a reload applies it to TLS only".to_owned());
            }
            Some(ConfigChange {
                sign,
                item: item.clone(),
                details,
                needs_restart: needs_restart(item),
            })
        };
        all.into_iter().filter(|item| !self.fixed.contains(*item)).filter_map(change).collect()
    }
}

impl ConfigChange {
    /// Builds the entry for a zone that a reload rejected. Only the first line of `error` is kept.
    #[must_use]
    pub fn rejected_zone(error: &str) -> Self {
        let details = error.lines().take(1).map(str::to_owned).collect();
        Self { sign: '!', item: "rejected zone".to_owned(), details, needs_restart: false }
    }

    /// Returns whether this entry reports an error instead of a change.
    #[must_use]
    pub fn is_rejection(&self) -> bool {
        self.sign == '!'
    }

    /// Returns the configuration key, or `None` for a service, check, watch or zone.
    #[must_use]
    pub fn setting_key(&self) -> Option<&str> {
        self.item.strip_prefix(SETTING_PREFIX)
    }
}

impl fmt::Display for ConfigChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.details.is_empty() { "" } else { ": " };
        let restart = if self.needs_restart { " (needs a restart)" } else { "" };
        write!(out, "{} {}{colon}{}{restart}", self.sign, self.item, self.details.join(", "))
    }
}

fn diff_values(sides: [Option<&Vec<(String, String)>>; 2]) -> Vec<String> {
    let [before, after]: [BTreeMap<&str, &str>; 2] = sides
        .map(|side| side.into_iter().flatten().map(|(path, value)| (&**path, &**value)).collect());
    let paths: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let detail = |path: &&str| {
        let [before, after] = [&before, &after].map(|side| *side.get(path).unwrap_or(&"unset"));
        let is_hidden = before.starts_with(DIGEST_PREFIX) || after.starts_with(DIGEST_PREFIX);
        let text = if is_hidden {
            format!("{path} differs")
        } else {
            format!("{path} {before} → {after}")
        };
        (before != after).then(|| text.trim_start_matches(['.', ' ']).to_owned())
    };
    paths.into_iter().filter_map(detail).collect()
}

/// Calls `visit` for each definition and each supported setting.
fn visit_settings_and_definitions(
    object: &ConfigValue,
    schema: &Schema,
    prefix: &str,
    visit: &mut impl FnMut(String, &ConfigValue),
) {
    for field in object.fields() {
        let Some(key) =
            schema.find_key(&field.key).filter(|key| key.support == KeySupport::Supported)
        else {
            continue;
        };
        match key.value_type {
            SchemaType::Object(inner) => {
                visit_settings_and_definitions(
                    &field.value,
                    inner,
                    &format!("{prefix}{}.", key.name),
                    visit,
                );
            }
            SchemaType::Objects(_) => {
                for definition in read::get_list(object, key.name) {
                    visit(format_item_kind_and_id(key.name, definition), definition);
                }
            }
            _ => visit(format!("{SETTING_PREFIX}{prefix}{}", key.name), &field.value),
        }
    }
}

fn format_item_kind_and_id(list: &str, definition: &ConfigValue) -> String {
    if list == "watches" {
        return format!("watch {}", watch::watch_name(definition));
    }
    let mut ids = ["id", "check_id", "name"].into_iter().map(|key| read::get_str(definition, key));
    format!("{} {}", list.trim_end_matches('s'), ids.find(|id| !id.is_empty()).unwrap_or_default())
}

fn flatten_value(
    value: &ConfigValue,
    path: &str,
    is_secret: bool,
    values: &mut Vec<(String, String)>,
) {
    let text = match &value.kind {
        ValueKind::Null => return,
        ValueKind::Bool(is_on) => is_on.to_string(),
        ValueKind::Number(number) => number.clone(),
        ValueKind::Text(text) => format!("{text:?}"),
        ValueKind::List(items) if items.iter().all(|item| read::as_str(item).is_some()) => {
            format!("{:?}", items.iter().filter_map(read::as_str).collect::<Vec<_>>())
        }
        ValueKind::List(items) | ValueKind::Blocks(items) => {
            for (number, item) in items.iter().enumerate() {
                let path = if number == 0 { path.to_owned() } else { format!("{path}[{number}]") };
                flatten_value(item, &path, is_secret, values);
            }
            return;
        }
        ValueKind::Object(fields) if fields.is_empty() => "{}".to_owned(),
        ValueKind::Object(fields) => {
            for field in fields {
                flatten_value(
                    &field.value,
                    &format!("{path}.{}", field.key),
                    is_secret || is_secret_key(&field.key),
                    values,
                );
            }
            return;
        }
    };
    // Hide values with `@` or `=`, since a URL may contain a password in its user info or query.
    let is_hidden = is_secret || text.contains(['@', '=']) || DISPLAY_BYTES_MAX < text.len();
    values.push((
        path.to_owned(),
        if is_hidden { format!("{DIGEST_PREFIX}{:x}", short_digest(&text)) } else { text },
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

/// Returns a 32-bit hash of a value. It is long enough to detect that the value changed, but too
/// short to identify a secret.
fn short_digest(text: &str) -> u32 {
    Sha256::digest(text).first_chunk().copied().map_or(0, u32::from_be_bytes)
}

fn needs_restart(item: &str) -> bool {
    applies_on(item) != AppliesOn::Reload
}

/// Definitions, zones and the keys of the `tls` block have no row. A reload applies all of them.
fn applies_on(item: &str) -> AppliesOn {
    let key = item.strip_prefix(SETTING_PREFIX);
    ROWS.iter().find(|row| Some(row.key) == key).map_or(AppliesOn::Reload, |row| row.applies_on)
}

const SETTING_PREFIX: &str = "setting ";

const ZONE_PREFIX: &str = "zone ";

/// Prefix of the hash that the summary shows in place of a secret or overlong value.
const DIGEST_PREFIX: char = '#';

const DISPLAY_BYTES_MAX: usize = 100;
