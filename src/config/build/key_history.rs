//! Reads the block `key_history`.

use lictor_state::key_history::KeyHistorySettings;

use crate::build::set_if_some;
use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

/// Returns `None` if the history is turned off.
pub(super) fn read_key_history(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> Option<KeyHistorySettings> {
    let mut settings = KeyHistorySettings::default();
    let Some(block) = root.get("key_history") else { return Some(settings) };
    set_if_some(&mut settings.retention, read::get_duration(block, "retention"));
    if settings.retention.is_zero() {
        let error =
            ConfigError::at(read::key_location(block, "retention"), "`retention` cannot be 0");
        diagnostics.report(error.with_hint(TURN_OFF_HINT), "");
    }
    let mebibytes = read::get_integer_in_range(diagnostics, block, "max_size_mb", 16..=65_536);
    set_if_some(&mut settings.bytes_max, mebibytes.map(|it| it.unsigned_abs() << 20));
    // `kv undo` needs two old versions to recognize its own retry.
    let versions = read::get_integer_in_range(diagnostics, block, "max_versions", 2..=100);
    set_if_some(&mut settings.versions_max, versions.and_then(|it| usize::try_from(it).ok()));
    for prefix in read::get_strings(block, "excluded_prefixes") {
        // Clients drop the leading slash of a key too.
        let prefix = prefix.trim_start_matches('/');
        if prefix.is_empty() {
            let location = read::key_location(block, "excluded_prefixes");
            let error = ConfigError::at(location, "an empty prefix would exclude every key");
            diagnostics.report(error.with_hint(TURN_OFF_HINT), "");
        }
        settings.excluded_prefixes.push(prefix.to_owned());
    }
    read::get_bool(block, "enabled").unwrap_or(true).then_some(settings)
}

const TURN_OFF_HINT: &str = "to turn the history off, set `enabled = false`";
