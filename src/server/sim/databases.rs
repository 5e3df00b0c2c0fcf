//! Simulates two databases with `failback = false`, each with three instances that their agents
//! check. Both get new checks and deploys, but only the instances of one fail and are renamed.
//!
//! - After a failover, no better instance resolves unless it was merely drained. No operator
//!   releases one.
//! - No instance is held unless a check has failed, an instance was deregistered, or its machine
//!   was out of reach for long. The simulation's own facts decide that, and not the catalog.
//! - A standby that serves does not begin to wait for a primary that is still starting.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::cause::CheckCause;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::View;
use lictor_state::catalog::state::Instance;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::sim::convergence::resolve_addresses;
use crate::sim::hosts::{HostId, Hosts};
use crate::sim::node_health::HealthMonitor;
use crate::sim::process::AgentHandle;
use crate::sim::script::{NodeAction, ScriptAction, SimScript};

/// The running databases. Dropping this stops them.
pub(super) struct DatabaseWorkload {
    databases: Vec<Arc<Database>>,
    _tasks: JoinSet<()>,
}

struct Database {
    name: &'static str,
    is_reliable: bool,
    /// Whether the script sets a clock wrong, which can end the wait for a starting primary early.
    has_wrong_clock: bool,
    has_new_ports: bool,
    hosts: Hosts,
    /// The machines of the priorities 1 to 3.
    machines: Vec<HostId>,
    /// The priorities whose process is down.
    failing: Mutex<BTreeSet<u8>>,
    /// The time at which each priority opens each of its new ports.
    new_ports: Mutex<BTreeMap<(u8, u16), Instant>>,
    quiet: CancellationToken,
    history: Mutex<DatabaseHistory>,
}

#[derive(Default)]
struct DatabaseHistory {
    /// Whether anything has happened that justifies a failover.
    has_evidence: bool,
    revision: Revision,
    /// The priority that DNS named last.
    serving: Option<u16>,
    /// If a standby was serving in the last sample, since when each better priority was critical.
    absences: BTreeSet<(u16, Now)>,
    /// The priorities that a failover has passed over.
    replaced: BTreeSet<u16>,
    /// The priorities that are being deployed. A sample can miss their maintenance.
    draining: BTreeSet<u16>,
    /// The priorities whose deployment has ended since the last sample.
    just_drained: BTreeSet<u16>,
    violations: BTreeSet<String>,
}

impl DatabaseWorkload {
    /// Uses the first client agents, and servers if there are too few.
    pub(super) fn start(hosts: &Hosts, health: &HealthMonitor, script: &SimScript) -> Self {
        let servers = (1..=script.servers).cycle().map(HostId::Server);
        let machines: Vec<_> =
            hosts.agents.numbers().map(HostId::Agent).chain(servers).take(3).collect();
        let has_evidence = script.steps.iter().any(|step| may_deregister(&step.action));
        let has_wrong_clock = script.steps.iter().any(|step| sets_clock(&step.action));
        let mut tasks = JoinSet::new();
        let mut rng = Rng::with_seed(script.seed);
        let databases =
            [(RELIABLE_DATABASE, true), ("failing-db", false)].map(|(name, is_reliable)| {
                let database = Arc::new(Database {
                    name,
                    is_reliable,
                    has_wrong_clock,
                    has_new_ports: script.has_new_ports,
                    hosts: hosts.clone(),
                    machines: machines.clone(),
                    failing: Mutex::default(),
                    new_ports: Mutex::default(),
                    quiet: CancellationToken::new(),
                    history: Mutex::new(DatabaseHistory {
                        has_evidence,
                        ..DatabaseHistory::default()
                    }),
                });
                for priority in 1..=3 {
                    tasks.spawn(Arc::clone(&database).run_process(priority));
                    tasks.spawn(Arc::clone(&database).run_instance(priority, rng.fork()));
                }
                tasks.spawn(Arc::clone(&database).observe(health.clone()));
                database
            });
        Self { databases: databases.into(), _tasks: tasks }
    }

    pub(super) fn stop_changes(&self) {
        self.databases.iter().for_each(|database| database.quiet.cancel());
    }

    /// Returns the violations of the whole run, and those in the final answers of some agents.
    pub(super) async fn find_violations(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for database in &self.databases {
            let replaced = database.history.lock().replaced.clone();
            let mut found = std::mem::take(&mut database.history.lock().violations);
            for agent in database.machines.iter().filter_map(|it| database.hosts.handle(*it)) {
                let answer = resolve_addresses(&agent, database.name).await.unwrap_or_default();
                if (1..=3).any(|it| {
                    replaced.contains(&u16::from(it)) && answer.contains(&database.address(it))
                }) {
                    found.insert(format!(
                        "resolves to {answer:?} at {}, after its failover",
                        agent.name()
                    ));
                }
            }
            violations.extend(found.iter().map(|it| format!("{} {it}", database.name)));
        }
        violations
    }
}

impl Database {
    async fn run_instance(self: Arc<Self>, priority: u8, mut rng: Rng) {
        let host = self.machines[usize::from(priority - 1)];
        let mut id = format!("{}-{priority}", self.name);
        while self.register(host, &id, priority, PORT).await.is_none() {
            sleep(SAMPLE_INTERVAL).await;
        }
        for round in 0..ROUNDS {
            sleep(Duration::from_millis(rng.u64(500..6_000))).await;
            let Some(agent) = self.hosts.handle(host) else { continue };
            if self.quiet.is_cancelled() {
                continue;
            }
            let choice = rng.u8(..if self.is_reliable { 3 } else { 6 });
            self.history.lock().has_evidence |= 3 <= choice;
            match choice {
                0 => {
                    let mut check = self.check(priority, PORT);
                    (check["Name"], check["ServiceID"]) =
                        (json!(format!("{id}-check-{round}")), json!(id));
                    agent.put("/v1/agent/check/register", &check).await;
                }
                1 | 2 => {
                    self.history.lock().draining.insert(priority.into());
                    let port = PORT + 1 + u16::from(round);
                    let change = self.move_to_new_port(host, &id, priority, port, &mut rng);
                    deploy(&agent, &id, choice == 2, change).await;
                    let history = &mut *self.history.lock();
                    history.just_drained.extend(history.draining.take(&priority.into()));
                }
                3 => {
                    agent.put(&format!("/v1/agent/service/deregister/{id}"), &Value::Null).await;
                    id = format!("{}-{priority}-{round}", self.name);
                    self.register(host, &id, priority, PORT).await;
                }
                _ => {
                    self.failing.lock().insert(priority);
                    sleep(Duration::from_millis(rng.u64(..5_000))).await;
                    self.failing.lock().remove(&priority);
                }
            }
        }
    }

    /// The port opens during the maintenance or after it.
    async fn move_to_new_port(
        &self,
        host: HostId,
        id: &str,
        priority: u8,
        port: u16,
        rng: &mut Rng,
    ) {
        if self.has_new_ports {
            self.history.lock().has_evidence |= self.has_wrong_clock;
            let opens_at = Instant::now() + STARTUP_TIME.mul_f64(rng.f64());
            self.new_ports.lock().insert((priority, port), opens_at);
            sleep(2 * SAMPLE_INTERVAL).await;
            self.register(host, id, priority, port).await;
        }
    }

    /// Listens unless the instance is failing. After a power cut, the primary starts slowly.
    async fn run_process(self: Arc<Self>, priority: u8) {
        let host = self.machines[usize::from(priority - 1)];
        let address = self.address(priority);
        let net = &self.hosts.servers.net;
        let process = net.attach_process(address);
        let mut listeners = BTreeMap::new();
        let mut ready_at = Instant::now();
        loop {
            let is_off = self.hosts.process(host).is_none()
                && !net.has_working_link([self.hosts.ip(host), address]);
            if is_off && priority == 1 {
                ready_at = Instant::now() + STARTUP_TIME;
                self.history.lock().has_evidence |= self.has_wrong_clock;
            }
            if Instant::now() < ready_at || self.failing.lock().contains(&priority) {
                listeners.clear();
            } else {
                let ports = self.new_ports.lock();
                let open =
                    ports.iter().filter(|((it, _), at)| *it == priority && **at <= Instant::now());
                for port in open.map(|((_, port), _)| *port).chain([PORT]) {
                    listeners.entry(port).or_insert_with(|| process.listen(port));
                }
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn register(&self, host: HostId, id: &str, priority: u8, port: u16) -> Option<Value> {
        let definition = json!({
            "ID": id, "Name": self.name, "Address": self.address(priority), "Port": port,
            "Priority": priority, "Failback": false, "Check": self.check(priority, port),
        });
        self.hosts.handle(host)?.put("/v1/agent/service/register", &definition).await
    }

    /// The long timeout lets the check survive a slow or lossy network.
    fn check(&self, priority: u8, port: u16) -> Value {
        json!({"TCP": SocketAddr::new(self.address(priority), port), "Interval": "1s", "Timeout": "60s"})
    }

    fn address(&self, priority: u8) -> IpAddr {
        [10, 4, 2 + u8::from(self.is_reliable), priority].into()
    }

    /// Collects the evidence, and checks the leader's catalog. Never returns.
    async fn observe(self: Arc<Self>, health: HealthMonitor) {
        let mut absences = [Duration::ZERO; 3];
        loop {
            sleep(SAMPLE_INTERVAL).await;
            let leaders = health.leaders();
            let history = &mut *self.history.lock();
            for (host, absence) in self.machines.iter().zip(&mut absences) {
                let is_connected = health.is_connected(*host, &leaders);
                *absence = if is_connected { Duration::ZERO } else { *absence + SAMPLE_INTERVAL };
                history.has_evidence |= ABSENCE_MIN <= *absence;
            }
            for view in leaders.iter().map(|leader| leader.reader.load()) {
                if history.revision < view.revision() {
                    history.check_catalog(&view, self.name);
                }
            }
        }
    }
}

impl DatabaseHistory {
    fn check_catalog(&mut self, view: &View, name: &str) {
        self.revision = view.revision();
        let holds = view.maintenance_and_holds().filter(|it| it.is_failover);
        for hold in holds.filter(|it| it.service().is_some_and(|it| it.as_str() == name)) {
            self.replaced
                .extend(view.instances_of(&hold.target).iter().map(|it| it.service.priority.0));
            if !self.has_evidence {
                self.violations.insert("has a hold without evidence of a failure".to_owned());
            }
        }
        let Some(service) = view.service(name) else { return };
        let healthy = service.instances.values().filter(|it| it.status() != HealthStatus::Critical);
        let best = healthy.map(|it| it.service.priority.0).min();
        let instances: Vec<_> = service.instances.values().map(Arc::as_ref).collect();
        self.check_serving_standby(&instances, best);
        let Some(best) = best else { return };
        if self.replaced.contains(&best) {
            self.violations.insert(format!("resolves to priority {best}, which was replaced"));
        }
        let is_down = |priority: &u16| {
            let mut instances =
                service.instances.values().filter(|it| it.service.priority.0 == *priority);
            instances.all(|it| {
                it.checks().any(|it| {
                    it.status == HealthStatus::Critical
                        && !it.is_maintenance()
                        && it.grace_end.is_none()
                })
            })
        };
        let drained = &std::mem::take(&mut self.just_drained) | &self.draining;
        let before = self.serving.replace(best).filter(|it| !drained.contains(it));
        if before.is_some_and(|before| before < best && is_down(&before)) {
            self.replaced.extend((1..best).filter(is_down));
        }
    }

    fn check_serving_standby(&mut self, instances: &[&Instance], best: Option<u16>) {
        let Some(serving) = best.or(self.serving) else { return };
        let checks = || {
            instances.iter().flat_map(|it| it.checks().map(|check| (it.service.priority.0, check)))
        };
        let failed = || {
            checks().filter(|(it, check)| *it < serving && check.status == HealthStatus::Critical)
        };
        let absences: BTreeSet<_> = failed().map(|(it, check)| (it, check.status_since)).collect();
        // A primary may also have resolved briefly between two samples.
        let has_stayed_away =
            |priority| absences.intersection(&self.absences).any(|it| it.0 == priority);
        if checks().any(|(it, check)| it == serving && check.cause() == CheckCause::Waiting)
            && failed().any(|(_, check)| check.grace_end.is_some())
            && (1..serving).all(has_stayed_away)
        {
            self.violations
                .insert(format!("made priority {serving} wait, although it was serving"));
        }
        self.absences = if best.is_some() { absences } else { BTreeSet::new() };
    }
}

/// Starts and ends maintenance, as a deploy job does that knows nothing of failovers.
async fn deploy(
    agent: &AgentHandle,
    id: &str,
    is_stored_in_cluster: bool,
    change: impl Future<Output = ()>,
) {
    let [start, end] = if is_stored_in_cluster {
        ["PUT", "DELETE"].map(|it| format!("{it} /v1/catalog/maintenance?node=_agent&service={id}"))
    } else {
        [true, false].map(|it| format!("PUT /v1/agent/service/maintenance/{id}?enable={it}"))
    };
    if agent.send(&start, &Value::Null).await.is_some_and(|it| it.status == 200) {
        change.await;
        sleep(DEPLOY_TIME).await;
        agent.send(&end, &Value::Null).await;
    }
}

fn may_deregister(action: &ScriptAction) -> bool {
    use NodeAction::{Deregister, ForceLeave, Prune, StartEmpty, Stop, WipeDisk};
    matches!(
        action,
        ScriptAction::NodeAction(Deregister | ForceLeave | Prune | StartEmpty | Stop | WipeDisk, _)
    )
}

fn sets_clock(action: &ScriptAction) -> bool {
    use NodeAction::{RewindClock, SkewClock};
    matches!(action, ScriptAction::NodeAction(SkewClock(_) | RewindClock(_), _))
}

pub(super) const RELIABLE_DATABASE: &str = "reliable-db";

const PORT: u16 = 5432;

const ROUNDS: u8 = 6;

const STARTUP_TIME: Duration = Duration::from_secs(5);

const DEPLOY_TIME: Duration = Duration::from_millis(700);

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// An agent needs some time to reconnect, so this is less than `PRIMARY_FAILURE_TIME`.
const ABSENCE_MIN: Duration = Duration::from_secs(12);
