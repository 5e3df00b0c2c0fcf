//! Signed updates and `block_endpoints`, over each transport and at both kinds of agent.

use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::rr::{DNSClass, Name, RData, Record};
use lictor_dns::responder::{QueryOptions, build_query, text};

use super::transports::{Transport, https_statuses};
use super::{KEY, LOCALHOST, client_of, listening, resolves, signed_update};
use crate::harness::Agent;

#[tokio::test]
async fn identical_update_with_id_0_is_applied_again_only_over_encrypted_transports() {
    let (server, client) = agents();
    for (role, agent) in [("server", &server), ("client", &client)] {
        for transport in Transport::ALL {
            let name = format!("{role}-{transport:?}.dyn.test.");
            let mut deletion = address(&name);
            (deletion.dns_class, deletion.ttl) = (DNSClass::NONE, 0);
            let (add, delete) = (signed_update([address(&name)]), signed_update([deletion]));
            for update in [&add, &delete, &add] {
                let reply =
                    text::format_message(&transport.exchange(agent, LOCALHOST, update).await);
                assert!(reply.starts_with("status NOERROR"), "{name}: {reply}");
            }
            let is_encrypted = !matches!(transport, Transport::Udp | Transport::Tcp);
            assert_eq!(resolves(&server, &name).await, is_encrypted, "{name}");
            if !is_encrypted {
                Transport::Https.exchange(agent, LOCALHOST, &add).await;
                assert!(!resolves(&server, &name).await, "{name} is replayed over HTTPS");
            }
        }
    }
}

#[tokio::test]
async fn client_agent_refuses_updates_from_addresses_that_it_denies() {
    let (server, client) = agents();
    let update = signed_update([address("a.dyn.test.")]);
    for transport in Transport::ALL {
        let reply = text::format_message(&transport.exchange(&client, DENIED, &update).await);
        assert!(reply.starts_with("status REFUSED"), "{transport:?}: {reply}");
    }
    assert!(!resolves(&server, "a.dyn.test").await);
    Transport::Tcp.exchange(&client, LOCALHOST, &update).await;
    assert!(resolves(&server, "a.dyn.test").await);
}

#[tokio::test]
async fn block_endpoints_covers_dns_over_https() {
    let message = build_query("consul", "SOA", &QueryOptions::default(), 0).unwrap();
    for (prefix, status) in [("/dns-query", 403), ("/v1/kv", 200)] {
        let config = format!(r#"http_config {{ block_endpoints = ["{prefix}"] }}"#);
        let agent = listening(Agent::dev(), DENIED).args(["-hcl", &config]).start();
        assert_eq!(https_statuses(&agent, LOCALHOST, &message).await, [status; 2], "{prefix}");
    }
}

/// A server, and a client agent that denies [`DENIED`].
fn agents() -> (Agent, Agent) {
    let server = listening(Agent::dev(), [127, 0, 0, 2].into()).args(["-hcl", KEY]).start();
    let client = listening(client_of(&server, "c1", Agent::dev()), DENIED).start();
    (server, client)
}

fn address(name: &str) -> Record {
    let data = RData::A(Ipv4Addr::new(192, 0, 2, 7).into());
    Record::from_rdata(Name::from_ascii(name).unwrap(), 60, data)
}

const DENIED: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 3));
