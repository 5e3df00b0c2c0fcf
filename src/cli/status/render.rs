//! Renders a status report to fit the terminal, listing failures with their reasons before healthy
//! services.

use std::fmt::Write;

use lictor_base::model::dns_config::FailOpenReport;
use lictor_base::model::health::HealthSeverity;

use crate::cli::api::catalog::HealthCheck;
use crate::cli::status::report::{
    InstanceStatusReport, NodeStatusReport, ServiceStatusReport, StatusReport,
};
use crate::cli::table::render_with_header;

/// Renders the report. `width` is the terminal width, if known; `all` disables the row limits.
pub(super) fn render_report(report: &StatusReport, width: Option<usize>, all: bool) -> String {
    let width = width.unwrap_or(usize::MAX);
    let mut text = format!("{}\n", render_summary(report));
    let limit = if all { usize::MAX } else { ROWS_MAX };
    let unhealthy = report.nodes.iter().filter(|node| node.status != HealthSeverity::Passing);
    let rows: Vec<Vec<String>> = unhealthy.map(node_row).collect();
    if !rows.is_empty() {
        text.push('\n');
        text.push_str(&render_table_within_width(
            &["Node", "Status", "Reason"],
            rows,
            limit,
            "nodes",
            width,
        ));
    }
    if report.services.is_empty() {
        return text.trim_end().to_owned();
    }
    let is_passing = |service: &&ServiceStatusReport| service.status == HealthSeverity::Passing;
    let (passing, failing): (Vec<_>, Vec<_>) = report.services.iter().partition(is_passing);
    let mut rows: Vec<Vec<String>> = Vec::new();
    for service in failing.iter().take(limit) {
        rows.extend(service_rows(service, if all { usize::MAX } else { INSTANCES_MAX }));
    }
    let omitted = failing.len().saturating_sub(limit);
    if 0 < omitted {
        rows.push(vec![format!("{omitted} more"), String::new(), "`-all` shows them".to_owned()]);
    }
    rows.extend(passing.iter().take(limit).flat_map(|service| service_rows(service, 0)));
    let omitted = passing.len().saturating_sub(limit);
    if 0 < omitted {
        let note = "all of their instances pass; `-all` shows them";
        rows.push(vec![format!("{omitted} more"), String::new(), note.to_owned()]);
    }
    text.push('\n');
    text.push_str(&render_table_within_width(
        &["Service", "Passing", "Reason"],
        rows,
        usize::MAX,
        "",
        width,
    ));
    text.trim_end().to_owned()
}

/// Renders the summary at the top of the report: the leader, the agent's messages for the operator,
/// and the numbers of nodes and services.
fn render_summary(report: &StatusReport) -> String {
    let leader = match (report.leader.as_str(), report.leader_node.as_str()) {
        ("", _) => "none: writes fail, and answers may be stale".to_owned(),
        (address, "") => address.to_owned(),
        (address, node) => format!("{node} at {address}"),
    };
    let nodes = format_status_counts(report.nodes.iter().map(|node| node.status));
    let instances = report.services.iter().flat_map(|service| &service.instances);
    let instances = format_status_counts(instances.map(|instance| instance.status));
    let services = report.services.len();
    let servers = match report.full_disks.join(", ") {
        names if names.is_empty() => String::new(),
        names => format!("Servers    disk full on {names}\n"),
    };
    let notices = report.notices.iter().map(|notice| format!("Notice     {notice}\n"));
    let failing_open = report.failing_open.iter().map(fail_open_line);
    let notices = notices.chain(failing_open).collect::<Vec<_>>().concat();
    format!(
        "Leader     {leader}\n{servers}{notices}Nodes      {nodes}\nServices   {services}\nInstances  {instances}"
    )
}

fn fail_open_line(report: &FailOpenReport) -> String {
    let FailOpenReport { service, tag, port_name, healthy, instances } = report;
    let tag = tag.as_ref().map(|tag| format!(", tag {tag}")).unwrap_or_default();
    let port = port_name.as_ref().map(|name| format!(", port {name}")).unwrap_or_default();
    let health = format!("{healthy} of {instances} healthy");
    format!("Fail-open  {service}{tag}{port}: {health}; DNS includes failing instances\n")
}

/// Formats a total and its breakdown by status, such as `12: 1 critical, 11 passing`.
fn format_status_counts(states: impl Iterator<Item = HealthSeverity>) -> String {
    let states: Vec<HealthSeverity> = states.collect();
    let mut text = states.len().to_string();
    let mut separator = ": ";
    for state in [
        HealthSeverity::Critical,
        HealthSeverity::Warning,
        HealthSeverity::Maintenance,
        HealthSeverity::Passing,
    ] {
        let count = states.iter().filter(|item| **item == state).count();
        if 0 < count {
            // Writing to a String cannot fail.
            let _ = write!(text, "{separator}{count} {}", state.as_str());
            separator = ", ";
        }
    }
    text
}

fn node_row(node: &NodeStatusReport) -> Vec<String> {
    let reason = node.checks.first().map(HealthCheck::one_line_summary).unwrap_or_default();
    vec![node.node.clone(), node.status.as_str().to_owned(), reason.to_owned()]
}

/// Returns the table rows of a service, with one line for each of its first `instances_max` failing
/// instances.
fn service_rows(service: &ServiceStatusReport, instances_max: usize) -> Vec<Vec<String>> {
    let failing: Vec<_> =
        service.instances.iter().filter(|item| item.status != HealthSeverity::Passing).collect();
    let total = service.instances.len();
    let passing = format!("{} of {total}", total - failing.len());
    let mut reasons: Vec<String> =
        failing.iter().take(instances_max).map(|item| format_failure_reason(item)).collect();
    let omitted = failing.len().saturating_sub(instances_max);
    if 0 < omitted {
        reasons.push(format!("{omitted} more; `-all` shows them"));
    }
    let mut reasons = reasons.into_iter();
    let first = vec![service.service.clone(), passing, reasons.next().unwrap_or_default()];
    let others = reasons.map(|reason| vec![String::new(), String::new(), reason]);
    std::iter::once(first).chain(others).collect()
}

fn format_failure_reason(instance: &InstanceStatusReport) -> String {
    let InstanceStatusReport { id, node, status, checks, .. } = instance;
    let status = status.as_str();
    match checks.first() {
        Some(check) if !check.service_id.is_empty() => {
            format!("{id} on {node} {status}: {}", check.one_line_summary())
        }
        _ => format!("{id} on {node} {status}, because of its node"),
    }
}

/// Renders a three-column table within `width`. The first column takes at most a third, and the
/// last one the remaining space.
fn render_table_within_width(
    heading: &[&str; 3],
    mut rows: Vec<Vec<String>>,
    rows_max: usize,
    label: &str,
    width: usize,
) -> String {
    let omitted = rows.len().saturating_sub(rows_max);
    rows.truncate(rows_max);
    let truncate = |text: &str, limit: usize| {
        if text.chars().count() <= limit {
            return text.to_owned();
        }
        text.chars().take(limit.saturating_sub(1)).chain(['…']).collect()
    };
    let widest = |column: usize, rows: &[Vec<String>]| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.chain(heading.get(column).map(|head| head.len())).max().unwrap_or_default()
    };
    for cell in rows.iter_mut().filter_map(|row| row.first_mut()) {
        *cell = truncate(cell, (width / 3).max(NAME_WIDTH_MIN));
    }
    // The 4 accounts for two gaps of two spaces between the columns.
    let used_width = widest(0, &rows) + widest(1, &rows) + 4;
    for cell in rows.iter_mut().filter_map(|row| row.get_mut(2)) {
        *cell = truncate(cell, width.saturating_sub(used_width).max(REASON_WIDTH_MIN));
    }
    let mut text = render_with_header(heading, rows.into_iter());
    text.push('\n');
    if 0 < omitted {
        let _ = writeln!(text, "{omitted} more {label}; `-all` shows them");
    }
    text
}

/// Row limit for each group: unhealthy nodes, failing services and passing services.
const ROWS_MAX: usize = 20;

/// Number of failing instances listed per service.
const INSTANCES_MAX: usize = 3;

/// Minimum width of the name column when a table is shrunk to fit the terminal.
const NAME_WIDTH_MIN: usize = 10;

/// Minimum width of the failure reason column when a table is shrunk to fit the terminal.
const REASON_WIDTH_MIN: usize = 16;
