//! Requests, writes and lookups → metrics under Consul's names.
//!
//! Metrics are kept for the whole life of the program, so that texts of clients become part of them only while there are
//! few: paths count under their route.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};

use axum::http::{Method, StatusCode};
use lictor_base::model::limits::{METRIC_LABEL_VALUES_MAX, NAME_BYTES_MAX};
use lictor_base::model::lock::lock;
use lictor_base::model::name::NodeName;
use lictor_base::model::redact::redact;
use lictor_state::catalog::state::ServiceEntry;
use metrics::{Histogram, Label};
use tokio::time::{Duration, Instant};

use crate::request::call::Call;

/// How long the requests of a path took: `consul.http.GET.v1.kv._`, in milliseconds. Those of methods that nobody uses are
/// not counted: any text may be one.
#[derive(Default)]
pub(crate) struct Times([OnceLock<Histogram>; COUNTED.len()]);

/// A request that is under way; its time counts when this goes. One that is given up counts too.
pub(crate) struct Timed {
    histogram: Histogram,
    begun: Instant,
}

impl Times {
    /// Begins to measure a request of the path.
    pub(crate) fn begin(&self, method: &Method, path: &str) -> Option<Timed> {
        let (histogram, _) = self.0.iter().zip(&COUNTED).find(|(_, known)| *known == method)?;
        // Looked up by name once: the facade would make the name and hash it for every request.
        let histogram = histogram.get_or_init(|| metrics::histogram!(request_name(method, path)));
        Some(Timed { histogram: histogram.clone(), begun: Instant::now() })
    }
}

impl Drop for Timed {
    fn drop(&mut self) {
        self.histogram.record(milliseconds(self.begun.elapsed()));
    }
}

/// Measures what began at a moment, in milliseconds, under Consul's name for it.
pub(crate) fn time_since(name: &'static str, begun: Instant) {
    metrics::histogram!(name).record(milliseconds(begun.elapsed()));
}

/// Counts a read of the catalog.
pub(crate) fn count_read() {
    metrics::counter!("consul.client.rpc").increment(1);
    metrics::counter!("consul.rpc.query").increment(1);
}

/// Counts a user event, of all and of its name.
pub(crate) fn count_event(name: &str) {
    metrics::counter!("consul.serf.events").increment(1);
    metrics::counter!(format!("consul.serf.events.consul:event:{}", free_text(name))).increment(1);
}

/// Counts a question for a service: `consul.catalog.service.query` and its kin. `table` is `catalog` or `health`; `name`
/// is what was asked for, `service` what the catalog has of it.
pub(crate) fn count_lookup(
    table: &str,
    name: &str,
    service: Option<&Arc<ServiceEntry>>,
    call: &Call,
) {
    let label = service.map_or_else(|| free_text(name), |service| service.name.as_str().to_owned());
    let label = Label::new("service", label);
    let count = |what: &str, labels: Vec<Label>| {
        metrics::counter!(format!("consul.{table}.service.{what}"), labels).increment(1);
    };
    count("query", vec![label.clone()]);
    // Consul sorts the tags, and its formats show the last of them.
    if let Some(tag) = call.params.all("tag").max() {
        count("query-tag", vec![label.clone()]);
        // Names and tags are few each, and their pairs would be many.
        let is_known = free_text(&format!("{}\n{tag}", label.value())) != OTHERS;
        let tag = if is_known { tag } else { OTHERS };
        count("query-tags", vec![label.clone(), Label::new("tag", redact(tag).into_owned())]);
    }
    if service.is_none() {
        count("not-found", vec![label]);
    }
}

/// A request of the catalog that is under way, as Consul counts those beside their times.
pub(crate) struct CatalogCall {
    /// What Consul calls it.
    word: &'static str,
    node: String,
}

impl CatalogCall {
    /// Counts a request that begins, if its path is one of the catalog's.
    pub(crate) fn begin(node: &NodeName, path: &str) -> Option<Self> {
        let word = match path {
            "/v1/catalog/register" => "catalog_register",
            "/v1/catalog/deregister" => "catalog_deregister",
            "/v1/catalog/datacenters" => "catalog_datacenters",
            "/v1/catalog/nodes" => "catalog_nodes",
            "/v1/catalog/services" => "catalog_services",
            "/v1/catalog/service/" => "catalog_service_nodes",
            "/v1/catalog/node/" => "catalog_node_services",
            "/v1/catalog/node-services/" => "catalog_node_service_list",
            _ => return None,
        };
        let call = Self { word, node: node.as_str().to_owned() };
        call.count("api");
        Some(call)
    }

    /// Counts what came of it.
    pub(crate) fn end(self, status: StatusCode) {
        self.count(if status.is_success() { "api.success" } else { "rpc.error" });
    }

    fn count(&self, what: &str) {
        let name = format!("consul.client.{what}.{}", self.word);
        metrics::counter!(name, "node" => self.node.clone()).increment(1);
    }
}

/// A text that a client chose, as part of a metric: itself, as long as there are few of them.
fn free_text(text: &str) -> String {
    static KNOWN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if NAME_BYTES_MAX < text.len() {
        return OTHERS.to_owned();
    }
    let mut known = lock(&KNOWN);
    if !known.contains(text) {
        if METRIC_LABEL_VALUES_MAX <= known.len() {
            return OTHERS.to_owned();
        }
        known.insert(text.to_owned());
    }
    redact(text).into_owned()
}

/// A route's name: Consul writes an underscore for what a path holds behind its last slash.
fn request_name(method: &Method, path: &str) -> String {
    let parts = path.split('/').skip(1).map(|part| if part.is_empty() { "_" } else { part });
    let parts: Vec<&str> = parts.collect();
    format!("consul.http.{method}.{}", parts.join("."))
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

/// Methods whose times are counted.
const COUNTED: [Method; 6] =
    [Method::GET, Method::PUT, Method::DELETE, Method::POST, Method::HEAD, Method::OPTIONS];

/// What stands for texts beyond [`METRIC_LABEL_VALUES_MAX`].
const OTHERS: &str = "others";
