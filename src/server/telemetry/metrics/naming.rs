//! Metrics as they are counted → as an operator wants them to be called.

use lictor_api::{Metric, MetricsSnapshot};
use lictor_base::model::telemetry_config::TelemetryConfig;

pub(in crate::server) struct MetricNaming {
    /// What the operator wants.
    names: TelemetryConfig,
    /// What this machine is called, which Consul puts into the names of gauges.
    host: String,
}

impl MetricNaming {
    /// Names the metrics of this machine.
    pub(in crate::server) fn new(names: TelemetryConfig) -> Self {
        let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
        Self { names, host: host.unwrap_or_default() }
    }

    /// Gives all their names, and leaves out what is not to be told.
    pub(in crate::server) fn name(&self, mut snapshot: MetricsSnapshot) -> MetricsSnapshot {
        let with_host: Vec<Metric> = if self.names.disable_hostname || self.host.is_empty() {
            Vec::new()
        } else {
            snapshot.gauges.iter().filter_map(|gauge| self.with_host(gauge)).collect()
        };
        // Both: who reads one agent wants to know the names, and dashboards of Consul's users have the machine's in them.
        snapshot.gauges.extend(with_host);
        for metric in snapshot.gauges.iter_mut().chain(&mut snapshot.counters) {
            self.put_prefix(&mut metric.name);
        }
        for sample in &mut snapshot.samples {
            self.put_prefix(&mut sample.name);
        }
        snapshot.gauges.retain(|metric| self.names.is_enabled(&metric.name));
        snapshot.counters.retain(|metric| self.names.is_enabled(&metric.name));
        snapshot.samples.retain(|sample| self.names.is_enabled(&sample.name));
        snapshot
    }

    fn with_host(&self, gauge: &Metric) -> Option<Metric> {
        let rest = gauge.name.strip_prefix(CONSUL)?;
        Some(Metric { name: format!("{CONSUL}{}.{rest}", self.host), ..gauge.clone() })
    }

    fn put_prefix(&self, name: &mut String) {
        if let Some(rest) = name.strip_prefix(CONSUL) {
            *name = format!("{}.{rest}", self.names.prefix);
        }
    }
}

/// What names begin with here that are Consul's.
const CONSUL: &str = "consul.";

#[cfg(test)]
mod tests {
    use super::*;

    fn check(names: TelemetryConfig, expected: &[&str]) {
        let metric = |name: &str| Metric { name: name.to_owned(), labels: Vec::new(), value: 1.0 };
        let snapshot = MetricsSnapshot {
            counters: vec![metric("consul.raft.apply"), metric("lictor.dns.cache")],
            gauges: vec![metric("consul.autopilot.healthy"), metric("lictor.http.connections")],
            ..Default::default()
        };
        let named = MetricNaming { names, host: "h1".to_owned() }.name(snapshot);
        let found: Vec<_> = named.counters.iter().chain(&named.gauges).map(|it| &it.name).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn gauges_are_told_with_the_machines_name_too() {
        check(
            TelemetryConfig::default(),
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
    fn an_operator_chooses_names() {
        let filters = vec![("lictor.".to_owned(), false), ("lictor.dns".to_owned(), true)];
        let prefix = "a.b".to_owned();
        let names =
            TelemetryConfig { prefix, disable_hostname: true, filters, filter_default: true };
        check(names, &["a.b.raft.apply", "lictor.dns.cache", "a.b.autopilot.healthy"]);
    }
}
