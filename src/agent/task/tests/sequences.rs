//! Runs every sequence of events at a primary with `failback = false`, and checks four invariants
//! after each command:
//!
//! 1. A healthy standby that serves stops only when the primary resolves.
//! 2. No hold arises without a failure that outlasts its grace.
//! 3. No result from before the end of a maintenance returns the primary to DNS.
//! 4. A primary that has moved passes a deploy's gate only with a result from its new port.
//!
//! In the end, a stopped primary must be held, and a running one must resolve. `SEQUENCE_DEPTH`
//! sets the number of events.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use lictor_base::model::check::FIRST_RUN_MAX;
use lictor_base::model::definition::{CheckDefinition, Probe, ServiceDefinition};
use lictor_base::model::health::HealthStatus::{Critical, Passing};
use lictor_base::model::time::Now;
use lictor_state::catalog::Catalog;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::Event::*;
use super::machine::{Machine, primary};
use super::seconds;
use crate::fixture::{
    advance_time, check_id, interval_check, node, service, service_id, ttl_check,
};

#[test]
fn all_sequences_keep_the_invariants() {
    let depth = std::env::var("SEQUENCE_DEPTH").map_or(3, |it| it.parse().unwrap());
    let count = EVENTS.len().pow(depth);
    let find_violation = |number: usize| {
        let digits = (0..depth).rev().map(|place| number / EVENTS.len().pow(place) % EVENTS.len());
        let events: Vec<Event> = digits.map(|digit| EVENTS[digit]).collect();
        run(&events).err().map(|it| format!("{events:?}: {it}"))
    };
    let cores = thread::available_parallelism().unwrap().get();
    let violations: BTreeSet<String> = thread::scope(|scope| {
        let share = |first| (first..count).step_by(cores).filter_map(find_violation);
        let threads: Vec<_> =
            (0..cores).map(|first| scope.spawn(move || share(first).collect::<Vec<_>>())).collect();
        threads.into_iter().flat_map(|it| it.join().unwrap()).collect()
    });
    assert!(violations.is_empty(), "{} of {count}: {violations:#?}", violations.len());
}

#[derive(Clone, Copy, Debug)]
enum Event {
    ToggleProcess,
    ToggleAgentMaintenance,
    ToggleClusterMaintenance,
    AddPeriodicCheck,
    AddTtlCheck,
    AddNodeCheck,
    Move,
    Crash,
    LeaveAndReturn,
    /// The agent restarts, and finds that all its stored results have expired.
    Reboot,
    /// A running process updates its TTL checks, and this many seconds pass.
    Wait(u64),
}

type Verdict = Result<(), &'static str>;

fn run(events: &[Event]) -> Verdict {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
        let mut site = Site::start().await;
        for &event in events.iter().chain(&[Wait(60)]) {
            site.step(event).await?;
            if site.machine.is_primary_held() {
                return Ok(());
            }
        }
        if site.stopped_at.is_some() && site.is_in_maintenance() {
            // During maintenance, a check that has never passed gets a second grace.
            site.step(Wait(15)).await?;
        }
        match site.machine.state() {
            _ if site.machine.is_primary_held() => Ok(()),
            _ if site.stopped_at.is_some() => Err("a stopped primary was not replaced"),
            'm' if site.is_in_maintenance() => Ok(()),
            '+' if !site.is_in_maintenance() => Ok(()),
            _ => Err("a running primary did not return"),
        }
    })
}

/// The machine, and the facts by which its catalog is judged. None of them comes from the agent.
struct Site {
    machine: Machine,
    /// When the process stopped, unless it is running.
    stopped_at: Option<Now>,
    /// When it last started.
    started_at: Now,
    /// Whether the agent's and the cluster's maintenance apply.
    maintenance: [bool; 2],
    periodic_checks: Vec<PeriodicCheck>,
    ttl_checks: Vec<String>,
    /// Since when a TTL check may have been critical. The wait for it is not extended either.
    ttl_awaited_since: Option<Now>,
    /// Whether no run has passed since the end of a maintenance.
    is_unproven: bool,
    /// Whether no run has passed since a move.
    is_port_unproven: bool,
    is_standby_serving: bool,
}

struct PeriodicCheck {
    id: String,
    is_of_node: bool,
    /// The end of the first grace since its last pass. Only the end of a maintenance renews it.
    grace_end: Option<Now>,
    /// When a successful run ends, unless an event cancels it.
    passes_at: Option<Instant>,
}

impl PeriodicCheck {
    fn new(id: &str, is_of_node: bool, grace_end: Option<Now>) -> Self {
        Self { id: id.to_owned(), is_of_node, grace_end, passes_at: None }
    }
}

impl Site {
    async fn start() -> Self {
        let machine = Machine::start(definition(80)).await;
        // The agent's own start must no longer excuse a failure.
        advance_time(FIRST_RUN_MAX).await;
        *machine.harness.cluster.versions.lock() = Some(Vec::new());
        let site = Self {
            machine,
            stopped_at: None,
            started_at: Now(0),
            maintenance: [false; 2],
            periodic_checks: vec![PeriodicCheck::new("c", false, None)],
            ttl_checks: Vec::new(),
            ttl_awaited_since: None,
            is_unproven: false,
            is_port_unproven: false,
            is_standby_serving: false,
        };
        site.update_probes();
        site
    }

    async fn step(&mut self, event: Event) -> Verdict {
        self.machine.harness.prober.runs.lock().clear();
        self.apply(event).await;
        advance_time(EVENT_PAUSE).await;
        let harness = &self.machine.harness;
        let runs = harness.prober.runs.lock().clone();
        let first_success =
            |id: &str| runs.iter().find(|it| self.stopped_at.is_none() && it.0 == id);
        for check in &mut self.periodic_checks {
            check.passes_at =
                check.passes_at.or(first_success(&check.id).map(|it| it.1 + RUN_TIME));
            if check.passes_at.take_if(|it| *it <= Instant::now()).is_some() {
                check.grace_end = None;
                self.is_port_unproven &= check.id != "c";
            }
        }
        if self.is_port_unproven && self.machine.state() == '+' && !self.machine.is_moving() {
            return Err("a gate passed without a result from the new port");
        }
        self.is_unproven &= first_success("c").is_none();
        let versions = harness.cluster.versions.lock().replace(Vec::new());
        versions.iter().flatten().try_for_each(|catalog| self.check_invariants(catalog))
    }

    async fn apply(&mut self, event: Event) {
        let agent = self.machine.harness.agent.clone();
        let now = self.machine.harness.cluster.now();
        for check in &mut self.periodic_checks {
            if matches!((event, &*check.id), (Move, "c") | (Crash | LeaveAndReturn | Reboot, _)) {
                check.grace_end.get_or_insert(now.after(FIRST_RUN_MAX));
                check.passes_at = None;
            }
        }
        if matches!(
            (event, &self.ttl_checks[..]),
            (AddTtlCheck, _) | (Crash | Reboot | LeaveAndReturn, [_, ..])
        ) {
            self.ttl_awaited_since.get_or_insert(now);
        }
        match event {
            ToggleProcess => {
                self.stopped_at = self.stopped_at.xor(Some(now));
                self.started_at = now;
                self.update_probes();
            }
            ToggleAgentMaintenance => self.toggle_maintenance(0, json!("web"), now).await,
            ToggleClusterMaintenance => {
                self.toggle_maintenance(1, json!({"node": "n1"}), now).await;
            }
            AddPeriodicCheck | AddTtlCheck | AddNodeCheck => {
                let id = format!("added-{}", self.periodic_checks.len() + self.ttl_checks.len());
                let is_of_node = matches!(event, AddNodeCheck);
                let check = if matches!(event, AddTtlCheck) {
                    self.ttl_checks.push(id.clone());
                    ttl_check(&id, 600)
                } else {
                    let grace_end = Some(now.after(seconds(INTERVAL_S)));
                    self.periodic_checks.push(PeriodicCheck::new(&id, is_of_node, grace_end));
                    interval_check(&id, INTERVAL_S)
                };
                self.update_probes();
                let service_id = (!is_of_node).then(|| service_id("web"));
                agent.register_check(CheckDefinition { service_id, ..check }).await.unwrap();
            }
            Move => {
                self.is_port_unproven = true;
                let files = &mut self.machine.files;
                files.services = vec![definition(files.services[0].port + 1)];
                agent.reload(files.clone()).await.unwrap();
            }
            Crash => self.restart(|_| ()).await,
            Reboot => self.restart(expire_results).await,
            LeaveAndReturn => {
                agent.leave(true).await.unwrap();
                self.restart(|_| ()).await;
                self.machine.apply(json!({
                    "op": "register", "node": "n1", "machine": {"address": "127.0.0.1"},
                    "checks": [{"id": "serfHealth", "status": "passing"}],
                }));
            }
            Wait(count) => {
                if self.stopped_at.is_none() {
                    for id in &self.ttl_checks {
                        agent.update_ttl(&check_id(id), Passing, String::new()).await.unwrap();
                        self.ttl_awaited_since = None;
                    }
                }
                advance_time(seconds(count)).await;
            }
        }
    }

    async fn toggle_maintenance(&mut self, kind: usize, target: Value, now: Now) {
        self.maintenance[kind] ^= true;
        if !self.is_in_maintenance() {
            let covers_node = target.get("node").is_some();
            for check in self.periodic_checks.iter_mut().filter(|it| covers_node || !it.is_of_node)
            {
                check.grace_end = Some(now.after(FIRST_RUN_MAX));
                check.passes_at = None;
            }
            self.is_unproven = true;
        }
        self.machine.set_maintenance(&target, self.maintenance[kind]).await;
    }

    fn is_in_maintenance(&self) -> bool {
        self.maintenance.contains(&true)
    }

    async fn restart(&mut self, edit: fn(&mut Value)) {
        self.machine.restart_now(1, edit).await;
        self.update_probes();
    }

    fn update_probes(&self) {
        let prober = &self.machine.harness.prober;
        *prober.delay.lock() = RUN_TIME;
        for PeriodicCheck { id, .. } in &self.periodic_checks {
            prober.set_result(id, if self.stopped_at.is_some() { Critical } else { Passing }, "");
        }
    }

    fn check_invariants(&mut self, catalog: &Catalog) -> Verdict {
        let [primary, standby] = ["n1", "n2"].map(|name| {
            let instances = &catalog.service("web").unwrap().instances;
            instances
                .get(&(node(name), service_id("web")))
                .is_some_and(|it| it.status() != Critical)
        });
        let was_serving = std::mem::replace(&mut self.is_standby_serving, standby && !primary);
        if was_serving && !standby && !primary {
            return Err("a serving standby left DNS");
        }
        if let Some(hold) = catalog.maintenance_and_holds().find(|it| it.is_failover) {
            let has_failed =
                self.stopped_at.is_some() || hold.since.since(self.started_at) <= RUN_TIME;
            let has_grace_ended = self
                .periodic_checks
                .iter()
                .any(|it| it.grace_end <= Some(hold.since))
                || self.ttl_awaited_since.is_some_and(|it| FIRST_RUN_MAX <= hold.since.since(it));
            if !(has_failed && has_grace_ended) {
                return Err("the primary was held without a lasting failure");
            }
        }
        if primary && self.is_unproven {
            return Err("the primary resolved without a result from after its maintenance");
        }
        Ok(())
    }
}

fn definition(port: u16) -> ServiceDefinition {
    let mut check = interval_check("c", INTERVAL_S);
    let timing = check.probe.timing().unwrap();
    check.probe = Probe::Tcp { address: format!("web:{port}"), tls: None, timing };
    ServiceDefinition { port, ..primary(service("web", vec![check])) }
}

fn expire_results(states: &mut Value) {
    for state in states.as_object_mut().unwrap().values_mut() {
        for (path, value) in [("/last_run/boot_id", json!("earlier")), ("/until", json!(Now(1)))] {
            if let Some(field) = state.pointer_mut(path) {
                *field = value;
            }
        }
    }
}

const EVENTS: [Event; 12] = [
    ToggleProcess,
    ToggleAgentMaintenance,
    ToggleClusterMaintenance,
    AddPeriodicCheck,
    AddTtlCheck,
    AddNodeCheck,
    Move,
    Crash,
    LeaveAndReturn,
    Reboot,
    Wait(1),
    Wait(40),
];

const INTERVAL_S: u64 = 10;

/// A run outlasts the wait of most requests, so that the next event overlaps it.
const RUN_TIME: Duration = Duration::from_millis(700);

const EVENT_PAUSE: Duration = Duration::from_millis(100);
