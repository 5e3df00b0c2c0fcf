//! Records metrics for requests, writes and lookups under Consul's names.
//!
//! Metrics are never freed, so their cardinality is bounded: only a limited number of
//! client-supplied strings are used in names and labels, and requests are recorded by route rather
//! than by full path.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use axum::http::{Method, StatusCode};
use lictor_base::model::limits::{METRIC_LABEL_VALUES_MAX, NAME_BYTES_MAX};
use lictor_base::model::name::NodeName;
use lictor_base::util::redact::redact;
use lictor_state::catalog::state::ServiceEntry;
use metrics::{Histogram, Label};
use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

use crate::request::inputs::ReadInputs;

/// Per-method latency histograms of one route, in milliseconds: `consul.api.http` with labels, and
/// the older form such as `consul.http.GET.v1.kv._`. Uncommon methods are not recorded, because a
/// method can be any string.
#[derive(Default)]
pub(crate) struct RouteTimers([OnceLock<Arc<[Histogram; 2]>>; TIMED_METHODS.len()]);

/// Records a request's duration when dropped, including for cancelled requests.
pub(crate) struct RequestTimer {
    histograms: Arc<[Histogram; 2]>,
    started: Instant,
}

impl RouteTimers {
    /// Starts timing a request. Returns `None` if its method is not recorded.
    pub(crate) fn start_request_timer(&self, method: &Method, path: &str) -> Option<RequestTimer> {
        let (histograms, _) =
            self.0.iter().zip(&TIMED_METHODS).find(|(_, seen)| *seen == method)?;
        // Cache the handles, because the `metrics` facade would build and hash the names on every
        // request.
        let histograms = histograms.get_or_init(|| {
            // As in Consul, the route `/v1/kv/` has the label `v1_kv_`.
            let route = path.trim_start_matches('/').replace('/', "_");
            let labels = vec![Label::new("method", method.to_string()), Label::new("path", route)];
            Arc::new([
                metrics::histogram!("consul.api.http", labels),
                metrics::histogram!(request_metric_name(method, path)),
            ])
        });
        Some(RequestTimer { histograms: Arc::clone(histograms), started: Instant::now() })
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        let elapsed_ms = to_millis(self.started.elapsed());
        for histogram in self.histograms.as_slice() {
            histogram.record(elapsed_ms);
        }
    }
}

/// Records the milliseconds since `started` in the histogram `name`.
pub(crate) fn record_elapsed_ms(name: &'static str, started: Instant) {
    metrics::histogram!(name).record(to_millis(started.elapsed()));
}

pub(crate) fn count_read_request() {
    metrics::counter!("consul.client.rpc").increment(1);
    metrics::counter!("consul.rpc.query").increment(1);
}

/// Counts a user event, both in total and by name.
pub(crate) fn count_user_event(name: &str) {
    metrics::counter!("consul.serf.events").increment(1);
    metrics::counter!(format!("consul.serf.events.consul:event:{}", limit_label_cardinality(name)))
        .increment(1);
}

/// Counts a service lookup in `consul.catalog.service.query` and related metrics. `table` is
/// `catalog` or `health`, `name` is the requested name, and `service` is its catalog entry, if any.
pub(crate) fn count_service_lookup(
    table: &str,
    name: &str,
    service: Option<&Arc<ServiceEntry>>,
    counter: &ReadInputs,
) {
    let label = service
        .map_or_else(|| limit_label_cardinality(name), |service| service.name.as_str().to_owned());
    let label = Label::new("service", label);
    let count = |suffix: &str, labels: Vec<Label>| {
        metrics::counter!(format!("consul.{table}.service.{suffix}"), labels).increment(1);
    };
    count("query", vec![label.clone()]);
    // If the request has several `tag` parameters, label the metric with the alphabetically last
    // one, as Consul's metrics output does.
    if let Some(tag) = counter.params.all_values("tag").max() {
        count("query-tag", vec![label.clone()]);
        // Limit the number of distinct (service, tag) pairs too, because even a few services and
        // tags produce many time series.
        let is_tracked =
            limit_label_cardinality(&format!("{}\n{tag}", label.value())) != OVERFLOW_LABEL;
        let tag = if is_tracked { tag } else { OVERFLOW_LABEL };
        count("query-tags", vec![label.clone(), Label::new("tag", redact(tag).into_owned())]);
    }
    if service.is_none() {
        count("not-found", vec![label]);
    }
}

/// Increments Consul's request, success and error counters for one `/v1/catalog` request.
pub(crate) struct CatalogRequestCounter {
    /// The operation's name within Consul's metric names.
    operation: &'static str,
    node: String,
}

impl CatalogRequestCounter {
    /// Counts the start of a request. Returns `None` unless `path` is a catalog route.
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

    /// Counts the request as a success or an error.
    pub(crate) fn count_outcome(self, status: StatusCode) {
        self.increment(if status.is_success() { "api.success" } else { "rpc.error" });
    }

    fn increment(&self, suffix: &str) {
        let name = format!("consul.client.{suffix}.{}", self.operation);
        metrics::counter!(name, "node" => self.node.clone()).increment(1);
    }
}

/// Returns a client-supplied string for use in a metric, or `OVERFLOW_LABEL` if it is too long or
/// too many distinct values have been seen.
fn limit_label_cardinality(text: &str) -> String {
    static SEEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if NAME_BYTES_MAX < text.len() {
        return OVERFLOW_LABEL.to_owned();
    }
    let mut seen = SEEN.lock();
    if !seen.contains(text) {
        if METRIC_LABEL_VALUES_MAX <= seen.len() {
            return OVERFLOW_LABEL.to_owned();
        }
        seen.insert(text.to_owned());
    }
    redact(text).into_owned()
}

/// Builds a route's metric name. As in Consul, `_` replaces the variable part after a trailing
/// slash.
fn request_metric_name(method: &Method, path: &str) -> String {
    let parts = path.split('/').skip(1).map(|part| if part.is_empty() { "_" } else { part });
    let parts: Vec<&str> = parts.collect();
    format!("consul.http.{method}.{}", parts.join("."))
}

fn to_millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

const TIMED_METHODS: [Method; 6] =
    [Method::GET, Method::PUT, Method::DELETE, Method::POST, Method::HEAD, Method::OPTIONS];

/// Replaces label values once [`METRIC_LABEL_VALUES_MAX`] distinct ones have been seen.
const OVERFLOW_LABEL: &str = "others";
