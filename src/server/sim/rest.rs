//! Checks that a cluster without clients or faults makes few calls and disk writes.

use std::time::Duration;

use lictor_base::model::config::telemetry::TelemetryConfig;
use lictor_base::model::time::Now;
use tokio::time::sleep;

use crate::sim::hosts::Hosts;
use crate::sim::process::AgentHandle;
use crate::telemetry::metrics::MetricsRecorder;

/// Waits for a quiet period. Sessions and the graces of checks may expire in the first ones.
pub(super) async fn await_rest(hosts: &Hosts) -> Result<(), String> {
    let agents = hosts.running();
    for agent in &agents {
        // This makes a client agent subscribe to the anonymous token.
        agent.send_as("", "GET /v1/agent/services", b"").await;
    }
    let mut writers: Vec<_> = agents.iter().collect();
    for _ in 1..PERIODS_MAX {
        if check_period(&agents, &mut writers).await.is_ok() {
            return Ok(());
        }
    }
    check_period(&agents, &mut writers).await
}

/// `writers` are the agents whose disk has not had a quiet period yet. Each may have its own, because
/// some agent of a large cluster is always saving a certificate or the results of its checks.
async fn check_period(
    agents: &[AgentHandle],
    writers: &mut Vec<&AgentHandle>,
) -> Result<(), String> {
    // All simulated agents run on this thread.
    let recorder = MetricsRecorder::new(TelemetryConfig::default());
    let _recording = metrics::set_default_local_recorder(&recorder);
    let mut disks: Vec<_> =
        writers.drain(..).map(|agent| (agent, data_dir_bytes(agent), 0)).collect();
    for _ in 0..SAMPLES_PER_PERIOD {
        sleep(SAMPLE_INTERVAL).await;
        for (agent, before, writes) in &mut disks {
            let bytes = data_dir_bytes(agent);
            *writes += u32::from(std::mem::replace(before, bytes) != bytes);
        }
    }
    writers.extend(disks.iter().filter(|(.., writes)| FILE_WRITES_MAX < *writes).map(|it| it.0));
    if let Some(agent) = writers.first() {
        return Err(format!("at rest, {} keeps writing to its data directory", agent.name()));
    }
    let counters = recorder.cumulative_snapshot(Now(0)).counters;
    let servers = agents.iter().filter(|it| it.agent.raft().is_some()).count();
    // Each agent may renew its certificate, and each server polls the others once a second.
    let limits = [
        ("consul.raft.apply", agents.len()),
        ("consul.client.rpc", 4 * agents.len()),
        ("consul.rpc.request", 4 * (agents.len() + servers * servers)),
    ];
    for (name, count_max) in limits {
        let count: f64 = counters.iter().filter(|it| it.name == name).map(|it| it.value).sum();
        if f64::from(u32::try_from(count_max).unwrap()) < count {
            return Err(format!("at rest, {name} rises by {count} in one period"));
        }
    }
    Ok(())
}

/// A server's Raft log is on a simulated disk, so its writes are counted as commands instead.
fn data_dir_bytes(agent: &AgentHandle) -> u64 {
    let (mut dirs, mut bytes) = (vec![agent.control.machine.data_dir.clone()], 0);
    while let Some(dir) = dirs.pop() {
        for entry in fs_err::read_dir(dir).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => dirs.push(entry.path()),
                metadata => bytes += metadata.map_or(0, |it| it.len()),
            }
        }
    }
    bytes
}

const PERIODS_MAX: u32 = 6;
const SAMPLES_PER_PERIOD: u32 = 6;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// A cache that keeps rejecting an update still retries, and saves its file, once a second.
const FILE_WRITES_MAX: u32 = 1;
