//! Detects the terminal width, and escapes JSON values for display on a terminal.

use lictor_base::util::terminal::escape_for_terminal;
use serde_json::Value;

/// Returns the width from `COLUMNS`, or else of the terminal on stdout. `None` means that line
/// length is unlimited.
pub(crate) fn width() -> Option<usize> {
    let from_env = std::env::var("COLUMNS").ok().and_then(|text| text.parse().ok());
    from_env.filter(|columns| 0 < *columns).or_else(|| {
        terminal_size::terminal_size_of(std::io::stdout()).map(|(width, _)| usize::from(width.0))
    })
}

/// Escapes every string and object key in a JSON value for display on a terminal.
pub(crate) fn escape_json_strings(value: Value) -> Value {
    let escape_string = |text: String| escape_for_terminal(text.as_bytes(), &[]);
    match value {
        Value::String(text) => Value::String(escape_string(text)),
        Value::Array(items) => items.into_iter().map(escape_json_strings).collect(),
        Value::Object(fields) => {
            let fields = fields
                .into_iter()
                .map(|(name, value)| (escape_string(name), escape_json_strings(value)));
            Value::Object(fields.collect())
        }
        other @ (Value::Null | Value::Bool(_) | Value::Number(_)) => other,
    }
}
