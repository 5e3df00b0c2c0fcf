//! Tracks the engine's containers, and decides which of them must be inspected.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::time::Now;

use crate::containers::ContainerRegistration;
use crate::containers::details::{ContainerDetails, ContainerSummary, EngineEvent};
use crate::containers::labels::{LabelContext, build_services, capped_timeout_warning};
use crate::probe::ProbeResult;
use crate::probe::engine::EngineKind;

/// The running and paused containers, by ID.
#[derive(Debug, Default)]
pub(super) struct ContainerInventory(BTreeMap<String, TrackedContainer>);

#[derive(Debug, Default)]
struct TrackedContainer {
    /// The container's state in the latest list.
    listed_state: String,
    /// Whether `run` is up to date, or an inspection in progress will update it.
    is_current: bool,
    inspection: Inspection,
    /// Consecutive failed inspections.
    failures: u32,
    /// `None` if the container defines no services or has not been inspected since it started.
    run: Option<ContainerRun>,
    /// When the container was sent its stop signal.
    stop_requested_at: Option<Now>,
    /// The latest signal, if it arrived before an inspection revealed the stop signal.
    early_signal: Option<(u64, Now)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Inspection {
    #[default]
    Idle,
    InProgress,
    /// The container exited after the request was sent, so the response may describe the old run.
    Outdated,
}

#[derive(Debug)]
struct ContainerRun {
    started_at: String,
    stop_signal: Option<u64>,
    registration: ContainerRegistration,
}

impl ContainerInventory {
    /// Records an event, and returns whether it requires a comparison with the engine's list.
    ///
    /// A stop signal takes effect at once, because neither the list nor an inspection shows it. An
    /// exit does too, because the engine may be slow to answer while it cleans up.
    pub(super) fn record_event(
        &mut self,
        event: &EngineEvent,
        engine: EngineKind,
        now: Now,
    ) -> bool {
        let attribute = |key| event.actor.attributes.as_ref()?.get(key);
        let action = event.action.split(':').next().unwrap_or_default();
        let id = match (event.kind.as_str(), action) {
            ("container", action) if CONTAINER_ACTIONS.contains(&action) => &event.actor.id,
            ("network", "connect" | "disconnect") => {
                attribute("container").unwrap_or(&event.actor.id)
            }
            _ => return false,
        };
        let container = self.0.entry(id.clone()).or_default();
        container.is_current = false;
        match action {
            "kill" => {
                let own = container.run.as_ref().and_then(|run| run.stop_signal);
                let signal = attribute("signal").and_then(|signal| signal.parse().ok());
                if signal.is_some() && [Some(SIGKILL), Some(SIGTERM), own].contains(&signal) {
                    container.stop_requested_at = Some(now);
                } else if container.run.is_none() {
                    container.early_signal = signal.map(|signal| (signal, now));
                }
            }
            // Podman reports a restart when it begins, Docker when it is complete.
            "restart" if engine == EngineKind::Podman => container.stop_requested_at = Some(now),
            "start" => (container.stop_requested_at, container.early_signal) = (None, None),
            "die" | "died" => {
                (container.run, container.stop_requested_at) = (None, None);
                if container.inspection == Inspection::InProgress {
                    container.inspection = Inspection::Outdated;
                }
            }
            _ => {}
        }
        true
    }

    /// Marks the containers with services for inspection, in case an event was lost.
    pub(super) fn expire_registered(&mut self) {
        for container in self.0.values_mut().filter(|container| container.run.is_some()) {
            container.is_current = false;
        }
    }

    /// Marks all containers for inspection, and forgets the requests of the previous connection.
    pub(super) fn expire_all(&mut self) {
        for container in self.0.values_mut() {
            (container.is_current, container.inspection) = (false, Inspection::Idle);
        }
    }

    /// Replaces the set of containers with the engine's list, and returns the IDs to inspect.
    pub(super) fn compare_with_list(&mut self, list: Vec<ContainerSummary>) -> Vec<String> {
        let mut before = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for ContainerSummary { id, state } in list {
            let mut container = before.remove(&id).unwrap_or_default();
            container.is_current &= container.listed_state == state;
            container.listed_state = state;
            if !container.is_current && container.inspection == Inspection::Idle {
                (container.is_current, container.inspection) = (true, Inspection::InProgress);
                due.push(id.clone());
            }
            self.0.insert(id, container);
        }
        // An unlisted container may start again before the response to its inspection arrives.
        for (id, _) in before.into_iter().filter(|(_, it)| it.inspection != Inspection::Idle) {
            let inspection = Inspection::Outdated;
            self.0.insert(id, TrackedContainer { inspection, ..TrackedContainer::default() });
        }
        due
    }

    /// Records the result of an inspection, and returns whether the container needs another one.
    /// After a failure the container keeps its services.
    pub(super) fn record_inspection(
        &mut self,
        id: &str,
        result: Result<ContainerDetails, String>,
        context: &LabelContext,
    ) -> bool {
        let Some(container) = self.0.get_mut(id) else { return false };
        if std::mem::take(&mut container.inspection) == Inspection::Outdated {
            return true;
        }
        match result {
            Ok(details) => {
                let before = container.run.as_ref();
                if before.is_some_and(|run| run.started_at != details.state.started_at) {
                    container.stop_requested_at = None;
                }
                if let Some((signal, at)) = container.early_signal.take()
                    && details.stop_signal() == Some(signal)
                {
                    container.stop_requested_at = Some(at);
                }
                (container.run, container.failures) = (ContainerRun::new(details, context), 0);
            }
            Err(error) => {
                container.is_current = false;
                container.failures = container.failures.saturating_add(1);
                // A single failure is normal: the container may have been removed since the list.
                if container.failures == FAILURES_BEFORE_WARNING {
                    tracing::warn!(container = id, error, "cannot inspect a container");
                }
            }
        }
        !container.is_current
    }

    /// Returns the containers that define services.
    pub(super) fn registrations(&self, now: Now) -> Vec<ContainerRegistration> {
        let registration = |container: &TrackedContainer| {
            let mut registration = container.run.as_ref()?.registration.clone();
            let is_stopping =
                container.stop_requested_at.is_some_and(|at| now < at.after(STOP_DURATION_MAX));
            // The list is enough to exclude a container, even if its inspection hangs.
            let state = if is_stopping { "stopping" } else { &container.listed_state };
            if matches!(state, "paused" | "stopping") {
                let output = format!("{} is {state}", registration.name);
                registration.state = ProbeResult::critical(output);
            }
            Some(registration)
        };
        self.0.values().filter_map(registration).collect()
    }

    pub(super) fn has_services(&self) -> bool {
        self.0.values().any(|container| container.run.is_some())
    }
}

impl ContainerRun {
    fn new(details: ContainerDetails, context: &LabelContext) -> Option<Self> {
        if !matches!(details.state.status.as_str(), "running" | "paused") {
            return None;
        }
        let services = match build_services(&details, context) {
            Ok(services) if services.is_empty() => return None,
            services => services.map(Into::into),
        };
        let (name, state) = (details.name().to_owned(), details.state_result());
        let warning = capped_timeout_warning(&details);
        Some(Self {
            stop_signal: details.stop_signal(),
            started_at: details.state.started_at,
            registration: ContainerRegistration { name, services, state, warning },
        })
    }
}

/// The events that can change a container's services. Podman uses `died` and `remove`.
const CONTAINER_ACTIONS: [&str; 12] = [
    "start",
    "restart",
    "kill",
    "stop",
    "die",
    "died",
    "destroy",
    "remove",
    "pause",
    "unpause",
    "rename",
    "health_status",
];

/// A container that still runs this long after its stop signal is assumed to have ignored it. The
/// event does not include the grace period.
const STOP_DURATION_MAX: Duration = Duration::from_secs(600);

const FAILURES_BEFORE_WARNING: u32 = 3;

const SIGKILL: u64 = 9;

const SIGTERM: u64 = 15;
