use std::sync::Mutex;

use lictor_base::model::limits::LOG_FIELD_CHARS_MAX;
use lictor_base::util::terminal::is_terminal_control;

use super::*;

const CONTROL_CHARS: &str = "\"\r\0\u{1b}[2J\u{7f}\u{9b}\u{2028}\u{202e}";

/// Logs an event with credentials and control characters in its message and in every kind of field.
fn log_hostile_event(
    log_format: impl FormatEvent<Registry, DefaultFields> + Send + Sync + 'static,
) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    let log = tracing_subscriber::registry()
        .with(build_formatting_layer(log_format, Mutex::new(file.reopen().unwrap())));
    let text = format!("http://u:HUNTER@db?sig=HUNTER password=\"a HUNTER\" {CONTROL_CHARS}");
    let long = format!("http://u:HUNTER{}@db", "x".repeat(LOG_FIELD_CHARS_MAX));
    tracing::subscriber::with_default(log, || {
        tracing::warn!(plain = text, display = %text, debug = ?text, long, line = "a\nb", "{text}");
    });
    let written = fs_err::read_to_string(file.path()).unwrap();
    let line = written.strip_suffix('\n').unwrap();
    assert!(!line.contains("HUNTER") && !line.contains(is_terminal_control), "{line:?}");
    assert_eq!(line.matches("http://<hidden>@db").count(), 5, "{line}");
    line.to_owned()
}

#[test]
fn no_format_has_credentials_or_control_characters() {
    log_hostile_event(LogFormat::Text);
    let object: serde_json::Value =
        serde_json::from_str(&log_hostile_event(LogFormat::Json)).unwrap();
    assert!(object["plain"].as_str().unwrap().ends_with(CONTROL_CHARS), "{object}");
    for log_format in [LogFormat::Text, LogFormat::Json] {
        log_hostile_event(SyslogFormat(log_format, lictor_config::SyslogFacility::default()));
    }
}
