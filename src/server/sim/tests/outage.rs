//! Tests an agent's DNS answers while servers are unreachable, and just after they return.

use std::net::IpAddr;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::ServiceName;
use lictor_cluster::remote::PrefetchScope;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::CommandLevel;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::sim::SimServers;
use crate::sim::agents::SimAgents;
use crate::sim::convergence::resolve_addresses;
use crate::sim::network::FirewallRule;
use crate::sim::process::AgentHandle;
use crate::sim::site::{APP_TOKEN, OPERATOR_TOKEN, Protection, put_until_accepted};

#[tokio::test(start_paused = true)]
async fn forwarded_names_follow_the_client_agents_settings_also_in_an_outage() {
    let config =
        r#"domain = "corp.test" dns_config { a_record_limit = 1 service_ttl { "*" = "7s" } }"#;
    let cluster = TestCluster::start_with_client_config(1, Protection::None, config).await;
    let client = cluster.agent(1);
    register(&client, instance("web", 1)).await;
    register(&client, instance("web", 2)).await;
    client.send("POST /v1/query", &json!({"Name": "q", "Service": {"Service": "web"}})).await;
    let ask = async |name, kind| {
        let reply = client.run_in_process(client.agent.query_dns(name, kind)).await.flatten();
        hickory_proto::op::Message::from_vec(&reply.unwrap()).unwrap().answers
    };
    for ttl in [7, 0] {
        assert_eq!(
            ask("q.query.corp.test", "A").await.iter().map(|it| it.ttl).collect::<Vec<_>>(),
            [ttl]
        );
        assert_eq!(
            ask("1.2.0.192.in-addr.arpa", "PTR").await[0].data.to_string(),
            "web.service.dc1.corp.test."
        );
        let explain = "GET /v1/dns/explain?name=q.query.corp.test";
        let explanation = client.send(explain, &Value::Null).await.unwrap().json();
        let outcome = explanation["names"][0]["outcome"].as_str().unwrap();
        assert_eq!(outcome.contains("stale for"), ttl == 0, "{explanation}");
        cluster.cut_off(&[1]).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn agents_without_a_leader_follow_their_own_instances() {
    for protection in [Protection::None, Protection::Acl] {
        let cluster = TestCluster::start(3, protection).await;
        let client = cluster.agent(1);
        let server = cluster.server();
        register(&client, instance("web", 1)).await;
        register(&server, instance("web", 2)).await;
        wait(2).await;
        cluster.servers.kill(2);
        cluster.servers.kill(3);
        wait(10).await;
        for (agent, own, other) in [(&client, 1, 2), (&server, 2, 1)] {
            for (path, expected) in [
                (format!("check/fail/service:web{own}"), &[other][..]),
                (format!("check/pass/service:web{own}"), &[1, 2]),
                (format!("service/maintenance/web{own}?enable=true"), &[other]),
                (format!("service/maintenance/web{own}?enable=false"), &[1, 2]),
                ("maintenance?enable=true".to_owned(), &[other]),
                ("maintenance?enable=false".to_owned(), &[1, 2]),
                (format!("service/deregister/web{own}"), &[other]),
            ] {
                if protection == Protection::None || !path.starts_with("maintenance") {
                    put(agent, &format!("agent/{path}")).await;
                    assert_eq!(resolve(agent, "web").await, expected, "{path}");
                }
            }
            register(agent, instance("web", 3)).await;
            register(agent, instance("new", 4)).await;
            assert_eq!(resolve(agent, "web").await, [other, 3]);
            assert_eq!(resolve(agent, "new").await, [4]);
        }
        cluster.servers.start(2).await;
        assert_steady(&[&client, &server], "new", &[4], 15).await;
        assert_steady(&[&client, &server], "web", &[3], 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn service_that_is_newer_than_the_prefetch_gets_no_negative_answer_in_an_outage() {
    let config = "dns_config { prefetch_limit = 100 }";
    let cluster = TestCluster::start_with_client_config(1, Protection::None, config).await;
    let agent = cluster.agent(1);
    let cache = cluster.agents.agent(1).unwrap().cache;
    // In a large cluster, the prefetch pauses for seconds after a change, and misses the next ones.
    let rules = Authorizer::allow_all().node_and_service_rules();
    cache.configure_prefetch(PrefetchScope { rules, instances_max: 100, agent_count: 5_000 });
    register(&cluster.server(), instance("first", 1)).await;
    wait(1).await;
    register(&cluster.server(), instance("web", 2)).await;
    register(&agent, instance("web", 1)).await;
    put(&agent, "agent/check/fail/service:web1").await;
    register(&agent, ranked_instance("db", 2)).await;
    wait(2).await;
    cluster.servers.kill(1);
    for name in ["web", "db"] {
        assert!(cache.is_service_known_absent(&ServiceName::new(name).unwrap()));
        assert!(cache.reader().load().catalog_of_nodes().service(name).is_some());
    }
    wait(10).await;
    assert_eq!(resolve_addresses(&agent, "web").await, None);
    put(&agent, "agent/check/warn/service:db2").await;
    register(&agent, instance("later", 1)).await;
    wait(2).await;
    assert_eq!(resolve_addresses(&agent, "db").await, None, "its primary is not known");
    for is_restarted in [false, true] {
        if is_restarted {
            cluster.agents.kill(1);
            cluster.agents.start(1).unwrap().wait_for_startup().await;
        }
        let agent = cluster.agent(1);
        for name in ["web", "later"] {
            put(&agent, &format!("agent/check/pass/service:{name}1")).await;
            assert_eq!(resolve(&agent, name).await, [1]);
            assert_eq!(resolve_addresses(&agent, &format!("tag.{name}")).await, None);
            put(&agent, &format!("agent/check/fail/service:{name}1")).await;
            assert_eq!(resolve_addresses(&agent, name).await, None);
        }
    }
    cluster.servers.start(1).await;
    wait(15).await;
    assert_eq!(resolve(&cluster.agent(1), "web").await, [2]);
    for name in ["tag.web", "later"] {
        assert_eq!(resolve(&cluster.agent(1), name).await, [0; 0]);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn own_failure_outlasts_a_restart_and_the_return_of_the_servers() {
    let cluster = TestCluster::start(1, Protection::None).await;
    register(&cluster.agent(1), instance("web", 1)).await;
    register(&cluster.server(), instance("web", 2)).await;
    cluster.cut_off(&[1]).await;
    put(&cluster.agent(1), "agent/check/fail/service:web1").await;
    wait(5).await;
    cluster.agents.kill(1);
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    assert_eq!(resolve(&cluster.agent(1), "web").await, [2]);
    let explain = "GET /v1/dns/explain?name=web.service.consul";
    let explanation = cluster.agent(1).send(explain, &Value::Null).await.unwrap().json();
    assert!(explanation.to_string().contains("overrides the catalog"), "{explanation}");
    cluster.servers.net.heal();
    assert_steady(&[&cluster.agent(1)], "web", &[2], 20).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn instance_with_an_unverifiable_token_does_not_resolve() {
    let cluster = TestCluster::start(1, Protection::Acl).await;
    register(&cluster.server(), instance("web", 2)).await;
    cluster.cut_off(&[1]).await;
    cluster.agents.kill(1);
    let mut site = cluster.servers.site();
    site.common_config = format!(
        r#"services = [{{ id = "w1"  name = "web"  address = "192.0.2.1"  token = "{APP_TOKEN}" }},
        {{ id = "w3"  name = "web"  address = "192.0.2.3"  token = "{OPERATOR_TOKEN}" }}]"#
    );
    cluster.servers.set_site(site);
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    assert_eq!(resolve(&cluster.agent(1), "web").await, [1, 2]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn local_changes_override_no_decision_of_the_cluster() {
    for is_server in [false, true] {
        let cluster = TestCluster::start(3, Protection::None).await;
        let agent = if is_server { cluster.server() } else { cluster.agent(1) };
        for name in ["db", "held"] {
            register(&agent, ranked_instance(name, 1)).await;
            register(&cluster.agent(2), ranked_instance(name, 2)).await;
        }
        put(&agent, "agent/check/fail/service:held1").await;
        register(&agent, instance("web", 1)).await;
        register(&cluster.agent(2), instance("web", 2)).await;
        put(&agent, "agent/service/maintenance/web1?enable=true").await;
        put(&agent, "catalog/maintenance?name=web").await;
        wait(2).await;
        cluster.servers.kill(2);
        cluster.servers.kill(3);
        wait(10).await;
        register(&agent, instance("web", 3)).await;
        for (path, service, expected) in [
            ("agent/service/maintenance/web1?enable=false", "web", &[][..]),
            ("agent/check/pass/service:held1", "held", &[2]),
            ("agent/check/fail/service:db1", "db", &[1]),
            ("agent/service/deregister/db1", "db", &[1]),
        ] {
            put(&agent, path).await;
            assert_eq!(resolve(&agent, service).await, expected, "{path}");
        }
        cluster.servers.start(2).await;
        wait(15).await;
        assert_eq!(resolve(&agent, "db").await, [2]);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn node_failures_of_an_outage_apply_only_after_the_grace_period() {
    let cluster = TestCluster::start(1, Protection::None).await;
    let agent = cluster.agent(1);
    let server = cluster.server();
    for service in ["web", "unqueried"] {
        for number in 1..=3 {
            register(&cluster.agent(number), instance(service, number)).await;
        }
    }
    register(&server, instance("web", 4)).await;
    register(&cluster.agent(2), ranked_instance("db", 1)).await;
    register(&server, ranked_instance("db", 2)).await;
    cluster.agents.kill(3);
    cluster.wait_for_failure("a3").await;
    wait(15).await;
    assert_eq!(resolve(&agent, "web").await, [1, 2, 4]);
    cluster.cut_off(&[1, 2]).await;
    cluster.wait_for_failure("a1").await;
    cluster.wait_for_failure("a2").await;
    put(&server, "agent/check/fail/service:web4").await;
    cluster.agents.kill(2);
    cluster.servers.net.heal();
    let has_contact = || agent.agent.proposer().leader_contact().has_leader.then_some(());
    cluster.servers.wait_for("contact with the server", has_contact).await;
    assert_steady(&[&agent], "web", &[1, 2], 8).await;
    assert_eq!(resolve(&agent, "unqueried").await, [1, 2]);
    assert_eq!(resolve(&agent, "db").await, [2]);
    wait(3).await;
    assert_eq!(resolve(&agent, "web").await, [1]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn server_of_unknown_version_does_not_lower_the_command_level() {
    let cluster = TestCluster::start(3, Protection::None).await;
    let servers = &cluster.servers;
    for number in 1..=3 {
        servers.net.add_firewall(FirewallRule::DropRpc, [servers.ip(number), servers.ip(4)]);
    }
    servers.start(4).await;
    let check = async |service: &str| {
        wait(15).await;
        let server = cluster.server();
        assert_eq!(server.agent.proposer().cluster_status().peers.len(), 4);
        for (priority, agent) in [(1, &server), (2, &cluster.agent(1))] {
            assert_eq!(agent.agent.proposer().command_level(), CommandLevel::CURRENT);
            register(agent, ranked_instance(service, priority)).await;
        }
        assert_steady(&[&server], service, &[1], 2).await;
        put(&server, &format!("catalog/maintenance?name={service}")).await;
    };
    check("after-join").await;
    // After a cold start, the new leader has no record of the voter that stays down.
    servers.kill(4);
    for number in 1..=3 {
        servers.kill(number);
        let _ = fs_err::remove_file(servers.disk(number).unwrap().data_dir().join("peer-levels"));
    }
    servers.start(1).await;
    servers.start(2).await;
    check("after-cold-start").await;
}

#[tokio::test(start_paused = true)]
async fn restarted_client_agent_prefers_any_server_to_its_cache_file() {
    for unreachable in [&[][..], &[1, 2], &[1, 3], &[2, 3], &[1, 2, 3]] {
        let cluster = TestCluster::start(3, Protection::None).await;
        let servers = &cluster.servers;
        let agents = &cluster.agents;
        for service in ["db", "unqueried"] {
            register(&cluster.agent(2), ranked_instance(service, 1)).await;
            register(&cluster.agent(3), ranked_instance(service, 2)).await;
        }
        wait(2).await;
        assert_eq!(resolve(&cluster.agent(1), "db").await, [1]);
        wait(2).await;
        agents.kill(1);
        put(&cluster.agent(2), "agent/check/fail/service:db1").await;
        put(&cluster.agent(2), "agent/check/fail/service:unqueried1").await;
        wait(2).await;
        servers.net.set_lag(agents.ip(1), Duration::from_millis(10));
        for number in unreachable {
            servers.net.add_firewall(FirewallRule::Drop, [agents.ip(1), servers.ip(*number)]);
        }
        agents.start(1).unwrap().wait_for_startup().await;
        let agent = cluster.agent(1);
        let started = Instant::now();
        let answers = tokio::join!(resolve(&agent, "db"), resolve(&agent, "unqueried"));
        let expected = if unreachable.len() == 3 { 1 } else { 2 };
        assert_eq!(answers, (vec![expected], vec![expected]), "{unreachable:?}");
        let time_max = Duration::from_millis(if unreachable.is_empty() { 500 } else { 2_000 });
        assert!(started.elapsed() < time_max, "{unreachable:?}: {:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn restarted_server_catches_up_before_it_answers() {
    let cluster = TestCluster::start(3, Protection::None).await;
    register(&cluster.agent(1), ranked_instance("db", 1)).await;
    register(&cluster.agent(2), ranked_instance("db", 2)).await;
    wait(5).await;
    cluster.servers.kill(1);
    wait(5).await;
    put(&cluster.agent(1), "agent/check/fail/service:db1").await;
    wait(2).await;
    cluster.servers.start(1).await;
    assert_steady(&[&cluster.server()], "db", &[2], 1).await;
}

/// Servers and four client agents.
pub(super) struct TestCluster {
    pub(super) servers: SimServers,
    pub(super) agents: SimAgents,
}

impl TestCluster {
    pub(super) async fn start(count: u8, protection: Protection) -> Self {
        Self::start_with_client_config(count, protection, "").await
    }

    pub(super) async fn start_with_client_config(
        count: u8,
        protection: Protection,
        config: &str,
    ) -> Self {
        let servers = SimServers::new(1, count);
        let mut site = servers.site();
        site.protection = protection;
        servers.set_site(site);
        for number in 1..=count {
            servers.start(number).await;
        }
        let leader = servers.server(servers.wait_for_leader().await).unwrap();
        let agents = SimAgents::new(&servers, 4, 1);
        let names: Vec<_> = agents.numbers().map(|number| format!("a{number}")).collect();
        site = servers.site();
        site.create_tokens(&leader, &names).await;
        site.common_config += config;
        servers.set_site(site);
        for number in agents.numbers() {
            agents.start(number).unwrap().wait_for_startup().await;
        }
        wait(3).await;
        Self { servers, agents }
    }

    pub(super) fn agent(&self, number: u8) -> AgentHandle {
        self.agents.agent(number).unwrap().handle
    }

    pub(super) fn server(&self) -> AgentHandle {
        self.servers.server(1).unwrap().handle
    }

    /// Lets the caches catch up, then separates the client agents in `zone` from all other agents.
    async fn cut_off(&self, zone: &[u8]) {
        wait(2).await;
        let others = self.agents.numbers().filter(|number| !zone.contains(number));
        for other in others.map(|number| self.agents.ip(number)).chain([self.servers.ip(1)]) {
            for ip in zone.iter().map(|number| self.agents.ip(*number)) {
                self.servers.net.cut_link(ip, other);
                self.servers.net.cut_link(other, ip);
            }
        }
        wait(10).await;
    }

    async fn wait_for_failure(&self, node: &str) {
        let find = || {
            let status = self.servers.reader(1).load().node(node)?.checks.get("serfhealth")?.status;
            (status == HealthStatus::Critical).then_some(())
        };
        self.servers.wait_for("a node to fail", find).await;
    }
}

pub(super) fn instance(name: &str, number: u8) -> Value {
    json!({
        "ID": format!("{name}{number}"), "Name": name, "Address": format!("192.0.2.{number}"),
        "Check": {"TTL": "1h", "Status": "passing"},
    })
}

fn ranked_instance(name: &str, priority: u8) -> Value {
    let mut instance = instance(name, priority);
    instance["Priority"] = priority.into();
    instance["Failback"] = false.into();
    instance
}

async fn register(agent: &AgentHandle, instance: Value) {
    put_until_accepted(agent, APP_TOKEN, "/v1/agent/service/register", instance).await;
}

async fn put(agent: &AgentHandle, path: &str) {
    agent.put(&format!("/v1/{path}"), &Value::Null).await.expect(path);
}

/// Returns the last octet of each address in the answer.
pub(super) async fn resolve(agent: &AgentHandle, service: &str) -> Vec<u8> {
    let last_octet = |ip| match ip {
        IpAddr::V4(ip) => ip.octets()[3],
        IpAddr::V6(ip) => panic!("an A query returned {ip}"),
    };
    resolve_addresses(agent, service).await.expect(service).into_iter().map(last_octet).collect()
}

async fn assert_steady(agents: &[&AgentHandle], service: &str, expected: &[u8], seconds: u64) {
    for step in 0..seconds * 100 {
        for agent in agents {
            assert_eq!(resolve(agent, service).await, expected, "{} at step {step}", agent.name());
        }
        sleep(Duration::from_millis(10)).await;
    }
}

pub(super) async fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}
