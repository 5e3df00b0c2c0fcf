//! Renders a status report to fit the terminal, listing failures with their reasons before healthy
//! services.

use lictor_base::model::config::dns::FailOpenReport;
use lictor_base::model::health::HealthSeverity;
use lictor_base::model::report::overview::Overview;
use lictor_base::model::report::severity::{BAD_ADDRESS_OUTPUT, InstanceStates};

use crate::api::catalog::HealthCheck;
use crate::discovery::status::problems::render_problems;
use crate::discovery::status::report::{
    InstanceStatusReport, NodeStatusReport, ServiceStatusReport, StatusReport,
};
use crate::output::color::Palette;
use crate::output::table::{render_rows, row};

/// Renders the problems, the totals, and as many passing services as fit on the screen. `width` is
/// the terminal width, if known. `details` disables the limits and adds every failing instance.
pub(super) fn render_report(
    summary: &Overview,
    details: Option<&StatusReport>,
    width: Option<usize>,
    palette: Palette,
) -> String {
    let width = width.unwrap_or(usize::MAX);
    let mut sections = Vec::new();
    if !summary.problems.is_empty() {
        let limit = if details.is_some() { usize::MAX } else { PROBLEM_ROWS_MAX };
        sections.push(render_problems(summary, limit, width, palette));
    }
    sections.push(render_totals(summary));
    let nodes = details.iter().flat_map(|report| &report.nodes);
    let rows = nodes.filter(|it| it.status != HealthSeverity::Passing).map(node_row).collect();
    sections.extend(render_table_within_width(["Node", "Status", "Reason"], rows, width));
    let rows = match details {
        Some(report) => report.services.iter().flat_map(service_rows).collect(),
        None if summary.problems.is_empty() => passing_service_rows(summary, ROWS_MAX),
        None => {
            // The table also needs a header and a last row, and the shell a line for its prompt.
            let used: usize = sections.iter().map(|section| section.lines().count() + 1).sum();
            passing_service_rows(summary, SCREEN_LINES.saturating_sub(used + 3))
        }
    };
    sections.extend(render_table_within_width(["Service", "Passing", "Reason"], rows, width));
    sections.join("\n\n")
}

fn passing_service_rows(summary: &Overview, rows_max: usize) -> Vec<Vec<String>> {
    let listed = summary.passing_services.iter().take(rows_max);
    let mut rows: Vec<_> =
        listed.map(|it| row(&[&it.service, &format!("{0} of {0}", it.instances), ""])).collect();
    let omitted = summary.services.total.saturating_sub(summary.services.failing + rows.len());
    if 0 < omitted {
        rows.push(row(&[
            &format!("{omitted} more"),
            "",
            "all of their instances pass; `-all` shows them",
        ]));
    }
    rows
}

/// Renders the leader, the notices, what was not checked, and the numbers of nodes and services.
fn render_totals(report: &Overview) -> String {
    let leader = match (report.leader.as_str(), report.leader_node.as_str()) {
        ("", _) => "none: writes fail, and answers may be stale".to_owned(),
        (address, "") => address.to_owned(),
        (address, node) => format!("{node} at {address}"),
    };
    let [nodes, instances] =
        [report.node_statuses, report.instance_statuses].map(format_status_counts);
    let services = report.services.total;
    let servers = match report.full_disks.join(", ") {
        names if names.is_empty() => String::new(),
        names => format!("Servers    disk full on {names}\n"),
    };
    let notices = report.notices.iter().map(|notice| format!("Notice     {notice}\n"));
    let failing_open = report.failing_open.iter().map(fail_open_line);
    let unchecked = report.unchecked.iter().map(|text| format!("Unchecked  {text}\n"));
    let notices = notices.chain(failing_open).chain(unchecked).collect::<Vec<_>>().concat();
    format!(
        "Leader     {leader}\n{servers}{notices}Nodes      {nodes}\nServices   {services}\nInstances  {instances}"
    )
}

fn fail_open_line(report: &FailOpenReport) -> String {
    let FailOpenReport { service, tag, port_name, healthy, instances } = report;
    let tag = tag.as_ref().map_or_default(|tag| format!(", tag {tag}"));
    let port = port_name.as_ref().map_or_default(|name| format!(", port {name}"));
    let health = format!("{healthy} of {instances} healthy");
    format!("Fail-open  {service}{tag}{port}: {health}; DNS includes failing instances\n")
}

/// Formats a total and its breakdown by status, such as `12: 1 critical, 11 passing`.
fn format_status_counts(counts: InstanceStates) -> String {
    let InstanceStates { passing, warning, critical, maintenance } = counts;
    let all = [
        (critical, "critical"),
        (warning, "warning"),
        (maintenance, "maintenance"),
        (passing, "passing"),
    ];
    let parts: Vec<_> =
        all.iter().filter(|it| 0 < it.0).map(|it| format!("{} {}", it.0, it.1)).collect();
    if parts.is_empty() {
        "0".to_owned()
    } else {
        format!("{}: {}", counts.total(), parts.join(", "))
    }
}

fn node_row(node: &NodeStatusReport) -> Vec<String> {
    let reason = node.checks.first().map_or_default(HealthCheck::one_line_summary);
    vec![node.node.clone(), node.status.as_str().to_owned(), reason.to_owned()]
}

/// Returns the table rows of a service, with one line for each failing instance.
fn service_rows(service: &ServiceStatusReport) -> Vec<Vec<String>> {
    let failing: Vec<_> =
        service.instances.iter().filter(|item| item.status != HealthSeverity::Passing).collect();
    let total = service.instances.len();
    let passing = format!("{} of {total}", total - failing.len());
    let mut reasons = failing.into_iter().map(format_failure_reason);
    let first = vec![service.service.clone(), passing, reasons.next().unwrap_or_default()];
    let others = reasons.map(|reason| vec![String::new(), String::new(), reason]);
    std::iter::once(first).chain(others).collect()
}

fn format_failure_reason(instance: &InstanceStatusReport) -> String {
    let InstanceStatusReport { id, node, .. } = instance;
    let (check, status) = instance.explain();
    match check {
        Some(check) if !check.service_id.is_empty() => {
            format!("{id} on {node} {status}: {}", check.one_line_summary())
        }
        None => format!("{id} on {node} critical: {BAD_ADDRESS_OUTPUT}"),
        Some(_) => format!("{id} on {node} {status}, because of its node"),
    }
}

/// Renders a table within `width`, unless it has no rows. The first column takes at most a third.
fn render_table_within_width(
    heading: [&str; 3],
    mut rows: Vec<Vec<String>>,
    width: usize,
) -> Option<String> {
    for cell in rows.iter_mut().filter_map(|row| row.first_mut()) {
        *cell = truncate(cell, (width / 3).max(NAME_WIDTH_MIN));
    }
    rows.insert(0, row(&heading));
    fit_last_column(&mut rows, width);
    (1 < rows.len()).then(|| render_rows(&rows))
}

/// Truncates the last column to the space that the other columns leave within `width`. A cell
/// that quotes a command stays whole.
pub(super) fn fit_last_column(rows: &mut [Vec<String>], width: usize) {
    let last = rows.first().map_or(0, Vec::len).saturating_sub(1);
    let widest = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or_default()
    };
    // Two spaces follow each column.
    let used: usize = (0..last).map(|column| widest(column) + 2).sum();
    for cell in rows.iter_mut().filter_map(|row| row.get_mut(last)) {
        if !cell.split('`').skip(1).step_by(2).any(|quoted| quoted.contains(' ')) {
            *cell = truncate(cell, width.saturating_sub(used).max(REASON_WIDTH_MIN));
        }
    }
}

pub(super) fn truncate(text: &str, limit: usize) -> String {
    if text.chars().count() <= limit {
        return text.to_owned();
    }
    text.chars().take(limit.saturating_sub(1)).chain(['…']).collect()
}

/// Height of the screen that a report with problems should fit.
const SCREEN_LINES: usize = 24;

/// Row limit for problems, which leaves room for the summary.
const PROBLEM_ROWS_MAX: usize = 13;

/// Row limit for passing services.
const ROWS_MAX: usize = 20;

/// Minimum width of the name column when a table is shrunk to fit the terminal.
pub(super) const NAME_WIDTH_MIN: usize = 10;

/// Minimum width of the failure reason column when a table is shrunk to fit the terminal.
const REASON_WIDTH_MIN: usize = 16;
