//! Runs an agent that can restart against a real catalog, on paused time.

use std::sync::Arc;
use std::time::Duration;

use fs_err as fs;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus::{self, Critical};
use lictor_base::model::maintenance::Failback;
use lictor_base::supervise::process::SimProcess;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::FailoverAction;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::seconds;
use crate::FileDefinitions;
use crate::fixture::{
    AgentHarness, FakeCluster, HarnessOptions, advance_time, interval_check, service, service_id,
};

/// An agent with the service `web`, whose wall clock follows the virtual one.
pub(super) struct Machine {
    pub(super) harness: AgentHarness,
    process: SimProcess,
    leader: JoinSet<()>,
    pub(super) dir: TempDir,
    pub(super) files: FileDefinitions,
}

impl Machine {
    /// Starts the agent and lets its checks pass. Another node has a standby for `web`.
    pub(super) async fn start(web: ServiceDefinition) -> Self {
        let process = SimProcess::new("n1", 1, Instant::now());
        // Thousands of machines would otherwise wait for the disk.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let files = FileDefinitions { services: vec![web], ..FileDefinitions::default() };
        let setup = HarnessOptions {
            data_dir: Some(dir.path()),
            files: files.clone(),
            script_policy: Some(crate::ScriptPolicy::LocalFiles),
            ..HarnessOptions::default()
        };
        let harness = process.run(async { AgentHarness::start(setup) }).await;
        let mut machine = Self { harness, process, leader: JoinSet::new(), dir, files };
        assert_eq!(machine.observe(1).await, "+", "the first run is not delayed");
        machine.apply(json!({"op": "register", "node": "n1", "checks": [{"id": "serfHealth", "status": "passing"}]}));
        machine.apply(json!({
            "op": "register", "node": "n2", "machine": {"address": "10.0.0.2"},
            "service": {"id": "web", "name": "web", "priority": 9},
        }));
        machine.leader.spawn(apply_deadlines(Arc::clone(&machine.harness.cluster)));
        machine
    }

    /// Restarts the agent as if it had crashed. `edit` changes the persisted states of the checks.
    pub(super) async fn restart(&mut self, downtime_s: u64, edit: fn(&mut Value)) {
        advance_time(seconds(100)).await;
        self.restart_now(downtime_s, edit).await;
    }

    pub(super) async fn restart_now(&mut self, downtime_s: u64, edit: fn(&mut Value)) {
        let root = self.dir.path().join("agent");
        let mut states =
            serde_json::json!({"version": 1, "kept": crate::store::states::load(&root)});
        self.harness.stop.cancel();
        self.harness.agent.wait_until_stopped().await;
        edit(&mut states["kept"]);
        fs::write(root.join("states.json"), states.to_string()).unwrap();
        advance_time(seconds(downtime_s)).await;
        let setup = HarnessOptions {
            data_dir: Some(self.dir.path()),
            files: self.files.clone(),
            cluster: Some((self.harness.cluster.clone(), self.harness.reader.clone())),
            ..HarnessOptions::default()
        };
        self.harness = self.process.run(async { AgentHarness::start(setup) }).await;
    }

    pub(super) fn apply(&self, command: Value) {
        let command: Command = serde_json::from_value(command).unwrap();
        assert!(self.harness.cluster.apply(command).into_result().unwrap());
    }

    /// Sets the result of the check `c`, and the duration of every run.
    pub(super) fn set_probe(&self, status: HealthStatus, delay_s: u64) {
        self.harness.prober.set_result("c", status, "");
        *self.harness.prober.delay.lock() = seconds(delay_s);
    }

    pub(super) async fn cycle_maintenance(&self, target: &Value) {
        for is_enabled in [true, false] {
            advance_time(seconds(1)).await;
            self.set_maintenance(target, is_enabled).await;
        }
    }

    /// Takes a target in the cluster, or `node` or a service ID for the agent's maintenance.
    pub(super) async fn set_maintenance(&self, target: &Value, is_enabled: bool) {
        let agent = &self.harness.agent;
        let reason = is_enabled.then(String::new);
        match target.as_str() {
            Some("node") => agent.set_node_maintenance(reason).await.unwrap(),
            Some(id) => agent.set_service_maintenance(&service_id(id), reason).await.unwrap(),
            None => self.apply(json!({
                "op": if is_enabled { "maintenance_start" } else { "maintenance_end" },
                "target": target, "reason": "", "only_if_expired": false, "awaits_checks": true,
            })),
        }
    }

    /// Returns `+` if `web` is healthy in the catalog, `m` if it is in maintenance, and else `-`.
    pub(super) fn state(&self) -> char {
        let view = self.harness.reader.load();
        let instances = &view.service("web").unwrap().instances;
        let web = instances.values().find(|it| it.node.name.as_str() == "n1").unwrap();
        match web.status() {
            Critical if web.checks().any(|check| check.is_maintenance()) => 'm',
            Critical => '-',
            _ => '+',
        }
    }

    pub(super) fn is_moving(&self) -> bool {
        self.harness
            .reader
            .load()
            .service("web")
            .unwrap()
            .instances
            .values()
            .any(|it| it.is_moving())
    }

    pub(super) fn is_standby_healthy(&self) -> bool {
        self.harness.reader.load().node("n2").unwrap().checks.is_empty()
    }

    pub(super) fn is_primary_held(&self) -> bool {
        self.harness.reader.load().maintenance_and_holds().any(|it| it.is_failover)
    }

    /// Returns the state early in each of the next `count` seconds.
    pub(super) async fn observe(&self, count: usize) -> String {
        let mut states = String::new();
        for _ in 0..count {
            advance_time(Duration::from_millis(200)).await;
            states.push(self.state());
            advance_time(Duration::from_millis(800)).await;
        }
        states
    }
}

/// Proposes the due reviews of failover records, as a leader does.
async fn apply_deadlines(cluster: Arc<FakeCluster>) {
    loop {
        for (name, record) in cluster.catalog().failover_records() {
            if record.is_review_due(cluster.now()) {
                cluster.apply(FailoverAction::Review(name).into());
            }
        }
        advance_time(seconds(1)).await;
    }
}

/// Builds `web` with the check `c`, which warns at the second failure and fails at the third.
pub(super) fn web(interval_s: u64) -> ServiceDefinition {
    let check = CheckDefinition {
        failures_before_warning: 2,
        failures_before_critical: 3,
        ..interval_check("c", interval_s)
    };
    service("web", vec![check])
}

pub(super) fn primary(service: ServiceDefinition) -> ServiceDefinition {
    ServiceDefinition { failback: Failback(false), ..service }
}

pub(super) fn maintenance_targets() -> [Value; 5] {
    [
        json!("node"),
        json!("web"),
        json!({"node": "n1"}),
        json!({"instance": ["n1", "web"]}),
        json!({"service": "web"}),
    ]
}
