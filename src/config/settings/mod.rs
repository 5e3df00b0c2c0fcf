//! One row for each key of a configuration → its check, its field, its default, its reload and its line in the manual.

/// Makes [`ROWS`] and [`Settings`] of the list in [`rows`].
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

        /// The values of the keys that mean the same whatever other keys say.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Settings {$($($(
            #[doc = concat!("The key `", $key, "`.")]
            pub $field: $type,
        )?)+)+}

        impl Settings {
            /// Reads a merged document; without one, each key has its default.
            pub(crate) fn read(root: Option<&ConfigValue>) -> Self {
                Self {$($($($field: read_setting(root, $key, $default),)?)+)+}
            }

            /// The values under their names in `/v1/agent/self`.
            pub(crate) fn to_json(&self) -> serde_json::Value {
                [$($($(($debug_name, self.$field.to_json()),)?)+)+].into_iter().collect()
            }

            /// Copies the values that a reload applies.
            pub fn copy_reloadable(&mut self, source: &Self) {
                $($($(if AppliesOn::$applies_on == AppliesOn::Reload {
                    self.$field.clone_from(&source.$field);
                })?)+)+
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
use crate::value::{ConfigValue, ValueKind};

/// A key that has an effect.
#[cfg_attr(not(test), expect(dead_code, reason = "a test writes the manual's tables of the rest"))]
pub(crate) struct SettingRow {
    /// The heading that it stands under in the manual.
    pub(crate) section: &'static str,
    /// With dots between it and the objects that hold it: `ports.dns`.
    pub(crate) key: &'static str,
    pub(crate) value_type: SchemaType,
    /// As the manual shows it. For a field of [`Settings`] it is a value, perhaps in backticks, or `none`.
    pub(crate) default: &'static str,
    pub(crate) applies_on: AppliesOn,
    pub(crate) description: &'static str,
}

/// From when on a changed value counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppliesOn {
    Restart,
    Reload,
    /// From a reload for TLS, and from a restart for everything else.
    TlsReload,
}

/// The type of a field of [`Settings`].
trait SettingValue {
    /// Reads a text that the schema has checked; an empty one stands for no value.
    fn from_text(text: &str) -> Self;

    fn to_json(&self) -> serde_json::Value;
}

/// What a document states under a dotted key, or else the default.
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
        self.as_ref().map(|path| path.display().to_string()).unwrap_or_default().into()
    }
}
