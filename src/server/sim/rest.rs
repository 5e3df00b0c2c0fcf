//! Checks that a cluster without clients or faults makes few calls and disk writes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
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
        writers.drain(..).map(|agent| (agent, list_file_sizes(agent), BTreeMap::new())).collect();
    for _ in 0..SAMPLES_PER_PERIOD {
        sleep(SAMPLE_INTERVAL).await;
        for (agent, before, writes) in &mut disks {
            let sizes = list_file_sizes(agent);
            for (path, _) in sizes.difference(before) {
                *writes.entry(path.clone()).or_insert(0) += 1;
            }
            *before = sizes;
        }
    }
    let mut error = None;
    for (agent, _, writes) in disks {
        if let Some((path, _)) = writes.iter().find(|(_, count)| FILE_WRITES_MAX < **count) {
            error = Some(format!("at rest, {} keeps writing to {}", agent.name(), path.display()));
            writers.push(agent);
        }
    }
    error.map_or(Ok(()), Err)?;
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

/// Returns the relative path and the size of each file in an agent's data directory.
fn list_file_sizes(agent: &AgentHandle) -> BTreeSet<(PathBuf, u64)> {
    let mut dirs = vec![PathBuf::new()];
    let mut files = BTreeSet::new();
    while let Some(dir) = dirs.pop() {
        let entries = fs_err::read_dir(agent.control.machine.data_dir.join(&dir));
        for entry in entries.into_iter().flatten().flatten() {
            let path = dir.join(entry.file_name());
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => dirs.push(path),
                metadata => files.extend(metadata.map(|it| (path, it.len()))),
            }
        }
    }
    files
}

const PERIODS_MAX: u32 = 6;
const SAMPLES_PER_PERIOD: u32 = 6;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// A cache that keeps rejecting an update still retries, and saves its file, once a second. The limit
/// applies to each file, because a renewed certificate and an expired TTL may share a period.
const FILE_WRITES_MAX: u32 = 1;
