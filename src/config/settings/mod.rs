//! Derives each configuration key's schema entry, field, default, reload behavior and manual entry
//! from a single table row.

/// Generates [`ROWS`] and [`Settings`] from the table in [`rows`].
macro_rules! settings {
    ($($section:literal {$(
        $(#[doc = $description:literal])+
        $key:literal: $value_type:ident $(($table:expr))?, $default:literal, $applies_on:ident
        $(=> $field:ident: $type:ty, $debug_name:literal)?;
    )+})+) => {
        pub(crate) static ROWS: &[SettingRow] = &[$($(SettingRow {
            section: $section,
            key: $key,
            value_type: SchemaType::$value_type $(($table))?,
            default: $default,
            applies_on: AppliesOn::$applies_on,
            description: concat!($($description),+),
        },)+)+];

        /// The values of the configuration keys that do not depend on other keys.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Settings {$($($(
            #[doc = concat!("The key `", $key, "`.")]
            pub $field: $type,
        )?)+)+}

        impl Settings {
            /// Reads the settings from the merged document. `None` yields the defaults.
            pub(crate) fn read(root: Option<&ConfigValue>) -> Self {
                Self {$($($($field: read_setting(root, $key, $default),)?)+)+}
            }

            /// Serializes the settings with their field names in `/v1/agent/self`.
            pub(crate) fn to_json(&self) -> serde_json::Value {
                [$($($(($debug_name, self.$field.to_json()),)?)+)+].into_iter().collect()
            }
        }
    };
}

mod rows;

use std::path::PathBuf;
use std::time::Duration;

use lictor_base::model::time::{GoDuration, parse_duration};

pub(crate) use self::rows::ROWS;
pub use self::rows::Settings;
use crate::schema::SchemaType;
use crate::syntax::value::{ConfigValue, ValueKind};

/// Describes one supported configuration key.
#[cfg_attr(
    not(test),
    expect(dead_code, reason = "some fields are only read by the test that generates the manual")
)]
pub(crate) struct SettingRow {
    /// The manual section that lists the key.
    pub(crate) section: &'static str,
    /// The dotted path, such as `ports.dns`.
    pub(crate) key: &'static str,
    pub(crate) value_type: SchemaType,
    /// The default value as printed in the manual. If the key has a field in `Settings`, this text
    /// is also parsed as that field's default, so it must be `none` or a literal value, optionally
    /// in backticks.
    pub(crate) default: &'static str,
    pub(crate) applies_on: AppliesOn,
    pub(crate) description: &'static str,
}

/// When a change to a setting takes effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppliesOn {
    Restart,
    Reload,
    /// On reload for TLS, and on restart for everything else.
    TlsReload,
}

/// A type that can be used for a [`Settings`] field.
trait SettingValue {
    /// Parses a string that the schema has already validated. An empty string means unset.
    fn from_text(text: &str) -> Self;

    fn to_json(&self) -> serde_json::Value;
}

/// Returns the value at the dotted path `key`, or the parsed `default` if it is unset.
fn read_setting<T: SettingValue>(root: Option<&ConfigValue>, key: &str, default: &str) -> T {
    let configured = root.and_then(|root| key.split('.').try_fold(root, ConfigValue::get));
    match configured.map(|value| &value.kind) {
        Some(ValueKind::Text(text) | ValueKind::Number(text)) => T::from_text(text),
        Some(ValueKind::Bool(is_on)) => T::from_text(&is_on.to_string()),
        _ if default == "none" => T::from_text(""),
        _ => T::from_text(default.trim_matches('`')),
    }
}

impl SettingValue for bool {
    fn from_text(text: &str) -> Self {
        text == "true"
    }

    fn to_json(&self) -> serde_json::Value {
        (*self).into()
    }
}

impl SettingValue for u16 {
    fn from_text(text: &str) -> Self {
        text.parse::<u64>().map_or(0, |number| Self::try_from(number).unwrap_or(Self::MAX))
    }

    fn to_json(&self) -> serde_json::Value {
        (*self).into()
    }
}

impl SettingValue for Duration {
    fn from_text(text: &str) -> Self {
        parse_duration(text).unwrap_or_default()
    }

    fn to_json(&self) -> serde_json::Value {
        GoDuration(*self).to_string().into()
    }
}

impl SettingValue for Option<PathBuf> {
    fn from_text(text: &str) -> Self {
        (!text.is_empty()).then(|| text.into())
    }

    fn to_json(&self) -> serde_json::Value {
        self.as_ref().map_or_default(|path| path.display().to_string()).into()
    }
}
