//! Registers the Services of Kubernetes clusters, each cluster on one node without an agent.
//!
//! Only the Raft leader contacts the clusters. [`client`] lists and watches their [`objects`] into
//! an [`inventory`]. The pure modules [`targets`], [`mapping`] and [`plan`] turn that into
//! transaction operations, which [`cluster`] proposes. An inventory exists only once all its lists
//! are complete, so no failure can make an instance look deleted.

mod objects;

mod client;

mod inventory;

mod targets;

mod mapping;

mod plan;

mod cluster;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join, join_all};
use lictor_base::model::name::NodeName;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::util::lock::lock;
use lictor_config::KubernetesConfig;
use lictor_state::acl::TokenResolver;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::NodeEntry;

use self::cluster::ClusterSync;
use crate::catalog_access::CatalogAccess;
use crate::leader::{LeaderTask, LeaderTerm};

pub(crate) struct KubernetesSync {
    clusters: Vec<KubernetesConfig>,

    tokens: Arc<dyn TokenResolver>,
    problems: ProblemList,
    /// The problems of each cluster. `None` has those of the clusters without a block.
    reported: Mutex<BTreeMap<Option<NodeName>, Vec<AgentProblem>>>,
}

impl LeaderTask for KubernetesSync {
    const NAME: &'static str = "kubernetes";

    async fn run(&self, term: &LeaderTerm) {
        let clusters = self.clusters.iter().map(|it| ClusterSync::new(self, term, it).run());
        join(join_all(clusters), self.report_clusters_without_block(term)).await;
    }

    fn clean_up(&self) {
        lock(&self.reported).clear();
        self.problems.set(ProblemSource::Kubernetes, []);
    }
}

impl KubernetesSync {
    pub(crate) fn new(clusters: Vec<KubernetesConfig>, catalog: &CatalogAccess) -> Self {
        let (tokens, problems) = (Arc::clone(&catalog.resolver), catalog.problems.clone());
        Self { clusters, tokens, problems, reported: Mutex::default() }
    }

    /// Never returns.
    async fn report_clusters_without_block(&self, term: &LeaderTerm) {
        let mut nodes = term.reader.register_waiter(vec![Topic::Nodes]);
        loop {
            self.report(None, self.find_clusters_without_block(term));
            tokio::time::sleep(NODE_SCAN_INTERVAL).await;
            nodes.changed().await;
        }
    }

    fn find_clusters_without_block(&self, term: &LeaderTerm) -> Vec<AgentProblem> {
        let view = term.reader.load();
        let names = view.nodes().filter(|it| is_cluster_node(it)).map(|it| &it.node.name);
        let unknown = names.filter(|name| self.clusters.iter().all(|it| it.node != **name));
        let problems = unknown.map(|name| {
            let cause =
                format!("Kubernetes cluster {name} is not synced: the leader lacks its block");
            AgentProblem::warning(
                &format!("kubernetes {name}"),
                &cause,
                "add it on every server, or deregister the node",
            )
        });
        problems.collect()
    }

    fn report(&self, cluster: Option<&NodeName>, problems: Vec<AgentProblem>) {
        let mut reported = lock(&self.reported);
        reported.insert(cluster.cloned(), problems);
        self.problems.set(ProblemSource::Kubernetes, reported.values().flatten().cloned());
    }
}

fn is_cluster_node(entry: &NodeEntry) -> bool {
    entry.node.meta.contains_key(NODE_META_KEY)
        && !entry.node_checks.iter().any(|it| it.is_serf_health())
}

/// The node metadata key that distinguishes a cluster's node from any other, including that of
/// consul-k8s.
const NODE_META_KEY: &str = "lictor-kubernetes";

const NODE_SCAN_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
