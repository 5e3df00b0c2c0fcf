//! Registers the services of Docker and Podman containers, by registrator's `SERVICE_*`
//! conventions.
//!
//! ```text
//!   engine ─ events, list, inspect ─► watcher ─► inventory ─ ContainerList ─► apply ─► LocalView
//!                                                 └─ details ─► labels, network, exit
//! ```
//!
//! Invariants:
//! - The engine's list decides which containers exist; events only trigger a comparison with it.
//!   Nothing is stored on disk, and a failed request never removes a service.
//! - Labels come from images, so they are untrusted. They cannot run a program, aim a check at
//!   another address, set a long timeout, or replace a definition from a file, the API or another
//!   container.
//! - Environment variables can hold secrets, so they never become metadata.
//!
//! Only `watcher` does I/O.

mod watcher;

mod inventory;

mod details;

mod labels;

mod network;

mod exit;

mod apply;

use std::net::IpAddr;
use std::sync::Arc;

use lictor_base::model::address::Address;
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::name::ServiceName;
use lictor_base::model::report::agent_problem::AgentProblem;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(crate) use self::apply::{
    apply_containers, build_loopback_problems, displaces_container, reject_if_container_owns,
};
use crate::probe::ProbeResult;

/// The agent's source of [`ContainerList`]s. The default feed has no containers and never changes.
#[derive(Clone, Debug, Default)]
pub struct ContainerFeed {
    lists: Option<watch::Receiver<Option<Arc<ContainerList>>>>,
    node_address: Option<watch::Sender<IpAddr>>,
    /// Aborts the watcher when the last clone is dropped.
    _watcher: Arc<JoinSet<()>>,
}

/// The running containers that define services.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ContainerList {
    pub(crate) containers: Vec<ContainerRegistration>,
    /// The crashes, and an agent address that makes published ports unreachable.
    pub(crate) problems: Vec<AgentProblem>,
    /// Set while the engine is unreachable. `containers` is then the last known list.
    pub(crate) engine_problem: Option<AgentProblem>,
}

/// The services of one running container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContainerRegistration {
    pub(crate) name: String,
    /// One of its service names, which decides who may read the container's problems.
    pub(crate) service_name: Option<ServiceName>,
    /// The services, or the reason why the container is skipped. The first check of each service
    /// is its `Probe::Container`, whose notes identify the container and this run of it.
    pub(crate) services: Result<Arc<[ServiceDefinition]>, SkipReason>,
    /// The result of those first checks.
    pub(crate) state: ProbeResult,
    /// The problems with labels that do not prevent the registration.
    pub(crate) label_problems: Vec<AgentProblem>,
}

/// Why a container is not registered, and how to fix that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SkipReason {
    cause: String,
    next_step: String,
}

impl SkipReason {
    fn new(cause: &str, next_step: &str) -> Self {
        Self { cause: cause.to_owned(), next_step: next_step.to_owned() }
    }
}

impl From<String> for SkipReason {
    fn from(cause: String) -> Self {
        Self::new(&cause, FIX_LABELS)
    }
}

impl ContainerFeed {
    /// Returns the latest list and marks it as seen.
    pub(crate) fn latest(&mut self) -> Arc<ContainerList> {
        self.lists.as_mut().and_then(|lists| lists.borrow_and_update().clone()).unwrap_or_default()
    }

    /// Aims the checks of published ports at the node's new address.
    pub(crate) fn set_node_address(&self, address: &Address) {
        if let Some((sender, ip)) = self.node_address.as_ref().zip(address.ip()) {
            sender.send_replace(ip);
        }
    }

    /// Returns the latest list without marking it as seen.
    pub(crate) fn peek(&self) -> Arc<ContainerList> {
        self.lists.as_ref().and_then(|lists| lists.borrow().clone()).unwrap_or_default()
    }

    /// Returns whether any container defines a service, even one that is skipped or has crashed.
    pub(crate) fn has_services(&self) -> bool {
        let list = self.peek();
        !list.containers.is_empty() || !list.problems.is_empty()
    }

    /// Waits for a list that [`latest`](Self::latest) has not returned yet.
    pub(crate) async fn changed(&mut self) {
        if let Some(lists) = &mut self.lists
            && lists.changed().await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }
}

const FIX_LABELS: &str = "correct its `SERVICE_*` labels and recreate it";

#[cfg(test)]
mod tests;
