//! Renders a `MetricsSnapshot` as Consul's JSON or in the Prometheus text exposition format 0.0.4.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt as _, stream};
use lictor_base::model::name::ServiceName;
use lictor_base::supervise::block_in_place;
use lictor_base::util::terminal::escape_for_terminal;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use serde::Serialize;

use crate::error::ApiError;
use crate::json::GoNumber;
use crate::read::revocation::{can_read_agent, while_allowed};
use crate::read::scan::{ScanPurpose, SharedCall};
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::to_json_bytes;
use crate::router::{Routes, get};
use crate::{Api, EndlessStream, Metric, MetricSample, MetricsSnapshot, MetricsWindow};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/agent/metrics", get(get_metrics))
        .route("/v1/agent/metrics/stream", get(stream_metrics))
}

async fn get_metrics(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    call.acl.can_read_agent(&api.options.node).or_deny("agent:read", api.options.node.as_str())?;
    let is_prometheus = call.params.first_value("format") == Some("prometheus");
    if is_prometheus && !api.options.prometheus_enabled {
        return Err(ApiError::UnsupportedFormat(PROMETHEUS_DISABLED));
    }
    let snapshot = |window| readable_metrics(&api, &call.acl, window);
    let render = |_: &View, _| {
        Ok(Bytes::from(if is_prometheus {
            to_prometheus(&snapshot(MetricsWindow::Cumulative)).into_bytes()
        } else {
            call.serialize_body(&MetricsSnapshotJson::new(&snapshot(MetricsWindow::Interval)))?
        }))
    };
    // The gauges of services are computed from the whole catalog.
    let body = call.run_shared(&api, &[Topic::Services], ScanPurpose::Response, render).await?;
    let content_type =
        if is_prometheus { "text/plain; version=0.0.4; charset=utf-8" } else { "application/json" };
    Ok(([(header::CONTENT_TYPE, HeaderValue::from_static(content_type))], body).into_response())
}

/// Sends an indented JSON object at the end of each interval, until the client disconnects or
/// loses its permission, or the agent shuts down.
async fn stream_metrics(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_agent(&api.options.node).or_deny("agent:read", api.options.node.as_str())?;
    let intervals = api.services.backend.watch_metrics_intervals();
    let stop = api.services.stop.clone();
    let intervals = stream::unfold(intervals, async |mut intervals| {
        intervals.changed().await.ok().map(|()| ((), intervals))
    });
    let objects = while_allowed(&api, &call, can_read_agent, intervals).map(move |interval| {
        let ((), acl) = interval?;
        let snapshot = block_in_place(|| readable_metrics(&api, &acl, MetricsWindow::Interval));
        to_json_bytes(true, &MetricsSnapshotJson::new(&snapshot))
    });
    let objects = objects.take_until(stop.cancelled_owned());
    Ok((Extension(EndlessStream), Body::from_stream(objects)).into_response())
}

fn readable_metrics(api: &Api, acl: &Authorizer, window: MetricsWindow) -> MetricsSnapshot {
    let mut snapshot = api.services.backend.metrics(window);
    snapshot.gauges.retain(|gauge| is_gauge_readable(acl, gauge));
    snapshot
}

/// The gauges of a service require `service:read` for that service.
fn is_gauge_readable(acl: &Authorizer, gauge: &Metric) -> bool {
    !gauge.name.starts_with("lictor.service.")
        || gauge.labels.iter().all(|(_, service)| {
            ServiceName::new(service).is_ok_and(|name| acl.can_read_service(&name))
        })
}

/// The JSON response of `/v1/agent/metrics`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct MetricsSnapshotJson<'a> {
    /// Start of the ten-second interval over which the metrics were aggregated.
    timestamp: &'a str,
    gauges: Vec<GaugeJson<'a>>,
    /// Always empty. Included because Consul's response has this field.
    points: [u8; 0],
    counters: Vec<SampleJson<'a>>,
    samples: Vec<SampleJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct GaugeJson<'a> {
    name: &'a str,
    value: GoNumber,
    labels: BTreeMap<&'a str, &'a str>,
}

/// A counter or a distribution of samples.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SampleJson<'a> {
    name: &'a str,
    count: GoNumber,
    /// `sum` divided by the length of the aggregation interval in seconds.
    rate: GoNumber,
    sum: GoNumber,
    min: GoNumber,
    max: GoNumber,
    mean: GoNumber,
    stddev: GoNumber,
    labels: BTreeMap<&'a str, &'a str>,
}

impl<'a> MetricsSnapshotJson<'a> {
    pub(crate) fn new(snapshot: &'a MetricsSnapshot) -> Self {
        Self {
            timestamp: &snapshot.timestamp,
            gauges: snapshot.gauges.iter().map(gauge_to_json).collect(),
            points: [],
            counters: snapshot.counters.iter().map(counter_to_json).collect(),
            samples: snapshot.samples.iter().map(sample_to_json).collect(),
        }
    }
}

fn gauge_to_json(metric: &Metric) -> GaugeJson<'_> {
    GaugeJson {
        name: &metric.name,
        value: GoNumber(metric.value),
        labels: labels_to_map(&metric.labels),
    }
}

fn counter_to_json(metric: &Metric) -> SampleJson<'_> {
    let one = if metric.value == 0.0 { 0.0 } else { 1.0 };
    SampleJson {
        name: &metric.name,
        count: GoNumber(metric.value),
        rate: GoNumber(metric.value / INTERVAL_S),
        sum: GoNumber(metric.value),
        min: GoNumber(one),
        max: GoNumber(one),
        mean: GoNumber(one),
        stddev: GoNumber(0.0),
        labels: labels_to_map(&metric.labels),
    }
}

fn sample_to_json(sample: &MetricSample) -> SampleJson<'_> {
    #[expect(clippy::cast_precision_loss, reason = "the count for one interval is far below 2^53")]
    let count = sample.count as f64;
    SampleJson {
        name: &sample.name,
        count: GoNumber(count),
        rate: GoNumber(sample.sum / INTERVAL_S),
        sum: GoNumber(sample.sum),
        min: GoNumber(sample.min),
        max: GoNumber(sample.max),
        mean: GoNumber(sample.mean),
        stddev: GoNumber(sample.stddev),
        labels: labels_to_map(&sample.labels),
    }
}

fn labels_to_map(labels: &[(String, String)]) -> BTreeMap<&str, &str> {
    labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

/// Renders a snapshot in the Prometheus text format. Each metric family appears once, ordered by
/// name.
pub(crate) fn to_prometheus(snapshot: &MetricsSnapshot) -> String {
    let mut families = BTreeMap::<String, (&str, String)>::new();
    for (kind, metrics) in [("counter", &snapshot.counters), ("gauge", &snapshot.gauges)] {
        for family in metrics.chunk_by(|left, right| left.name == right.name) {
            let name = family.first().map_or_default(|it| sanitize_metric_name(&it.name));
            let lines = &mut families.entry(name.clone()).or_insert((kind, String::new())).1;
            for metric in family {
                push_prometheus_line(lines, &name, &metric.labels, None, metric.value);
            }
        }
    }
    for sample in &snapshot.samples {
        let name = sanitize_metric_name(&sample.name);
        let lines = &mut families.entry(name.clone()).or_insert(("summary", String::new())).1;
        for (quantile, value) in &sample.quantiles {
            push_prometheus_line(lines, &name, &sample.labels, Some(*quantile), *value);
        }
        #[expect(
            clippy::cast_precision_loss,
            reason = "the count for one interval is far below 2^53"
        )]
        let count = sample.count as f64;
        push_prometheus_line(lines, &format!("{name}_sum"), &sample.labels, None, sample.sum);
        push_prometheus_line(lines, &format!("{name}_count"), &sample.labels, None, count);
    }
    let mut text = String::new();
    for (name, (kind, lines)) in families {
        // Writing to a String cannot fail.
        let _ = write!(text, "# HELP {name} {name}\n# TYPE {name} {kind}\n{lines}");
    }
    text
}

fn push_prometheus_line(
    lines: &mut String,
    name: &str,
    labels: &[(String, String)],
    quantile: Option<f64>,
    value: f64,
) {
    lines.push_str(name);
    let labels =
        labels.iter().map(|(name, it)| (sanitize_metric_name(name), escape_label_value(it)));
    let mut separator = "{";
    for (name, value) in labels.chain(quantile.map(|it| ("quantile".to_owned(), it.to_string()))) {
        lines.extend([std::mem::replace(&mut separator, ","), &name, "=\"", &value, "\""]);
    }
    lines.push_str(if separator == "," { "} " } else { " " });
    // Writing to a String cannot fail.
    let _ = writeln!(lines, "{value}");
}

/// Replaces characters that are illegal in a Prometheus name with `_`, and prepends `_` to a
/// leading digit.
fn sanitize_metric_name(name: &str) -> String {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
    let sanitized: String = name.chars().map(|c| if is_legal(c) { c } else { '_' }).collect();
    if sanitized.starts_with(|c: char| c.is_ascii_digit()) {
        format!("_{sanitized}")
    } else {
        sanitized
    }
}

/// Escapes a label value. The format has no escapes for control characters other than newline, so
/// they become literal text such as `\u001b`.
fn escape_label_value(value: &str) -> String {
    escape_for_terminal(value.as_bytes(), &['\n'])
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

/// Length of a metrics interval in seconds. This is the go-metrics default, from which Consul
/// computes its rates.
const INTERVAL_S: f64 = 10.0;

/// Consul's error message for when Prometheus output is not enabled.
const PROMETHEUS_DISABLED: &str =
    "Prometheus is not enabled since its retention time is not positive";
