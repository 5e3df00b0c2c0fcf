//! Tests signed updates and `block_endpoints` over each transport, on servers and client agents.

use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::rr::{DNSClass, Name, RData, Record};
use lictor_dns::responder::{QueryOptions, build_query, text};

use super::transports::{TestTransport, https_statuses};
use super::{
    LOCALHOST, TSIG_KEY_CONFIG, as_client_agent, can_resolve, signed_update, with_all_transports,
};
use crate::harness::TestAgent;

#[tokio::test]
async fn repeated_id_0_update_applies_only_when_encrypted() {
    let (server, client) = start_server_and_client();
    for (role, agent) in [("server", &server), ("client", &client)] {
        for transport in TestTransport::ALL {
            let name = format!("{role}-{transport:?}.dyn.test.");
            let mut deletion = a_record(&name);
            deletion.dns_class = DNSClass::NONE;
            deletion.ttl = 0;
            let add = signed_update([a_record(&name)]);
            let delete = signed_update([deletion]);
            for update in [&add, &delete, &add] {
                let reply =
                    text::format_message(&transport.exchange(agent, LOCALHOST, update).await);
                assert!(reply.starts_with("status NOERROR"), "{name}: {reply}");
            }
            let is_encrypted = !matches!(transport, TestTransport::Udp | TestTransport::Tcp);
            assert_eq!(can_resolve(&server, &name).await, is_encrypted, "{name}");
            if !is_encrypted {
                TestTransport::Https.exchange(agent, LOCALHOST, &add).await;
                assert!(!can_resolve(&server, &name).await, "{name} is replayed over HTTPS");
            }
        }
    }
}

#[tokio::test]
async fn client_agent_refuses_updates_from_denied_addresses() {
    let (server, client) = start_server_and_client();
    let update = signed_update([a_record("a.dyn.test.")]);
    for transport in TestTransport::ALL {
        let reply = text::format_message(&transport.exchange(&client, DENIED_IP, &update).await);
        assert!(reply.starts_with("status REFUSED"), "{transport:?}: {reply}");
    }
    assert!(!can_resolve(&server, "a.dyn.test").await);
    TestTransport::Tcp.exchange(&client, LOCALHOST, &update).await;
    assert!(can_resolve(&server, "a.dyn.test").await);
}

#[tokio::test]
async fn block_endpoints_covers_dns_over_https() {
    let message = build_query("consul", "SOA", &QueryOptions::default(), 0).unwrap();
    for (prefix, status) in [("/dns-query", 403), ("/v1/kv", 200)] {
        let config = format!(r#"http_config {{ block_endpoints = ["{prefix}"] }}"#);
        let agent =
            with_all_transports(TestAgent::dev(), DENIED_IP).args(["-hcl", &config]).start();
        assert_eq!(https_statuses(&agent, LOCALHOST, &message).await, [status; 2], "{prefix}");
    }
}

/// Starts a server, and a client agent that denies [`DENIED_IP`].
fn start_server_and_client() -> (TestAgent, TestAgent) {
    let server = with_all_transports(TestAgent::dev(), [127, 0, 0, 2].into())
        .args(["-hcl", TSIG_KEY_CONFIG])
        .start();
    let client =
        with_all_transports(as_client_agent(&server, "c1", TestAgent::dev()), DENIED_IP).start();
    (server, client)
}

fn a_record(name: &str) -> Record {
    let data = RData::A(Ipv4Addr::new(192, 0, 2, 7).into());
    Record::from_rdata(Name::from_ascii(name).unwrap(), 60, data)
}

const DENIED_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 3));
