//! Watches, of the command line and of the configuration: what each type asks of the API, and what is news in the answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};

/// A watch of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchDefinition {
    /// What the log calls it: `key app/name`.
    pub name: String,
    pub query: WatchQuery,
    /// Empty for the agent's default token.
    pub token: String,
    pub handler: WatchHandler,
    /// How long the handler may take.
    pub timeout: Duration,
}

/// What gets the data at each change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchHandler {
    /// A program with its arguments.
    Program(Vec<String>),
    Http {
        url: String,
        method: String,
        header: BTreeMap<String, Vec<String>>,
        tls_skip_verify: bool,
    },
}

/// The blocking query of a watch. Nothing in it is percent-encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchQuery {
    pub route: &'static str,
    /// What follows the route in the path: a key, a service.
    pub subject: String,
    /// Parameters; a flag has no value.
    pub params: Vec<(&'static str, Option<String>)>,
    shape: AnswerShape,
}

/// How the answer of the API becomes what a handler gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AnswerShape {
    /// Shown as it is.
    Plain,
    /// Key/value entries; `null` where there are none.
    Entries,
    /// The only one of them.
    Entry,
    /// Events: at a change, only the new ones are shown.
    Events,
}

impl WatchQuery {
    /// The query of a type, with the `key`, `prefix`, `service`, `tag`, `passingonly`, `state` and `name` that were stated.
    ///
    /// # Errors
    /// Consul's text, where one is missing or does not belong to the type.
    pub fn new(kind: &str, stated: &[(&'static str, String)]) -> Result<Self, String> {
        use AnswerShape::{Entries, Entry, Events, Plain};
        let find = |what| stated.iter().find(|(key, _)| *key == what).map(|(_, value)| &**value);
        let single = |what| {
            find(what)
                .filter(|value| !value.is_empty())
                .ok_or_else(|| format!("Must specify a single {what} to watch"))
        };
        // Consul's clients drop a slash in front.
        let key = |what| single(what).map(|key| key.strip_prefix('/').unwrap_or(key));
        let (route, subject, shape, allowed): (_, _, _, &[&str]) = match kind {
            "key" => (KEYS, key("key")?, Entry, &["key"]),
            "keyprefix" => (KEYS, key("prefix")?, Entries, &["prefix"]),
            "services" => ("/v1/catalog/services", "", Plain, &[]),
            "nodes" => ("/v1/catalog/nodes", "", Plain, &[]),
            "service" => (
                "/v1/health/service/",
                single("service")?,
                Plain,
                &["service", "tag", "passingonly"],
            ),
            "checks" => match (find("service"), find("state")) {
                (Some(_), Some(_)) => return Err("Cannot specify service and state".to_owned()),
                (Some(service), None) => ("/v1/health/checks/", service, Plain, &["service"]),
                (None, state) => ("/v1/health/state/", state.unwrap_or("any"), Plain, &["state"]),
            },
            "event" => ("/v1/event/list", "", Events, &["name"]),
            kind => return Err(format!("Unsupported watch type: {kind}")),
        };
        let others: BTreeSet<&str> =
            stated.iter().map(|(key, _)| *key).filter(|key| !allowed.contains(key)).collect();
        if !others.is_empty() {
            return Err(format!("Invalid parameters: [{}]", Vec::from_iter(others).join(" ")));
        }
        let params = stated.iter().filter_map(|(key, value)| match *key {
            "tag" | "name" => Some((*key, Some(value.clone()))),
            "passingonly" if value == "true" => Some(("passing", None)),
            "prefix" => Some(("recurse", None)),
            _ => None,
        });
        Ok(Self { route, subject: subject.to_owned(), params: params.collect(), shape })
    }
}

/// What a watch has seen so far.
#[derive(Debug, Default)]
pub struct WatchProgress {
    /// The index for the next query; 0 has it answered at once.
    pub index: u64,
    pub before: Option<Value>,
}

impl WatchProgress {
    /// Takes an answer in; `null` stands for 404. Returns what the handler gets, if anything is new.
    pub fn advance(&mut self, query: &WatchQuery, index: u64, answer: Value) -> Option<Value> {
        // An index that goes back is one of a state that was restored. Those of events are no numbers of a row.
        let is_back = index.max(1) < self.index && query.shape != AnswerShape::Events;
        self.index = if is_back { 0 } else { index.max(1) };
        let value = match (query.shape, answer) {
            (AnswerShape::Entries, Value::Array(entries)) => entries.iter().map(entry).collect(),
            (AnswerShape::Entry, Value::Array(entries)) => {
                entries.first().map_or(Value::Null, entry)
            }
            (_, value) => value,
        };
        let new = news(query.shape, self.before.as_ref(), &value)?;
        self.before = Some(value);
        Some(new)
    }
}

/// What is new, if anything is.
fn news(shape: AnswerShape, before: Option<&Value>, value: &Value) -> Option<Value> {
    let Some(before) = before else { return Some(value.clone()) };
    if before == value {
        return None;
    }
    if let (AnswerShape::Events, Some(known), Some(events)) =
        (shape, before.as_array(), value.as_array())
    {
        let is_last = |event: &Value| known.last().is_some_and(|last| last["ID"] == event["ID"]);
        let begin = events.iter().position(is_last).map_or(0, |position| position + 1);
        let new: Vec<Value> = events.iter().skip(begin).cloned().collect();
        return (!new.is_empty()).then_some(Value::Array(new));
    }
    Some(value.clone())
}

/// An entry as Consul's programs are given it.
fn entry(entry: &Value) -> Value {
    json!({
        "Key": entry["Key"],
        "CreateIndex": entry["CreateIndex"],
        "ModifyIndex": entry["ModifyIndex"],
        "LockIndex": entry["LockIndex"],
        "Flags": entry["Flags"],
        "Value": entry["Value"],
        "Session": entry["Session"].as_str().unwrap_or_default(),
    })
}

/// The route of watches of keys.
pub const KEYS: &str = "/v1/kv/";
