//! `status -since`: what happened, in a line for each check, node and service.

use std::time::Duration;

use lictor_base::model::history::HistoryLine;
use lictor_base::model::time::GoDuration;

use crate::cli::api::agent::AgentHistory;
use crate::cli::client::{AgentClient, Request};
use crate::cli::fault::Fault;
use crate::cli::output::Output;
use crate::cli::status::{DOING, Flags};
use crate::cli::table::{self, Layout};

pub(super) fn run(
    client: &AgentClient,
    span: Duration,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), Fault> {
    let request =
        Request::get(DOING, "/v1/agent/history").with("since", Some(GoDuration(span).to_string()));
    if flags.format == Layout::Json {
        return output.json(&client.ask_json(&request)?);
    }
    let history: AgentHistory = client.ask_json(&request)?;
    client.note_filtered(output);
    if !history.unanswered.is_empty() {
        output.note(&format!("note: no answer from {}", history.unanswered.join(", ")));
    }
    let lines_max = if flags.all { usize::MAX } else { LINES_MAX };
    output.people(&history, |history| show(history, lines_max))
}

fn show(history: &AgentHistory, lines_max: usize) -> String {
    let mut lines: Vec<_> = history.summary.iter().enumerate().collect();
    lines.sort_by_key(|(_, line)| (!line.flaps, line.kind));
    lines.truncate(lines_max);
    lines.sort_by_key(|(number, _)| *number);
    let row = |line: &HistoryLine| {
        let (first, last) = (minute(&line.first), minute(&line.last));
        let end = if first.get(..5) == last.get(..5) { last.get(6..) } else { Some(&*last) };
        let end = end.filter(|_| first != last).map(|end| format!(" to {end}"));
        vec![first + &end.unwrap_or_default(), line.text.clone()]
    };
    let rows: Vec<_> = lines.iter().map(|(_, line)| row(line)).collect();
    let mut text =
        vec![if rows.is_empty() { "Nothing happened.".to_owned() } else { table::show(&rows) }];
    let more = history.summary.len() - rows.len();
    text.extend((0 < more).then(|| format!("And {more} more, which `-all` shows.")));
    text.extend(match &history.known_since {
        Some(since) => {
            Some(format!("Times are UTC. Changes before {} may be missing.", minute(since)))
        }
        None => (!rows.is_empty()).then(|| "Times are UTC.".to_owned()),
    });
    text.join("\n")
}

/// `11-23 16:12` of `2026-11-23T16:12:50Z`.
fn minute(moment: &str) -> String {
    moment.get(5..16).unwrap_or(moment).replace('T', " ")
}

/// Lines that are shown without `-all`; flapping checks get theirs first.
const LINES_MAX: usize = 20;
