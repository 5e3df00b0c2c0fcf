//! Tests the nodes that a client agent subscribes to without a query, for its alias checks.

use std::collections::BTreeSet;

use lictor_base::model::limits::EXCERPT_IDLE_MAX;

use super::*;

#[tokio::test(start_paused = true)]
async fn subscribed_node_is_followed_from_before_it_exists_until_it_is_released() {
    let cluster = FakeCluster::new();
    cluster.register("own", "db", "passing");
    let agent = cluster.start_agent(None, Now(0));
    agent.cache.configure_prefetch(prefetch::scope_with_limit(100));
    wait_for_updates().await;
    let own = NodeName::new("own").unwrap();
    let other = NodeName::new("n1").unwrap();
    let proposer = RemoteProposer::new(agent.cache.clone(), own, Vec::new, Duration::ZERO);
    let reader = agent.cache.reader();
    let mut waiter = reader.register_waiter(vec![Topic::Node(other.clone())]);

    proposer.subscribe_to_nodes(&BTreeSet::from([other]));
    timeout(Duration::from_secs(1), waiter.changed()).await.unwrap();
    assert!(reader.load().can_answer_for_node("n1") && reader.load().node("n1").is_none());

    sleep(EXCERPT_IDLE_MAX + Duration::from_secs(60)).await;
    cluster.register("n1", "web", "passing");
    timeout(Duration::from_secs(1), waiter.changed()).await.unwrap();
    assert!(reader.load().node("n1").is_some());

    proposer.subscribe_to_nodes(&BTreeSet::new());
    sleep(Duration::from_secs(60)).await;
    assert!(reader.load().node("n1").is_none());
    agent.stop().await;
}
