//! Simulates two clients that compete for the names of a dynamic zone, and checks that each name
//! has exactly one winner.
//!
//! Each client claims the names in order, using its own address and the prerequisite that the name
//! is unused. If it gets no definite reply, it resends the same message to a random server or
//! client agent, as UDP clients do.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use data_encoding::BASE64;
use fastrand::Rng;
use hickory_proto::op::{Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use lictor_base::model::config::primary::{
    TSIG_ALGORITHMS, TsigKeyConfig, TsigSecret, UpdatePermission,
};
use lictor_base::supervise::process::SIM_START_TIME;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::fixture::{FixtureAgent, sign_request};
use crate::sim::hosts::Hosts;
use crate::sim::site::Site;

/// A simulated client that tries to create names in a dynamic zone with DNS updates, competing with
/// another client for each name.
pub(super) struct UpdateClient {
    pub(super) address: Ipv4Addr,
    pub(super) hosts: Hosts,
    pub(super) claims: Arc<Mutex<NameClaims>>,
    pub(super) rng: Rng,
}

/// For each name (by its number) and each client (by its address), whether the DNS reply reported
/// that this client created the name.
#[derive(Clone, Debug, Default)]
pub(super) struct NameClaims(pub(super) BTreeMap<u16, BTreeMap<Ipv4Addr, bool>>);

impl UpdateClient {
    /// Adds the dynamic zone and the clients' TSIG key to the agents' configuration.
    pub(super) fn configure(site: &mut Site) {
        let secret = BASE64.encode(&tsig_key().secret.0);
        site.common_config = format!(r#"dns_zones "{ZONE}" {{}}"#);
        site.server_config =
            format!(r#"dns_keys "{KEY_NAME}" {{ secret = "{secret}"  update "{ZONE}" {{}} }}"#);
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        let work = async {
            for number in 0..=u16::MAX {
                let has_won = self
                    .send_until_accepted_or_rejected(&build_add_if_absent_update(
                        number,
                        self.address,
                    ))
                    .await;
                self.claims.lock().0.entry(number).or_default().insert(self.address, has_won);
            }
        };
        stop.run_until_cancelled(work).await;
    }

    async fn send_until_accepted_or_rejected(&mut self, message: &[u8]) -> bool {
        loop {
            sleep(Duration::from_millis(self.rng.u64(0..PAUSE_MS_MAX))).await;
            let reply = timeout(REPLY_TIMEOUT, self.send_to_random_agent(message.to_vec()))
                .await
                .ok()
                .flatten();
            let code = reply.map(|reply| ResponseCode::from_low(reply[3]));
            // Drop one reply in eight to simulate packet loss.
            match code.filter(|_| 0 < self.rng.u8(0..8)) {
                Some(ResponseCode::NoError) => return true,
                Some(ResponseCode::YXDomain) => return false,
                _ => {}
            }
        }
    }

    async fn send_to_random_agent(&mut self, message: Vec<u8>) -> Option<Vec<u8>> {
        let handle = self.hosts.random_agent(&mut self.rng)?;
        handle.run_in_process(handle.agent.exchange_dns(message)).await?
    }
}

impl NameClaims {
    /// Checks that the agent resolves each name to the address of the client whose update was
    /// reported to have created it. Describes the first name for which it does not.
    pub(super) async fn find_name_with_wrong_address(
        &self,
        agent: &FixtureAgent,
    ) -> Option<String> {
        for (number, claims) in &self.0 {
            let name = numbered_zone_name(*number).to_string();
            let reply = Message::from_vec(&agent.query_dns(&name, "A").await.unwrap()).unwrap();
            let owners: Vec<_> = reply.answers.iter().filter_map(|it| it.data.ip_addr()).collect();
            let is_consistent = |(client, has_won): (&Ipv4Addr, &bool)| matches!(*owners, [owner] if (owner == *client) == *has_won);
            if !claims.iter().all(is_consistent) {
                return Some(format!(
                    "{name} is {owners:?}, but the clients' results were {claims:?}"
                ));
            }
        }
        None
    }
}

/// Builds an update that adds an A record if the name is unused (RFC 2136 §2.4.5, §2.5.1). Its TSIG
/// timestamp is the simulation's start time, which stays valid for the whole run.
fn build_add_if_absent_update(number: u16, address: Ipv4Addr) -> Vec<u8> {
    let mut message = Message::query();
    message.metadata.id = number;
    message.metadata.op_code = OpCode::Update;
    message.add_query(Query::query(ZONE.parse().unwrap(), RecordType::SOA));
    let mut is_free = Record::update0(numbered_zone_name(number), 0, RecordType::ANY);
    is_free.dns_class = DNSClass::NONE;
    message.add_answer(is_free);
    message.add_authority(Record::from_rdata(
        numbered_zone_name(number),
        60,
        RData::A(address.into()),
    ));
    sign_request(message.to_vec().unwrap(), KEY_NAME, &tsig_key(), SIM_START_TIME).unwrap()
}

fn numbered_zone_name(number: u16) -> Name {
    format!("n{number}.{ZONE}").parse().unwrap()
}

fn tsig_key() -> TsigKeyConfig {
    TsigKeyConfig {
        algorithm: TSIG_ALGORITHMS[1],
        secret: TsigSecret(vec![7; 32]),
        transfer: [].into(),
        notify: Vec::new(),
        update: [(ZONE.to_owned(), UpdatePermission { names: None, types: None })].into(),
    }
}

const ZONE: &str = "dyn.test.";

const KEY_NAME: &str = "key.";

const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum pause before a client sends a message.
const PAUSE_MS_MAX: u64 = 200;
