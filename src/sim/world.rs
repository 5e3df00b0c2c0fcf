//! Script → servers and clients on virtual time → what the clients saw, and what is wrong with it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::lock::lock;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::View;
use lictor_state::cluster::Proposer as _;
use tokio::runtime::Builder;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::sim::agent_history::{AgentHistory, STEADY};
use crate::sim::agents::Agents;
use crate::sim::client::{CHECKER, REQUEST_KINDS, Recorder, RequestKind, SimClient};
use crate::sim::dns_monitor::DnsMonitor;
use crate::sim::history::{ClientOperation, missing_writes};
use crate::sim::membership::{ChangeRequest, apply_changes};
use crate::sim::oracle::find_violations;
use crate::sim::registrar::{Registrar, SERVICES};
use crate::sim::script::{Action, Script};
use crate::sim::servers::Servers;
use crate::sim::updater::{Claims, Updater};
use crate::sim::wholeness::{AGREEMENT_MAX, WHOLE_AFTER};

/// What came out of a run.
#[derive(Debug, Default)]
pub(super) struct RunFindings {
    pub(super) history: Vec<ClientOperation>,
    pub(super) agent_history: AgentHistory,
    pub(super) claims: Claims,
    /// DNS answers that were checked during the run.
    pub(super) dns_answers: usize,
    /// What no correct cluster could have done.
    pub(super) wrong: Vec<String>,
    /// The last term: about how many elections there were.
    pub(super) terms: u64,
    /// How long the run took for those in it.
    pub(super) time: Duration,
}

impl RunFindings {
    /// What clients did, in the order in which it ended, one line each.
    pub(super) fn show(&self) -> String {
        let operations = self.history.iter().map(|one| (one.ended.number, one.to_string()));
        let mut lines: Vec<_> = operations.chain(self.agent_history.lines()).collect();
        lines.sort_unstable();
        lines.into_iter().flat_map(|(_, line)| [line, "\n".to_owned()]).collect()
    }
}

/// Runs a script from beginning to end.
pub(super) fn run(script: &Script) -> RunFindings {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let begun = Instant::now();
        let mut world = World::new(script);
        let mut findings = RunFindings::default();
        let played = timeout(RUN_MAX, world.play(script, &mut findings)).await;
        let played = played.unwrap_or_else(|_elapsed| {
            Err(format!(
                "something waits for ever: the run has not ended after {}",
                GoDuration(RUN_MAX)
            ))
        });
        let dns = world.dns.take_report();
        findings.dns_answers = dns.checked;
        findings.wrong.extend(played.err().into_iter().chain(dns.failures));
        findings.time = begun.elapsed();
        findings
    })
}

pub(super) struct World {
    pub(super) servers: Servers,
    /// Those that are no servers.
    pub(super) agents: Agents,
    recorder: Recorder,
    dns: DnsMonitor,
    /// All servers that there ever were.
    pub(super) known: BTreeSet<u8>,
    /// Those that cannot write to their disk.
    pub(super) broken: BTreeSet<u8>,
    pub(super) changes: UnboundedSender<ChangeRequest>,
    pub(super) tasks: JoinSet<()>,
    rng: Rng,
}

impl World {
    fn new(script: &Script) -> Self {
        let mut rng = Rng::with_seed(script.seed);
        let servers = Servers::new(rng.u64(..), script.servers);
        if script.is_forgetful {
            servers.forget_soon();
        }
        if script.has_updates {
            servers.serve(Updater::settings());
        }
        let agents = Agents::new(&servers, script.agents, !script.seed);
        let (changes, receiver) = unbounded_channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(apply_changes(servers.clone(), receiver));
        Self {
            dns: DnsMonitor::new(&servers, &agents),
            servers,
            agents,
            recorder: Recorder::new(),
            known: (1..=script.servers).collect(),
            broken: BTreeSet::new(),
            changes,
            tasks,
            rng,
        }
    }

    /// First what the script says, with clients at work; then everything is made whole, and the cluster has to work again.
    async fn play(&mut self, script: &Script, findings: &mut RunFindings) -> Result<(), String> {
        let known: Vec<u8> = self.known.iter().copied().collect();
        for number in &known {
            self.start(*number);
        }
        self.wait_until("the servers run", |servers| servers.running() == known).await?;
        self.wait_until("there is a first leader", |servers| leader(servers).is_some()).await?;
        let stop = CancellationToken::new();
        let claims = Arc::default();
        self.dns.register_services().await;
        let mut clients = self.start_clients(script, &claims, &stop);
        let agent_history = Arc::default();
        if 0 < script.agents {
            self.start_agents(&agent_history, &stop, &mut clients).await?;
        }
        let (begun, offset) = (Instant::now(), self.recorder.now().time);
        let mut expected = Vec::new();
        for step in &script.steps {
            sleep_until(begun + step.at).await;
            self.dns.note(&step.action);
            match &step.action {
                Action::Expect(within) => expected.push((offset + step.at, *within)),
                action => self.apply(action),
            }
        }
        let last = expected.iter().map(|(at, within)| (*at + *within).saturating_sub(offset)).max();
        let off = script.steps.iter().filter_map(|step| match step.action {
            Action::Off(time) => Some(step.at + time),
            _ => None,
        });
        sleep_until(begun + off.chain(last).max().unwrap_or_default()).await;
        sleep(GO_ON).await;
        self.repair().await?;
        let whole_by = Instant::now() + WHOLE_AFTER;
        let worked = self.await_wholeness(whole_by).await;
        stop.cancel();
        let stopped = timeout_at(Instant::now() + RECOVERY_MAX, clients.join_all()).await;
        if worked.is_ok() && stopped.is_ok() {
            let catalog = self.examine(findings).await;
            findings.agent_history = std::mem::take(&mut *lock(&agent_history));
            findings.wrong.extend(findings.agent_history.find_violations(&catalog));
            findings.wrong.extend(self.await_agreement().await.err());
            let give_up = whole_by.max(Instant::now() + AGREEMENT_MAX);
            if 0 < script.agents {
                let services = [&[STEADY], &SERVICES[..]].concat();
                findings.wrong.extend(self.await_dns(&services, give_up).await.err());
            }
            findings.claims = std::mem::take(&mut *lock(&claims));
            findings.wrong.extend(self.await_zone(&findings.claims, give_up).await.err());
        }
        findings.history = self.recorder.take();
        findings.wrong.extend(find_violations(&findings.history));
        findings.wrong.extend(missing_writes(&findings.history, &expected));
        worked?;
        stopped.map_err(|_elapsed| "a client never got an answer".to_owned())?;
        self.servers.clone().stop().await;
        Ok(())
    }

    fn start_clients(
        &mut self,
        script: &Script,
        claims: &Arc<Mutex<Claims>>,
        stop: &CancellationToken,
    ) -> JoinSet<()> {
        let mut clients = JoinSet::new();
        let monitoring = stop.clone().run_until_cancelled_owned(self.dns.clone().run());
        clients.spawn(async { monitoring.await.unwrap_or_default() });
        for number in 1..=script.clients {
            let client = self.client(number, &script.kinds);
            clients.spawn(client.work(stop.clone()));
        }
        for number in (1..=2).filter(|_| script.has_updates) {
            let (servers, agents) = (self.servers.clone(), self.agents.clone());
            let (address, claims) = ([192, 0, 2, number].into(), Arc::clone(claims));
            let updater = Updater { address, servers, agents, claims, rng: self.rng.fork() };
            clients.spawn(updater.work(stop.clone()));
        }
        clients
    }

    /// Starts the agents, and who uses them.
    async fn start_agents(
        &mut self,
        history: &Arc<Mutex<AgentHistory>>,
        stop: &CancellationToken,
        tasks: &mut JoinSet<()>,
    ) -> Result<(), String> {
        let mut registrar = Registrar {
            servers: self.servers.clone(),
            agents: self.agents.clone(),
            recorder: self.recorder.clone(),
            history: Arc::clone(history),
            rng: self.rng.fork(),
        };
        registrar.begin().await;
        let is_known = |servers: &Servers| {
            let running = servers.running();
            running.iter().all(|number| servers.reader(*number).load().service(STEADY).is_some())
        };
        self.wait_until("all servers have the first service", is_known).await?;
        self.agents.numbers().for_each(|number| self.agents.start(number));
        registrar.start(stop, tasks);
        Ok(())
    }

    pub(super) fn client(&mut self, number: u8, kinds: &[RequestKind]) -> SimClient {
        let (servers, recorder) = (self.servers.clone(), self.recorder.clone());
        let kinds = if kinds.is_empty() {
            REQUEST_KINDS.map(|(_, kind)| kind).to_vec()
        } else {
            kinds.to_vec()
        };
        SimClient { number, servers, recorder, kinds, rng: self.rng.fork() }
    }

    /// Starts a server, and again each time that a bug ends it.
    pub(super) fn start(&mut self, number: u8) {
        let servers = self.servers.clone();
        self.tasks.spawn(async move {
            loop {
                servers.start(number).await;
                let Some(server) = servers.server(number) else { return };
                if server.call(server.node.wait_for_fatal_error()).await.is_none() {
                    return;
                }
                servers.kill(number);
                sleep(RESTART_AFTER).await;
            }
        });
    }

    async fn repair(&mut self) -> Result<(), String> {
        self.servers.net.heal();
        self.servers.net.delay(Duration::ZERO);
        for number in std::mem::take(&mut self.broken) {
            self.servers.kill(number);
        }
        for number in self.known.clone() {
            if let Some(disk) = self.servers.disk(number) {
                disk.set_sync_latency(Duration::ZERO);
            }
            match self.servers.server(number) {
                Some(server) => server.process.resume(),
                None => self.start(number),
            }
        }
        for number in self.agents.numbers() {
            self.agents.repair(number).await;
        }
        let known: Vec<u8> = self.known.iter().copied().collect();
        self.wait_until("all servers run again", |servers| servers.running() == known).await
    }

    /// Whether the leader knows a server as a member of the cluster.
    pub(super) fn is_member(&self, number: u8) -> bool {
        let (leader, server) = (leader(&self.servers), self.servers.server(number));
        let cluster = leader.map(|leader| self.servers.node(leader).cluster_status());
        // Nobody is excused while there is no leader.
        cluster.is_none_or(|cluster| {
            server
                .is_some_and(|server| cluster.peers.iter().any(|peer| peer.id == server.node.id()))
        })
    }

    /// Reads every key, and compares the catalogs. Returns that of a member.
    async fn examine(&mut self, findings: &mut RunFindings) -> Arc<View> {
        let mut checker = self.client(CHECKER, &[]);
        let members: Vec<u8> =
            self.known.iter().copied().filter(|number| self.is_member(*number)).collect();
        let keys = self.recorder.keys();
        let are_running =
            |servers: &Servers| members.iter().all(|number| servers.server(*number).is_some());
        for number in &members {
            // A bug may just have ended one, which then starts again.
            let running = self.wait_until("all servers run again", are_running).await;
            findings.wrong.extend(running.err());
            if !checker.act(*number, RequestKind::Consistent, 0).await {
                findings.wrong.push(format!("n{number} does not answer a consistent read"));
            }
        }
        // Writes whose answer was lost may still be made, and a server may start again.
        let is_same = |servers: &Servers| {
            let revisions = members.iter().map(|number| {
                let server = servers.server(*number)?;
                Some(server.reader.load().revision())
            });
            let revisions: Option<BTreeSet<_>> = revisions.collect();
            revisions.is_some_and(|revisions| revisions.len() <= 1)
        };
        let mut compared = self.wait_until("all servers show the same", is_same).await;
        for key in keys {
            checker.act(members[0], RequestKind::Stale, key).await;
        }
        if compared.is_ok() {
            compared = self.wait_until("all servers still show the same", is_same).await;
        }
        findings.wrong.extend(compared.err());
        let views = members.iter().map(|number| self.servers.reader(*number).load_full());
        let views: Vec<_> = views.collect();
        for (number, view) in members.iter().zip(&views) {
            if !view.rows().eq(views[0].rows()) {
                findings.wrong.push(format!("n{number} has another catalog than n{}", members[0]));
            }
            let audited = view.audit();
            findings.wrong.extend(audited.into_iter().map(|wrong| format!("n{number}: {wrong}")));
        }
        let terms = members.iter().map(|number| self.servers.node(*number).cluster_status().term);
        findings.terms = terms.max().unwrap_or_default();
        Arc::clone(&views[0])
    }

    async fn wait_until(&self, what: &str, is_so: impl Fn(&Servers) -> bool) -> Result<(), String> {
        let give_up = Instant::now() + RECOVERY_MAX;
        while !is_so(&self.servers) {
            if give_up <= Instant::now() {
                return Err(format!("it took more than {} until {what}", GoDuration(RECOVERY_MAX)));
            }
            sleep(POLL).await;
        }
        Ok(())
    }
}

/// The server that leads and has a lease.
pub(super) fn leader(servers: &Servers) -> Option<u8> {
    let leads = |number: &u8| {
        let cluster = servers.server(*number).map(|server| server.node.cluster_status());
        cluster.is_some_and(|cluster| cluster.is_leader)
    };
    servers.running().into_iter().find(leads)
}

/// The longest run, with all its waits.
const RUN_MAX: Duration = Duration::from_secs(600);

/// How long clients go on after the last step, before everything is made whole.
const GO_ON: Duration = Duration::from_millis(300);

/// How long a whole cluster may take until it works.
const RECOVERY_MAX: Duration = Duration::from_secs(20);

/// How long a server that met a bug is down.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// How often to look whether something happened.
const POLL: Duration = Duration::from_millis(20);
