//! `/v1/agent/history`: what happened, as far as this agent and the servers remember. Consul has no such endpoint.

use axum::response::Response;
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::history::{HistoryEntry, summarize_history};
use lictor_base::model::time::parse_duration;
use serde_json::{Value, json};

use crate::fault::Fault;
use crate::request::call::Call;
use crate::{Api, answer};

/// The changes of the last `?since=8h`, one by one and summed up.
pub(super) async fn history(api: Api, call: Call) -> Result<Response, Fault> {
    call.check_datacenter(&api.options)?;
    let span = parse_duration(call.params.stated("since").unwrap_or("24h"));
    let span = span.map_err(|fault| Fault::Invalid(format!("Invalid since: {fault}")))?;
    let program = &api.services.program;
    let ((chronicle, silent), now) = (program.history().await, program.now());
    let mut entries = Vec::from(chronicle.entries);
    entries.retain(|entry| {
        // The changes of the member say the same as its `serfHealth`.
        now.since(entry.time) <= span
            && entry.id != SERF_HEALTH
            && call.shows_node(&entry.node)
            && entry.service.as_ref().is_none_or(|name| call.shows_service(name))
    });
    let shown = json!({
        "KnownSince": (now.since(chronicle.since) < span).then(|| chronicle.since.to_string()),
        "Unanswered": silent.iter().filter(|name| call.shows_node(name)).collect::<Vec<_>>(),
        "Summary": summarize_history(&entries),
        "Changes": entries.iter().map(change).collect::<Vec<_>>(),
    });
    answer::list(&call, &shown)
}

fn change(entry: &HistoryEntry) -> Value {
    json!({
        "Time": entry.time.to_string(),
        "Kind": entry.kind,
        "Node": entry.node,
        "Service": entry.service,
        "ID": entry.id,
        "State": entry.state,
        "Output": entry.output,
    })
}
