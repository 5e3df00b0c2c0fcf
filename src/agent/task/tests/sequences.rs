//! Runs every sequence of events at a primary with `failback = false`, and checks three invariants
//! after each command:
//!
//! 1. A healthy standby that serves stops only when the primary resolves.
//! 2. No hold arises without a failure that outlasts its grace.
//! 3. No result from before the end of a maintenance returns the primary to DNS.
//!
//! In the end, a stopped primary must be held, and a running one must resolve. `SEQUENCE_DEPTH`
//! sets the number of events.

use std::time::Duration;

use lictor_base::model::check::FIRST_RUN_MAX;
use lictor_base::model::definition::{CheckDefinition, Probe, ServiceDefinition};
use lictor_base::model::health::HealthStatus::{Critical, Passing};
use lictor_base::model::time::Now;
use lictor_state::catalog::{Catalog, CommandLevel};
use serde_json::{Value, json};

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
    let violations = (0..count).filter_map(|number| {
        let digits = (0..depth).rev().map(|place| number / EVENTS.len().pow(place) % EVENTS.len());
        let events: Vec<Event> = digits.map(|digit| EVENTS[digit]).collect();
        run(&events, CommandLevel::CURRENT).err().map(|it| format!("{events:?}: {it}"))
    });
    let violations: Vec<String> = violations.collect();
    assert!(violations.is_empty(), "{} of {count}:\n{}", violations.len(), violations.join("\n"));
}

#[test]
fn servers_without_graces_violate_an_invariant() {
    let result = run(&[ToggleAgentMaintenance, AddTtlCheck], CommandLevel::TAKEOVER);
    assert_eq!(result, Err("a serving standby left DNS"));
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

fn run(events: &[Event], level: CommandLevel) -> Verdict {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
        let mut site = Site::start(level).await;
        for &event in events.iter().chain(&[Wait(60)]) {
            site.step(event).await?;
            if site.machine.is_primary_held() {
                return Ok(());
            }
        }
        match site.machine.state() {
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
    periodic_checks: Vec<String>,
    ttl_checks: Vec<String>,
    /// The time of the first event that has given the process time to start since its last pass.
    /// Only the end of a maintenance renews it.
    grace_start: Option<Now>,
    /// Since when a TTL check may have been critical. The wait for it is not extended either.
    ttl_awaited_since: Option<Now>,
    /// Whether no run has passed since the end of a maintenance.
    is_unproven: bool,
    is_standby_serving: bool,
}

impl Site {
    async fn start(level: CommandLevel) -> Self {
        let machine = Machine::start(definition(80)).await;
        machine.set_level(level);
        // The agent's own start must no longer excuse a failure.
        advance_time(FIRST_RUN_MAX).await;
        *machine.harness.cluster.versions.lock().unwrap() = Some(Vec::new());
        let site = Self {
            machine,
            stopped_at: None,
            started_at: Now(0),
            maintenance: [false; 2],
            periodic_checks: vec!["c".to_owned()],
            ttl_checks: Vec::new(),
            grace_start: None,
            ttl_awaited_since: None,
            is_unproven: false,
            is_standby_serving: false,
        };
        site.update_probes();
        site
    }

    async fn step(&mut self, event: Event) -> Verdict {
        self.machine.harness.prober.runs.lock().unwrap().clear();
        self.apply(event).await;
        advance_time(EVENT_PAUSE).await;
        let harness = &self.machine.harness;
        if self.stopped_at.is_none() && !harness.prober.runs.lock().unwrap().is_empty() {
            self.grace_start = None;
            self.is_unproven &= harness.prober.run_count("c") == 0;
        }
        let versions = harness.cluster.versions.lock().unwrap().replace(Vec::new());
        versions.iter().flatten().try_for_each(|catalog| self.check_invariants(catalog))
    }

    async fn apply(&mut self, event: Event) {
        let (agent, now) = (self.machine.harness.agent.clone(), self.machine.harness.cluster.now());
        if matches!(event, Move | Crash | LeaveAndReturn | Reboot) {
            self.grace_start.get_or_insert(now);
        }
        if matches!(
            (event, &self.ttl_checks[..]),
            (AddTtlCheck, _) | (Crash | Reboot | LeaveAndReturn, [_, ..])
        ) {
            self.ttl_awaited_since.get_or_insert(now);
        }
        match event {
            ToggleProcess => {
                (self.stopped_at, self.started_at) = (self.stopped_at.xor(Some(now)), now);
                self.update_probes();
            }
            ToggleAgentMaintenance => self.toggle_maintenance(0, json!("web"), now).await,
            ToggleClusterMaintenance => {
                self.toggle_maintenance(1, json!({"node": "n1"}), now).await;
            }
            AddPeriodicCheck | AddTtlCheck | AddNodeCheck => {
                let id = format!("added-{}", self.periodic_checks.len() + self.ttl_checks.len());
                let (check, ids) = match event {
                    AddTtlCheck => (ttl_check(&id, 600), &mut self.ttl_checks),
                    _ => (interval_check(&id, INTERVAL_S), &mut self.periodic_checks),
                };
                ids.push(id);
                self.update_probes();
                let service_id = (!matches!(event, AddNodeCheck)).then(|| service_id("web"));
                agent.register_check(CheckDefinition { service_id, ..check }).await.unwrap();
            }
            Move => {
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
                for id in self.ttl_checks.iter().filter(|_| self.stopped_at.is_none()) {
                    agent.update_ttl(&check_id(id), Passing, String::new()).await.unwrap();
                    self.ttl_awaited_since = None;
                }
                advance_time(seconds(count)).await;
            }
        }
    }

    async fn toggle_maintenance(&mut self, kind: usize, target: Value, now: Now) {
        self.maintenance[kind] ^= true;
        if !self.is_in_maintenance() {
            self.grace_start = Some(now);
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
        *prober.delay.lock().unwrap() = RUN_TIME;
        for id in &self.periodic_checks {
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
            let has_ended = |start| FIRST_RUN_MAX <= hold.since.since(start);
            let has_grace_ended = self.grace_start.is_none_or(has_ended)
                || self.ttl_awaited_since.is_some_and(has_ended);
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
