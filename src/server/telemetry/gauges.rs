//! Sets the gauges that describe the agent's current state, and takes the snapshots that the HTTP
//! API and statsd export.

use std::time::Duration;

use lictor_agent::DefinitionSource;
use lictor_api::{MetricsSnapshot, MetricsWindow};
use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::version::CONSUL_VERSION;
use lictor_cluster::raft::RaftNode;
use lictor_state::cluster::ClusterStatus;
use tokio::time::sleep;
use tracing_appender::non_blocking::ErrorCounter;

use crate::api_backend::RunningAgentHandle;
use crate::clock;
use crate::telemetry::metrics::MetricsRecorder;
use crate::telemetry::process;
use crate::telemetry::service_health::service_gauges;

/// Updates the gauges and returns all metrics, under the names that `recorder` gives them.
pub(crate) fn collect_metrics(
    handle: &RunningAgentHandle,
    recorder: &MetricsRecorder,
    window: MetricsWindow,
) -> MetricsSnapshot {
    let cluster = handle.proposer.cluster_status();
    set_agent_gauges(handle, &cluster);
    // Only servers have a WAN pool.
    if handle.wan_members.is_some() {
        set_server_gauges(handle, &cluster);
    }
    let mut snapshot = match window {
        MetricsWindow::Interval => recorder.interval_snapshot(),
        MetricsWindow::Cumulative => {
            let mut snapshot = recorder.cumulative_snapshot(clock::now());
            process::add_process_metrics(&mut snapshot, recorder.started_at);
            snapshot
        }
    };
    if cluster.is_leader {
        // Only the leader reports services, so that a sum over all agents counts each once.
        let gauges = service_gauges(handle, &cluster);
        snapshot.gauges.extend(recorder.rename_and_filter(gauges));
    } else {
        snapshot.gauges.retain(|gauge| !gauge.name.ends_with(".raft.leader.oldestLogAge"));
    }
    snapshot
}

/// Measures the age of the oldest Raft log entry. That may read from disk, so a snapshot cannot do
/// it. Followers measure too, to have a value once they lead.
pub(crate) async fn sample_log_age(raft: RaftNode) {
    loop {
        // After a read error, the gauge keeps its value. Raft reports disk failures itself.
        if let Ok(age) = raft.oldest_log_age().await {
            metrics::gauge!("consul.raft.leader.oldestLogAge").set(age.as_secs_f64() * 1_000.0);
        }
        sleep(LOG_AGE_INTERVAL).await;
    }
}

#[expect(clippy::cast_precision_loss, reason = "metric values are floats")]
fn set_agent_gauges(handle: &RunningAgentHandle, cluster: &ClusterStatus) {
    metrics::gauge!("consul.version", "version" => CONSUL_VERSION, "pre_release" => "").set(1.0);
    metrics::gauge!("consul.raft.applied_index").set(cluster.applied_index as f64);
    metrics::gauge!("consul.raft.last_index").set(cluster.last_log as f64);
    metrics::gauge!("consul.rpc.queries_blocking").set(handle.reader.blocking_query_count() as f64);
    let age = handle.proposer.leader_contact().last_contact;
    metrics::gauge!("lictor.catalog.age_seconds").set(age.as_secs_f64());
    let dropped: usize = handle.log_lines_dropped.iter().map(ErrorCounter::dropped_lines).sum();
    metrics::gauge!("lictor.log.lines_dropped").set(dropped as f64);
    let late = handle.agent.late_checks();
    for source in DefinitionSource::ALL {
        let count: usize = late.iter().filter(|it| it.source == source).map(|it| it.count).sum();
        metrics::gauge!("lictor.checks.late", "source" => source.as_str()).set(count as f64);
    }
    process::set_runtime_gauges(handle.reader.load().object_count());
}

#[expect(clippy::cast_precision_loss, reason = "metric values are floats")]
fn set_server_gauges(handle: &RunningAgentHandle, cluster: &ClusterStatus) {
    let view = handle.reader.load();
    let members = handle.members.members();
    let servers = cluster.confirmed_servers(&view, &members);
    let health =
        cluster.compute_server_health(&handle.identity.node, &servers, &view.autopilot_settings());
    metrics::gauge!("consul.autopilot.healthy").set(f64::from(u8::from(health.is_healthy)));
    metrics::gauge!("consul.autopilot.failure_tolerance").set(health.failure_tolerance as f64);
    metrics::gauge!("consul.server.isLeader").set(f64::from(u8::from(cluster.is_leader)));
    let alive = || members.iter().filter(|member| member.status == MemberStatus::Alive);
    let instances: usize = view.services().map(|entry| entry.instances.len()).sum();
    for (name, count) in [
        ("consul.members.servers", alive().filter(|member| member.is_server()).count()),
        ("consul.members.clients", alive().filter(|member| !member.is_server()).count()),
        ("consul.state.nodes", view.node_count()),
        ("consul.state.services", view.service_count()),
        ("consul.state.service_instances", instances),
        ("consul.state.kv_entries", view.key_count()),
    ] {
        let datacenter = handle.datacenter.as_str().to_owned();
        metrics::gauge!(name, "datacenter" => datacenter).set(count as f64);
    }
}

/// How often the age of the Raft log is measured, the same as in Consul.
const LOG_AGE_INTERVAL: Duration = Duration::from_secs(10);
