//! Adds the queried agent's notices to the overview.

use lictor_base::model::report::overview::Overview;
use lictor_base::model::report::severity::{DUPLICATE_CLUSTER_NOTICE, Problem};

use crate::api::agent::AgentSelf;

/// Adds the queried agent's notices, unless the server has already listed them. It has not if
/// the agent is cut off from gossip.
pub(super) fn add_notices(summary: &mut Overview, agent: &AgentSelf) {
    let node = &agent.config.node_name;
    let is_truncated = summary.problems.len() < summary.problem_count;
    for (key, text) in agent.notices() {
        // The server may have truncated the output.
        let is_listed = |it: &Problem| {
            it.node == *node
                && !it.output.is_empty()
                && text.starts_with(it.output.trim_end_matches('…'))
        };
        if HARMLESS_NOTICES.contains(&key.as_str()) || key == DUPLICATE_CLUSTER_NOTICE {
            summary.notices.push(text.clone());
        } else if !is_truncated && !summary.problems.iter().any(is_listed) {
            summary.problems.push(Problem::node_warning(node, text));
            summary.problem_count += 1;
        }
    }
    summary.problems.sort_by_key(|problem| problem.kind);
}

/// The notices about conditions that leave answers correct.
const HARMLESS_NOTICES: [&str; 8] = [
    "changed_address",
    "failed_watches",
    "failing_recursors",
    "ignored_files",
    "pending_restart",
    "prefetch",
    "serf_lan_udp",
    "serf_wan_udp",
];
