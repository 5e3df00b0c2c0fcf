//! Implements `lictor status -since`, which prints recent changes, one line per check, node or
//! service.

use std::time::Duration;

use lictor_base::model::history::HistoryLine;
use lictor_base::model::time::GoDuration;

use crate::cli::api::agent::AgentHistory;
use crate::cli::client::{AgentClient, ApiRequest};
use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::cli::status::{ERROR_CONTEXT, Flags};
use crate::cli::table::{self, OutputFormat};

pub(super) fn run(
    client: &AgentClient,
    span: Duration,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), CliError> {
    let request = ApiRequest::get(ERROR_CONTEXT, "/v1/agent/history")
        .with_param("since", Some(GoDuration(span).to_string()));
    if flags.format == OutputFormat::Json {
        return output.print_json(&client.fetch_json(&request)?);
    }
    let history: AgentHistory = client.fetch_json(&request)?;
    client.warn_if_acl_filtered(output);
    if !history.unanswered.is_empty() {
        output.print_diagnostic(&format!("note: no answer from {}", history.unanswered.join(", ")));
    }
    let lines_max = if flags.all { usize::MAX } else { LINES_MAX };
    output.render_and_print_escaped(&history, |history| render_history(history, lines_max))
}

fn render_history(history: &AgentHistory, lines_max: usize) -> String {
    let mut lines: Vec<_> = history.summary.iter().enumerate().collect();
    lines.sort_by_key(|(_, line)| (!line.flaps, line.kind));
    lines.truncate(lines_max);
    lines.sort_by_key(|(number, _)| *number);
    let row = |line: &HistoryLine| {
        let (first, last) = (format_minute(&line.first), format_minute(&line.last));
        let end = if first.get(..5) == last.get(..5) { last.get(6..) } else { Some(&*last) };
        let end = end.filter(|_| first != last).map(|end| format!(" to {end}"));
        vec![first + &end.unwrap_or_default(), line.text.clone()]
    };
    let rows: Vec<_> = lines.iter().map(|(_, line)| row(line)).collect();
    let mut text = vec![if rows.is_empty() {
        "Nothing happened.".to_owned()
    } else {
        table::render_rows(&rows)
    }];
    let more = history.summary.len() - rows.len();
    text.extend((0 < more).then(|| format!("And {more} more, which `-all` shows.")));
    text.extend(match &history.known_since {
        Some(since) => {
            Some(format!("Times are UTC. Changes before {} may be missing.", format_minute(since)))
        }
        None => (!rows.is_empty()).then(|| "Times are UTC.".to_owned()),
    });
    text.join("\n")
}

/// Shortens a timestamp such as `2026-11-23T16:12:50Z` to `11-23 16:12`.
fn format_minute(timestamp: &str) -> String {
    timestamp.get(5..16).unwrap_or(timestamp).replace('T', " ")
}

/// Maximum number of history lines printed without `-all`. If there are more, those about flapping
/// checks are kept first.
const LINES_MAX: usize = 20;
