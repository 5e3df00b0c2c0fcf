//! Reads the watch definitions of a configuration.
//!
//! An invalid watch is an error, because its alert would never fire. Consul's watches for its service
//! mesh are skipped with a warning.

use std::time::Duration;

use lictor_base::model::config::watch::{WatchDefinition, WatchHandler, WatchQuery};
use lictor_base::platform::process::shell;

use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::schema::keys::{discarded_key, supported_key};
use crate::schema::{self, InputOrigin, KeyMatching, Schema, SchemaType, ignore_reason as reason};
use crate::sources::to_config_error;
use crate::syntax::value::ConfigValue;

pub(crate) fn read_watches(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> Vec<WatchDefinition> {
    let mut watches = Vec::new();
    for object in read::get_list(root, "watches") {
        match parse_watch(object) {
            Ok(watch) => watches.push(watch),
            Err(text) if MESH_TYPES.contains(&read::get_str(object, "type")) => {
                diagnostics.warn(&object.location, format!("this watch is ignored: {text}"));
            }
            Err(text) => {
                let error =
                    ConfigError::at(&object.location, format!("this watch is invalid: {text}"));
                diagnostics.skipped_definitions.push(error);
            }
        }
    }
    watches
}

/// Returns a watch's display name, made of its type and target.
pub(crate) fn watch_name(object: &ConfigValue) -> String {
    let words = ["type"].iter().chain(&TARGET_KEYS).map(|key| read::get_str(object, key));
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

fn parse_watch(object: &ConfigValue) -> Result<WatchDefinition, String> {
    let text = |key| Some(read::get_str(object, key).to_owned()).filter(|text| !text.is_empty());
    let mut params: Vec<_> =
        TARGET_KEYS.into_iter().filter_map(|key| Some((key, text(key)?))).collect();
    params.extend(
        text("tag").into_iter().chain(read::get_strings(object, "tag")).map(|tag| ("tag", tag)),
    );
    params.extend(
        read::get_bool(object, "passingonly").map(|is_on| ("passingonly", is_on.to_string())),
    );
    let mut query = WatchQuery::new(&text("type").ok_or("it has no `type`")?, &params)?;
    query.params.extend(
        [("dc", text("datacenter")), ("filter", text("filter"))]
            .into_iter()
            .filter(|(_, value)| value.is_some()),
    );
    query.params.extend((read::get_bool(object, "stale") == Some(true)).then_some(("stale", None)));
    let (handler, timeout) = match read::get_str(object, "handler_type") {
        "" | "script" => (parse_script_handler(object)?, SCRIPT_TIMEOUT),
        "http" => parse_http_handler(
            object.get("http_handler_config").ok_or("it has no `http_handler_config`")?,
        )?,
        other => return Err(format!("`handler_type` must be `script` or `http`, not `{other}`")),
    };
    Ok(WatchDefinition {
        name: watch_name(object),
        // An event is a command, which a handler may have carried out before it failed.
        retries_handler: read::get_bool(object, "retry") != Some(false) && !query.is_for_events(),
        query,
        token: read::get_str(object, "token").trim().to_owned(),
        handler,
        timeout: read_timeout(object).unwrap_or(timeout),
    })
}

fn parse_script_handler(object: &ConfigValue) -> Result<WatchHandler, String> {
    match (read::get_str(object, "handler"), read::get_strings(object, "args")) {
        ("", args) if args.is_empty() => Err("it has neither `args` nor `handler`".to_owned()),
        ("", args) => Ok(WatchHandler::Program(args)),
        (line, args) if args.is_empty() => {
            Ok(WatchHandler::Program(vec![shell(), "-c".to_owned(), line.to_owned()]))
        }
        _ => Err("it has both `args` and `handler`".to_owned()),
    }
}

fn parse_http_handler(object: &ConfigValue) -> Result<(WatchHandler, Duration), String> {
    let (object, validator) =
        schema::validate_document(InputOrigin::Operator, object.clone(), &HTTP_HANDLER_SCHEMA);
    if let Some(violation) = validator.errors.first() {
        return Err(to_config_error(violation).message);
    }
    let text = |key| Some(read::get_str(&object, key)).filter(|text| !text.is_empty());
    let header = object.get("header").into_iter().flat_map(|map| {
        map.fields().iter().map(|field| (field.key.clone(), read::get_strings(map, &field.key)))
    });
    let handler = WatchHandler::Http {
        url: text("path")
            .filter(|url| url.contains("://"))
            .ok_or("its `http_handler_config` needs a URL as `path`")?
            .to_owned(),
        method: text("method").unwrap_or("POST").to_owned(),
        header: header.collect(),
        tls_skip_verify: read::get_bool(&object, "tls_skip_verify") == Some(true),
    };
    Ok((handler, read_timeout(&object).unwrap_or(HTTP_TIMEOUT)))
}

fn read_timeout(object: &ConfigValue) -> Option<Duration> {
    read::get_duration(object, "timeout").filter(|timeout| !timeout.is_zero())
}

const MESH_TYPES: [&str; 4] =
    ["connect_roots", "connect_leaf", "connect_proxy_config", "agent_service"];

const TARGET_KEYS: [&str; 5] = ["key", "prefix", "service", "state", "name"];

/// Default timeout for a handler program: long enough for a deploy, but finite so that a hung
/// program cannot block its watch forever.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(600);

const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) static WATCH_SCHEMA: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported_key("type", SchemaType::Text),
        supported_key("key", SchemaType::Text),
        supported_key("prefix", SchemaType::Text),
        supported_key("service", SchemaType::Text),
        supported_key("tag", SchemaType::Any),
        supported_key("passingonly", SchemaType::Bool),
        supported_key("state", SchemaType::Text),
        supported_key("name", SchemaType::Text),
        supported_key("datacenter", SchemaType::Text),
        supported_key("token", SchemaType::Text),
        supported_key("stale", SchemaType::Bool),
        supported_key("handler", SchemaType::Text),
        supported_key("args", SchemaType::Texts),
        supported_key("handler_type", SchemaType::Text),
        supported_key("http_handler_config", SchemaType::Any),
        supported_key("timeout", SchemaType::Duration),
        supported_key("retry", SchemaType::Bool),
        supported_key("filter", SchemaType::Text),
        discarded_key("namespace", reason::TENANCY),
        discarded_key("partition", reason::TENANCY),
        discarded_key("service_id", reason::MESH),
        discarded_key("proxy_service_id", reason::MESH),
    ],
};

static HTTP_HANDLER_SCHEMA: Schema = Schema {
    matching: KeyMatching::Loose,
    keys: &[
        supported_key("path", SchemaType::Text),
        supported_key("method", SchemaType::Text),
        supported_key("header", SchemaType::MapOfTexts),
        supported_key("timeout", SchemaType::Duration),
        supported_key("tls_skip_verify", SchemaType::Bool),
    ],
};
