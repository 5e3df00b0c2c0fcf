//! Implements `lictor audit`.

use std::collections::HashMap;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use lictor_base::model::report::audit::{AuditRecord, AuditReport, AuditResult};
use lictor_base::model::report::recent_changes::ChangeSource;
use lictor_base::model::time::{Now, PastTime, Rfc3339Time};
use lictor_base::util::terminal::escape_for_terminal;

use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::{OutputFormat, render_rows};
use crate::period;

/// Flags of `lictor audit`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Start of the period: a duration before now, such as `8h` or `7d`, a date, or an RFC 3339 time
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = period::parse_since)]
    since: PastTime,
    /// End of the period; now by default
    #[arg(long, value_name = "TIME")]
    until: Option<PastTime>,
    /// Shows changes by or to this token: its accessor ID, a prefix, or `anonymous`
    #[arg(long, alias = "accessor", value_name = "ID")]
    accessor_id: Option<String>,
    /// Shows changes of the keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    key: Option<String>,
    /// Shows changes of this service
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Shows one kind: key, registration, maintenance, query, zone, acl, enrolment, ca, server,
    /// keyring or snapshot; may be repeated
    #[arg(long)]
    kind: Vec<String>,
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    if flags.accessor_id.as_deref() == Some("") {
        return Err(CliError::message("The value of -accessor-id is empty"));
    }
    let now = period::now();
    if flags.until.is_some_and(|until| until.to_time(now) < flags.since.to_time(now)) {
        return Err(CliError::with_hint(
            "the period ends before it begins",
            "set -since, which is `24h` by default, to an earlier time than -until",
        ));
    }
    let client = AgentClient::new(&flags.client, output)?;
    let report = fetch_all_pages(&client, flags)?;
    if client.is_acl_filtered() {
        output.print_diagnostic("note: The token cannot read the targets of some records.");
    }
    if flags.format == OutputFormat::Json {
        return output.print_json_indented(&report, "    ");
    }
    if report.records.is_empty() {
        output.print_diagnostic("No record matches.");
    } else {
        let has_dates = report.records.iter().any(|it| !is_today(it.time));
        let mut rows = merge_repeats(report.records);
        rows.sort_by_key(AuditRecord::end);
        let rows: Vec<_> = rows.iter().map(|it| render_record(it, has_dates)).collect();
        output.print_text(&render_rows(&rows))?;
    }
    for gap in &report.gaps {
        output.print_diagnostic(&format!("note: {gap}"));
    }
    Ok(())
}

fn fetch_all_pages(client: &AgentClient, flags: &Flags) -> Result<AuditReport, CliError> {
    let mut pages = Vec::new();
    let since = flags.since.to_string();
    let mut until = flags.until.map(|it| it.to_string());
    // Like the other commands, ignore a slash before the key.
    let key = flags.key.as_ref().map(|it| it.strip_prefix('/').unwrap_or(it).to_owned());
    loop {
        let filters = [("until", &until), ("accessor", &flags.accessor_id), ("key", &key)];
        let filters = filters.into_iter().chain([("service", &flags.service)]);
        let filters = filters.filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let params = filters.chain(flags.kind.iter().map(|it| ("kind", it)));
        let mut request = ApiRequest::get("Error reading the audit log", "/v1/audit");
        for (name, value) in params.chain([("since", &since)]) {
            request = request.with_param(name, Some(value.clone()));
        }
        let mut page: AuditReport = client.fetch_json(&request)?;
        until = page.next_until.take().map(String::from);
        pages.push(page);
        if until.is_none() {
            return Ok(AuditReport::merge(pages));
        }
    }
}

/// Merges a record into the previous one for its target, unless that differs or is much older.
fn merge_repeats(records: Vec<AuditRecord>) -> Vec<AuditRecord> {
    let mut merged = Vec::<AuditRecord>::new();
    let mut latest = HashMap::new();
    for record in records {
        let change = &record.change;
        let target = (change.kind, change.target.clone(), change.node.clone());
        let previous = latest.get(&target).and_then(|index: &usize| merged.get_mut(*index));
        let is_continued = |it: &&mut AuditRecord| {
            record.is_repeat_of(it) && record.time.0.since(it.end().0) < REPEAT_DISTANCE_MAX
        };
        if let Some(previous) = previous.filter(is_continued) {
            previous.add_repeat(&record);
        } else {
            latest.insert(target, merged.len());
            merged.push(record);
        }
    }
    merged
}

fn is_today(Rfc3339Time(time): Rfc3339Time) -> bool {
    let now = Now::default().after(UNIX_EPOCH.elapsed().unwrap_or_default());
    time.format_date_and_time().0 == now.format_date_and_time().0
}

/// Escapes text even in a pipe, so that a key cannot forge a record for `grep`.
fn render_record(record: &AuditRecord, has_dates: bool) -> Vec<String> {
    let format_time = |Rfc3339Time(time)| match time.format_date_and_time() {
        (date, time) if has_dates => format!("{date} {time}"),
        (_, time) => time,
    };
    let origin = match (&record.agent, record.address) {
        (Some(agent), Some(address)) if *agent == record.server && !address.is_loopback() => {
            format!("{agent} from {address}")
        }
        (Some(agent), _) => agent.to_string(),
        (None, Some(address)) => address.to_string(),
        (None, None) => "-".to_owned(),
    };
    let details = [
        Some(record.change.to_string()),
        (record.result != AuditResult::Ok).then(|| record.result.as_str().to_owned()),
        (1 < record.count)
            .then(|| format!("{} times since {}", record.count, format_time(record.time))),
        describe_statement(record).map(|it| format!("[the agent states: {it}]")),
    ];
    let details: Vec<_> = details.into_iter().flatten().collect();
    let cells = [format_time(record.end()), record.caller.to_string(), origin, details.join("  ")];
    cells.iter().map(|it| escape_for_terminal(it.as_bytes(), &[])).collect()
}

/// Returns `None` if the agent has used its author's own token.
fn describe_statement(record: &AuditRecord) -> Option<String> {
    let author = record.stated_author.as_ref()?;
    Some(match (&author.caller, author.source) {
        (Some(caller), _) if caller.accessor.is_some() && *caller == record.caller => return None,
        (Some(caller), _) => format!("requested by {caller}"),
        (None, ChangeSource::Agent) => "its own write".to_owned(),
        (None, ChangeSource::File) => "from its files".to_owned(),
        (None, ChangeSource::Container) => "from a container".to_owned(),
        (None, source) => format!("by {}", source.as_str()),
    })
}

/// A server writes the repeats of a change once a minute.
const REPEAT_DISTANCE_MAX: Duration = Duration::from_secs(120);
