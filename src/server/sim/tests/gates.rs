//! Tests the reports on which `maint -disable -wait` and `status -check NAME` rely.

use serde_json::{Value, json};

use crate::sim::process::AgentHandle;
use crate::sim::site::{APP_TOKEN, OPERATOR_TOKEN, Protection, put_until_accepted};
use crate::sim::tests::outage::{TestCluster, resolve, wait};

#[tokio::test(start_paused = true)]
async fn no_agent_passes_a_gate_before_a_check_has_passed_at_the_new_address() {
    let cluster = TestCluster::start(3, Protection::Acl).await;
    let hanging = [192, 0, 2, 9].into();
    cluster.servers.net.cut_link(cluster.agents.ip(1), hanging);
    let register = async |number: u8, target| {
        let check = json!({"TCP": format!("{target}:8300"), "Interval": "1h", "Timeout": "1h"});
        let web = json!({"Name": "web", "Address": format!("192.0.2.{number}"), "Check": check});
        put_until_accepted(&cluster.agent(1), APP_TOKEN, "/v1/agent/service/register", web).await;
    };
    let expect = async |address: u8, is_healthy: bool| {
        let servers = (1..=3).map(|number| cluster.servers.server(number).unwrap().handle);
        for agent in servers.chain([cluster.agent(1), cluster.agent(2)]) {
            assert_eq!(read_gates(&agent).await, [is_healthy; 2], "{}", agent.name());
            assert_eq!(resolve(&agent, "web").await, [address], "{}", agent.name());
        }
    };
    register(1, cluster.servers.ip(1)).await;
    wait(10).await;
    expect(1, true).await;

    register(2, hanging).await;
    expect(1, false).await;
    cluster.run("n1 restarts; n2 restarts; n3 restarts").await;
    expect(1, false).await;

    // A restore clears the mark, and the agent must set it again.
    let send = async |request: &str, body: &[u8]| {
        cluster.server().send_as(OPERATOR_TOKEN, request, body).await.unwrap()
    };
    let snapshot = send("GET /v1/snapshot", b"").await.body;
    assert_eq!(send("PUT /v1/snapshot", &snapshot).await.status, 200);
    wait(2).await;
    expect(1, false).await;

    register(3, cluster.servers.ip(2)).await;
    wait(1).await;
    expect(3, true).await;
}

/// Returns whether each of the two reports shows `web` as healthy.
async fn read_gates(agent: &AgentHandle) -> [bool; 2] {
    let get = async |path: &str| -> Value {
        agent.send_as(OPERATOR_TOKEN, &format!("GET /v1/{path}"), b"").await.unwrap().json()
    };
    let nodes = get("internal/ui/nodes?dns&service=web&stale").await;
    [get("dns/drain?name=web").await["IsHealthy"] == true, nodes[0]["Caveats"]["web"].is_null()]
}
