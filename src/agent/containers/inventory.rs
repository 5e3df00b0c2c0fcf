//! Tracks the engine's containers, and decides which of them must be inspected.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lictor_base::model::marker::CONTAINER_STATE_INFIX;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::recent_changes::requested_container_state;
use lictor_base::model::time::Now;

use crate::containers::details::{
    ContainerDetails, ContainerSummary, EngineEvent, is_running_state,
};
use crate::containers::exit::{ExitEvidence, SIGKILL, SIGTERM, build_crash_problems};
use crate::containers::labels::{
    LabelContext, build_label_problems, build_services, find_service_name,
};
use crate::containers::{ContainerList, ContainerRegistration};
use crate::probe::ProbeResult;
use crate::probe::engine::{EngineError, EngineKind};

/// The running, paused and possibly crashed containers, by ID.
#[derive(Debug, Default)]
pub(super) struct ContainerInventory(BTreeMap<String, TrackedContainer>);

/// The containers that a list request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListScope {
    Running,
    /// Also the exited ones, which make Podman too slow to poll.
    All,
}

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
    /// The lost instances, if the container has crashed.
    crash_problems: Vec<AgentProblem>,
    crash_report_due: Now,
    /// The start time of the run that the fields below describe, once it has been inspected.
    started_at: Option<String>,
    swarm_slot: Option<String>,
    /// The container whose network this one shares.
    network_owner: Option<String>,
    /// Whether the agent's address is one of this container's.
    has_node_address: bool,
    /// Whether the event of the exit has arrived.
    has_exit_event: bool,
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
    /// The container started or exited after the request was sent, so the response may be stale.
    Outdated,
}

#[derive(Debug)]
struct ContainerRun {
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
        for dependent in self.0.values_mut().filter(|it| it.network_owner.as_ref() == Some(id)) {
            dependent.is_current = false;
        }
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
            "stop" => container.stop_requested_at = Some(now),
            "start" => {
                container.forget_previous_run();
                container.discard_running_inspection();
            }
            "die" | "died" => {
                container.run = None;
                container.has_exit_event = true;
                container.discard_running_inspection();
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
            container.is_current = false;
            container.inspection = Inspection::Idle;
        }
    }

    /// Replaces the set of containers with the engine's list, and returns the IDs to inspect,
    /// running containers first.
    pub(super) fn compare_with_list(
        &mut self,
        mut list: Vec<ContainerSummary>,
        scope: ListScope,
    ) -> Vec<String> {
        list.retain(|it| !it.status.starts_with("Exited (0)"));
        list.sort_by_key(|it| !is_running_state(&it.state));
        let mut before = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for ContainerSummary { id, state, .. } in list {
            let mut container = before.remove(&id).unwrap_or_default();
            container.set_listed_state(state);
            if !container.is_current && container.inspection == Inspection::Idle {
                container.is_current = true;
                container.inspection = Inspection::InProgress;
                due.push(id.clone());
            }
            self.0.insert(id, container);
        }
        for (id, mut container) in before {
            if scope == ListScope::Running {
                if is_running_state(&container.listed_state) {
                    container.set_listed_state(String::new());
                }
                self.0.insert(id, container);
            } else if container.inspection != Inspection::Idle {
                // It may start again before the response to its inspection arrives.
                let inspection = Inspection::Outdated;
                self.0.insert(id, TrackedContainer { inspection, ..TrackedContainer::default() });
            }
        }
        due
    }

    /// Records the result of an inspection, and returns whether the container needs another one.
    /// After a failure the container keeps its services.
    pub(super) fn record_inspection(
        &mut self,
        id: &str,
        result: Result<ContainerDetails, EngineError>,
        context: &LabelContext,
        now: Now,
    ) -> bool {
        let Some(container) = self.0.get_mut(id) else { return false };
        if std::mem::take(&mut container.inspection) == Inspection::Outdated {
            container.is_current = false;
            return true;
        }
        match result {
            Ok(details) => container.update(details, context, now),
            Err(error) => {
                container.failures = container.failures.saturating_add(1);
                // An exited container with damaged storage may never be inspected successfully.
                container.is_current &= !is_running_state(&container.listed_state)
                    && FAILURES_BEFORE_WARNING <= container.failures;
                // A single failure is normal: the container may have been removed since the list.
                if container.failures == FAILURES_BEFORE_WARNING {
                    tracing::warn!(
                        container = id,
                        error = error.to_string(),
                        "cannot inspect a container"
                    );
                }
            }
        }
        !container.is_current
    }

    /// Returns the containers that define services, and the problems that involve several of them.
    pub(super) fn to_list(&self, node_address: IpAddr, now: Now) -> ContainerList {
        let running = || self.0.values().filter(|it| is_running_state(&it.listed_state));
        let is_agent_in_container = running().any(|it| it.has_node_address);
        let filled_slots: BTreeSet<_> = running().filter_map(|it| it.swarm_slot.as_ref()).collect();
        let mut list = ContainerList::default();
        let mut has_wrong_address = false;
        for container in self.0.values() {
            // Swarm replaces a crashed container instead of restarting it.
            let is_replaced =
                container.swarm_slot.as_ref().is_some_and(|it| filled_slots.contains(it));
            if !is_replaced && container.crash_report_due <= now {
                list.problems.extend(container.crash_problems.iter().cloned());
            }
            let Some(mut registration) = container.registration() else { continue };
            let uses_node_address = (registration.services.as_ref())
                .is_ok_and(|services| services.iter().any(|it| it.address.is_none()));
            if is_agent_in_container && uses_node_address && !container.has_node_address {
                has_wrong_address = true;
                if requested_container_state(&registration.state.output).is_none() {
                    let output = format!("{node_address} is the agent's container, not the host");
                    registration.state = ProbeResult::critical(output);
                }
            }
            list.containers.push(registration);
        }
        list.problems.extend(has_wrong_address.then(|| {
            AgentProblem::critical(
                "agent address",
                &format!("the agent's address {node_address} is a container's, so published ports are not reachable there"),
                "run the agent with `--network host`, set `advertise_addr` to the host's address, \
                 or set `containers.address` to `internal`",
            )
        }));
        list
    }

    /// Returns when [`to_list`](Self::to_list) will next include another crash.
    pub(super) fn next_crash_report(&self, now: Now) -> Option<Now> {
        self.0.values().map(|it| it.crash_report_due).filter(|due| now < *due).min()
    }

    pub(super) fn has_services(&self) -> bool {
        self.0.values().any(|container| container.run.is_some())
    }
}

impl TrackedContainer {
    fn set_listed_state(&mut self, state: String) {
        if self.listed_state == state {
            return;
        }
        if is_running_state(&state) {
            self.crash_problems.clear();
        } else {
            self.run = None;
            self.discard_running_inspection();
        }
        self.listed_state = state;
        self.is_current = false;
    }

    fn discard_running_inspection(&mut self) {
        if self.inspection == Inspection::InProgress {
            self.inspection = Inspection::Outdated;
        }
    }

    fn forget_previous_run(&mut self) {
        self.started_at = None;
        self.has_exit_event = false;
        self.stop_requested_at = None;
        self.early_signal = None;
        self.crash_problems.clear();
    }

    fn update(&mut self, mut details: ContainerDetails, context: &LabelContext, now: Now) {
        let is_new_run = match &self.started_at {
            Some(known) => *known != details.state.started_at,
            None => self.has_exit_event && details.is_running(),
        };
        if is_new_run {
            self.forget_previous_run();
        } else if let Some(run) = &self.run {
            let services = run.registration.services.iter().flat_map(|services| services.iter());
            details.registered_addresses =
                services.filter_map(|it| it.address.as_ref()?.ip()).collect();
        }
        if let Some((signal, at)) = self.early_signal.take()
            && details.stop_signal() == Some(signal)
        {
            self.stop_requested_at = Some(at);
        }
        // Only an inspection ends a stop, so a container cannot return while the engine is down.
        self.stop_requested_at
            .take_if(|at| details.is_running() && at.after(STOP_DURATION_MAX) <= now);
        let evidence = match (self.stop_requested_at, self.has_exit_event, context.engine) {
            (Some(_), _, _) => ExitEvidence::Requested,
            (None, true, EngineKind::Docker) => ExitEvidence::Unrequested,
            (None, false, _) | (None, _, EngineKind::Podman) => ExitEvidence::Unknown,
        };
        let crash_problems = build_crash_problems(&details, evidence, context);
        if self.crash_problems.is_empty() && !crash_problems.is_empty() {
            self.crash_report_due = now.after(CRASH_REPORT_DELAY);
        }
        self.crash_problems = crash_problems;
        self.swarm_slot = details.swarm_slot().map(str::to_owned);
        self.network_owner = details.network_owner().map(str::to_owned);
        self.has_node_address = details.addresses().any(|(_, ip)| ip == context.node_address);
        self.run = ContainerRun::new(&details, context);
        self.failures = 0;
        self.started_at = Some(details.state.started_at);
    }

    fn registration(&self) -> Option<ContainerRegistration> {
        let mut registration = self.run.as_ref()?.registration.clone();
        // The list is enough to exclude a container, even if its inspection hangs.
        let state = if self.stop_requested_at.is_some() { "stopping" } else { &self.listed_state };
        if matches!(state, "paused" | "stopping") {
            registration.state = ProbeResult::critical(format!(
                "{}{CONTAINER_STATE_INFIX}{state}",
                registration.name
            ));
        }
        // A stopping container may already have lost its network, which is not a problem.
        (state != "stopping" || registration.services.is_ok()).then_some(registration)
    }
}

impl ContainerRun {
    fn new(details: &ContainerDetails, context: &LabelContext) -> Option<Self> {
        if !details.is_running() {
            return None;
        }
        let services = match build_services(details, context) {
            Ok(services) if services.is_empty() => return None,
            services => services.map(Into::into),
        };
        let registration = ContainerRegistration {
            name: details.name().to_owned(),
            service_name: find_service_name(details),
            services,
            state: details.state_result(),
            label_problems: build_label_problems(details),
        };
        Some(Self { stop_signal: details.stop_signal(), registration })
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

/// Leaves time for what can follow an exit: a `stop` event, a restart, or the removal by `--rm`.
const CRASH_REPORT_DELAY: Duration = Duration::from_secs(1);

const FAILURES_BEFORE_WARNING: u32 = 3;
