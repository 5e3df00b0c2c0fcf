//! Renames and filters metrics according to the telemetry configuration.

use std::sync::Arc;

use arc_swap::ArcSwap;
use lictor_api::{Metric, MetricsSnapshot};
use lictor_base::model::config::telemetry::TelemetryConfig;

pub(crate) struct MetricNaming {
    config: Arc<ArcSwap<TelemetryConfig>>,
    /// The hostname, which Consul includes in gauge names. Empty to omit it.
    host: String,
}

impl MetricNaming {
    pub(crate) fn new(config: TelemetryConfig) -> Self {
        let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
        Self { config: Arc::new(ArcSwap::from_pointee(config)), host: host.unwrap_or_default() }
    }

    pub(crate) fn reload_filters(&self, next: &TelemetryConfig) {
        let filters = next.filters.clone();
        self.config.store(Arc::new(TelemetryConfig {
            filters,
            ..TelemetryConfig::clone(&self.config.load())
        }));
    }

    /// Returns the same naming with `disable_hostname` set.
    pub(crate) fn without_hostname(&self) -> Self {
        Self { config: Arc::clone(&self.config), host: String::new() }
    }

    /// Applies the configured prefix and hostname to the metric names, and removes the metrics that
    /// are filtered out.
    pub(crate) fn apply(&self, mut snapshot: MetricsSnapshot) -> MetricsSnapshot {
        let config = self.config.load();
        let with_host: Vec<Metric> = if config.disable_hostname || self.host.is_empty() {
            Vec::new()
        } else {
            snapshot.gauges.iter().filter_map(|gauge| self.gauge_with_hostname(gauge)).collect()
        };
        // Report each gauge both with and without the hostname in its name. Consul dashboards
        // expect the hostname, while the name without it is the same on every agent.
        snapshot.gauges.extend(with_host);
        for metric in snapshot.gauges.iter_mut().chain(&mut snapshot.counters) {
            self.replace_prefix(&mut metric.name);
        }
        for sample in &mut snapshot.samples {
            self.replace_prefix(&mut sample.name);
        }
        snapshot.gauges.retain(|metric| config.is_metric_enabled(&metric.name));
        snapshot.counters.retain(|metric| config.is_metric_enabled(&metric.name));
        snapshot.samples.retain(|sample| config.is_metric_enabled(&sample.name));
        snapshot
    }

    fn gauge_with_hostname(&self, gauge: &Metric) -> Option<Metric> {
        let rest = gauge.name.strip_prefix(CONSUL_PREFIX)?;
        Some(Metric { name: format!("{CONSUL_PREFIX}{}.{rest}", self.host), ..gauge.clone() })
    }

    fn replace_prefix(&self, name: &mut String) {
        if let Some(rest) = name.strip_prefix(CONSUL_PREFIX) {
            *name = format!("{}.{rest}", self.config.load().prefix);
        }
    }
}

/// Prefix of the Consul-compatible metric names, which the configured prefix replaces.
const CONSUL_PREFIX: &str = "consul.";

#[cfg(test)]
mod tests {
    use super::*;

    fn naming(config: TelemetryConfig) -> MetricNaming {
        MetricNaming { host: "h1".to_owned(), ..MetricNaming::new(config) }
    }

    fn check(naming: &MetricNaming, expected: &[&str]) {
        let metric = |name: &str| Metric { name: name.to_owned(), labels: Vec::new(), value: 1.0 };
        let snapshot = MetricsSnapshot {
            counters: vec![metric("consul.raft.apply"), metric("lictor.dns.cache")],
            gauges: vec![metric("consul.autopilot.healthy"), metric("lictor.http.connections")],
            ..Default::default()
        };
        let named = naming.apply(snapshot);
        let actual: Vec<_> =
            named.counters.iter().chain(&named.gauges).map(|it| &it.name).collect();
        assert_eq!(actual, expected);
    }

    #[test]
    fn gauges_are_also_reported_with_the_hostname() {
        check(
            &naming(TelemetryConfig::default()),
            &[
                "consul.raft.apply",
                "lictor.dns.cache",
                "consul.autopilot.healthy",
                "lictor.http.connections",
                "consul.h1.autopilot.healthy",
            ],
        );
    }

    #[test]
    fn hostname_can_be_omitted_for_one_sink() {
        check(
            &naming(TelemetryConfig::default()).without_hostname(),
            &[
                "consul.raft.apply",
                "lictor.dns.cache",
                "consul.autopilot.healthy",
                "lictor.http.connections",
            ],
        );
    }

    #[test]
    fn configured_prefix_and_filters_apply() {
        let filters = vec![("lictor.".to_owned(), false), ("lictor.dns".to_owned(), true)];
        let prefix = "a.b".to_owned();
        let config =
            TelemetryConfig { prefix, disable_hostname: true, filters, filter_default: true };
        check(&naming(config), &["a.b.raft.apply", "lictor.dns.cache", "a.b.autopilot.healthy"]);
    }
}
