//! Checks throughout a run that `serfHealth` changes only on evidence, and in time:
//!
//! - A running agent with a working link to the leader never fails, and never loses its session.
//! - A dead machine fails within `DETECTION_TIME_MAX`, unless all client agents are lost. That of a
//!   primary may take `PRIMARY_RETURN_TIME` longer, and a blocked gossip port also adds some time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::limits::PRIMARY_RETURN_TIME;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::View;
use lictor_state::cluster::Proposer as _;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::sleep;

use crate::sim::databases::RELIABLE_DATABASE;
use crate::sim::hosts::{HostId, Hosts};
use crate::sim::network::FirewallRule;
use crate::sim::script::{Expectation, ScriptAction, SimScript};
use crate::sim::servers::SimServer;
use crate::sim::site::{APP_TOKEN, put_until_accepted};

/// Clones share the same state.
#[derive(Clone)]
pub(super) struct HealthMonitor {
    hosts: Hosts,
    detection_time_max: Duration,
    state: Arc<Mutex<HealthHistory>>,
}

#[derive(Default)]
struct HealthHistory {
    nodes: BTreeMap<HostId, NodeHistory>,
    term: u64,
    violations: Vec<String>,
}

/// The durations count only the time in which there was a leader.
#[derive(Default)]
struct NodeHistory {
    connected_for: Duration,
    dead_for: Duration,
    is_failed: bool,
    has_failed: bool,
    has_session: bool,
    had_primary: bool,
    was_held: bool,
    /// The members that this agent has ever listed as failed.
    seen_failed: BTreeSet<NodeName>,
}

impl HealthMonitor {
    pub(super) fn new(hosts: Hosts, script: &SimScript) -> Self {
        let blocks_all_agents = script.steps.iter().any(|step| {
            matches!(&step.action, ScriptAction::Firewall(FirewallRule::DropGossip, [_, blocked])
                if blocked.len() == usize::from(script.agents))
        });
        let detection_time_max =
            if blocks_all_agents { BLOCKED_DETECTION_TIME_MAX } else { DETECTION_TIME_MAX };
        Self { hosts, detection_time_max, state: Arc::default() }
    }

    /// Gives each client agent a session that depends on its `serfHealth`.
    pub(super) async fn create_sessions(&self) {
        for host in self.hosts.agents.numbers().map(HostId::Agent) {
            let agent = self.hosts.servers.wait_for("an agent", || self.hosts.handle(host)).await;
            put_until_accepted(&agent, APP_TOKEN, "/v1/session/create", json!({})).await;
            self.state.lock().nodes.entry(host).or_default().has_session = true;
        }
    }

    /// Observes `machines`. Never returns.
    pub(super) async fn run(self, machines: Vec<HostId>) {
        loop {
            self.sample(&machines);
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    pub(super) fn take_violations(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().violations)
    }

    pub(super) fn report(&self, violation: &str) {
        self.state.lock().violations.push(format!("at {}, {violation}", self.now()));
    }

    /// Checks a script's `expect` step.
    pub(super) fn check(&self, expectation: Expectation, selected: &[HostId]) {
        let names: BTreeSet<String> = selected.iter().map(ToString::to_string).collect();
        let state = &mut *self.state.lock();
        let find = |is_wrong: &dyn Fn(&NodeHistory) -> bool| -> Vec<String> {
            let wrong = selected.iter().filter(|host| is_wrong(&state.nodes[host]));
            wrong.map(ToString::to_string).collect()
        };
        let find_at_leader = |is_right: &dyn Fn(&SimServer, &str) -> bool| -> Vec<String> {
            let names = selected.iter().map(|it| self.hosts.node_name(*it));
            let leader = self.leaders().pop();
            names.filter(|name| !leader.as_ref().is_some_and(|it| is_right(it, name))).collect()
        };
        let find_peer = |leader: &SimServer, name: &str| {
            leader.node.cluster_status().peers.into_iter().find(|it| it.node.as_str() == name)
        };
        let wrong = match expectation {
            Expectation::Voter => find_at_leader(&|leader, name| {
                find_peer(leader, name).is_some_and(|it| it.is_voter)
            }),
            Expectation::Absent => find_at_leader(&|leader, name| {
                find_peer(leader, name).is_none() && leader.reader.load().node(name).is_none()
            }),
            Expectation::NeverFailed => find(&|node| node.has_failed),
            Expectation::Held => find(&|node| !node.was_held),
            Expectation::NeverHeld => find(&|node| node.was_held),
            Expectation::Failed => find(&|node| !node.is_failed),
            Expectation::StableMembers => {
                find(&|node| node.seen_failed.iter().any(|name| names.contains(name.as_str())))
            }
            Expectation::Problems => {
                let reports =
                    self.leaders().into_iter().flat_map(|it| it.agent.problems().reports());
                let reports = reports.filter(|it| !it.report.problems.is_empty());
                names
                    .symmetric_difference(&reports.map(|it| it.node.to_string()).collect())
                    .cloned()
                    .collect()
            }
        };
        if !wrong.is_empty() {
            let at = self.now();
            let wrong = wrong.join(", ");
            state
                .violations
                .push(format!("at {at}, {expectation:?} is not as expected for {wrong}"));
        }
    }

    fn sample(&self, machines: &[HostId]) {
        let state = &mut *self.state.lock();
        let leaders = self.leaders();
        let is_active = |it: &&SimServer| {
            it.node.leader_contact().has_lease && !it.control.process.is_suspended()
        };
        let leader = leaders.iter().find(is_active);
        let term = leader.map_or(0, |leader| leader.node.cluster_status().term);
        let mut clients = self.hosts.agents.numbers().map(HostId::Agent);
        let can_detect = std::mem::replace(&mut state.term, term) == term
            && (self.hosts.agents.numbers().count() < 3
                || clients.any(|it| self.is_connected(it, &leaders)));
        for host in machines {
            let node = state.nodes.entry(*host).or_default();
            if let Some(members) = self.hosts.handle(*host).map(|it| it.agent.members()) {
                let failed = members.iter().filter(|it| it.status == MemberStatus::Failed);
                node.seen_failed.extend(failed.map(|it| it.name.clone()));
            }
            if !self.is_connected(*host, &leaders) {
                node.connected_for = Duration::ZERO;
            }
            if !can_detect || self.hosts.process(*host).is_some() {
                node.dead_for = Duration::ZERO;
            }
            let violation =
                leader.and_then(|it| self.observe_catalog(*host, node, &it.reader.load()));
            state.violations.extend(violation.map(|it| format!("at {}, {host} {it}", self.now())));
        }
    }

    /// Compares a node's history with the leader's catalog, and describes any violation.
    fn observe_catalog(
        &self,
        host: HostId,
        node: &mut NodeHistory,
        view: &View,
    ) -> Option<&'static str> {
        node.was_held |= view.maintenance_and_holds().any(|it| {
            it.is_failover
                && it.service().is_some_and(|it| it.as_str() == RELIABLE_DATABASE)
                && it.target.node().is_some_and(|it| it.as_str() == host.to_string())
        });
        let entry =
            view.node(&self.hosts.node_name(host)).filter(|it| it.serf_health().is_some())?;
        // After a move or a wipe, the catalog still describes the agent's predecessor.
        let is_same_agent = entry.node.address.ip() == Some(self.hosts.ip(host))
            && self
                .hosts
                .process(host)
                .is_some_and(|it| it.machine.config.contains(&entry.node.id));
        node.connected_for =
            if is_same_agent { node.connected_for + SAMPLE_INTERVAL } else { Duration::ZERO };
        node.dead_for += SAMPLE_INTERVAL;
        let was_failed = std::mem::replace(&mut node.is_failed, entry.is_marked_failed());
        node.has_failed |= node.is_failed;
        let had_session = node.has_session;
        node.has_session = had_session && view.sessions().any(|it| it.node == entry.node.name);
        node.had_primary |= view.nodes_with_primaries().contains(&entry.node.name);
        let time_max = self.detection_time_max + PRIMARY_RETURN_TIME * u32::from(node.had_primary);
        if node.is_failed && !was_failed && VERDICT_DELAY_MAX < node.connected_for {
            Some("has a critical serfHealth, although it runs and reaches the leader")
        } else if had_session && !node.has_session && VERDICT_DELAY_MAX < node.connected_for {
            Some("has lost its session, although it runs and reaches the leader")
        } else if !node.is_failed && time_max < node.dead_for {
            node.dead_for = Duration::ZERO;
            Some("is still in DNS, long after it died")
        } else {
            None
        }
    }

    pub(super) fn is_connected(&self, host: HostId, leaders: &[SimServer]) -> bool {
        let has_link = |leader: &SimServer| {
            self.hosts
                .servers
                .net
                .has_working_link([self.hosts.ip(host), leader.control.machine.host.ip()])
        };
        let Some(handle) = self.hosts.handle(host) else { return false };
        // An agent that has missed a key rotation may not even find the leader's address.
        let keys = handle.agent.gossip_keys();
        let shares_key = |leader: &SimServer| {
            keys.is_empty() || leader.agent.gossip_keys().iter().any(|it| keys.contains(it))
        };
        !handle.control.process.is_suspended()
            && !handle.control.terminate.is_cancelled()
            && leaders.iter().all(|it| has_link(it) && shares_key(it))
    }

    /// Returns the servers that consider themselves the leader.
    pub(super) fn leaders(&self) -> Vec<SimServer> {
        let servers = &self.hosts.servers;
        let running = servers.running_numbers().into_iter().filter_map(|it| servers.server(it));
        running.filter(|server| server.node.cluster_status().is_leader).collect()
    }

    fn now(&self) -> GoDuration {
        GoDuration(self.hosts.servers.start_time.elapsed())
    }
}

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// After an agent returns, the leader may still commit its failure for this long, on the slowest
/// simulated networks and disks.
const VERDICT_DELAY_MAX: Duration = Duration::from_millis(2_500);

/// The time that the manual states for any single leader.
const DETECTION_TIME_MAX: Duration = Duration::from_secs(12);

/// A leader whose probes all fail takes itself for the slow one, and triples its suspicion timeout.
const BLOCKED_DETECTION_TIME_MAX: Duration = Duration::from_secs(15);
