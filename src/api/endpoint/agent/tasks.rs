//! Handles `/v1/agent/tasks`, which lists this process's async tasks and OS threads for debugging,
//! like Consul's goroutine dump.

use std::sync::atomic::Ordering;

use axum::response::Response;
use lictor_base::platform::process::thread_stats;
use lictor_base::supervise;
use serde_json::json;

use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::{Api, response};

pub(super) async fn list_tasks(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_agent(&api.options.node).or_deny("agent:read", api.options.node.as_str())?;
    let supervised = supervise::supervised_tasks().into_iter().map(|task| {
        let seconds = task.started_at.elapsed().as_secs();
        let panics = task.panics.load(Ordering::Relaxed);
        json!({ "Name": task.name, "Seconds": seconds, "Panics": panics })
    });
    let threads = thread_stats().into_iter().map(|thread| {
        json!({
            "Name": thread.name,
            "State": thread.state,
            "WaitsIn": thread.wait_channel,
            "CPUMilliseconds": thread.cpu_ms,
        })
    });
    let runtime = tokio::runtime::Handle::current().metrics();
    let report = json!({
        "Tasks": runtime.num_alive_tasks(),
        "Queued": runtime.global_queue_depth(),
        "BlockingQueries": api.services.reader.blocking_query_count(),
        "Parts": supervised.collect::<Vec<_>>(),
        "Threads": threads.collect::<Vec<_>>(),
    });
    response::json(call.pretty, &report)
}
