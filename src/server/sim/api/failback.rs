//! Simulates primaries with `failback = false` that fail and recover, through random agents.
//!
//! A primary that has failed while its standby was healthy stays out of DNS.

use std::net::IpAddr;
use std::sync::Arc;

use fastrand::Rng;
use serde_json::json;

use crate::sim::api::{Shared, sleep_randomly};
use crate::sim::convergence::resolve_addresses;
use crate::sim::dns_monitor::EXTERNAL_NODE;
use crate::sim::site::OPERATOR_TOKEN;

/// The services whose primary has failed while the standby was healthy.
#[derive(Default)]
pub(super) struct FailoverHistory(Vec<String>);

/// Fails over one new service after another, until the faults end.
pub(super) async fn run_failovers(shared: Arc<Shared>, mut rng: Rng) {
    for round in 1..=ROUNDS {
        sleep_randomly(&mut rng, PAUSE_MS_MAX).await;
        fail_over(&shared, &mut rng, format!("pair-{round}")).await;
    }
}

/// Gives up after a write without a response, because it may still be applied later.
async fn fail_over(shared: &Shared, rng: &mut Rng, name: String) -> Option<()> {
    for (priority, status) in [(1, "passing"), (2, "passing"), (1, "critical"), (1, "passing")] {
        sleep_randomly(rng, STEP_MS_MAX).await;
        if shared.quiet.is_cancelled() {
            return None;
        }
        let id = format!("{name}-{priority}");
        let body = json!({
            "Node": EXTERNAL_NODE, "SkipNodeUpdate": true,
            "Service": {
                "ID": id, "Service": name, "Address": address_of(priority),
                "Priority": priority, "Failback": false,
            },
            "Check": {"Name": id, "ServiceID": id, "Status": status},
        });
        shared.send(rng, OPERATOR_TOKEN, "PUT /v1/catalog/register", body).await?;
        if status == "critical" {
            shared.failovers.lock().0.push(name.clone());
        }
    }
    Some(())
}

pub(super) async fn find_returned_primaries(shared: &Shared) -> Vec<String> {
    let mut violations = Vec::new();
    let FailoverHistory(services) = std::mem::take(&mut *shared.failovers.lock());
    for service in services {
        for agent in shared.hosts.running() {
            let actual = resolve_addresses(&agent, &service).await;
            if actual != Some([address_of(2)].into()) {
                let name = agent.name();
                violations
                    .push(format!("after its failover, {name} resolves {service} to {actual:?}"));
            }
        }
    }
    violations
}

fn address_of(priority: u8) -> IpAddr {
    [10, 4, 0, priority].into()
}

const ROUNDS: u32 = 8;

const STEP_MS_MAX: u64 = 400;

const PAUSE_MS_MAX: u64 = 3_000;
