//! Checks at the end of a run that the cluster recovers fully within a deadline after the last
//! fault.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::RPC_HANDSHAKE_TIMEOUT;
use lictor_base::model::time::GoDuration;
use lictor_cluster::remote::PrefetchState;
use lictor_state::catalog::View;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use crate::sim::agent_history::find_cache_differences;
use crate::sim::client::{CHECKER_CLIENT, KvRequestKind};
use crate::sim::process::AgentHandle;
use crate::sim::script::{NodeAction, SimScript};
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
        for agent in self.agents.numbers().filter_map(|number| self.agents.agent(number)) {
            let name = agent.name();
            while !matches!(
                timeout_at(deadline, agent.put("/v1/kv/whole", &json!(name))).await,
                Ok(Some(_))
            ) {
                if deadline <= Instant::now() {
                    return Err(timeout_message(&format!("no write through {name}")));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        while let Some(missing) = self.find_member_not_alive().or_else(|| self.find_lost_address())
        {
            if deadline <= Instant::now() {
                return Err(timeout_message(&missing));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Describes a node whose address in the leader's catalog is not that of its machine.
    fn find_lost_address(&self) -> Option<String> {
        let catalog = self.servers.reader(current_leader(&self.servers)?).load_full();
        self.all_hosts().into_iter().find_map(|host| {
            let registered = catalog.node(&self.hosts().node_name(host))?.node.address.ip()?;
            (registered != self.hosts().ip(host))
                .then(|| format!("{host} still has the address {registered}"))
        })
    }

    /// Waits until every client agent's cache matches the leader's catalog. The catalog is read
    /// again on each attempt, because writes that were never acknowledged may still be applied.
    pub(super) async fn await_cache_convergence(&self, script: &SimScript) -> Result<(), String> {
        let started = Instant::now();
        // After repeated losses, TCP may retransmit so late that a handshake runs into its timeout.
        let may_stall_handshakes = script.has_node_action(NodeAction::Lossy);
        for number in self.agents.numbers() {
            let mut deadline = started + CACHE_LAG_MAX;
            while let Some(differences) = self.describe_cache_differences(number) {
                let now = Instant::now();
                let is_failing_over =
                    self.uses_removed_server(number) && now < started + SERVER_FAILOVER_MAX;
                let is_reconnecting = may_stall_handshakes
                    && self.is_disconnected(number)
                    && now < started + RPC_HANDSHAKE_TIMEOUT;
                if is_failing_over || is_reconnecting {
                    deadline = now + CACHE_LAG_MAX;
                }
                if deadline <= now {
                    let time = GoDuration(now - started);
                    return Err(format!("a{number} is not up to date after {time}: {differences}"));
                }
                sleep(POLL_INTERVAL).await;
            }
            // Only a rollback of all servers justifies a mismatch, and no script has one.
            if self.agents.agent(number).is_some_and(|it| it.cache.mismatch_count() != 0) {
                return Err(format!("the cache of a{number} has had a digest mismatch"));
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

    fn is_disconnected(&self, number: u8) -> bool {
        self.agents.agent(number).is_some_and(|agent| !agent.cache.is_confirmed())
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
        for handle in self.hosts().running() {
            let name = handle.name();
            for service in services {
                loop {
                    let query = resolve_addresses(&handle, service);
                    let actual = timeout_at(deadline, query).await.ok().flatten();
                    let expected = current_leader(&self.servers).map(|leader| {
                        healthy_addresses(&self.servers.reader(leader).load(), service)
                    });
                    if actual.is_some() && actual == expected {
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
        for handle in self.hosts().running() {
            let name = handle.name();
            while let Some(difference) = handle
                .run_in_process(claims.find_name_with_wrong_address(&handle.agent))
                .await
                .flatten()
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

    /// Describes an agent that is not running or that another agent does not see as alive, if any.
    fn find_member_not_alive(&self) -> Option<String> {
        let agents = self.hosts().running();
        let expected: BTreeSet<String> =
            self.all_hosts().into_iter().map(|host| self.hosts().node_name(host)).collect();
        if agents.len() < expected.len() {
            return Some("not all agents are running".to_owned());
        }
        let is_alive = |member: &&Member| member.status == MemberStatus::Alive;
        agents.iter().find_map(|handle| {
            let name = handle.name();
            let members = handle.agent.members();
            let alive = members.iter().filter(is_alive).map(|member| member.name.to_string());
            let missing: Vec<String> = expected.difference(&alive.collect()).cloned().collect();
            (!missing.is_empty()).then(|| format!("{name} does not see {}", missing.join(", ")))
        })
    }
}

/// Returns the addresses of the healthy instances of `service` in the catalog.
fn healthy_addresses(view: &View, service: &str) -> BTreeSet<IpAddr> {
    let instances = view.service(service).map(|entry| entry.instances.values());
    let healthy =
        instances.into_iter().flatten().filter(|one| one.status() == HealthStatus::Passing);
    healthy.filter_map(|one| one.node.address.ip()).collect()
}

/// Sends an A query for `service` to an agent. Returns `None` if the query fails.
pub(super) async fn resolve_addresses(
    handle: &AgentHandle,
    service: &str,
) -> Option<BTreeSet<IpAddr>> {
    let name = format!("{service}.service.consul");
    let reply = handle.run_in_process(handle.agent.query_dns(&name, "A")).await??;
    let message = Message::from_vec(&reply).unwrap();
    matches!(message.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain)
        .then(|| message.answers.iter().filter_map(|record| record.data.ip_addr()).collect())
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
