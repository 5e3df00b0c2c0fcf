//! Tests how long a client agent keeps the old cluster's data after a switch to a new cluster.

use lictor_state::cluster::ClusterIdentity;

use super::*;

/// Returns an agent whose token the new cluster lacks, and in which `web` has moved.
async fn switch_to_cluster_without_token() -> (Arc<FakeCluster>, TestClientAgent) {
    let identity = |id| ClusterIdentity { id, servers: BTreeMap::new() };
    let cluster = FakeCluster::new();
    cluster.register("n1", "web", "passing");
    let agent = cluster.start_agent(None, Now(0));
    agent.set_own_token("a");
    agent.cache.set_cluster(&identity(1));
    agent.cache.subscribe(&service_key("web")).await.unwrap();
    agent.cache.set_cluster(&identity(2));
    cluster.deregister("n1", "web");
    cluster.register("n2", "web", "passing");
    (cluster, agent)
}

#[tokio::test(start_paused = true)]
async fn old_data_is_kept_until_the_tokens_are_restored() {
    let (cluster, agent) = switch_to_cluster_without_token().await;
    sleep(Duration::from_secs(600)).await;
    assert_eq!(agent.format_services(), "web: n1 passing\n");
    assert!(agent.cache.restore_wait_warning().is_some());
    cluster.set_token("a", false);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(agent.format_services(), "web: n2 passing\n");
    assert_eq!(agent.cache.restore_wait_warning(), None);
}

#[tokio::test(start_paused = true)]
async fn wait_for_the_tokens_ends_after_an_hour() {
    let (_cluster, agent) = switch_to_cluster_without_token().await;
    sleep(Duration::from_secs(3_590)).await;
    assert!(agent.cache.is_switching_cluster());
    sleep(Duration::from_secs(30)).await;
    assert!(!agent.cache.is_switching_cluster());
}
