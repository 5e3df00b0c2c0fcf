//! Describes a plan in one line for each DNS name, followed by a summary.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use lictor_base::model::report::plan::{Endpoint, EndpointMove, NameChange, PlanReport};
use lictor_base::util::list::abbreviate_list;

pub(super) fn render_report(report: &PlanReport) -> Vec<String> {
    let mut rows = Vec::new();
    for changes in report.changes.chunk_by(|a, b| a.service == b.service) {
        let whole = changes.first().filter(|it| it.is_of_whole_service());
        let said = whole.map_or_default(list_details);
        for change in changes {
            let details = list_details(change);
            let sign = match change.instances.after.cmp(&change.instances.before) {
                Ordering::Less => '-',
                Ordering::Equal => '~',
                Ordering::Greater => '+',
            };
            // A move would otherwise be repeated for each tag.
            let is_repetition = !change.is_of_whole_service()
                && sign == '~'
                && details.iter().all(|it| said.contains(it));
            if !is_repetition {
                rows.push((sign, &change.name, details.join("; ")));
            }
        }
    }
    let widths = rows.iter().map(|(_, name, _)| name.chars().count());
    let width = widths.filter(|it| *it <= ALIGNED_CHARS_MAX).max().unwrap_or_default();
    let lines = rows.iter().map(|(sign, name, text)| format!("{sign} {name:width$}   {text}"));
    lines.chain(summarize(report)).collect()
}

fn list_details(change: &NameChange) -> Vec<String> {
    let NameChange { instances, standbys, .. } = change;
    let mut details = Vec::new();
    let counts = format!("{} → {}", instances.before, instances.after);
    match change.awaiting_checks {
        0 if instances.before == instances.after => {}
        0 if instances.after == 0 && change.is_of_whole_service() => {
            details.push(format!("{counts} instances"));
        }
        0 => details.push(counts),
        1 => details.push(format!("{counts} once its check passes")),
        _ => details.push(format!("{counts} once their checks pass")),
    }
    if change.has_gap {
        details.push("no instance until then".to_owned());
    }
    if !change.takeover.is_empty() {
        let permanently = if change.held_primaries.is_empty() { "" } else { " permanently" };
        details.push(format!("the standby on {} takes over{permanently}", join(&change.takeover)));
    } else if !instances.added.is_empty() && !instances.removed.is_empty() {
        let [added, removed] = [&instances.added, &instances.removed].map(|it| join_nodes(it));
        details.push(format!("on {added} instead of {removed}"));
    }
    if !change.held_primaries.is_empty() {
        let noun = if change.held_primaries.len() == 1 { "primary" } else { "primaries" };
        details.push(format!("the {noun} on {} would be held", join(&change.held_primaries)));
    }
    if change.takeover.is_empty() {
        for (endpoints, text) in [(&standbys.added, "a new"), (&standbys.removed, "no longer a")] {
            if !endpoints.is_empty() {
                details.push(format!("{text} standby on {}", join_nodes(endpoints)));
            }
        }
    }
    details.extend(describe_moves(instances.moved.iter().chain(&standbys.moved)));
    if !change.requested_by.is_empty() {
        details.push(format!("requested by {} in the last hour", join(&change.requested_by)));
    }
    details.extend(change.similar_name.iter().map(|name| format!("did you mean {name}?")));
    details
}

/// Describes each distinct change of an address or a port once, with all its nodes.
fn describe_moves<'a>(moves: impl Iterator<Item = &'a EndpointMove>) -> Vec<String> {
    let mut nodes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for EndpointMove { before, after } in moves {
        let address = (before.address != after.address)
            .then(|| format!("address {} → {}", before.address, after.address));
        let port =
            (before.port != after.port).then(|| format!("port {} → {}", before.port, after.port));
        for text in address.into_iter().chain(port) {
            nodes.entry(text).or_default().push(after.node.clone());
        }
    }
    let texts = nodes.iter().map(|(text, nodes)| format!("{text} on {}", join(nodes)));
    let mut texts: Vec<_> = texts.take(LISTED_MAX).collect();
    if nodes.len() > LISTED_MAX {
        texts.push(format!("{} more changes", nodes.len() - LISTED_MAX));
    }
    texts
}

fn summarize(report: &PlanReport) -> Vec<String> {
    let services = match report.lost_services.len() {
        0 if report.changes.is_empty() => "DNS would not change.".to_owned(),
        0 => "No service would leave DNS.".to_owned(),
        1 => "1 service would leave DNS.".to_owned(),
        count => format!("{count} services would leave DNS."),
    };
    match report.count_held_primaries() {
        0 => vec![services],
        1 => vec![services, "1 primary would be held.".to_owned()],
        count => vec![services, format!("{count} primaries would be held.")],
    }
}

fn join_nodes(endpoints: &[Endpoint]) -> String {
    join(&endpoints.iter().map(|it| it.node.clone()).collect::<Vec<_>>())
}

/// Joins sorted names as in a sentence, and omits repetitions.
fn join(names: &[String]) -> String {
    let mut names: Vec<_> = names.iter().collect();
    names.dedup();
    match names.split_last() {
        Some((last, others)) if !others.is_empty() && names.len() <= LISTED_MAX => {
            format!("{} and {last}", abbreviate_list(others, LISTED_MAX))
        }
        _ => abbreviate_list(names, LISTED_MAX),
    }
}

const LISTED_MAX: usize = 5;

/// A longer name, as with a tag that holds a proxy's rule, does not widen the first column.
const ALIGNED_CHARS_MAX: usize = 50;
