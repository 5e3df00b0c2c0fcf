//! Registers, updates and deregisters external service instances through the catalog API of random
//! agents, and queries client agents for them.
//!
//! Each instance has a single writer, which waits for every reply. The last acknowledged write
//! therefore determines the expected final state.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceId, ServiceName};
use lictor_cluster::remote::SubscribeOutcome;
use lictor_state::catalog::ExcerptKey;
use lictor_state::catalog::state::Instance;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::sim::agent_history::{
    AgentHistory, AgentRead, InstanceState, InstanceWrite, STEADY_SERVICE, instance_state,
};
use crate::sim::client::HistoryRecorder;
use crate::sim::history::OperationResult;
use crate::sim::hosts::Hosts;

/// A workload that registers service instances and queries client agents for them.
pub(super) struct InstanceWorkload {
    pub(super) hosts: Hosts,
    pub(super) recorder: HistoryRecorder,
    pub(super) history: Arc<Mutex<AgentHistory>>,
    pub(super) rng: Rng,
}

#[derive(Clone)]
struct WorkloadInstance {
    node: NodeName,
    id: ServiceId,
    service: &'static str,
}

impl InstanceWorkload {
    /// Registers the service that always has a healthy instance.
    pub(super) async fn register_always_healthy_service(&mut self) {
        let first = Self::first_always_healthy_instance();
        let is_acknowledged = self
            .write_until_acknowledged(
                &first,
                HealthStatus::Passing.into(),
                &CancellationToken::new(),
            )
            .await;
        assert!(is_acknowledged, "the write is never cancelled");
        let servers = self.hosts.running().into_iter().filter(|it| it.agent.raft().is_some());
        let created = servers.filter_map(|server| {
            Some(
                server
                    .agent
                    .reader()
                    .load()
                    .instance(&first.node, &first.id)?
                    .service
                    .create_revision,
            )
        });
        self.history.lock().steady_since = created.min().unwrap_or_default();
    }

    /// Spawns the workload's writers and readers, which run until `stop` is cancelled.
    pub(super) fn start(mut self, stop: &CancellationToken, tasks: &mut JoinSet<()>) {
        for node in nodes() {
            tasks.spawn(self.clone_with_forked_rng().change_instances_randomly(node, stop.clone()));
        }
        for number in self.hosts.agents.numbers() {
            tasks.spawn(self.clone_with_forked_rng().query_agent(number, stop.clone()));
        }
        tasks.spawn(self.keep_moving_always_healthy_service(stop.clone()));
    }

    fn clone_with_forked_rng(&mut self) -> Self {
        Self {
            hosts: self.hosts.clone(),
            recorder: self.recorder.clone(),
            history: Arc::clone(&self.history),
            rng: self.rng.fork(),
        }
    }

    /// Returns the initial instance of `STEADY_SERVICE`, the service that always has a healthy
    /// instance.
    fn first_always_healthy_instance() -> WorkloadInstance {
        WorkloadInstance::for_always_healthy_service(&nodes()[0], 0)
    }

    async fn sleep_randomly(&mut self) {
        sleep(Duration::from_millis(self.rng.u64(0..PAUSE_MS_MAX))).await;
    }

    /// Randomly registers, updates and deregisters instances on one node.
    async fn change_instances_randomly(mut self, node: NodeName, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.sleep_randomly().await;
            let service = CHURNED_SERVICES[self.rng.usize(0..CHURNED_SERVICES.len())];
            let id = ServiceId::new(service).unwrap();
            let instance = WorkloadInstance { node: node.clone(), id, service };
            let state = match self.rng.u8(0..4) {
                0 => InstanceState::Absent,
                1 => HealthStatus::Critical.into(),
                _ => HealthStatus::Passing.into(),
            };
            self.write_once(&instance, state).await;
        }
    }

    /// Moves `STEADY_SERVICE` between nodes. Each new instance is registered before the old one is
    /// deregistered, so the service always has a healthy instance.
    async fn keep_moving_always_healthy_service(mut self, stop: CancellationToken) {
        let nodes = nodes();
        let mut old = Self::first_always_healthy_instance();
        for number in 1.. {
            self.sleep_randomly().await;
            let new = WorkloadInstance::for_always_healthy_service(
                &nodes[self.rng.usize(0..nodes.len())],
                number,
            );
            let has_moved =
                self.write_until_acknowledged(&new, HealthStatus::Passing.into(), &stop).await
                    && self.write_until_acknowledged(&old, InstanceState::Absent, &stop).await;
            if !has_moved {
                return;
            }
            old = new;
        }
    }

    /// Retries a write until it is acknowledged. Returns `false` if `stop` is cancelled first.
    async fn write_until_acknowledged(
        &mut self,
        instance: &WorkloadInstance,
        state: InstanceState,
        stop: &CancellationToken,
    ) -> bool {
        while !stop.is_cancelled() {
            if self.write_once(instance, state).await {
                return true;
            }
            self.sleep_randomly().await;
        }
        false
    }

    /// Sends one write and records its result. Returns whether it was acknowledged.
    async fn write_once(&mut self, instance: &WorkloadInstance, state: InstanceState) -> bool {
        let Some(handle) = self.hosts.random_agent(&mut self.rng) else { return false };
        let state = state.with_write_number(self.history.lock().next_write_number());
        let started = self.recorder.now();
        let (request, body) = instance.to_request(state, self.rng.bool());
        let instance_key = (instance.node.clone(), instance.id.clone());
        let response = handle.send(request, &body).await;
        let view = handle.agent.reader().load_full();
        let result = match response.map(|it| it.status) {
            Some(200) => OperationResult::Written(view.revision()),
            Some(400..500) => OperationResult::NotApplied,
            _ => OperationResult::Unknown,
        };
        // A client agent only relays the request, so its cache may not have the write yet.
        let is_visible =
            handle.agent.raft().is_none() || instance_state(&view, &instance_key) == state;
        let via = handle.name().to_owned();
        let ended = self.recorder.now();
        let write = InstanceWrite {
            instance: instance_key,
            via,
            started,
            ended,
            state,
            result,
            is_visible,
        };
        self.history.lock().writes.push(write);
        matches!(result, OperationResult::Written(_))
    }

    /// Queries a client agent for random services until `stop` is cancelled.
    async fn query_agent(mut self, number: u8, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.sleep_randomly().await;
            let service = if self.rng.bool() {
                STEADY_SERVICE
            } else {
                CHURNED_SERVICES[self.rng.usize(0..CHURNED_SERVICES.len())]
            };
            let Some(agent) = self.hosts.agents.agent(number) else { continue };
            let started = self.recorder.now();
            let query = agent.run_in_process(async {
                let key = ExcerptKey::Service(ServiceName::new(service).unwrap());
                let subscription = agent.cache.subscribe(&key).await;
                let view = agent.cache.reader().load_full();
                let healthy = match subscription {
                    Ok(SubscribeOutcome::Absent) => Some(0),
                    Ok(SubscribeOutcome::Cached) if view.can_answer_for_service(service) => {
                        let instances = view.service(service).map(|entry| entry.instances.values());
                        let healthy = instances.into_iter().flatten();
                        let is_healthy = |one: &&Arc<Instance>| {
                            one.service_checks
                                .iter()
                                .all(|check| check.status == HealthStatus::Passing)
                        };
                        Some(healthy.filter(is_healthy).count())
                    }
                    Ok(SubscribeOutcome::Cached | SubscribeOutcome::TooLarge) | Err(_) => None,
                };
                let instances =
                    view.service(service).into_iter().flat_map(|it| it.instances.keys());
                let numbers =
                    instances.filter_map(|(_, id)| id.as_str().split_once('-')?.1.parse().ok());
                Some((healthy?, agent.cache.required_revision(), numbers.max()))
            });
            if let Some((healthy, revision, newest)) = query.await.flatten() {
                let ended = self.recorder.now();
                let process = agent.control.started - self.hosts.servers.start_time;
                let read = AgentRead {
                    agent: number,
                    service,
                    started,
                    ended,
                    healthy,
                    revision,
                    newest,
                    process,
                    mismatches: agent.cache.mismatch_count(),
                };
                self.history.lock().reads.push(read);
            }
        }
    }
}

impl WorkloadInstance {
    /// Creates an instance of `STEADY_SERVICE`, the service that must always be healthy. Each gets
    /// a new ID, so that a delayed deregistration of an earlier instance cannot remove it.
    fn for_always_healthy_service(node: &NodeName, number: u32) -> Self {
        let id = ServiceId::new(&format!("{STEADY_SERVICE}-{number}")).unwrap();
        Self { node: node.clone(), id, service: STEADY_SERVICE }
    }

    /// Builds the request that puts the instance in `state`. With `is_check_only`, it only updates
    /// the check and fails if the instance does not exist.
    fn to_request(&self, state: InstanceState, is_check_only: bool) -> (&'static str, Value) {
        let Self { node, id, service } = self;
        let InstanceState::Present { number, status } = state else {
            return ("PUT /v1/catalog/deregister", json!({"Node": node, "ServiceID": id}));
        };
        let check =
            json!({"CheckID": id, "Name": number.to_string(), "Status": status, "ServiceID": id});
        let address = format!("10.2.0.{}", &node.as_str()[1..]);
        let mut registration = json!({"Node": node, "Address": address, "Check": check});
        if !is_check_only {
            registration["Service"] = json!({"ID": id, "Service": service});
        }
        ("PUT /v1/catalog/register", registration)
    }
}

fn nodes() -> [NodeName; 3] {
    ["m1", "m2", "m3"].map(|name| NodeName::new(name).unwrap())
}

/// Services whose instances are randomly registered and deregistered.
pub(super) const CHURNED_SERVICES: [&str; 3] = ["api", "db", "web"];

/// Maximum pause between two operations of a workload task.
const PAUSE_MS_MAX: u64 = 300;
