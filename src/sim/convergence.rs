//! Checks at the end of a run that the cluster recovers fully within a deadline after the last
//! fault.

use std::collections::BTreeSet;
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RData;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::KvKey;
use lictor_base::model::principal::Principal;
use lictor_base::model::time::GoDuration;
use lictor_base::supervise::process::SimProcess;
use lictor_cluster::remote::PrefetchState;
use lictor_state::catalog::command::KvSet;
use lictor_state::catalog::{Command, View};
use tokio::time::{Instant, sleep, timeout_at};

use crate::server::fixture::FixtureAgent;
use crate::sim::agent_history::find_cache_differences;
use crate::sim::client::{CHECKER_CLIENT, KvRequestKind};
use crate::sim::simulation::{Simulation, current_leader};
use crate::sim::updater::NameClaims;

impl Simulation {
    /// Waits until a write succeeds through every agent and all agents see each other as alive. All
    /// agents must have been started.
    pub(super) async fn await_recovery(&mut self, deadline: Instant) -> Result<(), String> {
        let mut checker = self.new_client(CHECKER_CLIENT, &[]);
        for number in self.server_numbers.clone() {
            loop {
                let written = timeout_at(
                    deadline,
                    checker.send_and_record_request(number, KvRequestKind::Set, 0),
                )
                .await;
                if written == Ok(true) {
                    break;
                }
                if deadline <= Instant::now() {
                    return Err(timeout_message(&format!("no write through n{number}")));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        for (name, agent, process) in self.running_agents() {
            let (servers, key) = (agent.proposer(), KvKey::new("whole").unwrap());
            let set = KvSet { key, value: name.clone().into(), flags: 0, cas: None };
            let write = || servers.propose(&Principal::Agent, Command::KvSet(set.clone()));
            while !matches!(timeout_at(deadline, process.run(write())).await, Ok(Ok(_))) {
                if deadline <= Instant::now() {
                    return Err(timeout_message(&format!("no write through {name}")));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        while let Some(missing) = self.find_member_not_alive() {
            if deadline <= Instant::now() {
                return Err(timeout_message(&missing));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until every client agent's cache matches the leader's catalog. The catalog is read
    /// again on each attempt, because writes that were never acknowledged may still be applied.
    pub(super) async fn await_cache_convergence(&self) -> Result<(), String> {
        let started = Instant::now();
        for number in self.agents.numbers() {
            let mut deadline = started + CACHE_LAG_MAX;
            while let Some(differences) = self.describe_cache_differences(number) {
                let now = Instant::now();
                if self.uses_removed_server(number) && now < started + SERVER_FAILOVER_MAX {
                    deadline = now + CACHE_LAG_MAX;
                }
                if deadline <= now {
                    let time = GoDuration(now - started);
                    return Err(format!("a{number} is not up to date after {time}: {differences}"));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Describes how a client agent's cache differs from the leader's catalog. Returns `None` if it
    /// is up to date.
    fn describe_cache_differences(&self, number: u8) -> Option<String> {
        let Some(agent) = self.agents.agent(number) else {
            return Some("it has exited".to_owned());
        };
        let Some(leader) = current_leader(&self.servers) else {
            return Some("there is no leader".to_owned());
        };
        let catalog = self.servers.reader(leader).load_full();
        let mut differences = find_cache_differences(&agent.cache.reader().load(), &catalog);
        if agent.cache.prefetch_state() != PrefetchState::Complete {
            differences.push("it has not prefetched all services".to_owned());
        }
        let age = agent.cache.time_since_last_confirmation();
        let is_current = differences.is_empty() && age.is_zero();
        (!is_current).then(|| format!("its age is {}; {}", GoDuration(age), differences.join("; ")))
    }

    /// Returns whether a client agent still sends its RPCs to a server that is no longer a member
    /// of the Raft cluster.
    fn uses_removed_server(&self, number: u8) -> bool {
        let server = self.agents.agent(number).and_then(|agent| agent.route.current());
        let ip = server.map(|server| server.ip());
        let number =
            self.server_numbers.iter().find(|candidate| Some(self.servers.ip(**candidate)) == ip);
        number.is_some_and(|number| !self.is_raft_member(*number))
    }

    /// Waits until every agent's DNS returns exactly the healthy instances. The clients must have
    /// stopped writing.
    pub(super) async fn await_dns_convergence(
        &self,
        services: &[&str],
        deadline: Instant,
    ) -> Result<(), String> {
        for (name, agent, process) in self.running_agents() {
            for service in services {
                loop {
                    let query = process.run(query_srv_targets(&agent, service));
                    let actual = timeout_at(deadline, query).await;
                    let expected = current_leader(&self.servers)
                        .map(|leader| healthy_nodes(&self.servers.reader(leader).load(), service));
                    if actual.as_ref().ok() == expected.as_ref() {
                        break;
                    }
                    if deadline <= Instant::now() {
                        let text = format!(
                            "DNS of {name} resolves {service} to {actual:?}, not {expected:?}"
                        );
                        return Err(timeout_message(&text));
                    }
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
        Ok(())
    }

    /// Waits until every agent resolves each name in the dynamic zone correctly. Clients competed
    /// to create each name by DNS update, and it must have the address of the one that succeeded.
    pub(super) async fn await_dynamic_zone_convergence(
        &self,
        claims: &NameClaims,
        deadline: Instant,
    ) -> Result<(), String> {
        for (name, agent, process) in self.running_agents() {
            while let Some(difference) =
                process.run(claims.find_name_with_wrong_address(&agent)).await
            {
                if deadline <= Instant::now() {
                    return Err(timeout_message(&format!(
                        "DNS of {name} reports that {difference}"
                    )));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Returns all running servers and client agents, with their names and processes.
    fn running_agents(&self) -> Vec<(String, FixtureAgent, SimProcess)> {
        let servers = self.server_numbers.iter().filter_map(|number| {
            let server = self.servers.server(*number)?;
            Some((format!("n{number}"), server.agent, server.process))
        });
        let agents = self.agents.numbers().filter_map(|number| {
            let agent = self.agents.agent(number)?;
            Some((format!("a{number}"), agent.running, agent.process))
        });
        servers.chain(agents).collect()
    }

    /// Describes an agent that is not running or that another agent does not see as alive, if any.
    fn find_member_not_alive(&self) -> Option<String> {
        let agents = self.running_agents();
        let expected = self.server_numbers.iter().map(|number| format!("n{number}"));
        let expected = expected.chain(self.agents.numbers().map(|number| format!("a{number}")));
        let expected: BTreeSet<String> = expected.collect();
        if agents.len() < expected.len() {
            return Some("not all agents are running".to_owned());
        }
        let is_alive = |member: &&Member| member.status == MemberStatus::Alive;
        agents.iter().find_map(|(name, agent, _)| {
            let members = agent.members();
            let alive = members.iter().filter(is_alive).map(|member| member.name.to_string());
            let missing: Vec<String> = expected.difference(&alive.collect()).cloned().collect();
            (!missing.is_empty()).then(|| format!("{name} does not see {}", missing.join(", ")))
        })
    }
}

/// Returns the names of the nodes that have a healthy instance of `service` in the catalog.
fn healthy_nodes(view: &View, service: &str) -> BTreeSet<String> {
    let instances = view.service(service).map(|entry| entry.instances.values());
    let healthy =
        instances.into_iter().flatten().filter(|one| one.status() == HealthStatus::Passing);
    healthy.map(|one| one.node.name.to_string()).collect()
}

/// Sends an SRV query for `service` to the agent and returns the node names in the answer.
async fn query_srv_targets(agent: &FixtureAgent, service: &str) -> BTreeSet<String> {
    let Some(reply) = agent.query_dns(&format!("{service}.service.consul"), "SRV").await else {
        return BTreeSet::new();
    };
    let message = Message::from_vec(&reply).unwrap();
    if message.metadata.response_code != ResponseCode::NoError {
        return BTreeSet::new();
    }
    let node = |data: &RData| match data {
        RData::SRV(srv) => {
            srv.target.iter().next().map(|label| String::from_utf8_lossy(label).into_owned())
        }
        _ => None,
    };
    message.answers.iter().filter_map(|record| node(&record.data)).collect()
}

fn timeout_message(problem: &str) -> String {
    format!("{problem}, {} after the last fault", GoDuration(RECOVERY_DEADLINE))
}

/// Time after the last fault within which the cluster must have recovered.
pub(super) const RECOVERY_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum time that client agent caches may lag once the catalog stops changing.
pub(super) const CACHE_LAG_MAX: Duration = Duration::from_secs(2);

/// Maximum time for a client agent to fail over from a server that has no leader.
const SERVER_FAILOVER_MAX: Duration = Duration::from_secs(8);

const POLL_INTERVAL: Duration = Duration::from_millis(20);
