//! Implements `lictor status -since`, which prints recent changes, one line per check, node or
//! service.

use std::time::Duration;

use lictor_base::model::report::recent_changes::{ChangeLine, ChangeSubject};

use crate::api::agent::AgentChanges;
use crate::client::AgentClient;
use crate::discovery::status::{Flags, history};
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::{self, OutputFormat};

pub(super) fn run(
    client: &AgentClient,
    span: Duration,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), CliError> {
    let request = history::build_request("/v1/agent/history", span);
    if flags.format == OutputFormat::Json {
        return output.print_json(&client.fetch_json(&request)?);
    }
    let recent: AgentChanges = client.fetch_json(&request)?;
    client.warn_if_acl_filtered(output);
    history::note_unanswered_servers(&recent.unanswered, output);
    history::print_outages(client, span, flags, output)?;
    output.render_and_print_escaped(&recent, |recent| render_changes(recent, flags.all))
}

/// Lists failures, other changes, then agent starts, each in chronological order. Without `all`,
/// routine registrations are only counted.
fn render_changes(recent: &AgentChanges, all: bool) -> String {
    let (routine, mut lines): (Vec<_>, Vec<_>) =
        recent.summary.iter().enumerate().partition(|(_, line)| !all && is_routine(line));
    lines.sort_by_key(|(_, line)| (!line.flaps, !is_failure(line), is_node_start(line), line.kind));
    let more = if all { 0 } else { lines.len().saturating_sub(LINES_MAX) };
    lines.truncate(lines.len() - more);
    lines.sort_by_key(|(number, line)| {
        (!is_failure(line), is_routine(line), is_node_start(line), *number)
    });
    let format_minute = |time: &str| history::shorten_time(time, 5..16);
    let row = |line: &ChangeLine| {
        let first = format_minute(&line.first);
        let last = format_minute(&line.last);
        let end = if first.get(..5) == last.get(..5) { last.get(6..) } else { Some(&*last) };
        let end = if first == last { None } else { end.map(|end| format!(" to {end}")) };
        vec![first + &end.unwrap_or_default(), line.text.clone()]
    };
    let mut rows: Vec<_> = lines.iter().map(|(_, line)| row(line)).collect();
    if let Some(((_, first), (_, last))) = routine.first().zip(routine.last()) {
        let text = match routine.len() {
            1 => first.text.clone(),
            count => format!("{count} registrations, which `-all` shows"),
        };
        rows.push(row(&ChangeLine { last: last.last.clone(), text, ..ChangeLine::clone(first) }));
    }
    let mut text = vec![if rows.is_empty() {
        "Nothing happened.".to_owned()
    } else {
        table::render_rows(&rows)
    }];
    text.extend((0 < more).then(|| format!("And {more} more, which `-all` shows.")));
    text.extend(match &recent.known_since {
        Some(since) => {
            Some(format!("Times are UTC. Changes before {} may be missing.", format_minute(since)))
        }
        None => (!rows.is_empty()).then(|| "Times are UTC.".to_owned()),
    });
    text.join("\n")
}

/// Returns whether the line reports nothing but the registration of a node or service.
fn is_routine(line: &ChangeLine) -> bool {
    matches!(line.kind, ChangeSubject::Node | ChangeSubject::Service)
        && line.text.ends_with(": registered")
}

fn is_node_start(line: &ChangeLine) -> bool {
    line.kind == ChangeSubject::Node
        && [": started", ": started, registered"].iter().any(|end| line.text.ends_with(end))
}

fn is_failure(line: &ChangeLine) -> bool {
    match line.kind {
        ChangeSubject::Leader | ChangeSubject::Check => true,
        ChangeSubject::Node => {
            line.text.rsplit(": ").next().is_some_and(|it| it.contains("failed"))
        }
        ChangeSubject::Service => false,
    }
}

/// Maximum number of lines printed without `-all`. If there are more, those about flapping
/// checks are kept first.
const LINES_MAX: usize = 20;
