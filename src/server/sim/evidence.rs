//! Checks that "OK" means that the site works, in a run whose faults stay unrepaired.
//!
//! Whenever a server has reported no problem for a minute since the last step, a write succeeds,
//! every connected agent's DNS is right, and any one of three servers can stop. After the repair,
//! every alarm ends, and all replicas are equal. Beside a [copy](super::copies) of a machine, the site
//! must work even with an alarm. The site is idle between the steps, so no client's traffic reveals a fault.
//!
//! A failing service does not count as a problem here, because it would excuse any other fault.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::address::Address;
use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::report::severity::{Problem, ProblemKind};
use lictor_base::problems::ProblemSource;
use lictor_state::cluster::Proposer as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::sim::convergence::resolve_addresses;
use crate::sim::hosts::{HostId, Hosts};
use crate::sim::process::AgentHandle;
use crate::sim::script::{InstanceEvent, NodeAction, ScriptAction, SimScript};
use crate::sim::simulation::Simulation;
use crate::sim::site::{APP_TOKEN, OPERATOR_TOKEN, Protection, put_until_accepted};

impl Simulation {
    /// Returns whether a server has said "OK" for a minute before the repair.
    pub(super) async fn run_unrepaired(&mut self, script: &SimScript) -> Result<bool, String> {
        let hosts = self.hosts();
        self.start_all();
        self.wait_until("all agents are running", |_| {
            hosts.running().len() == self.all_hosts().len()
        })
        .await?;
        for number in self.agents.numbers() {
            register_with_own_token(&hosts, number, script.protection).await;
        }
        // A client agent subscribes to a service when it is first asked for it.
        find_wrong_answer(&hosts, &hosts.running()[0]).await;
        let started = Instant::now();
        let mut hangs_until = Instant::now();
        for step in &script.steps {
            sleep_until(started + step.at).await;
            self.apply(&step.action);
            if let ScriptAction::NodeAction(NodeAction::HangDisk(time), _) = step.action {
                hangs_until = hangs_until.max(Instant::now() + time);
            }
        }
        // Nothing can notice a broken disk before the first write to it.
        if let Some(server) = hosts.running().first() {
            write_within(server, Duration::from_secs(1)).await;
        }
        let trusted = find_server_that_says_ok(&hosts).await;
        if let Some(server) = &trusted {
            let result = self.check_that_site_works(server, script).await;
            result
                .map_err(|error| format!("{} says OK for a minute, but {error}", server.name()))?;
        } else if script.has_copy() {
            let result = self.check_that_site_works(&hosts.running()[0], script).await;
            result.map_err(|error| format!("beside the copy of a machine, {error}"))?;
        }
        sleep_until(hangs_until).await;
        self.remove_copies();
        self.heal_all_faults(script).await?;
        for number in self.agents.numbers() {
            let agent = hosts.handle(HostId::Agent(number)).ok_or("an agent has exited")?;
            let registered = timeout(ALARM_END_MAX, async {
                while !register(&agent, APP_TOKEN, number, 0).await {
                    sleep(POLL_INTERVAL).await;
                }
            });
            registered.await.map_err(|_elapsed| format!("a{number} accepts no registration"))?;
        }
        await_end_of_alarms(&hosts).await?;
        self.await_equal_replicas().await?;
        Ok(trusted.is_some())
    }

    async fn check_that_site_works(
        &self,
        server: &AgentHandle,
        script: &SimScript,
    ) -> Result<(), String> {
        let hosts = self.hosts();
        if let Some(error) = find_wrong_answer(&hosts, server).await {
            return Err(error);
        }
        if !write_within(server, WRITE_TIME_MAX).await {
            return Err("no write succeeds".to_owned());
        }
        if script.has_copy() {
            self.check_addresses_of_originals().await?;
        }
        let peers = server.agent.raft().unwrap().cluster_status().peers;
        let voters: Vec<_> =
            peers.iter().filter(|it| it.is_voter).map(|it| it.address.ip()).collect();
        if voters.len() != 3 {
            return Ok(());
        }
        let mut voters: Vec<_> = (self.all_hosts().into_iter())
            .filter(|host| voters.contains(&hosts.ip(*host)))
            .collect();
        Rng::with_seed(script.seed).shuffle(&mut voters);
        let [stopped, survivor, _] = voters[..] else {
            return Err("a voter is unknown".to_owned());
        };
        hosts.kill(stopped);
        match hosts.handle(survivor) {
            Some(survivor) if write_within(&survivor, WRITE_TIME_MAX).await => Ok(()),
            _ => Err(format!("no write succeeds without {stopped}")),
        }
    }
}

/// Changes the instance of a client agent, unless the agent is down or refuses the request.
pub(super) async fn apply_instance_event(hosts: Hosts, number: u8, event: InstanceEvent) {
    let Some(agent) = hosts.handle(HostId::Agent(number)) else { return };
    let path = match event {
        InstanceEvent::Fail => format!("PUT /v1/agent/check/fail/service:{SERVICE}"),
        InstanceEvent::Pass => format!("PUT /v1/agent/check/pass/service:{SERVICE}"),
        InstanceEvent::RevokeToken => format!("DELETE /v1/acl/token/{}", token(ACCESSOR, number)),
        InstanceEvent::Redeploy => {
            let seconds = hosts.servers.start_time.elapsed().as_secs();
            register(&agent, &token(SECRET, number), number, seconds % 256).await;
            return;
        }
    };
    agent.send_as(OPERATOR_TOKEN, &path, b"").await;
}

async fn register_with_own_token(hosts: &Hosts, number: u8, protection: Protection) {
    let agent = hosts.handle(HostId::Agent(number)).unwrap();
    let secret = token(SECRET, number);
    if protection != Protection::None {
        let identities = json!([{"ServiceName": SERVICE}]);
        let accessor = token(ACCESSOR, number);
        let body =
            json!({"AccessorID": accessor, "SecretID": secret, "ServiceIdentities": identities});
        put_until_accepted(&agent, OPERATOR_TOKEN, "/v1/acl/token", body).await;
    }
    put_until_accepted(&agent, &secret, REGISTER_PATH, instance(number, 0)).await;
}

async fn register(agent: &AgentHandle, token: &str, number: u8, release: u64) -> bool {
    let request = format!("PUT {REGISTER_PATH}");
    let body = instance(number, release).to_string();
    agent.send_as(token, &request, body.as_bytes()).await.is_some_and(|it| it.status == 200)
}

fn instance(number: u8, release: u64) -> Value {
    let address = format!("10.9.{number}.{release}");
    // The metadata makes each change of the instance too large for one packet.
    let meta = BTreeMap::from(["a", "b", "c", "d"].map(|key| (key, key.repeat(500))));
    let check = json!({"TTL": "1h", "Status": "passing"});
    json!({"Name": SERVICE, "Address": address, "Meta": meta, "Check": check})
}

fn token(prefix: &str, number: u8) -> String {
    format!("{prefix}-0000-4000-8000-{number:012}")
}

/// Returns the first server that reports no problem for a minute without interruption.
async fn find_server_that_says_ok(hosts: &Hosts) -> Option<AgentHandle> {
    let deadline = Instant::now() + OK_BEGIN_MAX;
    let mut ok_since = BTreeMap::new();
    while Instant::now() < deadline || !ok_since.is_empty() {
        let before = std::mem::take(&mut ok_since);
        for server in hosts.running().into_iter().filter(|it| it.agent.raft().is_some()) {
            let since = before.get(server.name()).copied();
            let since = since.or(Some(Instant::now()).filter(|now| *now < deadline));
            if let Some(since) = since
                && fetch_alarm(&server).await.is_none()
            {
                if OK_TIME <= since.elapsed() {
                    return Some(server);
                }
                ok_since.insert(server.name().to_owned(), since);
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    None
}

/// Waits until no server reports a problem, and all answers are right.
async fn await_end_of_alarms(hosts: &Hosts) -> Result<(), String> {
    let deadline = Instant::now() + ALARM_END_MAX;
    for server in hosts.running().into_iter().filter(|it| it.agent.raft().is_some()) {
        loop {
            let alarm =
                fetch_alarm(&server).await.map(|it| format!("{} reports {it}", server.name()));
            let Some(error) = alarm.or(find_wrong_answer(hosts, &server).await) else { break };
            if deadline <= Instant::now() {
                return Err(format!("long after the repair, {error}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Returns a problem for which `status -check` fails. A refused check does not count either, because
/// its instance must leave DNS all the same.
async fn fetch_alarm(server: &AgentHandle) -> Option<String> {
    let request = server.send_as(OPERATOR_TOKEN, "GET /v1/internal/ui/overview?stale", b"");
    let response = timeout(POLL_INTERVAL, request).await.ok().flatten();
    let Some(response) = response.filter(|it| it.status == 200) else {
        return Some("no status".to_owned());
    };
    let problems: Vec<Problem> =
        serde_json::from_value(response.json()["Problems"].take()).unwrap();
    let alarm = problems.into_iter().find(|it| {
        it.kind.severity().is_some()
            && !matches!(it.kind, ProblemKind::Down | ProblemKind::Degraded | ProblemKind::Flapping)
            && it.subject != format!("check service:{SERVICE}")
    });
    alarm.map(|it| format!("{:?} {} {}", it.kind, it.node, it.output))
}

/// Compares the DNS answers of the agents that `server` knows as alive with their own instances.
async fn find_wrong_answer(hosts: &Hosts, server: &AgentHandle) -> Option<String> {
    let members = server.agent.members();
    let mut connected = hosts.running();
    connected.retain(|agent| {
        members
            .iter()
            .any(|it| it.name.as_str() == agent.name() && it.status == MemberStatus::Alive)
    });
    let mut healthy = BTreeSet::<IpAddr>::new();
    let mut required = BTreeSet::new();
    for agent in &connected {
        let local = agent.agent.local_view();
        let Some(own) = local.services.get(SERVICE) else { continue };
        let mut checks = local
            .checks
            .values()
            .filter(|it| it.definition.service_id.as_ref() == Some(&own.definition.id));
        if checks.all(|it| it.status == HealthStatus::Passing) {
            let ip = own.definition.address.as_ref().and_then(Address::ip);
            healthy.extend(ip);
            // An instance that was failing when its token was revoked cannot return.
            let refusals =
                agent.agent.problems().own.of_source(ProblemSource::RefusedRegistrations);
            required.extend(ip.filter(|_| refusals.is_empty()));
        }
    }
    for agent in &connected {
        let answer =
            timeout(WRITE_TIME_MAX, resolve_addresses(agent, SERVICE)).await.ok().flatten();
        if !answer.as_ref().is_some_and(|it| it.is_subset(&healthy) && it.is_superset(&required)) {
            return Some(format!("{} answers {answer:?} instead of {healthy:?}", agent.name()));
        }
    }
    None
}

async fn write_within(server: &AgentHandle, time: Duration) -> bool {
    let write = async {
        while server.put("/v1/kv/evidence", &json!(1)).await.is_none() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(time, write).await.is_ok()
}

const SERVICE: &str = "app";

const REGISTER_PATH: &str = "/v1/agent/service/register";

const ACCESSOR: &str = "acce0000";

const SECRET: &str = "5ec00000";

const OK_TIME: Duration = Duration::from_secs(60);

/// How long after the last step the minute may begin.
const OK_BEGIN_MAX: Duration = Duration::from_secs(40);

const ALARM_END_MAX: Duration = Duration::from_secs(40);

/// Includes an election.
const WRITE_TIME_MAX: Duration = Duration::from_secs(15);

const POLL_INTERVAL: Duration = Duration::from_secs(1);
