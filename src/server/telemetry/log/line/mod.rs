//! Formats tracing events as log lines in Consul's text and JSON formats.
//!
//! ```text
//! 2026-11-23T16:12:50.123Z [WARN]  agent: Check is now critical: check=web-1 service=web output="HTTP 500"
//! {"@level":"warn","@message":"Check is now critical","@module":"agent","@timestamp":"…","check":"web-1", …}
//! ```
//! Untrusted input from clients and scripts is logged in fields. A field value is either a bare
//! word or a quoted string, in which quotes, newlines and terminal control characters are escaped.
//! Values are truncated to [`LOG_FIELD_CHARS_MAX`] characters. Credentials are redacted here, in
//! the message and in every field, so that no log destination receives them.

use std::borrow::Cow;
use std::fmt::{self, Write};

use lictor_base::model::limits::LOG_FIELD_CHARS_MAX;
use lictor_base::util::redact::redact;
use lictor_base::util::terminal::{escape_for_terminal, is_terminal_control};
use serde_json::{Map, Value, json};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogFormat {
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    /// Selects the format according to `-log-json`.
    pub(crate) fn new(is_json: bool) -> Self {
        if is_json { Self::Json } else { Self::Text }
    }

    /// Renders an event as a log line, including the trailing newline.
    pub(crate) fn render_event(self, event: &Event<'_>) -> String {
        let metadata = event.metadata();
        let mut fields = EventFields::default();
        event.record(&mut fields);
        self.render_line(*metadata.level(), &consul_module_name(metadata.target()), fields)
    }

    /// Renders a log line from its parts, without a tracing event.
    pub(crate) fn render_line(self, level: Level, module: &str, fields: EventFields) -> String {
        let EventFields { message, extra } = fields;
        let message = redact(&message);
        match self {
            Self::Text => {
                let mut line = format_text_line_prefix(level, module, &message);
                for (index, (name, value)) in extra.iter().enumerate() {
                    let colon = if index == 0 { ":" } else { "" };
                    // Writing to a `String` cannot fail.
                    let _ = write!(line, "{colon} {name}={}", QuotedValue(value));
                }
                line + "\n"
            }
            Self::Json => {
                let mut object = Map::new();
                object.insert("@level".to_owned(), json!(level.as_str().to_ascii_lowercase()));
                object.insert("@message".to_owned(), json!(message));
                object.insert("@module".to_owned(), json!(module));
                object.insert("@timestamp".to_owned(), json!(format_current_time()));
                object.extend(extra.into_iter().map(|(name, value)| (name.to_owned(), value)));
                // serde_json escapes only the control characters below U+0020, so escape the rest
                // here.
                escape_for_terminal(Value::Object(object).to_string().as_bytes(), &[]) + "\n"
            }
        }
    }
}

impl<S, N> FormatEvent<S, N> for LogFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        out.write_str(&self.render_event(event))
    }
}

fn format_text_line_prefix(level: Level, module: &str, message: &str) -> String {
    // Pad four-letter levels, so that the messages line up.
    let level = match level {
        Level::ERROR => "[ERROR]",
        Level::WARN => "[WARN] ",
        Level::INFO => "[INFO] ",
        Level::DEBUG => "[DEBUG]",
        Level::TRACE => "[TRACE]",
    };
    let timestamp = format_current_time();
    // Consul's text format has millisecond precision, while its JSON format has microseconds.
    let time_ms = timestamp.get(..MILLISECONDS_END).unwrap_or(&timestamp);
    format!("{time_ms}Z {level} {module}: {}", EscapedMessage(message))
}

/// Maps a tracing target to the module name in Consul's log, which operators filter by.
fn consul_module_name(target: &str) -> Cow<'_, str> {
    let is_in = |path: &str| {
        target.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    match CONSUL_MODULE_NAMES.iter().find(|(path, _)| is_in(path)) {
        Some((_, module)) => Cow::Borrowed(module),
        None if target.starts_with("lictor_") => Cow::Borrowed("agent"),
        None => Cow::Owned(target.replace("::", ".")),
    }
}

/// Returns the current time in the format `2026-11-23T16:12:50.123456Z`.
fn format_current_time() -> String {
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut text));
    text
}

/// The message and fields of a tracing event.
#[derive(Debug, Default)]
pub(crate) struct EventFields {
    pub(crate) message: String,
    /// All fields other than the message, in recording order.
    pub(crate) extra: Vec<(&'static str, Value)>,
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            // Writing to a `String` cannot fail.
            let _ = write!(self.message, "{value:?}");
        } else {
            self.extra.push((field.name(), json!(truncate_field(&redact(&format!("{value:?}"))))));
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.message.push_str(value);
        } else {
            self.extra.push((field.name(), json!(truncate_field(&redact(value)))));
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.extra.push((field.name(), json!(value)));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.extra.push((field.name(), json!(value)));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.extra.push((field.name(), json!(value)));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.extra.push((field.name(), json!(value)));
    }
}

fn truncate_field(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(LOG_FIELD_CHARS_MAX) {
        Some((end, _)) => Cow::Owned(format!("{}…", text.get(..end).unwrap_or_default())),
        None => Cow::Borrowed(text),
    }
}

/// Displays a field value, in quotes if it contains whitespace or needs escaping.
struct QuotedValue<'a>(&'a Value);

impl fmt::Display for QuotedValue<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Value::String(text) = self.0 else { return write!(out, "{}", self.0) };
        // `Debug` formatting also escapes non-printable characters, such as bidirectional controls.
        let quoted = format!("{text:?}");
        let is_bare = !text.contains(char::is_whitespace) && quoted.len() == text.len() + 2;
        out.write_str(if is_bare { text } else { &quoted })
    }
}

/// Displays a log message with control characters escaped. Continuation lines start with `|`, so
/// that they cannot be mistaken for separate events.
struct EscapedMessage<'a>(&'a str);

impl fmt::Display for EscapedMessage<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, line) in self.0.trim_end_matches('\n').split('\n').enumerate() {
            if 0 < index {
                out.write_str("\n  | ")?;
            }
            for ch in line.chars() {
                if is_terminal_control(ch) {
                    write!(out, "{}", ch.escape_default())?;
                } else {
                    out.write_char(ch)?;
                }
            }
        }
        Ok(())
    }
}

/// Maps Rust module paths to Consul's log module names. The first match wins.
const CONSUL_MODULE_NAMES: [(&str, &str); 9] = [
    ("lictor_api", "agent.http"),
    ("lictor_server::http", "agent.http"),
    ("lictor_dns::responder", "agent.dns"),
    ("lictor_dns::forward", "agent.dns"),
    ("lictor_server::dns", "agent.dns"),
    ("lictor_cluster::raft", "agent.server.raft"),
    ("lictor_cluster::leader", "agent.server"),
    ("lictor_server::leader::duties", "agent.server"),
    ("lictor_server::telemetry::catalog_log", "agent.server"),
];

/// Length of a timestamp truncated to milliseconds.
const MILLISECONDS_END: usize = "2026-11-23T16:12:50.123".len();

#[cfg(test)]
mod tests;
