//! Reports agents that reach only part of the gossip pool.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::limits::UNREACHABLE_MEMBERS_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::agent_problem::{AgentProblem, AgentReport};
use lictor_base::util::list::abbreviate_list;
use lictor_state::cluster::Proposer;

/// Describes the running agents, if any, whose gossip addresses this agent cannot reach.
pub(crate) fn describe_unreachable_members(
    members: &[(NodeName, SocketAddr)],
) -> Option<AgentProblem> {
    let (first, port) = members.first().map(|(name, address)| (name, address.port()))?;
    // A single blocked link is more likely the fault of its other end.
    let subject =
        if members.len() == 1 { format!("gossip to {first}") } else { "gossip".to_owned() };
    let listed = members.iter().map(|(name, address)| format!("{name} ({address})"));
    let listed = abbreviate_list(listed, LISTED_MAX);
    let cause = format!("This agent reaches only part of the gossip pool, and not {listed}");
    let next_step = format!("open port {port} between all agents, for TCP and UDP");
    let names = members.iter().take(UNREACHABLE_MEMBERS_MAX).map(|(name, _)| name.clone());
    Some(AgentProblem {
        unreachable: names.collect(),
        ..AgentProblem::warning(&subject, &cause, &next_step)
    })
}

/// Returns the leader if this server has contact with it over RPC, but not through gossip.
pub(crate) fn find_leader_outside_gossip<'a>(
    proposer: &dyn Proposer,
    members: &'a [Member],
) -> Option<&'a Member> {
    let has_leader = members.first()?.is_server() && proposer.leader_contact().has_leader;
    let leader = has_leader.then(|| proposer.cluster_status().leader)??;
    let mut entries = members.iter().filter(|member| member.tags.raft_id() == Some(leader));
    // A renamed server also has a failed entry under its old name.
    entries.clone().all(|it| it.status == MemberStatus::Failed).then(|| entries.next())?
}

/// Both ends report a blocked link. This keeps the report of the end that has more blocked links,
/// so that one wrong firewall rule is one problem.
pub(super) fn remove_mirrored_problems(reports: &mut [AgentReport]) {
    let count = |it: &AgentReport| it.report.problems.iter().map(|it| it.unreachable.len()).max();
    let ranked = reports.iter_mut().filter(|it| Some(0) < count(it));
    let ranked: BTreeMap<_, _> =
        ranked.map(|it| ((Reverse(count(it)), it.node.clone()), it)).collect();
    let mut reported = BTreeSet::new();
    for AgentReport { node, report, .. } in ranked.into_values() {
        Arc::make_mut(report).problems.retain(|problem| {
            let is_new = problem.unreachable.iter().any(|other| !reported.contains(other));
            problem.unreachable.is_empty() || (is_new && reported.insert(node.clone()))
        });
    }
}

const LISTED_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use lictor_base::model::report::agent_problem::ProblemReport;

    use super::*;

    #[test]
    fn each_blocked_link_is_reported_at_one_end() {
        let name = |name| NodeName::new(name).unwrap();
        let links = [("a", "x"), ("b", "x"), ("x", "a b"), ("c", "d"), ("d", "c"), ("e", "older")];
        let mut reports = links.map(|(node, others)| {
            let others = others.split(' ').map(|it| (name(it), ([10, 0, 0, 1], 8301).into()));
            let problem = describe_unreachable_members(&others.collect::<Vec<_>>());
            let report = Arc::new(ProblemReport::new(Vec::from_iter(problem)));
            AgentReport { node: name(node), report }
        });
        remove_mirrored_problems(&mut reports);
        let remaining = reports.iter().filter(|it| !it.report.problems.is_empty());
        assert_eq!(remaining.map(|it| it.node.as_str()).collect::<Vec<_>>(), ["x", "c", "e"]);
    }
}
