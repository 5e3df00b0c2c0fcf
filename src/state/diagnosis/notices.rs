//! Words the findings that `status` prints without raising an alarm.

use std::collections::BTreeSet;
use std::iter;

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::limits::PROBLEMS_REPORTED_MAX;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::report::agent_problem::{AgentReport, ServiceNotice};

use crate::acl::Authorizer;
use crate::diagnosis::list_names;

/// Returns all notices about `service`. Without a service, returns those that concern no instance.
#[must_use]
pub fn list_service_notices(
    reports: &[AgentReport],
    service: Option<&ServiceName>,
    acl: &Authorizer,
) -> Vec<String> {
    let mut lines = BTreeSet::new();
    for AgentReport { node, report, .. } in reports {
        for ServiceNotice { service: name, instance, text, is_denied, .. } in &report.notices {
            let is_selected = service.map_or(instance.is_none(), |it| it == name);
            lines.extend(match instance {
                // A denial appears as a problem and as a caveat instead.
                _ if !is_selected || *is_denied || !acl.can_read_service(name) => None,
                Some(id) => acl.can_read_node(node).then(|| format!("{id} on {node}: {text}")),
                None => Some(text.clone()),
            });
        }
    }
    let omitted = lines.len().saturating_sub(NOTICES_LISTED_MAX);
    let rest = (0 < omitted).then(|| format!("{omitted} more notices are in the agents' logs"));
    lines.into_iter().take(NOTICES_LISTED_MAX).chain(rest).collect()
}

/// Returns each notice that the catalog lacks a change, with the node of its instance.
pub fn find_unsynced_instances(
    reports: &[AgentReport],
) -> impl Iterator<Item = (&NodeName, &ServiceNotice)> {
    let notices = reports.iter().flat_map(|it| iter::repeat(&it.node).zip(&it.report.notices));
    notices.filter(|(_, notice)| notice.is_unsynced)
}

/// Counts the agents whose DNS denies the queries for `service`.
#[must_use]
pub fn count_denying_agents(reports: &[AgentReport], service: &ServiceName) -> usize {
    let denies = |it: &&AgentReport| {
        let mut denials = it.report.notices.iter().filter(|it| it.is_denied);
        // An agent lists only so many, and denies all others too.
        denials.clone().count() == PROBLEMS_REPORTED_MAX || denials.any(|it| it.service == *service)
    };
    reports.iter().filter(denies).count()
}

/// Names the agents whose ACL settings are weaker than those of this server, the first of `members`,
/// and those that have ACLs although it has none.
pub(super) fn describe_acl_differences(members: &[Member], acl: &Authorizer) -> Vec<String> {
    let Some(own) = members.first().map(|it| &it.tags) else { return Vec::new() };
    let describe = |text: &str, differs: &dyn Fn(&Member) -> bool| {
        let agents = members.iter().filter(|it| it.status == MemberStatus::Alive && differs(it));
        let names = agents.map(|it| &it.name).filter(|it| acl.can_read_node(it));
        Some(format!("{text}: {}", list_names(names.collect())?))
    };
    let notices = [
        describe("Agents without `acl.enabled`, whose DNS reveals all services", &|it| {
            own.has_acls() && !it.tags.has_acls()
        }),
        describe(
            "Agents without `acl.default_policy = \"deny\"`, whose DNS reveals what the servers hide",
            &|it| !own.allows_by_default() && it.tags.has_acls() && it.tags.allows_by_default(),
        ),
        describe("Agents with `acl.enabled`, which a server lacks", &|it| {
            !own.has_acls() && it.tags.has_acls()
        }),
    ];
    notices.into_iter().flatten().collect()
}

const NOTICES_LISTED_MAX: usize = 5;
