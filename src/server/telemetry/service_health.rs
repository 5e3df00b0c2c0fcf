//! Computes the gauges for the health of services. They are computed for each snapshot and never
//! stored, so that a deleted service leaves no series behind.

use lictor_api::Metric;
use lictor_base::model::dns_config::DnsSettings;
use lictor_base::model::severity::{ServiceHealth, ServiceState};
use lictor_state::catalog::View;
use lictor_state::catalog::severity::HealthEvaluator;

/// Returns the number of services in each state, and the gauges of the most severe services.
pub(crate) fn service_gauges(view: &View, settings: &DnsSettings) -> Vec<Metric> {
    let evaluator = HealthEvaluator::new(&settings.selection, settings.only_passing);
    let mut services: Vec<_> = view
        .services()
        .map(|entry| evaluator.evaluate(entry, entry.instances.values().map(AsRef::as_ref)))
        .collect();
    services.sort_by_key(ServiceHealth::rank);
    let mut gauges = Vec::new();
    for state in ServiceState::ALL {
        let count = services.iter().filter(|service| service.state() == state).count();
        gauges.push(gauge("lictor.services", ("state", state.as_str()), count));
    }
    for service in services.iter().take(LABELED_SERVICES_MAX) {
        let (label, is_down) = (("service", service.name), service.state() == ServiceState::Down);
        gauges.extend([
            gauge("lictor.service.down", label, usize::from(is_down)),
            gauge("lictor.service.healthy_instances", label, service.healthy_instances()),
            gauge("lictor.service.instances", label, service.instances()),
        ]);
    }
    gauges
}

#[expect(clippy::cast_precision_loss, reason = "metric values are floats")]
fn gauge(name: &str, (label, value): (&str, &str), count: usize) -> Metric {
    let labels = vec![(label.to_owned(), value.to_owned())];
    Metric { name: name.to_owned(), labels, value: count as f64 }
}

/// Maximum number of values of the `service` label.
const LABELED_SERVICES_MAX: usize = 500;
