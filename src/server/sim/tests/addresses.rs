//! Tests agents whose machines get another address while they run.

use std::net::IpAddr;

use lictor_base::model::report::agent_problem::{AgentProblem, ProblemSeverity};
use lictor_base::model::report::condition::Condition;
use serde_json::json;

use crate::sim::agents::file_service_name;
use crate::sim::convergence::resolve_addresses;
use crate::sim::process::AgentHandle;
use crate::sim::site::Protection;
use crate::sim::tests::outage::{TestCluster, wait};
use crate::sim::tests::response_cache::{get, send};

#[tokio::test(start_paused = true)]
async fn client_agent_and_lone_server_follow_their_addresses() {
    let cluster = TestCluster::start(1, Protection::None).await;
    for agent in [cluster.agent(1), cluster.server()] {
        assert_follows(&cluster, &agent).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn leader_and_follower_follow_their_addresses() {
    let cluster = TestCluster::start(3, Protection::Acl).await;
    for offset in [2, 0] {
        let number = (cluster.servers.wait_for_leader().await + offset) % 3 + 1;
        assert_follows(&cluster, &cluster.servers.server(number).unwrap()).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn agent_that_may_not_move_fails_until_its_address_returns() {
    let config = " follow_address_changes = false ";
    let cluster = TestCluster::start_with_client_config(3, Protection::None, config).await;
    // The servers get the setting with their next start.
    for number in 1..=3 {
        cluster.servers.kill(number);
        cluster.servers.start(number).await;
    }
    let leader = cluster.servers.server(cluster.servers.wait_for_leader().await).unwrap();
    for agent in [cluster.agent(1), leader.handle] {
        let observer = cluster.agent(2);
        let old = register_and_renumber(&agent).await;
        wait(16).await;
        for _ in 0..30 {
            assert_eq!(addresses(&cluster, &agent).await, [] as [IpAddr; 0], "{}", agent.name());
            send(&observer, "PUT kv/a", json!(1)).await;
            wait(1).await;
        }
        let explain = format!("dns/explain?name={}.service.consul", agent.name());
        for (asked, path) in [(&observer, explain.as_str()), (&agent, "agent/self")] {
            let text = get(asked, path).await.json().to_string();
            assert!(text.contains(&format!("lost its advertised address {old}")), "{text}");
            assert!(!text.contains("open port") && !text.contains("UDP is blocked"), "{text}");
        }
        agent.control.machine.host.change_address(old);
        wait(8).await;
        assert_eq!(addresses(&cluster, &agent).await, [old]);
        assert_eq!(problems(&agent), []);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn agent_does_not_move_after_a_short_loss_or_without_reaching_a_server() {
    let cluster = TestCluster::start(1, Protection::None).await;
    let agent = cluster.agent(1);
    let old = register_and_renumber(&agent).await;
    for second in 0..10 {
        if second == 4 {
            agent.control.machine.host.change_address(old);
        }
        wait(1).await;
        assert_eq!(agent.agent.members()[0].address, old);
        assert!(problems(&agent).iter().all(|it| it.condition != Condition::AddressLost));
    }
    cluster.servers.net.cut_link(renumbered(old), cluster.servers.ip(1));
    register_and_renumber(&agent).await;
    wait(20).await;
    assert_eq!(agent.agent.members()[0].address, old);
    assert!(problems(&agent).iter().any(|it| it.cause.contains("is not reachable")));
    cluster.servers.net.heal();
    wait(8).await;
    assert_eq!(addresses(&cluster, &agent).await, [renumbered(old)]);
}

#[tokio::test(start_paused = true)]
async fn lone_server_without_a_replacement_only_reports_the_loss() {
    let cluster = TestCluster::start(1, Protection::None).await;
    let server = cluster.server();
    server.control.machine.host.change_address([169, 254, 0, 1].into());
    wait(15).await;
    let loss = problems(&server).into_iter().find(|it| it.condition == Condition::AddressLost);
    assert_eq!(loss.unwrap().severity, ProblemSeverity::Critical);
    assert!(!cluster.servers.reader(1).load().node("n1").unwrap().is_marked_failed());
    send(&server, "PUT kv/a", json!(1)).await;
}

#[tokio::test(start_paused = true)]
async fn agent_changes_interfaces_only_after_a_callback() {
    let cluster = TestCluster::start(1, Protection::None).await;
    let second = renumbered(cluster.agents.ip(1));
    cluster.servers.net.use_second_interface(second);
    cluster.servers.net.put_behind_nat(second);
    let agent = cluster.agent(1);
    register_and_renumber(&agent).await;
    wait(16).await;
    assert_eq!(addresses(&cluster, &agent).await, [] as [IpAddr; 0]);
    assert!(problems(&agent).iter().any(|it| it.cause.contains("no other agent reaches")));
    cluster.servers.net.heal();
    wait(20).await;
    assert_eq!(addresses(&cluster, &agent).await, [second]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn restart_advertises_neither_a_lost_literal_nor_an_unreachable_address() {
    for (is_literal, has_left) in [(true, true), (true, false), (false, true), (false, false)] {
        let cluster = TestCluster::start(1, Protection::None).await;
        let old = cluster.agents.ip(1);
        let mut site = cluster.servers.site();
        let literal = format!(r#" advertise_addr = "{old}" "#);
        site.common_config += if is_literal { &literal } else { "" };
        cluster.servers.set_site(site);
        cluster.agents.kill(1);
        cluster.agents.start(1).unwrap().wait_for_startup().await;
        wait(3).await;
        if has_left {
            cluster.agents.process(1).unwrap().interrupt.cancel();
            wait(5).await;
        }
        cluster.agents.kill(1);
        cluster.agents.assign_new_ip(1);
        let new = cluster.agents.ip(1);
        cluster.servers.net.use_second_interface(new);
        cluster.servers.net.put_behind_nat(new);
        cluster.agents.start(1).unwrap();
        let resolve = async || resolve_addresses(&cluster.agent(2), &file_service_name(1)).await;
        for second in 0..40 {
            // Without a leave, the node has to fail first.
            let is_stale = |ip: &IpAddr| *ip == old && !has_left && second < 12;
            let found = resolve().await.unwrap();
            assert!(
                found.iter().all(is_stale),
                "{found:?} after {second} s, {is_literal} {has_left}"
            );
            wait(1).await;
        }
        let summary = get(&cluster.server(), "internal/ui/overview").await.json().to_string();
        assert!(
            summary.contains(&format!("lost its advertised address {old}"))
                && !summary.contains("open port"),
            "{summary}"
        );
        cluster.servers.net.heal();
        if is_literal {
            cluster.agent(1).control.machine.host.change_address(old);
        }
        wait(25).await;
        assert_eq!(Vec::from_iter(resolve().await.unwrap()), [if is_literal { old } else { new }]);
        assert_eq!(problems(&cluster.agent(1)), []);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn join_on_one_server_repairs_a_renumbered_site() {
    let cluster = TestCluster::start(3, Protection::None).await;
    cluster.agents.numbers().for_each(|number| cluster.agents.kill(number));
    let servers = [1, 2, 3].map(|number| cluster.servers.server(number).unwrap().handle);
    // The host names keep their old addresses.
    let hosts = servers.each_ref().map(|it| &it.control.machine.host);
    for host in hosts {
        host.change_address(renumbered(host.ip()));
    }
    wait(15).await;
    assert!(problems(&servers[0]).iter().any(|it| it.to_string().contains("`lictor join 10.")));
    for host in &hosts[1..] {
        send(&servers[0], &format!("PUT agent/join/{}", host.ip()), json!(null)).await;
    }
    wait(20).await;
    for server in &servers {
        assert_eq!(server.agent.members()[0].address, server.control.machine.host.ip());
        send(server, "PUT kv/a", json!(1)).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn expired_certificate_is_renewed_at_the_new_address_of_a_server() {
    let cluster = TestCluster::start(1, Protection::Enrolled).await;
    cluster.agents.kill(1);
    cluster.servers.assign_new_ip(1);
    wait(20).await;
    cluster.agents.start(1).unwrap();
    wait(3).await;
    assert!(cluster.agent(1).agent.proposer().leader_contact().has_leader);
}

/// Checks that the agent moves to a new address and back, each within ten seconds.
async fn assert_follows(cluster: &TestCluster, agent: &AgentHandle) {
    let old = register_and_renumber(agent).await;
    for expected in [renumbered(old), old] {
        agent.control.machine.host.change_address(expected);
        wait(10).await;
        assert_eq!(addresses(cluster, agent).await, [expected], "{}", agent.name());
        send(agent, "PUT kv/a", json!(1)).await;
        let peers = get(agent, "status/peers").await.json().to_string();
        assert_eq!(
            peers.contains(&format!("{expected}:")),
            agent.agent.raft().is_some(),
            "{peers}"
        );
        wait(5).await;
        assert_eq!(problems(agent), []);
    }
}

/// Registers a service with the agent's name, and returns the address that the machine then loses.
async fn register_and_renumber(agent: &AgentHandle) -> IpAddr {
    let service = json!({"Name": agent.name(), "Check": {"TTL": "1h", "Status": "passing"}});
    send(agent, "PUT agent/service/register", service).await;
    wait(3).await;
    let old = agent.control.machine.host.ip();
    agent.control.machine.host.change_address(renumbered(old));
    old
}

/// Returns another agent's answer for the service of `agent`.
async fn addresses(cluster: &TestCluster, agent: &AgentHandle) -> Vec<IpAddr> {
    Vec::from_iter(resolve_addresses(&cluster.agent(2), agent.name()).await.unwrap())
}

fn problems(agent: &AgentHandle) -> Vec<AgentProblem> {
    agent.agent.problems().own.to_report().problems
}

fn renumbered(old: IpAddr) -> IpAddr {
    let IpAddr::V4(old) = old else { panic!("{old} is not simulated") };
    IpAddr::V4((old.to_bits() + 100).into())
}
