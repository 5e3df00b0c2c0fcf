//! Diagnoses the cluster's problems besides the status of checks, as a pure function of what one
//! server knows. `lictor status`, the `problems` watch, the web UI, the metrics and the history all
//! show its result.
//!
//! This module finds the problems that a token may read. [`ClusterFacts::diagnose`] then removes the
//! symptoms whose cause is among them.

pub mod notices;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::external::ProbeNetworks;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::maintenance::Maintenance;
use lictor_base::model::name::{CheckId, NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::report::agent_problem::{AgentProblem, AgentReport};
use lictor_base::model::report::caveat::LostInstance;
use lictor_base::model::report::condition::Condition;
use lictor_base::model::report::overview::Overview;
use lictor_base::model::report::recent_changes::{ChangeSubject, RecentChange, summarize_changes};
use lictor_base::model::report::severity::{
    AWAITED_AGENT_WARNING, ClusterFacts, Problem, ProblemKind,
};
use lictor_base::model::time::Now;
use lictor_base::model::version::Release;
use lictor_base::util::list::abbreviate_list;
use lictor_base::util::terminal::format_flag;

use self::notices::{describe_acl_differences, find_unsynced_instances, list_service_notices};
use crate::acl::{Authorizer, NamedResource};
use crate::catalog::View;
use crate::catalog::severity::LostInstances;
use crate::cluster::ClusterStatus;

/// What one server knows about its cluster at one instant.
pub struct ClusterEvidence<'a> {
    pub server: &'a NodeName,
    pub now: Now,
    pub view: &'a View,
    pub cluster: &'a ClusterStatus,
    /// The members of the LAN pool, beginning with `server`.
    pub members: &'a [Member],
    pub wan_members: &'a [Member],
    pub reports: &'a [AgentReport],
    pub recent_changes: &'a [RecentChange],
    /// Whether `init` has created this cluster, although an earlier one still has members.
    pub is_duplicate: bool,
    pub external_check_networks: &'a ProbeNetworks,
    /// Takes the type of an auth method and the selector of a binding rule.
    pub find_selector_error: fn(&str, &str) -> Option<String>,
}

/// The inputs of the ranking of problems, limited to what one token may read.
#[derive(Default)]
pub struct ClusterSummary {
    pub facts: ClusterFacts,
    pub lost: LostInstances,
    /// The caller adds the nodes and services.
    pub overview: Overview,
}

impl ClusterSummary {
    #[must_use]
    pub fn new(evidence: &ClusterEvidence<'_>, acl: &Authorizer) -> Self {
        let ClusterEvidence { cluster, view, members, reports, .. } = *evidence;
        let mut summary = Self { lost: find_lost_instances(reports, acl), ..Self::default() };
        summary.facts.has_leader = cluster.leader.is_some();
        summary.facts.is_duplicate = evidence.is_duplicate;
        for (kind, text) in [
            (NamedResource::Node, "nodes without node:read"),
            (NamedResource::Service, "services without service:read"),
        ] {
            summary.overview.unchecked.extend((!acl.can_read_all(kind)).then(|| text.to_owned()));
        }
        if acl.can_read_operator() {
            summary.add_servers(evidence);
        } else {
            summary.overview.unchecked.push("the servers' health without operator:read".to_owned());
        }
        summary.add_reports(reports, acl);
        summary.name_outdated_services(reports, acl);
        summary.add_findings_of_leader(cluster, acl);
        let problems = &mut summary.facts.others;
        problems.extend(find_flapping_checks(evidence, acl));
        problems.extend(describe_checks_not_run(view, evidence.external_check_networks, acl));
        problems.extend(describe_unusable_definitions(evidence, acl));
        problems.extend(describe_members(evidence, acl));
        problems.extend(describe_shared_raft_ids(members, acl));
        problems.extend(describe_failovers(evidence, acl));
        problems.extend(describe_awaited_agents(view, acl));
        let notices = &mut summary.overview.notices;
        notices.extend(describe_departed_machines(evidence, acl));
        notices.extend(describe_acl_differences(members, acl));
        notices.extend(list_service_notices(reports, None, acl));
        summary
    }

    fn add_servers(&mut self, evidence: &ClusterEvidence<'_>) {
        let ClusterEvidence { server, now, view, cluster, members, .. } = *evidence;
        let servers = cluster.confirmed_servers(view, members);
        let health = cluster.compute_server_health(server, &servers, &view.autopilot_settings());
        for (peer, is_healthy) in cluster.peers.iter().zip(health.peers) {
            self.facts.voters += usize::from(peer.is_voter);
            self.facts.healthy_voters += usize::from(peer.is_voter && is_healthy);
            let is_full = cluster.reports.iter().any(|it| it.id == peer.id && it.is_disk_full);
            if is_full || (peer.node == *server && cluster.is_disk_full) {
                self.overview.full_disks.push(peer.node.to_string());
            }
            // The leader's finding about a failed server outlasts its return by a moment.
            let check = view.node(peer.node.folded()).and_then(|it| it.serf_health());
            if check.is_some_and(|it| {
                it.status == HealthStatus::Critical || now.since(it.status_since) < RETURN_TIME
            }) {
                self.facts.failed_servers.push(peer.node.to_string());
            }
        }
    }

    /// An agent without a server does not know that there is a leader, so it reports only that the
    /// catalog is unavailable.
    fn name_outdated_services(&mut self, reports: &[AgentReport], acl: &Authorizer) {
        let mut by_node: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (node, it) in find_unsynced_instances(reports) {
            if self.facts.has_leader && acl.can_read_service(&it.service) {
                by_node.entry(node.as_str()).or_default().push(&it.service);
            }
        }
        for problem in
            self.facts.others.iter_mut().filter(|it| it.condition == Condition::CatalogUnavailable)
        {
            if let Some(names) = by_node.remove(problem.node.as_str()) {
                let names = abbreviate_list(names, NAMES_LISTED_MAX);
                problem.output = format!("DNS is outdated for {names}. {}", problem.output);
            }
        }
    }

    /// Adds the servers that cannot store writes or have stopped following.
    fn add_findings_of_leader(&mut self, cluster: &ClusterStatus, acl: &Authorizer) {
        for (peer, finding) in cluster.findings_of_leader() {
            if acl.can_read_operator() {
                self.facts.others.push(Problem::from_agent(peer.node.as_str(), finding));
            } else if finding.condition == Condition::WritesFail {
                let generic = AgentProblem {
                    subject: String::new(),
                    cause: "the leader cannot commit writes".to_owned(),
                    next_step: "use a token with operator:read to see why".to_owned(),
                    ..finding.clone()
                };
                let name = if acl.can_read_node(&peer.node) { peer.node.as_str() } else { "" };
                self.facts.others.push(Problem::from_agent(name, &generic));
            }
        }
    }

    fn add_reports(&mut self, reports: &[AgentReport], acl: &Authorizer) {
        for AgentReport { node, report } in reports {
            if report.problems.is_empty() || !acl.can_read_node(node) {
                continue;
            }
            let mut visible = (report.problems.iter())
                .filter(|it| it.lost_instance.is_none() && can_read_service_of(it, acl))
                .peekable();
            // The details quote paths and errors, like the agent's log.
            if visible.peek().is_none() || acl.can_read_agent(node) {
                self.facts.others.extend(visible.map(|it| Problem::from_agent(node.as_str(), it)));
            } else if let Some(&AgentProblem { severity, since, .. }) =
                visible.min_by_key(|it| it.severity)
            {
                let next_step = "use a token with agent:read to see it";
                let mut generic = AgentProblem::warning("", "the agent has a problem", next_step);
                generic.severity = severity;
                generic.since = since;
                self.facts.others.push(Problem::from_agent(node.as_str(), &generic));
            }
        }
    }
}

/// Returns the crashed and vanished instances that `acl` may read.
#[must_use]
pub fn find_lost_instances(reports: &[AgentReport], acl: &Authorizer) -> LostInstances {
    let mut lost = LostInstances::default();
    for AgentReport { node, report } in reports {
        for problem in &report.problems {
            if let Some((service, id)) = problem.service.as_ref().zip(problem.lost_instance.clone())
                && let Ok(service) = ServiceName::new(service)
                && acl.can_read_instance(problem.vanished_from.as_ref().unwrap_or(node), &service)
            {
                let vanished_from = problem.vanished_from.clone();
                let cause = match vanished_from {
                    None if !acl.can_read_agent(node) => {
                        "the instance has stopped; use a token with agent:read to see why"
                            .to_owned()
                    }
                    // The cause names the clients.
                    Some(_) if !acl.can_read_all(NamedResource::Node) => {
                        "the last instance was deregistered, but the name is still requested"
                            .to_owned()
                    }
                    _ => problem.to_string(),
                };
                let node = node.clone();
                let since = problem.since;
                lost.insert(node, LostInstance { id, service, cause, vanished_from, since });
            }
        }
    }
    lost
}

/// Returns one problem for each reason for which checks that `acl` may read are not run.
fn describe_checks_not_run(
    view: &View,
    networks: &ProbeNetworks,
    acl: &Authorizer,
) -> Vec<Problem> {
    let mut by_reason = BTreeMap::new();
    for (_, check) in view.runnable_checks() {
        if let Some(reason) = view.why_not_checked(check, networks)
            && acl.can_read_node(&check.node)
            && check.service.as_ref().is_none_or(|it| acl.can_read_service(&it.name))
        {
            by_reason.entry(reason).or_insert((check, 0_usize)).1 += 1;
        }
    }
    let problems = by_reason.into_iter().map(|(reason, (first, count))| {
        let more = if count == 1 { String::new() } else { format!(" and {} more", count - 1) };
        let cause = format!("not checked: nothing runs the check `{}`{more}", first.id);
        let subject = first.service.as_ref().map_or("checks", |it| it.name.as_str());
        Problem::from_agent(
            first.node.as_str(),
            &AgentProblem::warning(subject, &cause, &reason.to_string()),
        )
    });
    problems.collect()
}

/// Describes the stored queries and binding rules that do not compile. The API refuses those, but an
/// earlier release or a snapshot may have stored one.
fn describe_unusable_definitions(evidence: &ClusterEvidence<'_>, acl: &Authorizer) -> Vec<Problem> {
    let ClusterEvidence { server, view, find_selector_error, .. } = evidence;
    let queries = view.invalid_templates().filter(|(query, _)| acl.can_read_query(&query.name));
    let queries = queries.map(|(query, error)| {
        (format!("prepared query {}", query.id), format!("`{}` cannot run: {error}", query.name))
    });
    let rules = view.binding_rules().filter(|_| acl.can_read_acl()).filter_map(|rule| {
        let error = find_selector_error(&view.auth_method(&rule.method)?.kind, &rule.selector)?;
        let cause = format!("every login through `{}` fails: {error}", rule.method);
        Some((format!("binding rule {}", rule.id), cause))
    });
    let to_problem = |(subject, cause): (String, String)| {
        let problem = AgentProblem::warning(&subject, &cause, "correct or delete it");
        Problem::from_agent(server.as_str(), &AgentProblem { is_cluster_wide: true, ..problem })
    };
    queries.chain(rules).map(to_problem).collect()
}

/// Describes the live agents that the servers refuse or ignore.
fn describe_members(evidence: &ClusterEvidence<'_>, acl: &Authorizer) -> Vec<Problem> {
    let ClusterEvidence { view, members, wan_members, .. } = *evidence;
    let is_readable = |member: &&Member| acl.can_read_node(&member.name);
    let datacenter = members.first().and_then(|own| own.tags.datacenter());
    let remote_servers = wan_members.iter().filter(|it| it.tags.datacenter() != datacenter);
    let peers = members.iter().chain(remote_servers).filter(is_readable);
    let ignored =
        members.iter().filter(is_readable).filter_map(|it| describe_ignored_agent(it, view));
    peers.filter_map(describe_unsupported_release).chain(ignored).collect()
}

fn describe_shared_raft_ids(members: &[Member], acl: &Authorizer) -> Vec<Problem> {
    let servers: Vec<_> =
        members.iter().filter(|it| it.is_server() && acl.can_read_node(&it.name)).collect();
    let describe = |server: &&Member| {
        let twin =
            servers.iter().find(|it| it.name < server.name && it.shares_raft_id_with(server))?;
        let cause = format!(
            "it has the same Raft ID as {}, so one data directory is a copy of the other",
            twin.name
        );
        let problem = AgentProblem::warning(
            "Raft ID",
            &cause,
            "restart the copy with an empty data directory",
        );
        Some(Problem::from_agent(server.name.as_str(), &problem))
    };
    servers.iter().filter_map(describe).collect()
}

fn describe_ignored_agent(Member { name, status, .. }: &Member, view: &View) -> Option<Problem> {
    if *status != MemberStatus::Alive || !view.node(name.folded())?.is_reserved() {
        return None;
    }
    let cause = format!(
        "the agent {name} is ignored, because a Kubernetes cluster or an external node has its name"
    );
    let problem =
        AgentProblem::warning("agent", &cause, "change its `node_name`, or deregister that node");
    Some(Problem::from_agent(name.as_str(), &problem))
}

fn describe_unsupported_release(member: &Member) -> Option<Problem> {
    let release = member.unsupported_release()?;
    let oldest = Release::OLDEST_SUPPORTED;
    let cause =
        format!("it runs lictor {release}, and the upgraded servers refuse agents before {oldest}");
    let problem = AgentProblem::warning("version", &cause, "upgrade it");
    Some(Problem::from_agent(member.name.as_str(), &problem))
}

fn describe_awaited_agents(view: &View, acl: &Authorizer) -> Vec<Problem> {
    if view.table_revisions().restored == Revision(0) {
        return Vec::new();
    }
    let awaited = view.nodes().filter(|entry| {
        entry.node_checks.iter().any(|it| it.is_restored_node_awaiting_agent())
            && acl.can_read_node(&entry.node.name)
    });
    awaited.map(|it| Problem::node_warning(it.node.name.as_str(), AWAITED_AGENT_WARNING)).collect()
}

fn describe_failovers(evidence: &ClusterEvidence<'_>, acl: &Authorizer) -> Vec<Problem> {
    let holds = evidence.view.maintenance_and_holds().filter(|it| it.is_failover);
    let mut problems: Vec<_> = holds.filter_map(|it| describe_hold(&it, acl)).collect();
    for (name, record) in &evidence.view.failover_records() {
        if record.is_unconfirmed && acl.can_read_service(name) {
            problems.push(describe_unconfirmed_primary(evidence.server, name));
        }
    }
    problems
}

/// Unlike planned maintenance, a primary that is held back needs an operator's attention.
fn describe_hold(record: &Maintenance, acl: &Authorizer) -> Option<Problem> {
    let node = record.target.node()?;
    let service = record.service()?;
    let cause = format!("a standby has replaced this primary of `{service}`");
    let next_step =
        format!("once it may return, run `{}`", record.target.disable_command(record.kind()));
    let problem = AgentProblem {
        since: record.since,
        ..AgentProblem::warning("failover", &cause, &next_step)
    };
    acl.can_read_instance(node, service)
        .then(|| Problem::from_agent(node.as_str(), &problem.about_service(service.as_str())))
}

fn describe_unconfirmed_primary(server: &NodeName, service: &ServiceName) -> Problem {
    let cause = format!("a restore or recovery may have undone a failover of `{service}`");
    let flag = format_flag("name", service.as_str());
    let next_step =
        format!("check `lictor failover list`, then run `lictor failover confirm{flag}`");
    let problem = AgentProblem {
        is_cluster_wide: true,
        ..AgentProblem::warning(&format!("unconfirmed primary of {service}"), &cause, &next_step)
    };
    Problem::from_agent(server.as_str(), &problem.about_service(service.as_str()))
}

/// Returns `true` also for a problem that concerns no service.
#[must_use]
pub fn can_read_service_of(problem: &AgentProblem, acl: &Authorizer) -> bool {
    let name = problem.service.as_deref().and_then(|name| ServiceName::new(name).ok());
    name.is_none_or(|name| acl.can_read_service(&name))
}

/// An agent that leaves removes its node, so nothing else shows that it has not returned.
fn describe_departed_machines(evidence: &ClusterEvidence<'_>, acl: &Authorizer) -> Option<String> {
    let view = evidence.view;
    let changes = evidence.changes_within(DEPARTURE_PERIOD, acl);
    let left = changes.filter(|it| it.state == MemberStatus::Left.as_str()).map(|it| &it.node);
    let missing =
        left.filter(|it| view.pki().machine(it).is_some() && view.node(it.folded()).is_none());
    Some(format!(
        "Enrolled machines whose agent left in the last day: {}",
        list_names(missing.collect())?
    ))
}

fn list_names(names: BTreeSet<&NodeName>) -> Option<String> {
    (!names.is_empty()).then(|| abbreviate_list(names, NAMES_LISTED_MAX))
}

/// Returns a problem for each registered check that flaps.
fn find_flapping_checks(evidence: &ClusterEvidence<'_>, acl: &Authorizer) -> Vec<Problem> {
    let mut by_check: BTreeMap<_, Vec<RecentChange>> = BTreeMap::new();
    for entry in evidence.changes_within(FLAP_PERIOD, acl) {
        if entry.kind == ChangeSubject::Check && entry.id != SERF_HEALTH {
            by_check.entry((entry.node.clone(), entry.id.clone())).or_default().push(entry.clone());
        }
    }
    let to_problem = |entries: &Vec<RecentChange>| {
        let line = summarize_changes(entries).into_iter().find(|line| line.flaps)?;
        let RecentChange { node, service, id, .. } = entries.last()?;
        evidence.view.node(node.folded())?.checks.get(&CheckId::new(id).ok()?)?;
        service.as_ref().is_none_or(|it| acl.can_read_service(it)).then(|| Problem {
            kind: ProblemKind::Flapping,
            service: service.as_ref().map_or_default(ToString::to_string),
            check: id.clone(),
            ..Problem::node_warning(node.as_str(), &line.text)
        })
    };
    by_check.values().filter_map(to_problem).collect()
}

impl ClusterEvidence<'_> {
    fn changes_within(
        &self,
        period: Duration,
        acl: &Authorizer,
    ) -> impl Iterator<Item = &RecentChange> {
        let changes = self.recent_changes.iter();
        changes.filter(move |it| self.now.since(it.time) <= period && acl.can_read_node(&it.node))
    }
}

const RETURN_TIME: Duration = Duration::from_secs(3);

const FLAP_PERIOD: Duration = Duration::from_secs(3_600);

const DEPARTURE_PERIOD: Duration = Duration::from_hours(24);

const NAMES_LISTED_MAX: usize = 3;

#[cfg(test)]
mod tests;
