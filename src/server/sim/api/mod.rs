//! Runs applications that use the HTTP API of every server and client agent, and checks what they
//! observe.
//!
//! - [`services`]: each agent's DNS has exactly the passing instances that the agents own.
//! - [`locks`]: a lock has at most one holder, and is not held forever.
//! - [`owners`]: a token changes only what it owns, and nothing after its deletion.
//! - [`failback`]: a primary that a standby has replaced does not return.
//! - [`watches`]: a blocking query misses no change, and its index never falls.
//! - [`audit`]: the audit log has each write once.

mod audit;

mod services;

mod locks;

mod owners;

mod failback;

mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::View;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::audit::AuditHistory;
use self::failback::FailoverHistory;
use self::locks::LockHistory;
use self::owners::OwnerHistory;
use self::services::{OwnedInstance, SERVICES};
use self::watches::WatchHistory;
use crate::sim::agents::file_service_name;
use crate::sim::client::HistoryRecorder;
use crate::sim::convergence::resolve_addresses;
use crate::sim::hosts::{HostId, Hosts};
use crate::sim::process::HttpResponse;
use crate::sim::script::{NodeAction, ScriptAction};
use crate::sim::site::Protection;

/// The running applications. Dropping this stops them.
pub(super) struct ApiWorkload {
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

/// The state that the applications have in common.
struct Shared {
    hosts: Hosts,
    recorder: HistoryRecorder,
    /// Cancelled when the faults end. The applications then change nothing, so that no change
    /// prompts an agent to repair what it should repair by itself.
    quiet: CancellationToken,
    instances: Mutex<BTreeMap<(HostId, &'static str), OwnedInstance>>,
    locks: Mutex<LockHistory>,
    owners: Mutex<OwnerHistory>,
    failovers: Mutex<FailoverHistory>,
    watches: Mutex<WatchHistory>,
    audit: Mutex<AuditHistory>,
    report: Mutex<ApiReport>,
}

#[derive(Debug, Default)]
pub(super) struct ApiReport {
    /// One line per operation, with the sequence number of its completion.
    pub(super) operations: Vec<(u64, String)>,
    pub(super) violations: Vec<String>,
}

impl ApiWorkload {
    /// Starts applications on each of `machines`.
    pub(super) fn start(
        hosts: &Hosts,
        machines: &[HostId],
        protection: Protection,
        recorder: &HistoryRecorder,
        mut rng: Rng,
    ) -> Self {
        let shared = Arc::new(Shared {
            hosts: hosts.clone(),
            recorder: recorder.clone(),
            quiet: CancellationToken::new(),
            instances: Mutex::default(),
            locks: Mutex::default(),
            owners: Mutex::default(),
            failovers: Mutex::default(),
            watches: Mutex::default(),
            audit: Mutex::default(),
            report: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for host in machines {
            for service in rng.choose_multiple(SERVICES, 2) {
                tasks.spawn(services::run_instance(
                    Arc::clone(&shared),
                    *host,
                    service,
                    rng.fork(),
                ));
            }
            for query in watches::choose_queries(&mut rng) {
                tasks.spawn(watches::run_watcher(Arc::clone(&shared), *host, query, rng.fork()));
            }
        }
        for _ in 0..2 {
            tasks.spawn(locks::run_contender(Arc::clone(&shared), rng.fork()));
        }
        tasks.spawn(watches::run_writer(Arc::clone(&shared), rng.fork()));
        if protection != Protection::None {
            tasks.spawn(owners::run_intruder(Arc::clone(&shared), rng.fork()));
        }
        tasks.spawn(failback::run_failovers(Arc::clone(&shared), rng.fork()));
        Self { shared, _tasks: tasks }
    }

    pub(super) fn record_fault(&self, action: &ScriptAction) {
        let faults = &mut self.shared.watches.lock().faults;
        faults.insert(Instant::now());
        if let ScriptAction::NodeAction(NodeAction::Pause(time), _) = action {
            faults.insert(Instant::now() + *time);
        }
    }

    /// Makes the applications stop changing anything. They still refresh TTLs and watch.
    pub(super) fn stop_changes(&self) {
        self.shared.quiet.cancel();
    }

    /// Checks the final state, which must hold without any wait. `catalog` is the leader's.
    /// `has_restore` disables the checks that a restore invalidates.
    pub(super) async fn finish(self, catalog: &View, has_restore: bool) -> ApiReport {
        let shared = &self.shared;
        let mut violations = services::find_unacknowledged_changes(shared);
        violations.extend(shared.watches.lock().find_outdated_watchers(shared, catalog));
        violations.extend(locks::find_abandoned_lock(catalog));
        violations.extend(audit::find_violation(shared, watches::KEY).await);
        if !has_restore {
            violations.extend(shared.locks.lock().find_overlap());
            violations.extend(shared.owners.lock().find_violations(catalog));
            violations.extend(failback::find_returned_primaries(shared).await);
        }
        let files = shared.hosts.agents.numbers().map(|number| {
            (file_service_name(number), BTreeSet::from([shared.hosts.agents.ip(number)]))
        });
        let owned = SERVICES.map(|it| (it.name.to_owned(), shared.passing_addresses(it.name)));
        for (service, expected) in files.chain(owned) {
            for agent in shared.hosts.running() {
                let actual = resolve_addresses(&agent, &service).await;
                if actual.as_ref() != Some(&expected) {
                    let name = agent.name();
                    violations.push(format!(
                        "DNS of {name} resolves {service} to {actual:?}, but the agents own the \
                         passing instances {expected:?}"
                    ));
                }
            }
        }
        let mut report = std::mem::take(&mut *shared.report.lock());
        report.violations.extend(violations);
        report
    }
}

impl Shared {
    /// Returns the addresses of the agents whose instance of `service` should be in DNS.
    fn passing_addresses(&self, service: &str) -> BTreeSet<IpAddr> {
        let instances = self.instances.lock();
        let passing =
            instances.iter().filter(|((_, name), it)| *name == service && it.is_passing());
        passing.map(|((host, _), _)| self.hosts.ip(*host)).collect()
    }

    /// Sends a request to a random agent. Returns the response if it succeeds.
    async fn send(
        &self,
        rng: &mut Rng,
        token: &str,
        request: &str,
        body: Value,
    ) -> Option<HttpResponse> {
        let agent = self.hosts.random_agent(rng)?;
        let started = Instant::now();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = agent.send_as(token, request, body.as_bytes()).await?;
        let name = agent.name();
        let status = response.status;
        self.record(
            started,
            &format!("`{request}` {body} by {token:.3} at {name}: status {status}"),
        );
        (status == 200).then_some(response)
    }

    /// Records an operation that began at `started`, for the printed history of a run.
    fn record(&self, started: Instant, operation: &str) {
        let ended = self.recorder.now();
        let from = ended.time.saturating_sub(started.elapsed());
        let to = ended.time;
        let line = format!("{} to {}, {operation}", GoDuration(from), GoDuration(to));
        self.report.lock().operations.push((ended.sequence, line));
    }

    fn report_violation(&self, violation: &str) {
        let at = GoDuration(self.recorder.now().time);
        self.report.lock().violations.push(format!("at {at}, {violation}"));
    }
}

async fn sleep_randomly(rng: &mut Rng, ms_max: u64) {
    sleep(Duration::from_millis(rng.u64(1..=ms_max))).await;
}
