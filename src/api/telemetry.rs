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

use crate::request::call::ApiCall;

/// How long the requests of a path took: `consul.http.GET.v1.kv._`, in milliseconds. Those of methods that nobody uses are
/// not counted: any text may be one.
#[derive(Default)]
pub(crate) struct RouteTimers([OnceLock<Histogram>; TIMED_METHODS.len()]);

/// A request that is under way; its time counts when this goes. One that is given up counts too.
pub(crate) struct RequestTimer {
    histogram: Histogram,
    started: Instant,
}

impl RouteTimers {
    /// Begins to measure a request of the path.
    pub(crate) fn start(&self, method: &Method, path: &str) -> Option<RequestTimer> {
        let (histogram, _) = self.0.iter().zip(&TIMED_METHODS).find(|(_, seen)| *seen == method)?;
        // Looked up by name once: the facade would make the name and hash it for every request.
        let histogram =
            histogram.get_or_init(|| metrics::histogram!(request_metric_name(method, path)));
        Some(RequestTimer { histogram: histogram.clone(), started: Instant::now() })
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        self.histogram.record(to_millis(self.started.elapsed()));
    }
}

/// Measures what began at a moment, in milliseconds, under Consul's name for it.
pub(crate) fn record_elapsed(name: &'static str, started: Instant) {
    metrics::histogram!(name).record(to_millis(started.elapsed()));
}

/// Counts a read of the catalog.
pub(crate) fn count_read() {
    metrics::counter!("consul.client.rpc").increment(1);
    metrics::counter!("consul.rpc.query").increment(1);
}

/// Counts a user event, of all and of its name.
pub(crate) fn count_event(name: &str) {
    metrics::counter!("consul.serf.events").increment(1);
    metrics::counter!(format!("consul.serf.events.consul:event:{}", bounded_label(name)))
        .increment(1);
}

/// Counts a question for a service: `consul.catalog.service.query` and its kin. `table` is `catalog` or `health`; `name`
/// is what was asked for, `service` what the catalog has of it.
pub(crate) fn count_lookup(
    table: &str,
    name: &str,
    service: Option<&Arc<ServiceEntry>>,
    counter: &ApiCall,
) {
    let label =
        service.map_or_else(|| bounded_label(name), |service| service.name.as_str().to_owned());
    let label = Label::new("service", label);
    let count = |suffix: &str, labels: Vec<Label>| {
        metrics::counter!(format!("consul.{table}.service.{suffix}"), labels).increment(1);
    };
    count("query", vec![label.clone()]);
    // Consul sorts the tags, and its formats show the last of them.
    if let Some(tag) = counter.params.all("tag").max() {
        count("query-tag", vec![label.clone()]);
        // Names and tags are few each, and their pairs would be many.
        let is_tracked = bounded_label(&format!("{}\n{tag}", label.value())) != OVERFLOW_LABEL;
        let tag = if is_tracked { tag } else { OVERFLOW_LABEL };
        count("query-tags", vec![label.clone(), Label::new("tag", redact(tag).into_owned())]);
    }
    if service.is_none() {
        count("not-found", vec![label]);
    }
}

/// A request of the catalog that is under way, as Consul counts those beside their times.
pub(crate) struct CatalogRequestCounter {
    /// What Consul calls it.
    operation: &'static str,
    node: String,
}

impl CatalogRequestCounter {
    /// Counts a request that begins, if its path is one of the catalog's.
    pub(crate) fn start(node: &NodeName, path: &str) -> Option<Self> {
        let operation = match path {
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
        let counter = Self { operation, node: node.as_str().to_owned() };
        counter.increment("api");
        Some(counter)
    }

    /// Counts what came of it.
    pub(crate) fn finish(self, status: StatusCode) {
        self.increment(if status.is_success() { "api.success" } else { "rpc.error" });
    }

    fn increment(&self, suffix: &str) {
        let name = format!("consul.client.{suffix}.{}", self.operation);
        metrics::counter!(name, "node" => self.node.clone()).increment(1);
    }
}

/// A text that a client chose, as part of a metric: itself, as long as there are few of them.
fn bounded_label(text: &str) -> String {
    static SEEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if NAME_BYTES_MAX < text.len() {
        return OVERFLOW_LABEL.to_owned();
    }
    let mut seen = lock(&SEEN);
    if !seen.contains(text) {
        if METRIC_LABEL_VALUES_MAX <= seen.len() {
            return OVERFLOW_LABEL.to_owned();
        }
        seen.insert(text.to_owned());
    }
    redact(text).into_owned()
}

/// A route's name: Consul writes an underscore for what a path holds behind its last slash.
fn request_metric_name(method: &Method, path: &str) -> String {
    let parts = path.split('/').skip(1).map(|part| if part.is_empty() { "_" } else { part });
    let parts: Vec<&str> = parts.collect();
    format!("consul.http.{method}.{}", parts.join("."))
}

fn to_millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

/// Methods whose times are counted.
const TIMED_METHODS: [Method; 6] =
    [Method::GET, Method::PUT, Method::DELETE, Method::POST, Method::HEAD, Method::OPTIONS];

/// What stands for texts beyond [`METRIC_LABEL_VALUES_MAX`].
const OVERFLOW_LABEL: &str = "others";
