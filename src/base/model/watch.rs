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
    shape: WatchResponseShape,
}

/// How the answer of the API becomes what a handler gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchResponseShape {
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
    pub fn new(kind: &str, options: &[(&'static str, String)]) -> Result<Self, String> {
        use WatchResponseShape::{Entries, Entry, Events, Plain};
        let find = |name| options.iter().find(|(key, _)| *key == name).map(|(_, value)| &**value);
        let single = |name| {
            find(name)
                .filter(|value| !value.is_empty())
                .ok_or_else(|| format!("Must specify a single {name} to watch"))
        };
        // Consul's clients drop a slash in front.
        let key = |name| single(name).map(|key| key.strip_prefix('/').unwrap_or(key));
        let (route, subject, shape, allowed): (_, _, _, &[&str]) = match kind {
            "key" => (KV_ROUTE, key("key")?, Entry, &["key"]),
            "keyprefix" => (KV_ROUTE, key("prefix")?, Entries, &["prefix"]),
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
        let unexpected: BTreeSet<&str> =
            options.iter().map(|(key, _)| *key).filter(|key| !allowed.contains(key)).collect();
        if !unexpected.is_empty() {
            return Err(format!("Invalid parameters: [{}]", Vec::from_iter(unexpected).join(" ")));
        }
        let params = options.iter().filter_map(|(key, value)| match *key {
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
    pub previous: Option<Value>,
}

impl WatchProgress {
    /// Takes an answer in; `null` stands for 404. Returns what the handler gets, if anything is new.
    pub fn advance(&mut self, query: &WatchQuery, index: u64, response: Value) -> Option<Value> {
        // An index that goes back is one of a state that was restored. Those of events are no numbers of a row.
        let has_index_reset =
            index.max(1) < self.index && query.shape != WatchResponseShape::Events;
        self.index = if has_index_reset { 0 } else { index.max(1) };
        let value = match (query.shape, response) {
            (WatchResponseShape::Entries, Value::Array(entries)) => {
                entries.iter().map(to_kv_pair_json).collect()
            }
            (WatchResponseShape::Entry, Value::Array(entries)) => {
                entries.first().map_or(Value::Null, to_kv_pair_json)
            }
            (_, value) => value,
        };
        let new = changed_value(query.shape, self.previous.as_ref(), &value)?;
        self.previous = Some(value);
        Some(new)
    }
}

/// What is new, if anything is.
fn changed_value(
    shape: WatchResponseShape,
    previous: Option<&Value>,
    value: &Value,
) -> Option<Value> {
    let Some(previous) = previous else { return Some(value.clone()) };
    if previous == value {
        return None;
    }
    if let (WatchResponseShape::Events, Some(seen), Some(events)) =
        (shape, previous.as_array(), value.as_array())
    {
        let is_last = |event: &Value| seen.last().is_some_and(|last| last["ID"] == event["ID"]);
        let start = events.iter().position(is_last).map_or(0, |position| position + 1);
        let new: Vec<Value> = events.iter().skip(start).cloned().collect();
        return (!new.is_empty()).then_some(Value::Array(new));
    }
    Some(value.clone())
}

/// An entry as Consul's programs are given it.
fn to_kv_pair_json(entry: &Value) -> Value {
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
pub const KV_ROUTE: &str = "/v1/kv/";
