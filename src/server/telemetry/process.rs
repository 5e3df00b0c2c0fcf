//! Collects process statistics for Consul's runtime gauges and the standard Prometheus `process_*`
//! metrics.
//!
//! Consul's gauges describe the Go runtime, so each is set to its closest equivalent. Allocation
//! and free counts are not tracked and are omitted.

use lictor_api::{Metric, MetricsSnapshot};
use lictor_base::model::time::Now;
use lictor_base::platform::files::open_file_count;
use lictor_base::platform::process::memory_usage;
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeValLike;

/// Sets Consul's runtime gauges. `objects` is the number of objects in the catalog.
pub(crate) fn set_runtime_gauges(objects: usize) {
    let memory = memory_usage();
    let set = |name: &'static str, number: u64| metrics::gauge!(name).set(to_f64(number));
    set("consul.runtime.alloc_bytes", memory.anonymous);
    set("consul.runtime.sys_bytes", memory.resident);
    set("consul.runtime.heap_objects", u64::try_from(objects).unwrap_or(u64::MAX));
    set(
        "consul.runtime.num_goroutines",
        u64::try_from(task_and_worker_counts().0).unwrap_or(u64::MAX),
    );
    // Consul reports Go's garbage collection statistics. lictor has no garbage collector, so report 0.
    set("consul.runtime.total_gc_pause_ns", 0);
    set("consul.runtime.total_gc_runs", 0);
}

/// Adds the standard Prometheus `process_*` metrics to `snapshot`.
pub(crate) fn add_process_metrics(snapshot: &mut MetricsSnapshot, started_at: Now) {
    let memory = memory_usage();
    let metric = |name: &str, value: f64| Metric { name: name.to_owned(), labels: vec![], value };
    let mut gauges = vec![
        metric("process_resident_memory_bytes", to_f64(memory.resident)),
        metric("process_virtual_memory_bytes", to_f64(memory.mapped)),
        metric("process_start_time_seconds", to_f64(started_at.0) / 1_000.0),
    ];
    if let Ok((files_max, _)) = getrlimit(Resource::RLIMIT_NOFILE) {
        gauges.push(metric("process_max_fds", to_f64(files_max)));
    }
    if let Some(count) = open_file_count() {
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        gauges.push(metric("process_open_fds", to_f64(count)));
    }
    snapshot.gauges.extend(gauges);
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let time = usage.user_time() + usage.system_time();
        let microseconds = u64::try_from(time.num_microseconds()).unwrap_or_default();
        let seconds = to_f64(microseconds) / 1_000_000.0;
        snapshot.counters.push(metric("process_cpu_seconds_total", seconds));
    }
}

/// Returns the number of live Tokio tasks (reported as goroutines) and the number of worker
/// threads.
pub(crate) fn task_and_worker_counts() -> (usize, usize) {
    let runtime = tokio::runtime::Handle::try_current().map(|handle| handle.metrics());
    runtime.map_or((0, 1), |it| (it.num_alive_tasks(), it.num_workers()))
}

#[expect(clippy::cast_precision_loss, reason = "metric values are floats")]
fn to_f64(number: u64) -> f64 {
    number as f64
}
