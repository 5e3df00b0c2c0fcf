//! How an operator wants metrics to be called, and which of them to be told: Consul's `telemetry`.

/// What `telemetry` says of names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TelemetryConfig {
    /// What names begin with that are Consul's (`metrics_prefix`).
    pub prefix: String,
    /// Whether gauges are told without this machine's name in theirs.
    pub disable_hostname: bool,
    /// Beginnings of names, and whether such metrics are told (`prefix_filter`); the longest decides.
    pub filters: Vec<(String, bool)>,
    /// Whether those are told that no filter speaks of.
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
    /// Whether a metric is told.
    #[must_use]
    pub fn is_enabled(&self, name: &str) -> bool {
        let matching = self.filters.iter().filter(|(prefix, _)| name.starts_with(prefix));
        matching.max_by_key(|(prefix, _)| prefix.len()).map_or(self.filter_default, |it| it.1)
    }
}
