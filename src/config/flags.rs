//! A flag of the command line → a document that states its key.

use std::sync::Arc;

use crate::fault::SourceLocation;
use crate::keys::CONFIG;
use crate::schema::Type;
use crate::sources::FlagSetting;
use crate::value::{Field, Kind, Value};

/// A flag as a document of one key.
pub(crate) fn flag_document(flag: &FlagSetting) -> Value {
    let source: Arc<str> = Arc::from(flag.flag.as_str());
    let place = SourceLocation::whole_source(&source);
    let mut keys: Vec<&str> = flag.key.split('.').collect();
    let holds = type_of(&keys);
    let mut value = Value { kind: flag_kind(&flag.value, holds, &place), place: place.clone() };
    while let Some(key) = keys.pop() {
        let entry = Field { key: key.to_owned(), place: place.clone(), value };
        value = Value { kind: Kind::Object(vec![entry]), place: place.clone() };
    }
    value
}

/// What the key of a flag holds.
fn type_of(keys: &[&str]) -> Option<Type> {
    let mut table = &*CONFIG;
    let (last, above) = keys.split_last()?;
    for key in above {
        match table.find(key)?.holds {
            Type::Object(inner) => table = inner,
            _ => return None,
        }
    }
    table.find(last).map(|key| key.holds)
}

fn flag_kind(text: &str, holds: Option<Type>, place: &SourceLocation) -> Kind {
    let value = |text: &str| Value { kind: Kind::Text(text.to_owned()), place: place.clone() };
    match (holds, text) {
        (Some(Type::Bool), "" | "true" | "1") => Kind::Bool(true),
        (Some(Type::Bool), "false" | "0") => Kind::Bool(false),
        (Some(Type::Integer | Type::Number), text) if text.parse::<f64>().is_ok() => {
            Kind::Number(text.to_owned())
        }
        (Some(Type::Texts), text) => Kind::List(vec![value(text)]),
        (Some(Type::Map), text) => {
            let (key, rest) = text.split_once(':').unwrap_or((text, ""));
            let entry = Field { key: key.to_owned(), place: place.clone(), value: value(rest) };
            Kind::Object(vec![entry])
        }
        _ => Kind::Text(text.to_owned()),
    }
}
