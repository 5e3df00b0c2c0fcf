//! The last word of each run: a while after the last fault, all is as before.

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
use crate::sim::agent_history::find_differences;
use crate::sim::client::{CHECKER, RequestKind};
use crate::sim::updater::Claims;
use crate::sim::world::{World, leader};

impl World {
    /// Waits until every agent sees every other one alive, and a write through each works. All of them run.
    pub(super) async fn await_wholeness(&mut self, give_up: Instant) -> Result<(), String> {
        let mut checker = self.client(CHECKER, &[]);
        for number in self.known.clone() {
            loop {
                let written = timeout_at(give_up, checker.act(number, RequestKind::Set, 0)).await;
                if written == Ok(true) {
                    break;
                }
                if give_up <= Instant::now() {
                    return Err(too_late(&format!("no write through n{number}")));
                }
                sleep(POLL).await;
            }
        }
        for (name, agent, process) in self.everybody() {
            let (servers, key) = (agent.proposer(), KvKey::new("whole").unwrap());
            let set = KvSet { key, value: name.clone().into(), flags: 0, cas: None };
            let write = || servers.propose(&Principal::Agent, Command::KvSet(set.clone()));
            while !matches!(timeout_at(give_up, process.run(write())).await, Ok(Ok(_))) {
                if give_up <= Instant::now() {
                    return Err(too_late(&format!("no write through {name}")));
                }
                sleep(POLL).await;
            }
        }
        while let Some(missing) = self.missing_member() {
            if give_up <= Instant::now() {
                return Err(too_late(&missing));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits until the agents hold what the catalog has. Writes that nobody answered may still change it.
    pub(super) async fn await_agreement(&self) -> Result<(), String> {
        let begun = Instant::now();
        for number in self.agents.numbers() {
            let mut give_up = begun + AGREEMENT_MAX;
            while let Some(differences) = self.differences(number) {
                let now = Instant::now();
                if self.uses_outsider(number) && now < begun + OUTSIDER_MAX {
                    give_up = now + AGREEMENT_MAX;
                }
                if give_up <= now {
                    let time = GoDuration(now - begun);
                    return Err(format!("a{number} is not up to date after {time}: {differences}"));
                }
                sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// What an agent holds that is other than the catalog has it; nothing where it is up to date.
    fn differences(&self, number: u8) -> Option<String> {
        let Some(agent) = self.agents.agent(number) else { return Some("it has ended".to_owned()) };
        let Some(leader) = leader(&self.servers) else { return Some("nobody leads".to_owned()) };
        let catalog = self.servers.reader(leader).load_full();
        let mut differences = find_differences(&agent.held.reader().load(), &catalog);
        if agent.held.prefetch_state() != PrefetchState::Complete {
            differences.push("it has not prefetched all services".to_owned());
        }
        let age = agent.held.age();
        let is_current = differences.is_empty() && age.is_zero();
        (!is_current).then(|| format!("its age is {}; {}", GoDuration(age), differences.join("; ")))
    }

    /// Whether an agent uses a server that does not belong to the cluster, and has to notice it.
    fn uses_outsider(&self, number: u8) -> bool {
        let server = self.agents.agent(number).and_then(|agent| agent.route.current());
        let ip = server.map(|server| server.ip());
        let number = self.known.iter().find(|known| Some(self.servers.ip(**known)) == ip);
        number.is_some_and(|number| !self.is_member(*number))
    }

    /// Waits until DNS tells all healthy instances at every agent. No client writes any more.
    pub(super) async fn await_dns(
        &self,
        services: &[&str],
        give_up: Instant,
    ) -> Result<(), String> {
        for (name, agent, process) in self.everybody() {
            for service in services {
                loop {
                    let asked = process.run(targets(&agent, service));
                    let told = timeout_at(give_up, asked).await;
                    let expected = leader(&self.servers)
                        .map(|leader| healthy(&self.servers.reader(leader).load(), service));
                    if told.as_ref().ok() == expected.as_ref() {
                        break;
                    }
                    if give_up <= Instant::now() {
                        let text =
                            format!("DNS of {name} says of {service} {told:?}, not {expected:?}");
                        return Err(too_late(&text));
                    }
                    sleep(POLL).await;
                }
            }
        }
        Ok(())
    }

    /// Waits until DNS at every agent gives each name of the dynamic zone to the client that was told so.
    pub(super) async fn await_zone(&self, claims: &Claims, give_up: Instant) -> Result<(), String> {
        for (name, agent, process) in self.everybody() {
            while let Some(difference) = process.run(claims.find_difference(&agent)).await {
                if give_up <= Instant::now() {
                    return Err(too_late(&format!("DNS of {name} says that {difference}")));
                }
                sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// All agents that run, with their names and processes.
    fn everybody(&self) -> Vec<(String, FixtureAgent, SimProcess)> {
        let servers = self.known.iter().filter_map(|number| {
            let server = self.servers.server(*number)?;
            Some((format!("n{number}"), server.agent, server.process))
        });
        let agents = self.agents.numbers().filter_map(|number| {
            let agent = self.agents.agent(number)?;
            Some((format!("a{number}"), agent.running, agent.process))
        });
        servers.chain(agents).collect()
    }

    /// An agent that another one does not see, or that does not run.
    fn missing_member(&self) -> Option<String> {
        let everybody = self.everybody();
        let expected = self.known.iter().map(|number| format!("n{number}"));
        let expected = expected.chain(self.agents.numbers().map(|number| format!("a{number}")));
        let expected: BTreeSet<String> = expected.collect();
        if everybody.len() < expected.len() {
            return Some("not all agents run".to_owned());
        }
        let is_alive = |member: &&Member| member.status == MemberStatus::Alive;
        everybody.iter().find_map(|(name, agent, _)| {
            let members = agent.members();
            let alive = members.iter().filter(is_alive).map(|member| member.name.to_string());
            let missing: Vec<String> = expected.difference(&alive.collect()).cloned().collect();
            (!missing.is_empty()).then(|| format!("{name} does not see {}", missing.join(", ")))
        })
    }
}

/// The nodes of the healthy instances of a service, as the catalog has them.
fn healthy(view: &View, service: &str) -> BTreeSet<String> {
    let instances = view.service(service).map(|entry| entry.instances.values());
    let healthy =
        instances.into_iter().flatten().filter(|one| one.status() == HealthStatus::Passing);
    healthy.map(|one| one.node.name.to_string()).collect()
}

/// The nodes that an agent's DNS says have the service.
async fn targets(agent: &FixtureAgent, service: &str) -> BTreeSet<String> {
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

fn too_late(what: &str) -> String {
    format!("{what}, {} after the last fault", GoDuration(WHOLE_AFTER))
}

/// The time after the last fault within which all is as before.
pub(super) const WHOLE_AFTER: Duration = Duration::from_secs(10);

/// How long agents may be behind when nothing changes any more.
pub(super) const AGREEMENT_MAX: Duration = Duration::from_secs(2);

/// After this time, agents have left a server that hears no leader.
const OUTSIDER_MAX: Duration = Duration::from_secs(8);

/// How often to look.
const POLL: Duration = Duration::from_millis(20);
