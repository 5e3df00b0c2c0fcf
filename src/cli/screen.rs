//! What is known of the terminal, and documents for it.

use lictor_base::model::terminal::escape_for_terminal;
use serde_json::Value;

/// Columns of the terminal that stdout is, or that COLUMNS says; `None` where lines may be of any length.
pub(super) fn width() -> Option<usize> {
    let stated = std::env::var("COLUMNS").ok().and_then(|text| text.parse().ok());
    stated.filter(|columns| 0 < *columns).or_else(|| {
        terminal_size::terminal_size_of(std::io::stdout()).map(|(width, _)| usize::from(width.0))
    })
}

/// A document for a terminal: every text and every name of a field in it is escaped.
pub(super) fn escaped_each(value: Value) -> Value {
    let plain = |text: String| escape_for_terminal(text.as_bytes(), &[]);
    match value {
        Value::String(text) => Value::String(plain(text)),
        Value::Array(items) => items.into_iter().map(escaped_each).collect(),
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(name, value)| (plain(name), escaped_each(value)));
            Value::Object(fields.collect())
        }
        other @ (Value::Null | Value::Bool(_) | Value::Number(_)) => other,
    }
}
