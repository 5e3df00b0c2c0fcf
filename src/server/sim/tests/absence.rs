//! Tests that a client agent does not deny a name after a write that creates it has been acknowledged.

use std::time::Duration;

use futures_util::future::join_all;
use hickory_proto::op::{Message, ResponseCode};
use serde_json::json;
use tokio::time::sleep;

use crate::sim::process::AgentHandle;
use crate::sim::site::{OPERATOR_TOKEN, Protection};
use crate::sim::tests::outage::TestCluster;

#[tokio::test(start_paused = true)]
async fn query_after_a_write_does_not_share_an_earlier_denial() {
    let cluster = TestCluster::start(1, Protection::None).await;
    let agent = cluster.agent(1);
    cluster.servers.net.set_lag(cluster.agents.ip(1), Duration::from_millis(50));
    let write_and_query = async {
        // The server's denial of the first query is now on its way to the agent.
        sleep(Duration::from_millis(60)).await;
        let body = json!({"Node": "host", "Address": "192.0.2.1", "Service": {"Service": "new"}});
        let body = body.to_string();
        let server = cluster.server();
        let response = server.send_as(OPERATOR_TOKEN, "PUT /v1/catalog/register", body.as_bytes());
        assert_eq!(response.await.unwrap().status, 200);
        query(&agent).await
    };
    let rcodes = tokio::join!(query(&agent), write_and_query);
    assert_eq!(rcodes, (vec![ResponseCode::NXDomain; 3], vec![ResponseCode::NoError; 3]));
}

/// Asks for the service, the node and the reverse name at the same time.
async fn query(agent: &AgentHandle) -> Vec<ResponseCode> {
    let questions =
        [("new.service.consul", "A"), ("host.node.consul", "A"), ("1.2.0.192.in-addr.arpa", "PTR")];
    let ask = async |(name, qtype): &(&str, &str)| {
        let reply = agent.run_in_process(agent.agent.query_dns(name, qtype)).await;
        Message::from_vec(&reply.flatten().unwrap()).unwrap().metadata.response_code
    };
    join_all(questions.iter().map(ask)).await
}
