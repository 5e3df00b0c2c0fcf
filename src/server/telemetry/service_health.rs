//! Computes the gauges for problems and the health of services. They are computed for each snapshot
//! and never stored, so that a deleted service leaves no series behind.

use lictor_api::{AgentBackend as _, Metric, summarize_cluster};
use lictor_base::model::report::agent_problem::ProblemSeverity;
use lictor_base::model::report::severity::{ServiceHealth, ServiceState};
use lictor_state::acl::Authorizer;
use lictor_state::catalog::severity::HealthEvaluator;
use lictor_state::cluster::ClusterStatus;

use crate::api_backend::RunningAgentHandle;

/// Returns the number of problems, the number of services in each state, and the gauges of the most
/// severe services.
pub(crate) fn service_gauges(handle: &RunningAgentHandle, cluster: &ClusterStatus) -> Vec<Metric> {
    let view = handle.reader.load();
    let settings = handle.dns_settings();
    let acl = Authorizer::allow_all();
    let mut summary = summarize_cluster(handle, cluster, &handle.identity.node, &view, &acl);
    let evaluator =
        HealthEvaluator::new(&settings.selection, settings.only_passing, handle, handle.now());
    let mut services = evaluator.evaluate_all(&view, &summary.lost, None);
    services.sort_by_cached_key(ServiceHealth::rank);
    let nodes = view.nodes().map(|it| it.failing_node_checks(handle.now()));
    summary.overview.rank(&summary.facts, nodes, &services);
    let problems = summary.overview.problems;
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
        let label = ("service", service.name);
        let is_down = service.state() == ServiceState::Down;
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
