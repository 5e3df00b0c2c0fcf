//! Canonical Value → the watches of a configuration. One that cannot run is left out with a warning, since agents have
//! always started with it.

use std::time::Duration;

use lictor_base::model::watch::{WatchDefinition, WatchHandler, WatchQuery};

use crate::keys::{ignored, works};
use crate::read::{self, Notes};
use crate::schema::{self, Author, Naming, Table, Type};
use crate::sources::fault_of;
use crate::value::Value;

pub(crate) fn definitions(notes: &mut Notes, root: &Value) -> Vec<WatchDefinition> {
    let read = |stated: &Value| {
        let warn =
            |text: &String| notes.warn(&stated.place, format!("this watch does not run: {text}"));
        definition(stated).inspect_err(warn).ok()
    };
    read::items(root, "watches").iter().filter_map(read).collect()
}

/// The type of a watch, and what it is about.
pub(crate) fn name(stated: &Value) -> String {
    let words = ["type"].iter().chain(&SUBJECTS).map(|key| read::text(stated, key));
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

fn definition(stated: &Value) -> Result<WatchDefinition, String> {
    let text = |key| Some(read::text(stated, key).to_owned()).filter(|text| !text.is_empty());
    let mut params: Vec<_> =
        SUBJECTS.into_iter().filter_map(|key| Some((key, text(key)?))).collect();
    params
        .extend(text("tag").into_iter().chain(read::texts(stated, "tag")).map(|tag| ("tag", tag)));
    params
        .extend(read::flag(stated, "passingonly").map(|is_on| ("passingonly", is_on.to_string())));
    let mut query = WatchQuery::new(&text("type").ok_or("it has no `type`")?, &params)?;
    query.params.extend(
        [("dc", text("datacenter")), ("filter", text("filter"))]
            .into_iter()
            .filter(|(_, value)| value.is_some()),
    );
    query.params.extend((read::flag(stated, "stale") == Some(true)).then_some(("stale", None)));
    let (handler, timeout) = match read::text(stated, "handler_type") {
        "" | "script" => (program(stated)?, PROGRAM_TIMEOUT),
        "http" => {
            http(stated.entry("http_handler_config").ok_or("it has no `http_handler_config`")?)?
        }
        other => return Err(format!("`handler_type` is `script` or `http`, not `{other}`")),
    };
    let (token, timeout) =
        (text("token").unwrap_or_default(), timeout_of(stated).unwrap_or(timeout));
    Ok(WatchDefinition { name: name(stated), query, token, handler, timeout })
}

fn program(stated: &Value) -> Result<WatchHandler, String> {
    match (read::text(stated, "handler"), read::texts(stated, "args")) {
        ("", args) if args.is_empty() => Err("it has neither `args` nor `handler`".to_owned()),
        ("", args) => Ok(WatchHandler::Program(args)),
        (line, args) if args.is_empty() => {
            Ok(WatchHandler::Program(["/bin/sh", "-c", line].map(str::to_owned).into()))
        }
        _ => Err("it has both `args` and `handler`".to_owned()),
    }
}

fn http(stated: &Value) -> Result<(WatchHandler, Duration), String> {
    let (stated, findings) = schema::check(Author::Operator, stated.clone(), &HTTP_HANDLER);
    if let Some(misfit) = findings.misfits.first() {
        return Err(fault_of(misfit).message);
    }
    let text = |key| Some(read::text(&stated, key)).filter(|text| !text.is_empty());
    let header = stated.entry("header").into_iter().flat_map(|map| {
        map.fields().iter().map(|field| (field.key.clone(), read::texts(map, &field.key)))
    });
    let handler = WatchHandler::Http {
        url: text("path")
            .filter(|url| url.contains("://"))
            .ok_or("its `http_handler_config` needs a URL as `path`")?
            .to_owned(),
        method: text("method").unwrap_or("POST").to_owned(),
        header: header.collect(),
        tls_skip_verify: read::flag(&stated, "tls_skip_verify") == Some(true),
    };
    Ok((handler, timeout_of(&stated).unwrap_or(HTTP_TIMEOUT)))
}

fn timeout_of(stated: &Value) -> Option<Duration> {
    read::duration(stated, "timeout").filter(|timeout| !timeout.is_zero())
}

const SUBJECTS: [&str; 5] = ["key", "prefix", "service", "state", "name"];

/// Long enough for a deploy. Without any, a program that hangs would end its watch for good.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(600);

const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) static WATCH: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("type", Type::Text),
        works("key", Type::Text),
        works("prefix", Type::Text),
        works("service", Type::Text),
        works("tag", Type::Any),
        works("passingonly", Type::Bool),
        works("state", Type::Text),
        works("name", Type::Text),
        works("datacenter", Type::Text),
        works("token", Type::Text),
        works("stale", Type::Bool),
        works("handler", Type::Text),
        works("args", Type::Texts),
        works("handler_type", Type::Text),
        works("http_handler_config", Type::Any),
        works("timeout", Type::Duration),
        works("filter", Type::Text),
        ignored("namespace"),
        ignored("partition"),
        ignored("service_id"),
        ignored("proxy_service_id"),
    ],
};

static HTTP_HANDLER: Table = Table {
    naming: Naming::Loose,
    keys: &[
        works("path", Type::Text),
        works("method", Type::Text),
        works("header", Type::MapOfTexts),
        works("timeout", Type::Duration),
        works("tls_skip_verify", Type::Bool),
    ],
};
