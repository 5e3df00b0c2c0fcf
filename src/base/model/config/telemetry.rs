//! Defines Consul's `telemetry` settings, which control how metrics are named and filtered.

/// The naming and filtering settings for metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TelemetryConfig {
    /// Prefix of the Consul-compatible metric names (`metrics_prefix`).
    pub prefix: String,
    /// Whether to omit the host name from gauge names.
    pub disable_hostname: bool,
    /// Pairs of a metric name prefix and whether metrics with that prefix are reported
    /// (`prefix_filter`). The longest matching prefix applies.
    pub filters: Vec<(String, bool)>,
    /// Whether to report metrics that match no filter.
    pub filter_default: bool,
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self {
            prefix: "consul".to_owned(),
            disable_hostname: false,
            filters: Vec::new(),
            filter_default: true,
        }
    }
}

impl TelemetryConfig {
    /// Returns whether the filters allow reporting the metric `name`.
    #[must_use]
    pub fn is_metric_enabled(&self, name: &str) -> bool {
        let matching = self.filters.iter().filter(|(prefix, _)| name.starts_with(prefix));
        matching.max_by_key(|(prefix, _)| prefix.len()).map_or(self.filter_default, |it| it.1)
    }
}
