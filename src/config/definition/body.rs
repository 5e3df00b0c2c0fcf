//! Decodes service and check definitions from HTTP request bodies.
//!
//! Error messages are those of Consul 1.8.7, because clients match on them. Decoding follows Go's
//! JSON decoder:
//! - Keys are case-insensitive and may be in snake_case. The last duplicate wins.
//! - `null` means unset, and a duration may be a number of nanoseconds.
//! - Invalid Unicode becomes replacement characters.
//! - Input after the first JSON value is ignored.

use std::sync::Arc;

use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::limits::KEY_PRINTED_CHARS_MAX;

use crate::definition::check::{self, CheckContext};
use crate::definition::probe::CHECK_SCHEMA;
use crate::definition::service;
use crate::definition::service::SERVICE_SCHEMA;
use crate::read::Diagnostics;
use crate::schema::{self, InputOrigin, Schema, SchemaError, SchemaErrorKind};
use crate::syntax::json;
use crate::syntax::unicode::replace_invalid_unicode;
use crate::syntax::value::{ConfigValue, ValueKind};

/// An invalid request body. Holds the message that Consul returns with status 400.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BodyDecodeError(pub String);

/// Decodes the body of `/v1/agent/service/register`.
///
/// # Errors
/// Returns Consul's error message if the body is invalid.
pub fn service_from_json(body: &[u8]) -> Result<ServiceDefinition, BodyDecodeError> {
    let value = decode_body(body, &SERVICE_SCHEMA)?;
    let mut diagnostics = Diagnostics::new(InputOrigin::ApiClient);
    let definition = service::read_service(&mut diagnostics, &value);
    value_or_first_decode_error(diagnostics, definition, "Missing service name")
}

/// Decodes the body of `/v1/agent/check/register`.
///
/// # Errors
/// Returns Consul's error message if the body is invalid.
pub fn check_from_json(body: &[u8]) -> Result<CheckDefinition, BodyDecodeError> {
    let value = decode_body(body, &CHECK_SCHEMA)?;
    let mut diagnostics = Diagnostics::new(InputOrigin::ApiClient);
    let definition = check::read_check(&mut diagnostics, &value, &CheckContext::Standalone);
    value_or_first_decode_error(diagnostics, definition, "Missing check name")
}

fn value_or_first_decode_error<T>(
    diagnostics: Diagnostics,
    definition: Option<T>,
    missing_message: &str,
) -> Result<T, BodyDecodeError> {
    match diagnostics.errors.into_iter().next() {
        Some(problem) => Err(BodyDecodeError(problem.consul_message)),
        None => definition.ok_or_else(|| BodyDecodeError(missing_message.to_owned())),
    }
}

/// Parses a JSON body and validates it against `schema`.
fn decode_body(body: &[u8], schema: &Schema) -> Result<ConfigValue, BodyDecodeError> {
    let decode_error = |text: String| BodyDecodeError(format!("Request decode failed: {text}"));
    let body = replace_invalid_unicode(body);
    let mut stream = serde_json::Deserializer::from_str(&body).into_iter::<serde_json::Value>();
    match stream.next() {
        None => return Err(decode_error("EOF".to_owned())),
        Some(Err(error)) => {
            return Err(decode_error(go_syntax_error_message(body.as_bytes(), &error)));
        }
        Some(Ok(_)) => {}
    }
    let first = body.get(..stream.byte_offset()).unwrap_or_default();
    let source: Arc<str> = Arc::from("body");
    let document = json::parse_json(&source, first).map_err(|f| decode_error(f.message))?;
    if !matches!(document.kind, ValueKind::Object(_) | ValueKind::Null) {
        let found = go_type_name(&document);
        return Err(decode_error(format!(
            "json: cannot unmarshal {found} into Go value of type struct"
        )));
    }
    let (value, validator) = schema::validate_document(InputOrigin::ApiClient, document, schema);
    match validator.errors.first() {
        Some(violation) => Err(decode_error(go_schema_error_message(violation))),
        None => Ok(value),
    }
}

/// Returns the message that Go's JSON decoder gives for this syntax error.
fn go_syntax_error_message(body: &[u8], error: &serde_json::Error) -> String {
    if error.is_eof() {
        return "unexpected EOF".to_owned();
    }
    let text = error.to_string();
    let start = body.split(|byte| *byte == b'\n').nth(error.line().saturating_sub(1));
    let at = |column: usize| start.and_then(|line| line.get(column.checked_sub(1)?));
    let found = at(error.column()).map_or(' ', |byte| char::from(*byte));
    let context = [
        ("key must be a string", "looking for beginning of object key string"),
        ("trailing comma", "looking for beginning of object key string"),
        ("expected value", "looking for beginning of value"),
        ("expected ident", "in literal"),
        ("expected `,` or `}`", "after object key:value pair"),
        ("expected `,` or `]`", "after array element"),
        ("expected `:`", "after object key"),
        ("control character", "in string literal"),
        ("invalid escape", "in string escape code"),
        ("invalid number", "in numeric literal"),
    ];
    match context.iter().find(|(start, _)| text.starts_with(start)) {
        Some((_, context)) => {
            format!("invalid character {found:?} {context}")
        }
        None => text.rsplit_once(" at line ").map_or(text.as_str(), |(text, _)| text).to_owned(),
    }
}

/// Returns the message that Go's JSON decoder gives for this schema violation.
fn go_schema_error_message(violation: &SchemaError) -> String {
    let last = violation.path.last().map_or("", String::as_str);
    let last: String = last.chars().take(KEY_PRINTED_CHARS_MAX).collect();
    match &violation.kind {
        SchemaErrorKind::UnknownKey { .. } => format!("json: unknown field {last:?}"),
        SchemaErrorKind::TooManyEntries(entries) => {
            format!("json: field {last:?} has {entries} entries")
        }
        SchemaErrorKind::DuplicateKey(_) => format!("json: field {last:?} is repeated"),
        SchemaErrorKind::WrongType { expected_go, found, .. } => {
            let found_go = go_type_name(found);
            let field = violation.path.first().map_or_else(String::new, |key| go_field_name(key));
            format!(
                "json: cannot unmarshal {found_go} into Go struct field .{field} of type {expected_go}"
            )
        }
        SchemaErrorKind::InvalidDuration { text, error } => error.to_go_message(text),
    }
}

/// Returns the name that Go's JSON decoder uses for the value's type in error messages. For a
/// number that is not an integer it includes the value, as in `number 1.5`.
fn go_type_name(value: &ConfigValue) -> String {
    match &value.kind {
        ValueKind::Null => "null".to_owned(),
        ValueKind::Bool(_) => "bool".to_owned(),
        ValueKind::Number(raw) if raw.parse::<i64>().is_err() => format!("number {raw}"),
        ValueKind::Number(_) => "number".to_owned(),
        ValueKind::Text(_) => "string".to_owned(),
        ValueKind::List(_) => "array".to_owned(),
        ValueKind::Object(_) | ValueKind::Blocks(_) => "object".to_owned(),
    }
}

/// Returns the field name that Consul's decoding errors show for a JSON key, such as `Port` for
/// `port`. A snake_case key is only lowercased, because Consul decodes it into a separate struct
/// field.
fn go_field_name(key: &str) -> String {
    if key.contains('_') {
        return key.to_lowercase();
    }
    let fields = [
        "ID",
        "Name",
        "Tags",
        "Address",
        "Meta",
        "Port",
        "Check",
        "Checks",
        "Token",
        "Weights",
        "EnableTagOverride",
        "TaggedAddresses",
        "Notes",
        "ServiceID",
        "Status",
        "HTTP",
        "Header",
        "Method",
        "Body",
        "TCP",
        "UDP",
        "TTL",
        "Interval",
        "Timeout",
        "AliasNode",
        "AliasService",
        "Shell",
        "TLSSkipVerify",
        "OutputMaxSize",
        "SuccessBeforePassing",
        "FailuresBeforeCritical",
        "DeregisterCriticalServiceAfter",
    ];
    let canonical = fields.into_iter().find(|field| field.eq_ignore_ascii_case(key));
    canonical.unwrap_or(key).to_owned()
}
