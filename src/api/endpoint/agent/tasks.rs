//! Handles `/v1/agent/tasks`, which lists this process's async tasks and OS threads for debugging,
//! like Consul's goroutine dump.

use std::path::Path;
use std::sync::atomic::Ordering;

use axum::response::Response;
use lictor_base::supervise;
use serde_json::{Value, json};

use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::{Api, response};

pub(super) async fn list_tasks(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_agent(&api.options.node).or_deny("agent:read", api.options.node.as_str())?;
    let supervised = supervise::supervised_tasks().into_iter().map(|task| {
        let (seconds, panics) =
            (task.started_at.elapsed().as_secs(), task.panics.load(Ordering::Relaxed));
        json!({ "Name": task.name, "Seconds": seconds, "Panics": panics })
    });
    let threads = fs_err::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let runtime = tokio::runtime::Handle::current().metrics();
    let report = json!({
        "Tasks": runtime.num_alive_tasks(),
        "Queued": runtime.global_queue_depth(),
        "BlockingQueries": api.services.reader.blocking_query_count(),
        "Parts": supervised.collect::<Vec<_>>(),
        "Threads": threads.filter_map(|entry| read_thread_stats(&entry.path())).collect::<Vec<_>>(),
    });
    response::json(call.pretty, &report)
}

/// Reads a thread's statistics from its proc(5) directory. Returns `None` if the thread has just
/// exited.
fn read_thread_stats(dir: &Path) -> Option<Value> {
    let read = |name| fs_err::read_to_string(dir.join(name)).ok();
    let stat = read("stat")?;
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
    // User plus kernel CPU time, in hundredths of a second.
    let ticks: u64 = rest.split(' ').skip(11).take(2).filter_map(|it| it.parse::<u64>().ok()).sum();
    Some(
        json!({ "Name": name, "State": rest.get(..1), "WaitsIn": read("wchan"), "CPUMilliseconds": ticks * 10 }),
    )
}
