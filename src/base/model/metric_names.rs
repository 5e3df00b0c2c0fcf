//! How an operator wants metrics to be called, and which of them to be told: Consul's `telemetry`.

/// What `telemetry` says of names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricNames {
    /// What names begin with that are Consul's (`metrics_prefix`).
    pub prefix: String,
    /// Whether gauges are told without this machine's name in theirs.
    pub disable_hostname: bool,
    /// Beginnings of names, and whether such metrics are told (`prefix_filter`); the longest decides.
    pub filters: Vec<(String, bool)>,
    /// Whether those are told that no filter speaks of.
    pub filter_default: bool,
}

impl Default for MetricNames {
    fn default() -> Self {
        Self {
            prefix: "consul".to_owned(),
            disable_hostname: false,
            filters: Vec::new(),
            filter_default: true,
        }
    }
}

impl MetricNames {
    /// Whether a metric is told.
    #[must_use]
    pub fn tells(&self, name: &str) -> bool {
        let known = self.filters.iter().filter(|(beginning, _)| name.starts_with(beginning));
        known.max_by_key(|(beginning, _)| beginning.len()).map_or(self.filter_default, |it| it.1)
    }
}
