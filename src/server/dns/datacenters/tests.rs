//! Tests cross-datacenter DNS queries from a client agent in `dc1`, with three datacenters in one
//! process.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use expect_test::expect;
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_cluster::rpc::TcpDialer;
use lictor_config::Config;
use lictor_state::cluster::{RpcCall, RpcFuture, RpcTransport};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::datacenters::DatacenterRouter;
use crate::dns::servers::tests::{LoopbackTransport, TestAgent, TestServer, dns_config};

/// The servers of all datacenters, keyed by RPC address.
#[derive(Clone, Default)]
struct TestFederation(Arc<Mutex<BTreeMap<SocketAddr, Arc<TestServer>>>>);

impl RpcTransport for TestFederation {
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
        let server = Arc::clone(&self.0.lock()[&to]);
        Box::pin(async move { LoopbackTransport(server).call(to, call).await })
    }
}

impl TestFederation {
    /// Starts one server each in `dc1`, `dc2` and `dc3`, all federated with each other.
    fn start(&self) -> [Arc<TestServer>; 3] {
        let members = [1, 2, 3].map(|number: u8| {
            let tags = [("role", "consul"), ("port", "8300"), ("raft_id", "1")];
            let dc = ("dc".to_owned(), format!("dc{number}"));
            let tags = tags.map(|(key, value)| (key.to_owned(), value.to_owned()));
            Member {
                name: NodeName::new(&format!("s1.dc{number}")).unwrap(),
                address: [10, number, 0, 1].into(),
                port: 8302,
                tags: Arc::new(tags.into_iter().chain([dc]).collect()),
                status: MemberStatus::Alive,
            }
        });
        [1, 2, 3].map(|number: u8| {
            let name = format!("dc{number}");
            let datacenter = Datacenter::new(&name).unwrap();
            let config = Config { datacenter, ..Config::new(false) };
            let stop = CancellationToken::new();
            let datacenters =
                DatacenterRouter::new(&config, Arc::new(self.clone()), TcpDialer::default(), stop);
            datacenters.rebuild_routes(&members, Coordinate::origin(), &BTreeMap::new());
            let server = TestServer::with_datacenters(&name, Some(datacenters));
            let address = SocketAddr::from(([10, number, 0, 1], 8300));
            self.0.lock().insert(address, Arc::clone(&server));
            server
        })
    }
}

/// Registers a `web` instance on a node that has a separate WAN address.
fn register(server: &TestServer, node: &str, last_octet: u8) {
    server.apply(serde_json::json!({
        "op": "register", "node": node,
        "machine": {
            "address": format!("10.2.0.{last_octet}"),
            "tagged_addresses": {"wan": format!("192.0.2.{last_octet}")},
        },
        "service": {"id": "web", "name": "web", "port": 80},
    }));
}

fn create_prepared_query(server: &TestServer) {
    server.apply(serde_json::json!({
        "op": "prepared_query_create", "id": "11111111-0000-0000-0000-000000000000",
        "name": "best", "service": {"service": "web", "failover": {"nearest_n": 2}},
    }));
}

#[tokio::test(start_paused = true)]
async fn remote_names_are_resolved_in_their_datacenter() {
    let [first, second, _] = TestFederation::default().start();
    register(&second, "n1", 9);
    let agent = TestAgent::start(&first);
    let questions = "web.service.dc2.consul A, n1.node.dc2.consul A, none.service.dc2.consul A, \
        web.service.dc9.consul A";
    agent
        .check(
            questions,
            expect![[r#"
        web.service.dc2.consul A asks a server
          status NOERROR
          answer web.service.dc2.consul. 0 IN A 10.2.0.9
        n1.node.dc2.consul A asks a server
          status NOERROR
          answer n1.node.dc2.consul. 0 IN A 10.2.0.9
        none.service.dc2.consul A asks a server
          status NXDOMAIN
        web.service.dc9.consul A asks a server
          status NXDOMAIN
    "#]],
        )
        .await;
    second.is_up.send_replace(false);
    agent
        .check(
            "web.service.dc2.consul A, web.service.dc3.consul A",
            expect![[r#"
        web.service.dc2.consul A asks a server
          status SERVFAIL
          ede 23 Network Error: the name is not cached, and no server has answered
        web.service.dc3.consul A asks a server
          status NXDOMAIN
    "#]],
        )
        .await;
    second.is_up.send_replace(true);
    sleep(Duration::from_secs(2)).await;
    agent
        .check(
            "web.service.dc2.consul A",
            expect![[r#"
        web.service.dc2.consul A asks a server
          status NOERROR
          answer web.service.dc2.consul. 0 IN A 10.2.0.9
    "#]],
        )
        .await;
    agent.stop().await;
    let translates = DnsConfig { translate_wan_addrs: true, ..dns_config("dc1", "own") };
    let agent = TestAgent::start_with_config(&first, translates);
    agent
        .check(
            "web.service.dc2.consul A, n1.node.dc2.consul A",
            expect![[r#"
        web.service.dc2.consul A asks a server
          status NOERROR
          answer web.service.dc2.consul. 0 IN A 192.0.2.9
        n1.node.dc2.consul A asks a server
          status NOERROR
          answer n1.node.dc2.consul. 0 IN A 192.0.2.9
    "#]],
        )
        .await;
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failover_picks_first_datacenter_with_instances() {
    let [first, second, third] = TestFederation::default().start();
    create_prepared_query(&first);
    let agent = TestAgent::start(&first);
    agent
        .check(
            "best.query.consul A",
            expect![[r#"
        best.query.consul A asks a server
          status NXDOMAIN
    "#]],
        )
        .await;
    register(&third, "n3", 3);
    agent
        .check(
            "best.query.consul A",
            expect![[r#"
        best.query.consul A asks a server
          status NOERROR
          answer best.query.consul. 0 IN A 10.2.0.3
    "#]],
        )
        .await;
    register(&second, "n2", 2);
    // Failover picks the same datacenter for every qtype. The name may also include the datacenter
    // that stores the prepared query.
    let questions = "best.query.consul A, best.query.consul AAAA, best.query.dc1.consul A";
    agent
        .check(
            questions,
            expect![[r#"
        best.query.consul A asks a server
          status NOERROR
          answer best.query.consul. 0 IN A 10.2.0.2
        best.query.consul AAAA asks a server
          status NOERROR
        best.query.dc1.consul A asks a server
          status NOERROR
          answer best.query.dc1.consul. 0 IN A 10.2.0.2
    "#]],
        )
        .await;
    second.is_up.send_replace(false);
    agent
        .check(
            "best.query.consul A",
            expect![[r#"
        best.query.consul A asks a server
          status NOERROR
          answer best.query.consul. 0 IN A 10.2.0.3
    "#]],
        )
        .await;
    register(&first, "n1", 1);
    agent
        .check(
            "best.query.consul A",
            expect![[r#"
        best.query.consul A asks a server
          status NOERROR
          answer best.query.consul. 0 IN A 10.2.0.1
    "#]],
        )
        .await;
    // A query stored in another datacenter is executed there, and fails over from there.
    create_prepared_query(&third);
    third
        .apply(serde_json::json!({"op": "deregister", "node": "n3", "target": {"service": "web"}}));
    agent
        .check(
            "best.query.dc3.consul A",
            expect![[r#"
        best.query.dc3.consul A asks a server
          status NOERROR
          answer best.query.dc3.consul. 0 IN A 10.2.0.1
    "#]],
        )
        .await;
    agent.stop().await;
}
