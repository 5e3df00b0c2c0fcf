//! Handles `/v1/agent/history`, which reports recent changes to checks, services, nodes and gossip
//! members, as recorded by this agent and the servers.
//!
//! Consul has no such endpoint.

use axum::response::Response;
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::report::recent_changes::{RecentChange, summarize_changes};
use serde_json::{Value, json};

use crate::endpoint::history::{list_visible, redact_source};
use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::{Api, response};

/// Returns the changes to checks, services, nodes and gossip members within the `?since` period (24
/// hours by default), and a summary of them.
pub(super) async fn get_recent_changes(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let since = call.params.parse_since()?;
    let backend = &api.services.backend;
    let (recent, unreachable) = backend.collect_recent_changes().await;
    let now = backend.now();
    let period = since.to_period(now);
    let mut entries = Vec::from(recent.entries);
    entries.retain(|entry| {
        // Omit changes of the `serfHealth` check, because the history already has the same events
        // as gossip member status changes.
        now.since(entry.time) <= period
            && entry.id != SERF_HEALTH
            && call.can_see_node(&entry.node)
            && entry.service.as_ref().is_none_or(|name| call.can_see_service(name))
    });
    for entry in &mut entries {
        redact_source(&call, entry.by.as_mut());
    }
    let report = json!({
        "KnownSince": (now.since(recent.since) < period).then(|| recent.since.to_string()),
        "Unanswered": list_visible(&call, &unreachable),
        "Summary": summarize_changes(&entries),
        "Changes": entries.iter().map(change_to_json).collect::<Vec<_>>(),
    });
    response::json_response_without_index(&call, &report)
}

fn change_to_json(entry: &RecentChange) -> Value {
    json!({
        "Time": entry.time.to_string(),
        "Kind": entry.kind,
        "Node": entry.node,
        "Service": entry.service,
        "ID": entry.id,
        "State": entry.state,
        "Output": entry.output,
        "By": entry.by.as_ref().map(ToString::to_string),
    })
}
