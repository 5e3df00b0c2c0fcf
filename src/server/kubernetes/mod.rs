//! Registers the Services of Kubernetes clusters, each cluster on one node without an agent.
//!
//! On the Raft leader, [`feed`] turns the responses of [`client`] into events. The pure [`machine`]
//! keeps their [`objects`] in an [`inventory`], from which [`targets`], [`mapping`] and [`plan`]
//! derive transaction operations. [`cluster`] proposes those. Followers only test their [`access`].
//!
//! Running on the leader needs no lock and no pod. The `kube` crate would add 50 dependencies, and
//! does not detect a restored etcd. Definitions are written with the cluster's `acl_token`, but
//! health changes and removals with the leader's own rights, so that they continue if the token is
//! deleted.

pub(crate) mod access;
mod client;
mod cluster;
mod feed;
mod inventory;
mod machine;
mod mapping;
mod objects;
mod plan;
mod targets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use lictor_base::model::name::NodeName;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::problems::ProblemSource;
use lictor_state::catalog::reply::Topic;
use parking_lot::Mutex;

use self::cluster::ClusterSync;
use crate::cluster::ClusterService;
use crate::cluster::pool::PoolHandle;
use crate::external::ExternalAccess;
use crate::leader::{LeaderTask, LeaderTerm};

pub(crate) struct KubernetesSync {
    access: Arc<ExternalAccess>,
    members: PoolHandle,
    /// The problems of each cluster. `None` has those of the clusters without a block.
    reported: Mutex<BTreeMap<Option<NodeName>, Vec<AgentProblem>>>,
}

impl LeaderTask for KubernetesSync {
    const NAME: &'static str = "kubernetes";

    /// Returns when a reload changes the blocks.
    async fn run(&self, term: &LeaderTerm) {
        let mut changes = self.access.kubernetes.subscribe();
        let blocks = changes.borrow_and_update().clone();
        let clusters = blocks.iter().map(|it| ClusterSync::new(self, term, it).run());
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            _ = join(join_all(clusters), self.report_clusters_without_block(term)) => {}
        }
    }

    fn clean_up(&self) {
        self.reported.lock().clear();
        self.access.problems.set(ProblemSource::Kubernetes, []);
    }
}

impl KubernetesSync {
    pub(crate) fn new(cluster: &ClusterService) -> Self {
        Self {
            access: Arc::clone(&cluster.external),
            members: cluster.lan_pool.clone(),
            reported: Mutex::default(),
        }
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
        let names = view.nodes().filter(|it| it.is_kubernetes_cluster()).map(|it| &it.node.name);
        let blocks = self.access.kubernetes.borrow();
        let unknown = names.filter(|name| blocks.iter().all(|it| it.node != **name));
        let problems = unknown.map(|name| {
            let cause =
                format!("Kubernetes cluster {name} is not synced: the leader lacks its block");
            AgentProblem {
                unconfirmed_node: Some(name.clone()),
                ..AgentProblem::warning(
                    &format!("kubernetes {name}"),
                    &cause,
                    "add it on every server, or deregister the node",
                )
            }
        });
        problems.collect()
    }

    fn report(&self, cluster: Option<&NodeName>, problems: Vec<AgentProblem>) {
        let mut reported = self.reported.lock();
        reported.insert(cluster.cloned(), problems);
        self.access.problems.set(ProblemSource::Kubernetes, reported.values().flatten().cloned());
    }
}

const NODE_SCAN_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
