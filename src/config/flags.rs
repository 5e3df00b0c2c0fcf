//! Converts command-line flags to configuration documents.

use std::sync::Arc;

use crate::error::SourceLocation;
use crate::schema::SchemaType;
use crate::schema::keys::CONFIG_SCHEMA;
use crate::sources::FlagSetting;
use crate::syntax::value::{ConfigField, ConfigValue, ValueKind};

/// Builds a document that sets only the flag's key.
pub(crate) fn flag_to_document(flag: &FlagSetting) -> ConfigValue {
    let source: Arc<str> = Arc::from(flag.flag.as_str());
    let location = SourceLocation::whole_source(&source);
    let keys: Vec<&str> = flag.key.split('.').collect();
    let kind = parse_flag_value(&flag.value, lookup_key_type(&keys), &location);
    ConfigValue { kind, location }.nest_under(&flag.key)
}

/// Returns the schema type of the key at this path, or `None` if the key is unknown.
fn lookup_key_type(keys: &[&str]) -> Option<SchemaType> {
    let mut schema = &*CONFIG_SCHEMA;
    let (last, parents) = keys.split_last()?;
    for key in parents {
        match schema.find_key(key)?.value_type {
            SchemaType::Object(inner) => schema = inner,
            _ => return None,
        }
    }
    schema.find_key(last).map(|key| key.value_type)
}

fn parse_flag_value(
    text: &str,
    value_type: Option<SchemaType>,
    location: &SourceLocation,
) -> ValueKind {
    let value = |text: &str| ConfigValue {
        kind: ValueKind::Text(text.to_owned()),
        location: location.clone(),
    };
    match (value_type, text) {
        (Some(SchemaType::Bool), "" | "true" | "1") => ValueKind::Bool(true),
        (Some(SchemaType::Bool), "false" | "0") => ValueKind::Bool(false),
        (Some(SchemaType::Integer | SchemaType::Number), text) if text.parse::<f64>().is_ok() => {
            ValueKind::Number(text.to_owned())
        }
        (Some(SchemaType::Texts), text) => ValueKind::List(vec![value(text)]),
        (Some(SchemaType::Map), text) => {
            let (key, rest) = text.split_once(':').unwrap_or((text, ""));
            let entry =
                ConfigField { key: key.to_owned(), location: location.clone(), value: value(rest) };
            ValueKind::Object(vec![entry])
        }
        _ => ValueKind::Text(text.to_owned()),
    }
}
