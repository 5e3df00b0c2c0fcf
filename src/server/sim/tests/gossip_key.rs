//! Tests the problems that an agent with an outdated gossip key causes.

use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use crate::sim::operator::{NEW_GOSSIP_KEY, rotate_gossip_key};
use crate::sim::process::AgentHandle;
use crate::sim::site::Protection;
use crate::sim::tests::outage::TestCluster;

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn agent_that_missed_a_rotation_gets_the_remedy_at_both_ends() {
    let cluster = TestCluster::start(1, Protection::Enrolled).await;
    cluster.agents.kill(1);
    sleep(Duration::from_secs(10)).await;
    rotate_gossip_key(&cluster.servers).await.unwrap();
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    sleep(Duration::from_secs(30)).await;
    let problems = |agent: &AgentHandle| json!(agent.agent.problems().own.to_report()).to_string();
    for text in [problems(&cluster.server()), problems(&cluster.agent(1))] {
        assert!(text.contains("serf/*.keyring") && !text.contains("open port"), "{text}");
        assert!(!text.contains(NEW_GOSSIP_KEY), "{text}");
    }
}
