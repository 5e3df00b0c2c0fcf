//! Registers the services of Docker and Podman containers, by registrator's `SERVICE_*`
//! conventions.
//!
//! ```text
//!   engine ─ events, list, inspect ─► watcher ─► inventory ─ ContainerList ─► apply ─► LocalView
//!                                                 └─ details ─► labels
//! ```
//!
//! Invariants:
//! - The engine's list decides which containers exist; events only trigger a comparison with it.
//!   Nothing is stored on disk, and nothing is removed while the engine is unreachable.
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

mod apply;

use std::sync::Arc;

use lictor_base::model::definition::ServiceDefinition;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(crate) use self::apply::{apply_containers, reject_if_container_owns};
use crate::probe::ProbeResult;

/// The agent's source of [`ContainerList`]s. The default feed has no containers and never changes.
#[derive(Clone, Debug, Default)]
pub struct ContainerFeed {
    lists: Option<watch::Receiver<Option<Arc<ContainerList>>>>,
    /// Aborts the watcher when the last clone is dropped.
    _watcher: Arc<JoinSet<()>>,
}

/// The running containers that define services.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ContainerList {
    pub(crate) containers: Vec<ContainerRegistration>,
    /// Why the engine is unreachable. If set, `containers` is the last known list.
    pub(crate) engine_error: Option<String>,
}

/// The services of one running container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContainerRegistration {
    pub(crate) name: String,
    /// The services, or the reason why the container is skipped. The first check of each service
    /// is its `Probe::Container`, whose notes identify the container and this run of it.
    pub(crate) services: Result<Arc<[ServiceDefinition]>, String>,
    /// The result of those first checks.
    pub(crate) state: ProbeResult,
    /// A warning about a label whose value is capped.
    pub(crate) warning: Option<String>,
}

impl ContainerFeed {
    /// Returns the latest list and marks it as seen.
    pub(crate) fn latest(&mut self) -> Arc<ContainerList> {
        self.lists.as_mut().and_then(|lists| lists.borrow_and_update().clone()).unwrap_or_default()
    }

    /// Returns whether any container defines a service, whether or not it is skipped.
    pub(crate) fn has_services(&self) -> bool {
        let is_in_use = |list: &Arc<ContainerList>| !list.containers.is_empty();
        self.lists.as_ref().is_some_and(|lists| lists.borrow().as_ref().is_some_and(is_in_use))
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

#[cfg(test)]
mod tests;
