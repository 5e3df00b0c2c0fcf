//! Keeps the services of containers in the `LocalView`, and reports their problems.

use lictor_base::model::definition::Probe;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::recent_changes::ChangeSource;
use lictor_base::problems::ProblemSource;
use lictor_state::catalog::diff::diff_maps;

use crate::containers::{ContainerList, apply_containers, build_loopback_problems};
use crate::task::AgentTask;

impl AgentTask {
    /// Applies the latest list of containers. Also called after other definitions change, because
    /// they can take or release an ID that a container uses.
    pub(super) async fn refresh_containers(&mut self) {
        let list = self.containers.latest();
        let mut after = self.local.clone();
        let problems = apply_containers(&mut after, &list, &self.container_token, &self.options);
        self.report_container_problems(problems, &list);
        let before = self.local.clone();
        if let Err(error) =
            self.persist_and_publish_view(after, ChangeSource::Container.into()).await
        {
            tracing::error!(%error, "cannot update the services of containers");
        }
        for (id, old, new) in diff_maps(&before.checks, &self.local.checks) {
            if let Some((old, check)) = old.zip(new)
                && check.definition.probe == Probe::Container
                && old.status != check.status
            {
                self.log.log_status_change(id, check, Some(old.status), self.clock.now());
            }
        }
    }

    pub(super) fn report_container_problems(
        &mut self,
        mut problems: Vec<AgentProblem>,
        list: &ContainerList,
    ) {
        self.has_container_problems = !problems.is_empty() || !list.problems.is_empty();
        let loopback = build_loopback_problems(list);
        if !loopback.is_empty() && self.has_remote_peers() {
            problems.extend(loopback);
        }
        self.options.problems.set(ProblemSource::ContainerEngine, list.engine_problem.clone());
        self.options.problems.set(ProblemSource::Containers, problems);
    }

    /// Returns whether the cluster has other agents, and this one can be reached from outside.
    fn has_remote_peers(&self) -> bool {
        let view = self.reader.load();
        let is_client = view.is_ready() && !view.has_entire_catalog();
        let mut others = view.nodes().filter(|entry| entry.node.name != self.options.node);
        !self.options.node_info.address.ip().is_some_and(|ip| ip.is_loopback())
            && (is_client
                || others.any(|entry| entry.node_checks.iter().any(|it| it.is_serf_health())))
    }
}
