//! Runs copies of machines beside their originals, and checks that copies and backups do no harm.
//!
//! A copy of a client agent keeps its name and its node ID. A copy of a server gets new ones, as an
//! operator would arrange, but keeps the Raft ID in its data directory.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use lictor_cluster::raft::StoppedServer;
use lictor_cluster::raft::fixture::SimDisk;
use serde_json::json;

use crate::sim::agents::file_service_name;
use crate::sim::convergence::resolve_addresses;
use crate::sim::hosts::HostId;
use crate::sim::operator::send_to_leader;
use crate::sim::process::{AgentProcess, Machine};
use crate::sim::servers::{SimServers, copy_directory};
use crate::sim::simulation::Simulation;
use crate::sim::site::Identity;

impl Simulation {
    pub(super) fn start_clone(&mut self, host: HostId, original: &Machine) {
        let machine = self.copy_machine(host, original);
        self.start_copy(machine);
    }

    pub(super) fn start_rehearsal(&mut self, host: HostId, original: &Machine) {
        let machine = self.copy_machine(host, original);
        StoppedServer::open(&machine.data_dir).unwrap().write_single_server_peers_file().unwrap();
        for other in self.all_addresses() {
            self.servers.net.cut_link(machine.host.ip(), other);
            self.servers.net.cut_link(other, machine.host.ip());
        }
        self.start_copy(machine);
    }

    fn start_copy(&mut self, machine: Machine) {
        self.copies.push(AgentProcess::start(machine, self.rng.u64(..), self.servers.start_time));
    }

    fn copy_machine(&mut self, id: HostId, original: &Machine) -> Machine {
        let number = u8::try_from(self.copies.len() + 1).unwrap();
        let host = self.servers.net.attach_process(IpAddr::from([10, 2, 0, number]));
        let data_dir = original.data_dir.with_extension(format!("clone{number}"));
        let seed = self.rng.u64(..);
        let disk = original.disk.as_ref().map(|it| SimDisk::new(it.id, &data_dir, seed, false));
        copy_directory(&original.data_dir, &data_dir);
        match id {
            HostId::Agent(_) => {
                let [old, new] = [&original.data_dir, &data_dir].map(|it| json!(it).to_string());
                let config = original.config.replace(&old, &new);
                Machine { name: original.name.clone(), host, data_dir, disk, config }
            }
            HostId::Server(_) => {
                let name = format!("copy{number}");
                let data_dir_id = COPY_IDS_MIN + u64::from(number);
                let identity =
                    Identity { name: &name, is_server: true, data_dir: &data_dir, data_dir_id };
                let config = self.servers.site().config(&identity);
                Machine { name, host, data_dir, disk, config }
            }
        }
    }

    /// Checks that DNS returns the original's address for each client agent's own service.
    pub(super) async fn check_addresses_of_originals(&self) -> Result<(), String> {
        for agent in self.hosts().running() {
            for number in self.agents.numbers() {
                let answer = resolve_addresses(&agent, &file_service_name(number)).await;
                if answer != Some(BTreeSet::from([self.agents.ip(number)])) {
                    return Err(format!("{} answers {answer:?} for a{number}", agent.name()));
                }
            }
        }
        Ok(())
    }

    /// Waits until all running servers have the same rows.
    pub(super) async fn await_equal_replicas(&self) -> Result<(), String> {
        let are_equal = |servers: &SimServers| {
            let numbers = servers.running_numbers();
            let views: Vec<_> = numbers.iter().map(|it| servers.reader(*it).load_full()).collect();
            views.iter().all(|view| view.rows().eq(views[0].rows()))
        };
        self.wait_until("all servers have the same data", are_equal).await
    }

    /// Stops the copies, and removes what they and the backups have left, as `status` advises.
    pub(super) fn remove_copies(&mut self) {
        for copy in std::mem::take(&mut self.copies) {
            copy.control().kill();
            let Machine { name, disk, .. } = &copy.control().machine;
            if disk.is_some() {
                let servers = self.servers.clone();
                let request = format!("PUT /v1/agent/force-leave/{name}?prune");
                self.tasks.spawn(async move {
                    tokio::time::sleep(FAILURE_DETECTION_TIME).await;
                    send_to_leader(&servers, &request, &[]).await;
                });
            }
        }
        for disk in self.server_numbers.iter().filter_map(|number| self.servers.disk(*number)) {
            let saved = disk.data_dir().join("diverged");
            if saved.exists() {
                fs_err::remove_dir_all(saved).unwrap();
            }
        }
    }
}

/// Keeps the node IDs of copies apart from those of all other servers.
const COPY_IDS_MIN: u64 = 1_000;

/// `force-leave` affects only a member that has failed.
const FAILURE_DETECTION_TIME: Duration = Duration::from_secs(10);
