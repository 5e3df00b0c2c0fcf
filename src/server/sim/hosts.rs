//! Gives workloads and faults the same access to servers and to client agents.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use tokio::time::sleep;

use crate::sim::agents::SimAgents;
use crate::sim::process::{AgentHandle, ProcessControl};
use crate::sim::servers::SimServers;

/// The machine of a server or of a client agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HostId {
    Server(u8),
    Agent(u8),
}

impl fmt::Display for HostId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(number) => write!(out, "n{number}"),
            Self::Agent(number) => write!(out, "a{number}"),
        }
    }
}

/// All servers and client agents. Clones share the same state.
#[derive(Clone)]
pub(super) struct Hosts {
    pub(super) servers: SimServers,
    pub(super) agents: SimAgents,
}

impl Hosts {
    /// Returns the host's agent, or `None` if it does not serve requests.
    pub(super) fn handle(&self, host: HostId) -> Option<AgentHandle> {
        match host {
            HostId::Server(number) => self.servers.server(number).map(|it| it.handle),
            HostId::Agent(number) => self.agents.agent(number).map(|it| it.handle),
        }
    }

    /// Returns the agents that serve requests.
    pub(super) fn running(&self) -> Vec<AgentHandle> {
        let servers = self.servers.running_numbers().into_iter().map(HostId::Server);
        let hosts = servers.chain(self.agents.numbers().map(HostId::Agent));
        hosts.filter_map(|host| self.handle(host)).collect()
    }

    pub(super) fn random_agent(&self, rng: &mut Rng) -> Option<AgentHandle> {
        rng.choice(self.running())
    }

    /// Returns the host's process, unless it has ended.
    pub(super) fn process(&self, host: HostId) -> Option<Arc<ProcessControl>> {
        match host {
            HostId::Server(number) => self.servers.process(number),
            HostId::Agent(number) => self.agents.process(number),
        }
    }

    /// Returns the host's node name, which differs from its ID after a `rename`.
    pub(super) fn node_name(&self, host: HostId) -> String {
        match host {
            HostId::Server(number) => self.servers.node_name(number).to_string(),
            HostId::Agent(_) => host.to_string(),
        }
    }

    pub(super) fn ip(&self, host: HostId) -> IpAddr {
        match host {
            HostId::Server(number) => self.servers.ip(number),
            HostId::Agent(number) => self.agents.ip(number),
        }
    }

    /// Starts an agent now, unless it is running. The returned future restarts it after each fatal
    /// error, as a service manager would.
    pub(super) fn start(&self, host: HostId) -> impl Future<Output = ()> + use<> {
        let hosts = self.clone();
        let launch = move || match host {
            HostId::Server(number) => hosts.servers.launch(number),
            HostId::Agent(number) => hosts.agents.start(number),
        };
        let mut process = launch();
        async move {
            while let Some(running) = process
                && running.wait_for_exit().await
            {
                sleep(RESTART_DELAY).await;
                process = launch();
            }
        }
    }

    pub(super) fn kill(&self, host: HostId) {
        match host {
            HostId::Server(number) => self.servers.kill(number),
            HostId::Agent(number) => self.agents.kill(number),
        }
    }

    pub(super) fn wipe_disk(&self, host: HostId) {
        match host {
            HostId::Server(number) => self.servers.wipe_disk(number),
            HostId::Agent(number) => self.agents.wipe_disk(number),
        }
    }

    pub(super) fn assign_new_ip(&self, host: HostId) {
        match host {
            HostId::Server(number) => self.servers.assign_new_ip(number),
            HostId::Agent(number) => self.agents.assign_new_ip(number),
        }
    }
}

/// Delay before an agent is restarted after a fatal error.
const RESTART_DELAY: Duration = Duration::from_secs(1);
