//! Simulates applications that register with their local agent, fail, recover and enter maintenance.
//!
//! An application repeats each request until the agent acknowledges it. Its own state, and not any
//! state of lictor, therefore determines whether DNS must return it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use fastrand::Rng;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::sim::api::{Shared, sleep_randomly};
use crate::sim::hosts::HostId;
use crate::sim::process::{AgentHandle, HttpResponse};

/// A service, whose instances all have the same kind of check.
#[derive(Clone, Copy)]
pub(super) struct CheckedService {
    pub(super) name: &'static str,
    check: CheckKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckKind {
    /// The application refreshes the TTL while it is healthy, and is silent otherwise.
    Ttl,
    /// The application listens while it is healthy.
    Tcp,
    /// The check mirrors the node `n1`, which is healthy once the faults have ended.
    Alias,
}

/// The state of one application.
#[derive(Clone, Default)]
pub(super) struct OwnedInstance {
    registration: Registration,
    is_failing: bool,
    /// The state that the application has requested, while the agent has not acknowledged it.
    requested: Option<Registration>,
    /// The agent's data directory. If the agent loses it, it loses the registration.
    data_dir: PathBuf,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Registration {
    #[default]
    Absent,
    Active,
    InMaintenance,
}

impl OwnedInstance {
    pub(super) fn is_passing(&self) -> bool {
        self.registration == Registration::Active && !self.is_failing
    }

    fn change_randomly(&mut self, service: CheckedService, rng: &mut Rng) {
        self.requested = match (self.registration, rng.u8(0..4)) {
            (Registration::Absent, _) | (Registration::InMaintenance, 1..) => {
                Some(Registration::Active)
            }
            (_, 0) => Some(Registration::Absent),
            (Registration::Active, 1) => Some(Registration::InMaintenance),
            (Registration::Active, _) => {
                self.is_failing = !self.is_failing && service.check != CheckKind::Alias;
                None
            }
        };
    }
}

/// Runs the instance of `service` on `host`. Never returns.
pub(super) async fn run_instance(
    shared: Arc<Shared>,
    host: HostId,
    service: CheckedService,
    mut rng: Rng,
) {
    // The checked port has its own address, so that it stays open while the agent restarts.
    let target = SocketAddr::from(match host {
        HostId::Server(number) => ([10, 4, 0, number], PORT),
        HostId::Agent(number) => ([10, 4, 1, number], PORT),
    });
    let application = (service.check == CheckKind::Tcp)
        .then(|| shared.hosts.servers.net.attach_process(target.ip()));
    let mut instance = OwnedInstance::default();
    let mut listener = None;
    // Some applications stop changing early, so that some agents have no reason to sync.
    let mut changes_left = rng.u8(1..=CHANGES_MAX);
    loop {
        sleep_randomly(&mut rng, PAUSE_MS_MAX).await;
        let Some(agent) = shared.hosts.handle(host) else { continue };
        let data_dir = &agent.control.machine.data_dir;
        if instance.data_dir != *data_dir {
            instance = OwnedInstance { data_dir: data_dir.clone(), ..OwnedInstance::default() };
        }
        if instance.requested.is_none() && 0 < changes_left && !shared.quiet.is_cancelled() {
            changes_left -= 1;
            instance.change_randomly(service, &mut rng);
        }
        if instance.is_failing {
            listener = None;
        } else if listener.is_none() {
            listener = application.as_ref().map(|it| it.listen(PORT));
        }
        shared.instances.lock().insert((host, service.name), instance.clone());
        if let Some(wanted) = instance.requested {
            let started = Instant::now();
            let change = (instance.registration, wanted);
            let is_acknowledged = request_change(&agent, service, target, change).await;
            let result = if is_acknowledged { "acknowledged" } else { "failed" };
            shared.record(started, &format!("{} on {host}: {wanted:?}, {result}", service.name));
            if is_acknowledged {
                instance.registration = wanted;
                instance.requested = None;
                shared.instances.lock().insert((host, service.name), instance.clone());
            }
        }
        let has_ttl =
            service.check == CheckKind::Ttl && instance.registration != Registration::Absent;
        if has_ttl && !instance.is_failing {
            let path = format!("/v1/agent/check/pass/service:{}", service.name);
            agent.put(&path, &Value::Null).await;
        }
    }
}

/// Sends the request that changes a registration. Returns whether the agent has acknowledged it.
async fn request_change(
    agent: &AgentHandle,
    CheckedService { name, check }: CheckedService,
    target: SocketAddr,
    (from, to): (Registration, Registration),
) -> bool {
    if to == Registration::Absent {
        let request = format!("PUT /v1/agent/service/deregister/{name}");
        // The service is unknown if only the response to an earlier attempt was lost.
        let is_absent =
            |it: HttpResponse| it.status == 200 || it.body.starts_with(b"Unknown service");
        return agent.send(&request, &Value::Null).await.is_some_and(is_absent);
    }
    if from != Registration::Absent {
        let enable = to == Registration::InMaintenance;
        let path = format!("/v1/agent/service/maintenance/{name}?enable={enable}");
        return agent.put(&path, &Value::Null).await.is_some();
    }
    let check = match check {
        CheckKind::Ttl => json!({"TTL": "3s"}),
        CheckKind::Tcp => json!({"TCP": target, "Interval": "1s", "Timeout": "1s"}),
        CheckKind::Alias => json!({"AliasNode": "n1"}),
    };
    let definition = json!({"Name": name, "Port": PORT, "Check": check});
    agent.put("/v1/agent/service/register", &definition).await.is_some()
}

/// Describes each request that an agent has still not acknowledged.
pub(super) fn find_unacknowledged_changes(shared: &Shared) -> Vec<String> {
    let instances = shared.instances.lock();
    let pending = instances.iter().filter_map(|((host, service), instance)| {
        let wanted = instance.requested?;
        Some(format!("{host} does not acknowledge that {service} becomes {wanted:?}"))
    });
    pending.collect()
}

pub(super) const SERVICES: [CheckedService; 3] = [
    CheckedService { name: "ttl", check: CheckKind::Ttl },
    CheckedService { name: "tcp", check: CheckKind::Tcp },
    CheckedService { name: "alias", check: CheckKind::Alias },
];

const PORT: u16 = 80;

const CHANGES_MAX: u8 = 16;

/// Maximum pause between two changes or two refreshes of a TTL.
const PAUSE_MS_MAX: u64 = 1_200;
