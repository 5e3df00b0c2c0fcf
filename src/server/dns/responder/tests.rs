use std::net::{SocketAddr, UdpSocket};

use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{RData, Record};
use lictor_base::model::config::forward::{ForwardConfig, Recursor};
use lictor_base::model::name::Datacenter;
use lictor_base::model::principal::Principal;
use lictor_dns::forward::ForwarderHost;
use lictor_dns::responder::QueryOptions;
use lictor_dns::responder::upstream::{UpstreamAnswer, UpstreamQuery, UpstreamResult};
use lictor_state::acl::{AclsDisabled, TokenError};
use lictor_state::catalog::{Catalog, View};
use lictor_state::publish::view_channel;

use super::*;
use crate::dns::handler::{DnsHandler, MessageOutcome};
use crate::sim::SimServers;

/// An `UpstreamSource` that panics when it is used.
struct PanickingUpstream;

impl UpstreamSource for PanickingUpstream {
    fn recursor_result(&self, _: &UpstreamQuery) -> Option<UpstreamResult> {
        panic!("simulated cache bug")
    }
}

/// A resolver whose only token fails in the given way.
struct FailingToken(TokenError);

impl TokenResolver for FailingToken {
    fn authorizer(&self, _: &Principal) -> Result<Authorizer, TokenError> {
        Err(self.0)
    }
}

async fn new_responder(tokens: impl TokenResolver, recursors: Vec<Recursor>) -> DnsResponder {
    let forward = ForwardConfig { recursors, ..ForwardConfig::default() };
    let host = ForwarderHost { in_flight_max: 1, ..ForwarderHost::default() };
    let forwarder = Arc::new(Forwarder::new(&forward, host).await.unwrap());
    let (publisher, reader) = view_channel();
    publisher.publish_and_wake_all(View::new(Catalog::default()));
    let datacenter = Datacenter::new("dc1").unwrap();
    let node = NodeName::new("n1").unwrap();
    let config = DnsConfig::new(datacenter, node);
    let mut rng = fastrand::Rng::with_seed(1);
    let catalog = DnsCatalog::from(&reader);
    let tokens = Arc::new(tokens);
    let zones = ZoneSet::default();
    DnsResponder::new(catalog, tokens, config, zones, forwarder, &mut rng)
}

#[tokio::test]
async fn only_a_resolved_token_causes_negative_answers() {
    let source = SocketAddr::from(([127, 0, 0, 1], 53));
    for (error, expected) in [
        (TokenError::Denied, ResponseCode::ServFail),
        (TokenError::Unknown, ResponseCode::NXDomain),
    ] {
        let responder = new_responder(FailingToken(error), Vec::new()).await;
        let handler = DnsHandler::new(responder, &mut fastrand::Rng::with_seed(1));
        for name in ["web.service.consul", "n1.node.consul"] {
            let query = responder::build_query(name, "A", &QueryOptions::default(), 7).unwrap();
            let incoming = IncomingQuery { bytes: &query, transport: DnsTransport::Udp, source };
            let (reply, _) = handler.exchange(&incoming).await.unwrap();
            assert_eq!(reply[3] & 0x0f, expected.low(), "{name} with {error:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn batch_that_began_before_the_catalog_loaded_gets_no_servfail() {
    let servers = SimServers::start_cluster(1).await;
    let handler = servers.server(1).unwrap().agent.dns().clone();
    let snapshot = handler.responder.snapshot_without_catalog();
    let bytes = responder::build_query("x.node.consul", "A", &QueryOptions::default(), 7).unwrap();
    let source = SocketAddr::from(([127, 0, 0, 1], 53));
    let incoming = IncomingQuery { bytes: &bytes, transport: DnsTransport::Udp, source };
    let mut worker = handler.responder.new_worker();
    let outcome = handler.handle(&snapshot, &incoming, &mut worker, &mut Vec::new());
    let MessageOutcome::Deferred(replies) = outcome else { panic!("the query was not delayed") };
    assert_eq!(replies.await.next().unwrap()[3] & 0x0f, ResponseCode::NXDomain.low());
}

#[tokio::test]
async fn panic_is_answered_with_servfail() {
    // A recursor must be configured, or the responder would not consult the upstream source.
    let recursor = UdpSocket::bind("127.0.0.1:0").unwrap();
    let recursors = vec![Recursor::Address(recursor.local_addr().unwrap())];
    let responder = new_responder(AclsDisabled, recursors).await;
    let bytes = responder::build_query("example.com", "A", &QueryOptions::default(), 7).unwrap();
    let source = SocketAddr::from(([127, 0, 0, 1], 53));
    let incoming = IncomingQuery { bytes: &bytes, transport: DnsTransport::Udp, source };
    let mut worker = responder.new_worker();
    let mut reply = Vec::new();
    let outgoing = responder.respond(
        &responder.snapshot(),
        &PanickingUpstream,
        &incoming,
        &mut worker,
        &mut reply,
    );
    assert!(matches!(outgoing, QueryDisposition::Reply(_)));
    // ID 7, flags QR and RD, rcode SERVFAIL, and all sections empty.
    assert_eq!(reply, [0, 7, 0x81, 2, 0, 0, 0, 0, 0, 0, 0, 0]);
}

/// A recursor whose answer has this TTL and this number of addresses.
struct FixedRecursor(u32, u8);

impl UpstreamSource for FixedRecursor {
    fn recursor_result(&self, query: &UpstreamQuery) -> Option<UpstreamResult> {
        let record = |host| {
            Record::from_rdata(query.name.clone(), self.0, RData::A(A::new(192, 0, 2, host)))
        };
        Some(UpstreamResult::Answered(Arc::new(UpstreamAnswer {
            answers: (0..self.1).map(record).collect(),
            ..UpstreamAnswer::empty(ResponseCode::NoError)
        })))
    }

    fn reuse_recursor_answer(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn forwarded_answer_is_reused_only_briefly_and_for_the_same_flags() {
    const RD: u8 = 1;
    const CD: u8 = 0x10;
    let recursor = UdpSocket::bind("127.0.0.1:0").unwrap();
    let responder =
        new_responder(AclsDisabled, vec![Recursor::Address(recursor.local_addr().unwrap())]).await;
    let source = SocketAddr::from(([127, 0, 0, 1], 53));
    for (ttl, addresses, delay_ms, flags, is_reused) in [
        (2, 1, 499, [RD, 0], true),
        (2, 1, 500, [RD, 0], false),
        (1, 1, 0, [RD, 0], false),
        (9, 2, 0, [RD, 0], false),
        (9, 1, 0, [0, 0], false),
        (9, 1, 0, [RD, CD], false),
    ] {
        let mut worker = responder.new_worker();
        let [_, second] = [(0, [RD, 0]), (delay_ms, flags)].map(|(ms, flags)| {
            let mut bytes =
                responder::build_query("example.com", "A", &QueryOptions::default(), 7).unwrap();
            bytes[2..4].copy_from_slice(&flags);
            let query = IncomingQuery { bytes: &bytes, transport: DnsTransport::Udp, source };
            let snapshot = ResponderSnapshot { now: Now(ms), ..responder.snapshot() };
            responder.respond(
                &snapshot,
                &FixedRecursor(ttl, addresses),
                &query,
                &mut worker,
                &mut Vec::new(),
            )
        });
        let QueryDisposition::Reply(stats) = second else { panic!("{second:?}") };
        assert_eq!(stats.is_cached, is_reused, "{ttl} {addresses} {delay_ms} {flags:?}");
    }
}
