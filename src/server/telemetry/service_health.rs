//! Computes the gauges for problems and the health of services. They are computed for each snapshot
//! and never stored, so that a deleted service leaves no series behind.

use lictor_api::{AgentBackend as _, ClusterSummary, Metric};
use lictor_base::model::report::agent_problem::ProblemSeverity;
use lictor_base::model::report::severity::{ServiceHealth, ServiceState, rank_problems};
use lictor_state::acl::Authorizer;
use lictor_state::catalog::severity::HealthEvaluator;
use lictor_state::cluster::ClusterStatus;

use crate::api_backend::RunningAgentHandle;

/// Returns the number of problems, the number of services in each state, and the gauges of the most
/// severe services.
pub(crate) fn service_gauges(handle: &RunningAgentHandle, cluster: &ClusterStatus) -> Vec<Metric> {
    let (view, settings, acl) =
        (handle.reader.load(), handle.dns_settings(), Authorizer::allow_all());
    let summary = ClusterSummary::collect(handle, cluster, &handle.identity.node, &view, &acl);
    let evaluator =
        HealthEvaluator::new(&settings.selection, settings.only_passing, handle, handle.now());
    let mut services: Vec<_> = summary.lost.vanished_services(&view).collect();
    for entry in view.services() {
        let mut health = evaluator.evaluate(entry, entry.instances.values().map(AsRef::as_ref));
        summary.lost.add_to(entry.name.folded(), &mut health);
        services.push(health);
    }
    services.sort_by_key(ServiceHealth::rank);
    let nodes: Vec<_> =
        view.nodes().filter_map(|entry| entry.most_severe_node_check(handle.now())).collect();
    let problems = rank_problems(&summary.facts, &nodes, &services);
    let mut gauges = Vec::new();
    for (name, severity) in
        [("critical", ProblemSeverity::Critical), ("warning", ProblemSeverity::Warning)]
    {
        let count = problems.iter().filter(|it| it.kind.severity() == Some(severity)).count();
        gauges.push(gauge("lictor.problems", ("severity", name), count));
    }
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
