//! Instances that come, go and fall ill while faults happen, and clients that ask agents for them.
//!
//! Only one registrar writes about an instance, and it waits for each answer. So the last write that was acknowledged says
//! what the catalog has to hold in the end.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::lock::lock;
use lictor_base::model::name::{NodeName, ServiceId, ServiceName};
use lictor_base::model::principal::Principal;
use lictor_cluster::remote::SubscribeOutcome;
use lictor_state::catalog::state::Instance;
use lictor_state::catalog::{Command, ExcerptKey, Reply};
use lictor_state::cluster::{ProposeError, Proposer as _};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::sim::agent_history::{
    AgentAnswer, AgentHistory, InstanceState, InstanceWrite, STEADY, state_in,
};
use crate::sim::agents::{Agents, node_of};
use crate::sim::client::Recorder;
use crate::sim::history::OperationResult;
use crate::sim::servers::Servers;

/// Registers instances, and asks agents for them.
pub(super) struct Registrar {
    pub(super) servers: Servers,
    pub(super) agents: Agents,
    pub(super) recorder: Recorder,
    pub(super) history: Arc<Mutex<AgentHistory>>,
    pub(super) rng: Rng,
}

/// A machine on which instances run.
#[derive(Clone)]
struct Machine {
    node: NodeName,
    /// The agent that writes for it. Where there is none, any server does.
    agent: Option<u8>,
}

/// An instance on a machine.
#[derive(Clone)]
struct PlacedInstance {
    machine: Machine,
    id: ServiceId,
    service: &'static str,
}

impl Registrar {
    /// Registers the service that always has a healthy instance.
    pub(super) async fn begin(&mut self) {
        let first = self.first();
        let is_made =
            self.insist(&first, HealthStatus::Passing.into(), &CancellationToken::new()).await;
        assert!(is_made, "nobody stops it");
    }

    /// Starts all who work until the stop.
    pub(super) fn start(mut self, stop: &CancellationToken, tasks: &mut JoinSet<()>) {
        for machine in self.machines() {
            tasks.spawn(self.fork().change_instances(machine, stop.clone()));
        }
        for number in self.agents.numbers() {
            tasks.spawn(self.fork().ask(number, stop.clone()));
        }
        tasks.spawn(self.move_steady(stop.clone()));
    }

    fn fork(&mut self) -> Self {
        Self {
            servers: self.servers.clone(),
            agents: self.agents.clone(),
            recorder: self.recorder.clone(),
            history: Arc::clone(&self.history),
            rng: self.rng.fork(),
        }
    }

    /// Where the instance is that moves, at first.
    fn first(&self) -> PlacedInstance {
        PlacedInstance::steady(&self.machines()[0], 0)
    }

    /// Those without an agent first.
    fn machines(&self) -> Vec<Machine> {
        let others = ["m1", "m2"].map(|name| NodeName::new(name).unwrap());
        let others = others.into_iter().map(|node| Machine { node, agent: None });
        let own = self.agents.numbers();
        let own = own.map(|number| Machine { node: node_of(number), agent: Some(number) });
        others.chain(own).collect()
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.rng.u64(0..PAUSE_MS_MAX))).await;
    }

    /// Registers, changes and removes instances on one machine.
    async fn change_instances(mut self, machine: Machine, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.pause().await;
            let service = SERVICES[self.rng.usize(0..SERVICES.len())];
            let id = ServiceId::new(service).unwrap();
            let place = PlacedInstance { machine: machine.clone(), id, service };
            let state = match self.rng.u8(0..4) {
                0 => InstanceState::Absent,
                1 => HealthStatus::Critical.into(),
                _ => HealthStatus::Passing.into(),
            };
            self.write(&place, state).await;
        }
    }

    /// Moves the one service from machine to machine. It leaves the old one when it is on the new one.
    async fn move_steady(mut self, stop: CancellationToken) {
        let (machines, mut old) = (self.machines(), self.first());
        for number in 1.. {
            self.pause().await;
            let new = PlacedInstance::steady(&machines[self.rng.usize(0..machines.len())], number);
            let has_moved = self.insist(&new, HealthStatus::Passing.into(), &stop).await
                && self.insist(&old, InstanceState::Absent, &stop).await;
            if !has_moved {
                return;
            }
            old = new;
        }
    }

    /// Repeats a write until it is acknowledged; whether it was before the stop.
    async fn insist(
        &mut self,
        place: &PlacedInstance,
        state: InstanceState,
        stop: &CancellationToken,
    ) -> bool {
        while !stop.is_cancelled() {
            if self.write(place, state).await {
                return true;
            }
            self.pause().await;
        }
        false
    }

    /// Writes once, and notes what came of it; whether it was acknowledged.
    async fn write(&mut self, place: &PlacedInstance, state: InstanceState) -> bool {
        let PlacedInstance { machine: Machine { node, agent }, id, .. } = place;
        let state = state.numbered(lock(&self.history).next_number());
        let (begun, command) = (self.recorder.now(), place.command(state, self.rng.bool()));
        let is_about = (node.clone(), id.clone());
        let (through, result, is_shown) = if let Some(number) = *agent {
            let Some(agent) = self.agents.agent(number) else { return false };
            let proposed = agent.call(async {
                let result = agent.servers.propose(&Principal::Agent, command).await;
                (result, state_in(&agent.held.reader().load(), &is_about) == state)
            });
            let (result, is_shown) = proposed.await.unzip();
            (format!("a{number}"), judge(result.as_ref()), is_shown.unwrap_or_default())
        } else {
            let Some(number) = self.rng.choice(self.servers.running()) else { return false };
            let Some(server) = self.servers.server(number) else { return false };
            let result = server.call(server.node.propose(&Principal::Agent, command)).await;
            (format!("n{number}"), judge(result.as_ref()), true)
        };
        let ended = self.recorder.now();
        let write = InstanceWrite { is_about, through, begun, ended, state, result, is_shown };
        lock(&self.history).writes.push(write);
        matches!(result, OperationResult::Written(_))
    }

    /// Asks an agent for services.
    async fn ask(mut self, number: u8, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.pause().await;
            let service =
                if self.rng.bool() { STEADY } else { SERVICES[self.rng.usize(0..SERVICES.len())] };
            let Some(agent) = self.agents.agent(number) else { continue };
            let begun = self.recorder.now();
            let asked = agent.call(async {
                let key = ExcerptKey::Service(ServiceName::new(service).unwrap());
                let followed = agent.held.subscribe(&key).await;
                let view = agent.held.reader().load_full();
                match followed {
                    Ok(SubscribeOutcome::Absent) => Some(0),
                    Ok(SubscribeOutcome::Cached) if view.covers_service(service) => {
                        let instances = view.service(service).map(|entry| entry.instances.values());
                        let healthy = instances.into_iter().flatten();
                        let is_well = |one: &&Arc<Instance>| {
                            one.service_checks
                                .iter()
                                .all(|check| check.status == HealthStatus::Passing)
                        };
                        Some(healthy.filter(is_well).count())
                    }
                    Ok(SubscribeOutcome::Cached | SubscribeOutcome::TooLarge) | Err(_) => None,
                }
            });
            if let Some(healthy) = asked.await.flatten() {
                let ended = self.recorder.now();
                let answer = AgentAnswer { agent: number, service, begun, ended, healthy };
                lock(&self.history).answers.push(answer);
            }
        }
    }
}

impl PlacedInstance {
    /// Each time another instance: a write whose answer was lost may still be made, and must not hurt a later one.
    fn steady(machine: &Machine, number: u32) -> Self {
        let id = ServiceId::new(&format!("{STEADY}-{number}")).unwrap();
        Self { machine: machine.clone(), id, service: STEADY }
    }

    /// Has the catalog hold the instance in this state. With `is_check_only`, it is refused unless the instance is there.
    fn command(&self, state: InstanceState, is_check_only: bool) -> Command {
        let Self { machine: Machine { node, .. }, id, service } = self;
        let command: Value = match state {
            InstanceState::Absent => {
                json!({"op": "deregister", "node": node, "target": {"service": id}})
            }
            InstanceState::Present { number, status } => {
                let name = number.to_string();
                let check = json!({"id": id, "name": name, "status": status, "service_id": id});
                let mut registration = json!({"op": "register", "node": node, "checks": [check]});
                if !is_check_only {
                    registration["machine"] = json!({"address": "10.2.0.1"});
                    registration["service"] = json!({"id": id, "name": service});
                }
                registration
            }
        };
        serde_json::from_value(command).unwrap()
    }
}

/// What became of a write; nothing where its agent or server ended meanwhile.
fn judge(result: Option<&Result<Reply, ProposeError>>) -> OperationResult {
    match result {
        Some(Ok(Reply::Done(revision))) => OperationResult::Written(*revision),
        Some(Err(ProposeError::Unknown | ProposeError::Unconfirmed(_))) | None => {
            OperationResult::Unknown
        }
        // A check without its service is refused.
        Some(Ok(_) | Err(_)) => OperationResult::NotMade,
    }
}

/// Services whose instances come and go.
pub(super) const SERVICES: [&str; 3] = ["api", "db", "web"];

/// How long somebody waits at most before the next thing, in milliseconds.
const PAUSE_MS_MAX: u64 = 300;
