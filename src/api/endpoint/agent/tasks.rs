//! `/v1/agent/tasks`: what runs in this process, in the place of Go's list of goroutines.

use std::path::Path;
use std::sync::atomic::Ordering;

use axum::response::Response;
use lictor_base::supervise;
use serde_json::{Value, json};

use crate::fault::Fault;
use crate::request::call::Call;
use crate::request::guard::Permission as _;
use crate::{Api, answer};

pub(super) async fn tasks(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_agent(&api.options.node).or_lack("agent:read", api.options.node.as_str())?;
    let parts = supervise::supervised_tasks().into_iter().map(|part| {
        let (seconds, panics) =
            (part.started_at.elapsed().as_secs(), part.panics.load(Ordering::Relaxed));
        json!({ "Name": part.name, "Seconds": seconds, "Panics": panics })
    });
    let threads = fs_err::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let runtime = tokio::runtime::Handle::current().metrics();
    let shown = json!({
        "Tasks": runtime.num_alive_tasks(),
        "Queued": runtime.global_queue_depth(),
        "BlockingQueries": api.services.reader.waiter_count(),
        "Parts": parts.collect::<Vec<_>>(),
        "Threads": threads.filter_map(|entry| thread(&entry.path())).collect::<Vec<_>>(),
    });
    answer::json(call.pretty, &shown)
}

/// A thread by its folder in proc(5); nothing where it has just ended.
fn thread(folder: &Path) -> Option<Value> {
    let read = |name| fs_err::read_to_string(folder.join(name)).ok();
    let stat = read("stat")?;
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
    // Time in the program and in the kernel, in hundredths of a second.
    let ticks: u64 = rest.split(' ').skip(11).take(2).filter_map(|it| it.parse::<u64>().ok()).sum();
    Some(
        json!({ "Name": name, "State": rest.get(..1), "WaitsIn": read("wchan"), "CPUMilliseconds": ticks * 10 }),
    )
}
