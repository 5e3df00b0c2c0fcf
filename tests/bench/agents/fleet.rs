//! Runs the light agents. Each joins, registers, subscribes and prefetches over its own connections,
//! with the delays of a real agent, but keeps only the revisions of the data that it receives.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::limits::{
    PREFETCH_INSTANCES_DEFAULT, PREFETCH_PAUSE_MAX, SUBSCRIPTION_WAIT_MAX,
};
use lictor_base::model::principal::{Principal, RemotePrincipal, TokenSecret};
use lictor_base::tls::{AgentConnection, AgentTls};
use lictor_base::util::backoff::Backoff;
use lictor_cluster::remote::{decode_message, encode_message};
use lictor_cluster::rpc::{Dialer, RpcClient, RpcClientOptions};
use lictor_state::acl::Authorizer;
use lictor_state::catalog::ExcerptKey;
use lictor_state::cluster::{RpcCall, RpcMethod, RpcTransport as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::BenchOptions;
use crate::gossip::{LightPool, gossip_address};
use crate::machine::{Machine, WEB};
use crate::site::{TOKEN, address};

/// What all light agents share.
pub(crate) struct Fleet {
    pub(crate) options: BenchOptions,
    pub(crate) pool: Arc<LightPool>,
    pub(crate) tls: AgentTls,
    pub(crate) tally: Mutex<Tally>,
    pub(crate) has_daily_traffic: AtomicBool,
}

#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) join_bytes: u64,
    pub(crate) registered: u16,
    /// The agents that have completed their first prefetch, or were refused it.
    pub(crate) prefetched: u16,
    pub(crate) responses: usize,
    pub(crate) response_bytes: usize,
    pub(crate) lookup_reports: usize,
    pub(crate) coordinates: usize,
    pub(crate) outputs: usize,
    /// Each update of `web` that an agent has received.
    pub(crate) updates: Vec<Update>,
}

pub(crate) struct Update {
    pub(crate) old_revision: u64,
    pub(crate) revision: u64,
    pub(crate) received: Instant,
    pub(crate) bytes: usize,
}

impl Update {
    pub(crate) fn includes(&self, revision: u64) -> bool {
        self.old_revision < revision && revision <= self.revision
    }
}

pub(crate) struct LightAgent {
    pub(crate) machine: Machine,
    pub(crate) fleet: Arc<Fleet>,
    client: RpcClient<MachineDialer>,
    failovers: AtomicUsize,
}

#[derive(Serialize)]
struct Request<'a> {
    known: &'a [(ExcerptKey, u64)],
    patience: Duration,
    prefetch: Option<Value>,
    is_compact: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Response {
    changed: Vec<(ExcerptKey, Bytes)>,
    allows_burst: bool,
    age: Option<Duration>,
    prefetch: Option<Page>,
    prefetch_pause: Duration,
}

#[derive(Deserialize)]
struct Page {
    revision: u64,
    next: Option<(String, String)>,
}

/// The progress of an agent's prefetch.
#[derive(Default)]
pub(crate) struct Prefetch {
    known: u64,
    /// The revision of the current pass, and the cursor of its next page.
    pass: Option<(u64, (String, String))>,
}

impl LightAgent {
    pub(crate) fn new(fleet: &Arc<Fleet>, machine: Machine) -> Self {
        let local_addr = Some(gossip_address(machine));
        let options = RpcClientOptions { local_addr, on_disconnect: Arc::new(|_| {}) };
        let client = RpcClient::with_dialer(MachineDialer(machine, fleet.tls.clone()), options);
        Self { machine, fleet: Arc::clone(fleet), client, failovers: AtomicUsize::new(0) }
    }

    pub(crate) async fn run(self) {
        let Fleet { options, pool, tally, .. } = &*self.fleet;
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
        let bytes = loop {
            match pool.join(self.machine).await {
                Some(bytes) => break bytes,
                None => sleep(backoff.next_delay()).await,
            }
        };
        tally.lock().join_bytes += bytes;
        let announce = async {
            for _ in 0..2 {
                pool.deliver_tags(self.machine);
                sleep(Duration::from_secs(5)).await;
            }
        };
        let register = async {
            let own = (0..options.instances).map(|it| self.machine.service(it, options.agents));
            for service in own.chain((0..options.daemons).map(|it| format!("daemon-{it}"))) {
                while self.write(self.machine.registration(&service, 0)).await.is_none() {}
            }
            tally.lock().registered += 1;
            self.send_daily_traffic().await;
        };
        tokio::join!(announce, register, self.subscribe());
        // A machine without power does not close its connections.
        std::future::pending::<()>().await;
    }

    /// Returns the revision of the write, or `None` after a delay if it has failed.
    pub(crate) async fn write(&self, command: Value) -> Option<u64> {
        let principal = RemotePrincipal::from(&Principal::Token(TokenSecret::new(TOKEN)));
        let body = encode_message(&json!({"principal": principal, "order": {"Write": command}}));
        let response = self.call(RpcMethod::ClientRequest, body, Duration::from_secs(120)).await?;
        let reply = decode_message::<Value>(&response).unwrap_or_default();
        let revision = reply.pointer("/Ok/reply/Done").and_then(Value::as_u64);
        if revision.is_none() {
            sleep(RETRY_DELAY).await;
        }
        revision
    }

    /// Downloads all prefetched services, and returns their size.
    pub(crate) async fn measure_prefetch(&self) -> usize {
        let mut prefetch = Prefetch::default();
        let mut bytes = 0;
        while prefetch.known == 0 {
            if let Some((response, size)) = self.fetch(&[], Duration::ZERO, Some(&prefetch)).await {
                bytes += size;
                response.prefetch.into_iter().for_each(|page| prefetch.advance(page));
            }
        }
        bytes
    }

    /// Returns `web` and eight small services.
    pub(crate) fn list_queried_services(&self) -> impl Iterator<Item = String> {
        let small = (1..9).map(|slot| self.machine.service(slot, self.fleet.options.agents));
        [WEB.to_owned()].into_iter().chain(small)
    }

    /// Follows the agent's own node and the services that it queries, until the machine loses power.
    async fn subscribe(&self) {
        let Fleet { options, pool, tally, .. } = &*self.fleet;
        let keys = self.list_queried_services().map(|it| json!({"service": it}));
        let keys = keys.chain([json!({"node": self.machine.name()})]);
        let mut known: Vec<(ExcerptKey, u64)> =
            keys.filter_map(|key| Some((serde_json::from_value(key).ok()?, 0))).collect();
        let mut prefetch = Prefetch::default();
        let mut due = Instant::now();
        while pool.is_live(self.machine) {
            let (patience, wanted) = match due.checked_duration_since(Instant::now()) {
                Some(pause) => (pause, None),
                None if prefetch.known == 0 || prefetch.pass.is_some() => {
                    (Duration::ZERO, Some(&prefetch))
                }
                None => (SUBSCRIPTION_WAIT_MAX, Some(&prefetch)),
            };
            let Some((response, size)) = self.fetch(&known, patience, wanted).await else {
                continue;
            };
            tally.lock().responses += 1;
            tally.lock().response_bytes += size;
            for (index, (key, old)) in known.iter_mut().enumerate() {
                let excerpt = response.changed.iter().find(|(changed, _)| changed == key);
                let read = excerpt.and_then(|(_, it)| Some((read_revision(it)?, it.len())));
                let Some((revision, bytes)) = read else { continue };
                let old_revision = std::mem::replace(old, revision);
                let received = Instant::now();
                if index == 0 {
                    tally.lock().updates.push(Update { old_revision, revision, received, bytes });
                }
            }
            if let Some(page) = response.prefetch {
                let pause = match page {
                    Page { next: Some(_), .. } => Duration::ZERO,
                    Page { .. } => {
                        PREFETCH_PAUSE_MAX.min(Duration::from_millis(2) * options.agents.into())
                    }
                };
                due = Instant::now() + pause.max(response.prefetch_pause);
                tally.lock().prefetched += u16::from(prefetch.known == 0 && page.next.is_none());
                prefetch.advance(page);
            }
            if response.age.is_some() {
                self.fail_over().await;
            } else if !response.allows_burst {
                sleep(Duration::from_millis(20)).await;
            }
        }
    }

    async fn fetch(
        &self,
        known: &[(ExcerptKey, u64)],
        patience: Duration,
        prefetch: Option<&Prefetch>,
    ) -> Option<(Response, usize)> {
        let prefetch = prefetch.map(|Prefetch { known, pass }| {
            json!({
                "rules": Authorizer::allow_all().node_and_service_rules(), "known": known,
                "instances_max": PREFETCH_INSTANCES_DEFAULT,
                "after": pass.as_ref().map(|(_, cursor)| cursor), "ignores_output": true,
            })
        });
        let request = encode_message(&Request { known, patience, prefetch, is_compact: true });
        let body =
            self.call(RpcMethod::Subscribe, request, patience + Duration::from_secs(3)).await?;
        let response = decode_message(&body).unwrap_or_else(|error| {
            panic!("the benchmark's copy of the subscription's format is outdated: {error}")
        });
        Some((response, body.len()))
    }

    pub(crate) async fn call(
        &self,
        method: RpcMethod,
        body: Bytes,
        timeout: Duration,
    ) -> Option<Bytes> {
        let server = address(self.machine.server(self.failovers.load(Ordering::Relaxed)), 8300);
        let call = RpcCall { method, body, timeout, connect_timeout: Duration::from_secs(1) };
        let response = self.client.call(server, call).await;
        if response.is_err() {
            self.fail_over().await;
        }
        response.ok()
    }

    async fn fail_over(&self) {
        self.failovers.fetch_add(fastrand::usize(1..3), Ordering::Relaxed);
        sleep(RETRY_DELAY).await;
    }
}

impl Prefetch {
    fn advance(&mut self, page: Page) {
        let revision = self.pass.take().map_or(page.revision, |(revision, _)| revision);
        match page.next {
            Some(cursor) => self.pass = Some((revision, cursor)),
            None => self.known = revision,
        }
    }
}

/// Reads only the first field of an excerpt.
fn read_revision(excerpt: &[u8]) -> Option<u64> {
    decode_message(excerpt.get(1..)?.strip_prefix(b"\xa8revision")?).ok()
}

struct MachineDialer(Machine, AgentTls);

impl Dialer for MachineDialer {
    type Stream = AgentConnection;
    type RawStream = TcpStream;

    async fn dial(&self, to: SocketAddr) -> io::Result<TcpStream> {
        self.0.connect(to).await
    }

    async fn upgrade_tls(&self, stream: TcpStream, to: SocketAddr) -> io::Result<AgentConnection> {
        self.1.connect_rpc(stream, to).await
    }
}

const RETRY_DELAY: Duration = Duration::from_millis(250);
