//! Summarizes the recent changes as one line per check, node and service.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::health::HealthStatus;
use crate::model::name::ServiceName;
use crate::model::report::recent_changes::{ChangeSubject, RecentChange, is_flapping};
use crate::model::service::CONSUL_SERVICE;
use crate::model::time::Now;

/// A summary of all changes to one check, node or service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ChangeLine {
    /// Time of the first change, in RFC 3339 format like `last`.
    pub first: String,
    pub last: String,
    pub kind: ChangeSubject,
    pub flaps: bool,
    /// Human-readable description.
    pub text: String,
}

/// Summarizes `entries`, which must be in chronological order. The lines are sorted by their first
/// change.
#[must_use]
pub fn summarize_changes(entries: &[RecentChange]) -> Vec<ChangeLine> {
    let mut groups: BTreeMap<_, Vec<&RecentChange>> = BTreeMap::new();
    let mut registered = BTreeSet::new();
    for entry in entries {
        let service = entry.service.as_ref().map_or("", ServiceName::folded);
        let key = match entry.kind {
            ChangeSubject::Leader => (entry.kind, "", ""),
            // Skip the `consul` service: it changes only when a server joins or leaves, which the
            // summary line for that server's node already reports.
            ChangeSubject::Service if service == CONSUL_SERVICE => continue,
            ChangeSubject::Service => (entry.kind, "", service),
            ChangeSubject::Check | ChangeSubject::Node => {
                (entry.kind, entry.node.folded(), entry.id.as_str())
            }
        };
        if entry.state == "registered" {
            registered.insert((&entry.node, service));
        }
        // A newly registered check starts out critical. Its first change to passing is therefore
        // expected, and is not reported.
        let is_new = registered.contains(&(&entry.node, service)) && !groups.contains_key(&key);
        if !(is_new && entry.state == HealthStatus::Passing.as_str()) {
            groups.entry(key).or_default().push(entry);
        }
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| group.first().map(|entry| entry.time));
    groups.iter().filter_map(|group| summarize_entry_group(group)).collect()
}

fn summarize_entry_group(group: &[&RecentChange]) -> Option<ChangeLine> {
    let first = group.first()?;
    let last = group.last()?;
    let failures: Vec<Now> = group
        .iter()
        .filter(|it| it.is_check_turning_critical() && !it.is_in_maintenance)
        .map(|it| it.time)
        .collect();
    let node = &first.node;
    let kind = first.kind;
    let flaps = is_flapping(&failures);
    let states = format_value_sequence(group.iter().map(|entry| entry.state.as_str()));
    let text = match kind {
        ChangeSubject::Leader => {
            format!(
                "leader: {}",
                format_value_sequence(group.iter().map(|entry| entry.node.as_str()))
            )
        }
        ChangeSubject::Node => format!("node {node}: {states}"),
        ChangeSubject::Service => {
            let name = first.service.as_ref()?;
            let nodes: BTreeSet<_> = group.iter().map(|it| &it.node).collect();
            match nodes.len() {
                1 => format!("service `{name}` on {node}: {states}"),
                count => format!("service `{name}` on {count} nodes: {states}"),
            }
        }
        ChangeSubject::Check => {
            let last_failure = group
                .iter()
                .rfind(|it| it.state != HealthStatus::Passing.as_str() && !it.output.is_empty());
            let output = last_failure.map_or_default(|entry| format!(" ({})", entry.output));
            let id = &first.id;
            let count = failures.len();
            let now = &last.state;
            if flaps {
                format!("check `{id}` on {node} flaps: critical {count} times, now {now}{output}")
            } else {
                format!("check `{id}` on {node}: {states}{output}")
            }
        }
    };
    Some(ChangeLine {
        first: first.time.to_string(),
        last: last.time.to_string(),
        kind,
        flaps,
        text,
    })
}

/// Joins the values with commas, omitting consecutive duplicates. More than `VALUES_LISTED_MAX` are
/// abbreviated to counts, as in `4 × critical, 3 × passing; last critical`.
fn format_value_sequence<'a>(values: impl Iterator<Item = &'a str>) -> String {
    let values: Vec<&str> = values.collect();
    let mut changes = values.clone();
    changes.dedup();
    if changes.len() <= VALUES_LISTED_MAX {
        return changes.join(", ");
    }
    let counted = values.iter().collect::<BTreeSet<_>>().into_iter().map(|value| {
        format!("{} × {value}", values.iter().filter(|other| *other == value).count())
    });
    format!("{}; last {}", counted.collect::<Vec<_>>().join(", "), values.last().unwrap_or(&""))
}

const VALUES_LISTED_MAX: usize = 6;
