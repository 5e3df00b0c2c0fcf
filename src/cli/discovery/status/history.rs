//! Implements `lictor status -since PERIOD SERVICE` and `lictor status -dismiss SERVICE`.

use std::ops::Range;
use std::time::Duration;

use lictor_base::model::report::history::{
    Availability, AvailabilityState, HistoryReport, OUTAGE_MIN, ReportedEvent,
};
use lictor_base::model::time::GoDuration;
use serde::Deserialize;

use crate::client::{AgentClient, ApiRequest};
use crate::discovery::status::{ERROR_CONTEXT, Flags};
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::{OutputFormat, render_rows};

pub(super) fn print_service_history(
    client: &AgentClient,
    name: &str,
    span: Duration,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), CliError> {
    let request = build_request(PATH, span).with_param("service", Some(name.to_owned()));
    if flags.format == OutputFormat::Json {
        return output.print_json(&client.fetch_json(&request)?);
    }
    let report: HistoryReport = client.fetch_json(&request)?;
    client.warn_if_acl_filtered(output);
    note_unanswered_servers(&report.unanswered, output);
    if report.services.is_empty() && report.events.is_empty() {
        return Err(CliError::Message(format!("No history of a service {name:?}")));
    }
    output.render_and_print_escaped(&report, |report| {
        let mut lines = render_events(report, flags.all, true);
        let summary = report.services.first().map(|it| summarize(it, span) + " ");
        lines.push(format!("{}Times are UTC.", summary.unwrap_or_default()));
        lines.join("\n")
    })
}

/// Prints the longest outages and the agents' problems, unless the servers cannot report them.
pub(super) fn print_outages(
    client: &AgentClient,
    span: Duration,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), CliError> {
    let report: HistoryReport = client.fetch_json(&build_request(PATH, span)).unwrap_or_default();
    if report.events.is_empty() && render_outages(&report, false).is_empty() {
        return Ok(());
    }
    output.render_and_print_escaped(&report, |report| {
        let lines = [render_outages(report, flags.all), render_events(report, flags.all, false)];
        lines.concat().join("\n") + "\n"
    })
}

/// Lists the outages in chronological order. Without `all`, only the longest remain, and those of
/// the cluster take precedence.
fn render_outages(report: &HistoryReport, all: bool) -> Vec<String> {
    let mut outages = Vec::new();
    for Availability { service, periods, .. } in
        report.services.iter().filter(|it| OUTAGE_MIN.as_secs_f64() <= it.down_seconds)
    {
        let known: Vec<_> =
            periods.iter().filter(|it| it.state != AvailabilityState::Unknown).collect();
        for (age, run) in known.chunk_by(|one, next| one.state == next.state).rev().enumerate() {
            let Some((first, last)) = run.first().zip(run.last()) else { continue };
            let state = match first.state {
                AvailabilityState::Down if last.counts.instances == 0 => "down and deregistered",
                AvailabilityState::Down => "down",
                AvailabilityState::Maintenance => "down for maintenance",
                _ => continue,
            };
            let text = format!("{service} {} {state}", if age == 0 { "is still" } else { "was" });
            let seconds = run.iter().map(|it| it.seconds).sum::<f64>();
            // A retired service stays down forever, and must not displace real outages.
            let rank = if age == 0 && last.counts.instances == 0 { 0.0 } else { seconds };
            outages.push((rank, &first.from, seconds, text));
        }
    }
    outages.sort_by(|one, other| one.0.total_cmp(&other.0));
    let hint = outages.first().map(|_| "Add a service's name to see why.".to_owned());
    outages.extend(report.gaps.iter().map(|gap| {
        let text =
            if gap.is_leaderless { "the cluster had no leader" } else { "no server has data" };
        (f64::MAX, &gap.from, gap.seconds, text.to_owned())
    }));
    let omitted = if all { 0 } else { outages.len().saturating_sub(OUTAGES_MAX) };
    let rows = outages.into_iter().skip(omitted).map(|(_, from, seconds, text)| {
        vec![shorten_time(from, 5..19), format!("for {}", format_seconds(seconds)), text]
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort();
    let more = (0 < omitted).then(|| format!("And {omitted} more, which `-all` shows."));
    [rows.first().map(|_| render_rows(&rows)), more, hint].into_iter().flatten().collect()
}

pub(super) fn dismiss(
    client: &AgentClient,
    name: &str,
    output: &mut Output,
) -> Result<(), CliError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Dismissal {
        dismissed: bool,
        unanswered: Vec<String>,
    }
    let request = ApiRequest::put(ERROR_CONTEXT, "/v1/catalog/history/dismiss", Vec::new());
    let result: Dismissal =
        client.fetch_json(&request.with_param("service", Some(name.to_owned())))?;
    note_unanswered_servers(&result.unanswered, output);
    if result.dismissed {
        output
            .print_line(&format!("Lookups of {name:?} raise no alarm until it has instances again"))
    } else {
        Err(CliError::Message(format!(
            "Nothing to dismiss: {name:?} has instances, is unknown, or is already dismissed"
        )))
    }
}

pub(super) fn note_unanswered_servers(servers: &[String], output: &mut Output) {
    if !servers.is_empty() {
        output.print_diagnostic(&format!("note: no answer from {}", servers.join(", ")));
    }
}

pub(super) fn build_request(path: &str, span: Duration) -> ApiRequest<'_> {
    ApiRequest::get(ERROR_CONTEXT, path).with_param("since", Some(GoDuration(span).to_string()))
}

fn render_events(report: &HistoryReport, all: bool, has_counts: bool) -> Vec<String> {
    let omitted = if all { 0 } else { report.events.len().saturating_sub(EVENTS_MAX) };
    let events = report.events.iter().skip(omitted);
    let is_today = events.clone().all(|it| it.time.get(..10) == report.until.get(..10));
    let row = |ReportedEvent { time, subject, counts, cause, .. }: &ReportedEvent| {
        let time = shorten_time(time, if is_today { 11..19 } else { 5..19 });
        let counts = has_counts.then(|| format!("{} of {}", counts.in_dns, counts.instances));
        [time, subject.clone()].into_iter().chain(counts).chain([cause.clone()]).collect()
    };
    let rows: Vec<Vec<_>> = events.map(row).collect();
    let lines = [
        report.is_truncated.then(|| "Some older events exceed the limit of a response.".to_owned()),
        (0 < omitted).then(|| format!("`-all` shows {omitted} earlier events.")),
        (!rows.is_empty()).then(|| render_rows(&rows)),
    ];
    lines.into_iter().flatten().collect()
}

/// Returns sentences such as `web was down for 4m22s of 8h.`
fn summarize(availability: &Availability, span: Duration) -> String {
    let Availability { service, down_seconds, unknown_seconds, periods, .. } = availability;
    let first = periods.first().filter(|it| it.state == AvailabilityState::Unknown);
    let early = if 1 < periods.len() { first.map_or(0.0, |it| it.seconds) } else { 0.0 };
    let gaps = unknown_seconds - early;
    let span = span.as_secs_f64();
    let [down, recorded, span] = [*down_seconds, span - early, span].map(format_seconds);
    let known = periods.last().filter(|it| it.state != AvailabilityState::Unknown);
    let was_down = format!("{service} was down for {down} of {span}");
    let outage = match known.map(|it| (it.counts.in_dns, it.counts.instances)) {
        _ if *down_seconds <= 0.0 => format!("{service} has no recorded outage in {span}."),
        Some((0, 0)) => format!("{was_down}, including the time since it was deregistered."),
        Some((0, _)) => format!("{was_down}, and still is."),
        _ => format!("{was_down}."),
    };
    let start = (1.0 <= early).then(|| format!("Its history covers the last {recorded}."));
    let gaps = (1.0 <= gaps).then(|| format!("Its state is unknown for {}.", format_seconds(gaps)));
    [Some(outage), start, gaps].into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// Returns a part of a timestamp such as `2026-11-23T16:12:50Z`; `5..16` selects `11-23 16:12`.
pub(super) fn shorten_time(timestamp: &str, part: Range<usize>) -> String {
    timestamp.get(part).unwrap_or(timestamp).replace('T', " ")
}

/// Rounds to whole seconds, but not to zero, and omits trailing zero units.
fn format_seconds(seconds: f64) -> String {
    let duration = Duration::try_from_secs_f64(seconds.round().max(1.0)).unwrap_or_default();
    let text = GoDuration(duration).to_string().replace("m0s", "m");
    text.strip_suffix("h0m").map_or_else(|| text.clone(), |hours| format!("{hours}h"))
}

const PATH: &str = "/v1/catalog/history";

const OUTAGES_MAX: usize = 10;

const EVENTS_MAX: usize = 40;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn restart_of_the_servers_does_not_split_an_outage() {
        let periods =
            [("down", 0), ("unknown", 1), ("down", 2), ("up", 3)].map(|(state, minute)| {
                json!({
                    "From": format!("2026-01-02T03:0{minute}:00Z"), "Seconds": 60, "State": state,
                    "InDNS": u8::from(state == "up"), "Instances": 1, "Maintenance": 0,
                })
            });
        let services = json!([{
            "Service": "web", "DownSeconds": 120, "MaintenanceSeconds": 0, "UnknownSeconds": 60,
            "Periods": periods,
        }]);
        let services = serde_json::from_value(services).unwrap();
        let report = HistoryReport { services, ..HistoryReport::default() };
        assert_eq!(render_outages(&report, false)[0], "01-02 03:00:00  for 2m  web was down");
    }

    #[test]
    fn time_before_the_first_result_is_not_a_gap() {
        let periods = [("unknown", 3000), ("up", 500), ("unknown", 40), ("up", 60)].map(
            |(state, seconds)| {
                json!({
                    "From": "", "Seconds": seconds, "State": state, "InDNS": 1, "Instances": 1,
                    "Maintenance": 0,
                })
            },
        );
        let service = json!({
            "Service": "web", "DownSeconds": 0, "MaintenanceSeconds": 0, "UnknownSeconds": 3040,
            "Periods": periods,
        });
        assert_eq!(
            summarize(&serde_json::from_value(service).unwrap(), Duration::from_secs(3600)),
            "web has no recorded outage in 1h. Its history covers the last 10m. Its state is unknown for 40s."
        );
    }

    #[test]
    fn retired_services_do_not_displace_an_outage() {
        let service = |name: &str, seconds: u32, instances: u8| {
            let period = json!({
                "From": "2026-01-02T03:00:00Z", "Seconds": seconds, "State": "down",
                "InDNS": 0, "Instances": instances, "Maintenance": 0,
            });
            let service = json!({
                "Service": name, "DownSeconds": seconds, "MaintenanceSeconds": 0,
                "UnknownSeconds": 0, "Periods": [period],
            });
            serde_json::from_value(service).unwrap()
        };
        let retired = (0..OUTAGES_MAX).map(|it| service(&format!("job{it}"), 600, 0));
        let services = retired.chain([service("web", 20, 1)]).collect();
        let report = HistoryReport { services, ..HistoryReport::default() };
        assert!(render_outages(&report, false)[0].contains("web is still down"));
    }
}
