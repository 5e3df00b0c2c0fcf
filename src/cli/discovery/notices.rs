//! Fetches and prints the notices about one service.

use std::time::Duration;

use crate::client::{AgentClient, ApiRequest};
use crate::output::Output;

/// Returns no notices if the agent is Consul, or if no server responds in time.
pub(crate) fn fetch_notices(client: &AgentClient, service: &str) -> Vec<String> {
    let request = ApiRequest::get("", "/v1/internal/ui/notices");
    let request = request.with_param("service", Some(service.to_owned()));
    client.try_fetch_json_within(&request, TIMEOUT).unwrap_or_default()
}

pub(crate) fn print_notices(notices: &[String], output: &mut Output) {
    for notice in notices {
        output.print_diagnostic(&format!("notice: {notice}"));
    }
}

const TIMEOUT: Duration = Duration::from_secs(1);
