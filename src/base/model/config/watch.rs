//! Maps each watch type to its API query and detects changes in the responses, for both CLI and
//! configured watches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_transcode::Transcoder;

use crate::model::report::problem_watch::ProblemTracker;

/// A watch defined in the agent's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchDefinition {
    /// The name used in log messages, such as `key app/name`.
    pub name: String,
    pub query: WatchQuery,
    /// The ACL token; empty to use the agent's default token.
    pub token: String,
    pub handler: WatchHandler,
    /// Timeout for each invocation of the handler.
    pub timeout: Duration,
    /// Whether a handler that fails is run again with the same data.
    pub retries_handler: bool,
}

/// The handler that receives a watch's data on each change.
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

/// The blocking query of a watch. The fields are not percent-encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchQuery {
    pub route: &'static str,
    /// The rest of the path after `route`, such as a key or service name.
    pub subject: String,
    /// URL query parameters. The value is `None` for a parameter without one, such as `?recurse`.
    pub params: Vec<(&'static str, Option<String>)>,
    shape: WatchResponseShape,
}

/// Determines how an API response is converted to the handler's input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchResponseShape {
    /// The response is passed through unchanged.
    Plain,
    /// A list of KV entries, or `null` if there are none.
    Entries,
    /// A single KV entry.
    Entry,
    /// A list of events. After the first response, only new events are passed on.
    Events,
    /// The overview, of which only the problems are passed on.
    Problems,
}

impl WatchQuery {
    /// Builds the query for the watch type `kind`. The options are `key`, `prefix`, `service`,
    /// `tag`, `passingonly`, `state`, `name` and `filter`.
    ///
    /// # Errors
    /// Returns Consul's error message if an option is missing or not valid for this type.
    pub fn new(kind: &str, options: &[(&'static str, String)]) -> Result<Self, String> {
        use WatchResponseShape::{Entries, Entry, Events, Plain, Problems};
        let find = |name| options.iter().find(|(key, _)| *key == name).map(|(_, value)| &**value);
        let single = |name| {
            find(name)
                .filter(|value| !value.is_empty())
                .ok_or_else(|| format!("Must specify a single {name} to watch"))
        };
        // Strip a leading slash from the KV key or prefix, as Consul's client library does.
        let key = |name| single(name).map(|key| key.strip_prefix('/').unwrap_or(key));
        let (route, subject, shape, allowed): (_, _, _, &[&str]) = match kind {
            "key" => (KV_ROUTE, key("key")?, Entry, &["key"]),
            "keyprefix" => (KV_ROUTE, key("prefix")?, Entries, &["prefix"]),
            "services" => ("/v1/catalog/services", "", Plain, &["filter"]),
            "nodes" => ("/v1/catalog/nodes", "", Plain, &["filter"]),
            "service" => (
                "/v1/health/service/",
                single("service")?,
                Plain,
                &["service", "tag", "passingonly", "filter"],
            ),
            "checks" => match (find("service"), find("state")) {
                (Some(_), Some(_)) => return Err("Cannot specify service and state".to_owned()),
                (Some(service), None) => {
                    ("/v1/health/checks/", service, Plain, &["service", "filter"])
                }
                (None, state) => {
                    ("/v1/health/state/", state.unwrap_or("any"), Plain, &["state", "filter"])
                }
            },
            "event" => ("/v1/event/list", "", Events, &["name"]),
            "problems" => ("/v1/internal/ui/overview", "", Problems, &[]),
            kind => return Err(format!("Unsupported watch type: {kind}")),
        };
        let unexpected: BTreeSet<&str> =
            options.iter().map(|(key, _)| *key).filter(|key| !allowed.contains(key)).collect();
        if !unexpected.is_empty() {
            return Err(format!("Invalid parameters: [{}]", Vec::from_iter(unexpected).join(" ")));
        }
        let params = options.iter().filter_map(|(key, value)| match *key {
            "tag" | "name" | "filter" => Some((*key, Some(value.clone()))),
            "passingonly" if value == "true" => Some(("passing", None)),
            "prefix" => Some(("recurse", None)),
            _ => None,
        });
        let mut params: Vec<_> = params.collect();
        if shape == Problems {
            // Only a stale read works without a leader. The server caps `per-kind`.
            params.extend([("stale", None), ("per-kind", Some(u32::MAX.to_string()))]);
        }
        Ok(Self { route, subject: subject.to_owned(), params, shape })
    }

    #[must_use]
    pub fn is_for_events(&self) -> bool {
        self.shape == WatchResponseShape::Events
    }

    /// Returns whether the query is polled instead of blocking, and its failure is passed to the
    /// handler as a problem.
    #[must_use]
    pub fn is_for_problems(&self) -> bool {
        self.shape == WatchResponseShape::Problems
    }
}

/// The state that a watch keeps between responses.
#[derive(Debug, Default)]
pub struct WatchProgress {
    /// The index for the next blocking query; 0 makes it return immediately.
    pub index: u64,
    /// The JSON of the last response that had something new.
    pub previous: Option<String>,
    problems: ProblemTracker,
}

/// A KV entry as Consul passes it to watch handlers.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KvPairJson {
    key: String,
    create_index: u64,
    modify_index: u64,
    lock_index: u64,
    flags: u64,
    value: Option<String>,
    #[serde(default)]
    session: String,
}

impl WatchQuery {
    /// Converts the body of a response, or `None` for a 404, to one line of JSON for the handler.
    /// It builds no [`Value`], which would cost several times as much as the request.
    ///
    /// # Errors
    /// Returns an error if the body is not the JSON that this kind of watch expects.
    pub fn convert_response(&self, body: Option<&[u8]>) -> serde_json::Result<String> {
        let Some(body) = body else { return Ok(Value::Null.to_string()) };
        let parse_entries = || serde_json::from_slice::<Option<Vec<KvPairJson>>>(body);
        match self.shape {
            WatchResponseShape::Entries => serde_json::to_string(&parse_entries()?),
            WatchResponseShape::Entry => {
                serde_json::to_string(&parse_entries()?.iter().flatten().next())
            }
            WatchResponseShape::Plain
            | WatchResponseShape::Events
            | WatchResponseShape::Problems => {
                let mut parser = serde_json::Deserializer::from_slice(body);
                serde_json::to_string(&Transcoder::new(&mut parser))
            }
        }
    }
}

impl WatchProgress {
    /// Processes a result of [`WatchQuery::convert_response`]. Returns the JSON to pass to the watch
    /// handler, or `None` if nothing changed.
    pub fn advance_and_extract_changes(
        &mut self,
        query: &WatchQuery,
        index: u64,
        json: String,
    ) -> Option<String> {
        let previous = self.previous.replace(json.clone());
        if query.is_for_problems() {
            return Some(self.problems.advance(&serde_json::from_str(&json).ok()?)?.to_string());
        }
        // If the index decreases, as after a snapshot restore, restart the blocking query from
        // index 0. This does not apply to event watches, whose index is derived from a random event
        // ID.
        let has_index_reset =
            index.max(1) < self.index && query.shape != WatchResponseShape::Events;
        self.index = if has_index_reset { 0 } else { index.max(1) };
        match previous {
            Some(previous) if previous == json => None,
            Some(previous) if query.shape == WatchResponseShape::Events => {
                let new = extract_new_events(&previous, &json);
                // A list without the delivered events, as while the token may read none, must not
                // make them new again.
                if new.is_none() {
                    self.previous = Some(previous);
                }
                new
            }
            Some(_) | None => Some(json),
        }
    }
}

/// Returns the events after the last one in `previous`, or `None` if there are none.
fn extract_new_events(previous: &str, current: &str) -> Option<String> {
    let [seen, mut events]: [Vec<Value>; 2] =
        [previous, current].map(|json| serde_json::from_str(json).unwrap_or_default());
    let is_last = |event: &Value| seen.last().is_some_and(|last| last["ID"] == event["ID"]);
    let new = events.split_off(events.iter().position(is_last).map_or(0, |position| position + 1));
    (!new.is_empty()).then(|| Value::Array(new).to_string())
}

/// The API route for `key` and `keyprefix` watches.
pub const KV_ROUTE: &str = "/v1/kv/";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_that_were_hidden_for_a_while_are_not_delivered_again() {
        let query = WatchQuery::new("event", &[]).unwrap();
        let mut progress = WatchProgress::default();
        let mut advance =
            |json: &str| progress.advance_and_extract_changes(&query, 1, json.to_owned());
        assert!(advance(r#"[{"ID":"a"}]"#).is_some());
        assert_eq!(advance("[]"), None);
        assert_eq!(advance(r#"[{"ID":"a"},{"ID":"b"}]"#).unwrap(), r#"[{"ID":"b"}]"#);
    }
}
