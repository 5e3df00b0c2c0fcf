//! Renders the ranked problems, and derives the result of `status -check` from them.

use lictor_base::model::report::agent_problem::ProblemSeverity;
use lictor_base::model::report::overview::Overview;
use lictor_base::model::report::severity::{Problem, ProblemKind, ServiceState};

use crate::discovery::status::render::{NAME_WIDTH_MIN, fit_last_column, truncate};
use crate::output::color::Palette;
use crate::output::table::{render_with_state_column, row};

/// Renders problems as a table without a header, until it has `rows_max` rows. Up to half of the
/// rows are reserved for failed nodes, which often explain the outages above them.
pub(super) fn render_problems(
    Overview { problems, problem_count, service_states, .. }: &Overview,
    rows_max: usize,
    width: usize,
    palette: Palette,
) -> String {
    let failed_nodes = problems.iter().filter(|it| it.kind == ProblemKind::FailedNode);
    let node_rows: usize =
        failed_nodes.map(|it| 1 + usize::from(0 < it.affected_count.unwrap_or(0))).sum();
    let reserved = node_rows.min(rows_max / 2);
    let mut rows: Vec<Vec<String>> = Vec::new();
    let mut shown = 0;
    let mut omitted_down = service_states.down;
    for problem in problems {
        if problem.kind == ProblemKind::Down && rows_max - reserved <= rows.len() {
            continue;
        }
        if rows_max <= rows.len() {
            break;
        }
        shown += 1;
        omitted_down = omitted_down.saturating_sub(usize::from(problem.kind == ProblemKind::Down));
        let count = problem.in_dns.zip(problem.instances);
        rows.push(vec![
            truncate(&subject(problem), (width / 3).max(NAME_WIDTH_MIN)),
            count.map_or_default(|(in_dns, total)| format!("{in_dns} of {total}")),
            label(problem).to_owned(),
            reason(problem),
        ]);
        if !problem.next_step.is_empty() {
            rows.push(row(&["", "", "", &problem.next_step]));
        }
        if let Some(count) = problem.affected_count.filter(|count| 0 < *count) {
            let listed = problem.affected.iter().flatten();
            let names: Vec<_> = listed.map(|it| it.service.as_str()).collect();
            let plural = if count == 1 { "" } else { "s" };
            let more = if names.len() < count { ", …" } else { "" };
            let text = format!("affects {count} service{plural}: {}{more}", names.join(", "));
            rows.push(vec![String::new(), String::new(), String::new(), text]);
        }
    }
    fit_last_column(&mut rows, width);
    let table = render_with_state_column(&rows, 2, palette);
    match problem_count.saturating_sub(shown) {
        0 => table,
        omitted if omitted_down == 0 => format!("{table}\n{omitted} more; `-all` shows them"),
        omitted => format!("{table}\n{omitted} more ({omitted_down} down); `-all` shows them"),
    }
}

/// The result of `status -check`, in the conventions of a Nagios plugin.
pub(super) struct CheckResult {
    pub(super) exit_code: u8,
    detail: String,
}

impl CheckResult {
    pub(super) fn critical(detail: String) -> Self {
        Self { exit_code: 2, detail }
    }

    pub(super) fn from_summary(summary: &Overview) -> Self {
        let Overview { problems, problem_count, unchecked, .. } = summary;
        if problems.is_empty() && summary.node_statuses.total() == 0 {
            // A cluster with a leader has a node, so ACLs hide the catalog and any outage in it.
            return Self::critical("no node is visible; the token needs node:read".to_owned());
        }
        let exit_code = match problems.iter().filter_map(|it| it.kind.severity()).min() {
            Some(ProblemSeverity::Critical) => 2,
            Some(ProblemSeverity::Warning) => 1,
            None => 0,
        };
        let named = problems.iter().take(SUMMARY_PROBLEMS_MAX);
        let mut parts: Vec<_> = named.map(|it| format!("{} {}", subject(it), label(it))).collect();
        if parts.len() < *problem_count {
            parts.push(format!("{} more", problem_count - parts.len()));
        }
        let mut detail = if parts.is_empty() { "no problems".to_owned() } else { parts.join(", ") };
        if !unchecked.is_empty() {
            detail = format!("{detail}; not checked: {}", unchecked.join(", "));
        }
        Self { exit_code, detail }
    }

    pub(super) fn from_service_state(state: ServiceState, detail: String) -> Self {
        let exit_code = match state {
            ServiceState::Down => 2,
            ServiceState::Degraded | ServiceState::Warning => 1,
            ServiceState::Maintenance | ServiceState::Healthy => 0,
        };
        Self { exit_code, detail }
    }

    pub(super) fn summary_line(&self) -> String {
        let word = match self.exit_code {
            0 => "OK",
            1 => "WARNING",
            _ => "CRITICAL",
        };
        // Nagios parses the text after `|` as performance data.
        format!("{word}: {}", self.detail.replace(['\n', '\r', '|'], " "))
    }
}

fn subject(problem: &Problem) -> String {
    match (problem.service.as_str(), problem.node.as_str()) {
        ("", "") if problem.kind == ProblemKind::Flapping => "check".to_owned(),
        (_, node) if !problem.subject.is_empty() => format!("{} on {node}", problem.subject),
        ("", "") => "cluster".to_owned(),
        ("", node) => format!("node {node}"),
        (service, _) => service.to_owned(),
    }
}

fn label(problem: &Problem) -> &'static str {
    match problem.kind {
        ProblemKind::NoLeader => "no leader",
        ProblemKind::DuplicateCluster => "duplicate",
        ProblemKind::NoTolerance => "at risk",
        ProblemKind::Down => "down",
        ProblemKind::Critical => "critical",
        ProblemKind::FailedNode => "failed",
        ProblemKind::Degraded => "degraded",
        ProblemKind::Flapping => "flapping",
        ProblemKind::Warning => "warning",
        ProblemKind::Maintenance if problem.cause.is_plain() => "maintenance",
        ProblemKind::Maintenance => problem.cause.label(),
    }
}

fn reason(problem: &Problem) -> String {
    let Problem { service_id, node, output, .. } = problem;
    if problem.kind == ProblemKind::NoLeader {
        "see `lictor operator raft list-peers -stale`".to_owned()
    } else if let Some((healthy, servers)) = problem.healthy_servers.zip(problem.servers) {
        format!("{healthy} of {servers} servers healthy; one more failure stops writes")
    } else if service_id.is_empty() {
        output.clone()
    } else {
        let note = if problem.failing_open { "fails open; " } else { "" };
        format!("{note}{service_id} on {node}: {output}")
    }
}

/// Number of problems that the summary line of `-check` names.
const SUMMARY_PROBLEMS_MAX: usize = 3;
