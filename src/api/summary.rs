//! Collects what a server knows about the cluster's problems besides the status of checks. The
//! overview, and through it `lictor status` and the web UI, and the metrics all use the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::maintenance::Maintenance;
use lictor_base::model::name::{CheckId, NodeName, ServiceName};
use lictor_base::model::report::agent_problem::{AgentProblem, ProblemReport, ProblemSeverity};
use lictor_base::model::report::caveat::LostInstance;
use lictor_base::model::report::overview::Overview;
use lictor_base::model::report::recent_changes::{ChangeSubject, RecentChange, summarize_changes};
use lictor_base::model::report::severity::{
    AWAITED_AGENT_WARNING, ClusterFacts, Problem, ProblemKind,
};
use lictor_base::model::time::Now;
use lictor_base::model::version::Release;
use lictor_base::util::list::abbreviate_list;
use lictor_base::util::terminal::format_flag;
use lictor_state::acl::{Authorizer, NamedResource};
use lictor_state::catalog::View;
use lictor_state::catalog::severity::LostInstances;
use lictor_state::cluster::ClusterStatus;

use crate::AgentBackend;
use crate::caveats::describe_checks_not_run;
use crate::endpoint::acl::parse_selector;
use crate::notices::{describe_acl_differences, find_unsynced_instances, list_service_notices};

/// The problems of one live agent.
pub struct AgentReport {
    pub node: NodeName,
    pub report: Arc<ProblemReport>,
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
    /// `node` is the name of this server.
    pub fn collect(
        backend: &dyn AgentBackend,
        cluster: &ClusterStatus,
        node: &NodeName,
        view: &View,
        acl: &Authorizer,
    ) -> Self {
        let reports = backend.agent_reports();
        let mut summary = Self { lost: find_lost_instances(&reports, acl), ..Self::default() };
        summary.facts.has_leader = cluster.leader.is_some();
        summary.facts.is_duplicate = backend.duplicate_cluster_warning().is_some();
        for (kind, text) in [
            (NamedResource::Node, "nodes without node:read"),
            (NamedResource::Service, "services without service:read"),
        ] {
            summary.overview.unchecked.extend((!acl.can_read_all(kind)).then(|| text.to_owned()));
        }
        if acl.can_read_operator() {
            summary.add_servers(backend, cluster, node, view);
        } else {
            summary.overview.unchecked.push("the servers' health without operator:read".to_owned());
        }
        summary.add_reports(&reports, acl);
        summary.name_outdated_services(&reports, acl);
        summary.add_findings_of_leader(cluster, view, backend.now(), acl);
        let mut changes = Vec::from(backend.own_recent_changes().entries);
        let now = backend.now();
        changes.retain(|it| now.since(it.time) <= DEPARTURE_PERIOD && acl.can_read_node(&it.node));
        summary.overview.notices.extend(describe_departed_machines(&changes, view));
        changes.retain(|it| now.since(it.time) <= FLAP_PERIOD);
        summary.facts.others.extend(find_flapping_checks(changes, view, acl));
        let networks = backend.dns_settings().external_check_networks;
        summary.facts.others.extend(describe_checks_not_run(view, &networks, acl));
        summary.facts.others.extend(describe_unusable_definitions(node, view, acl));
        let members = backend.members();
        summary.overview.notices.extend(describe_acl_differences(&members, acl));
        summary.overview.notices.extend(list_service_notices(&reports, None, acl));
        let datacenter = members.first().and_then(|own| own.tags.datacenter());
        let wan_members = backend.wan_members();
        let remote_servers = wan_members.iter().filter(|it| it.tags.datacenter() != datacenter);
        let peers = members.iter().chain(remote_servers).filter(|it| acl.can_read_node(&it.name));
        summary.facts.others.extend(peers.filter_map(describe_unsupported_release));
        for Member { name, status, .. } in &members {
            if *status == MemberStatus::Alive
                && view.node(name.folded()).is_some_and(|it| it.is_reserved())
                && acl.can_read_node(name)
            {
                let cause = format!(
                    "the agent {name} is ignored, because a Kubernetes cluster or an external node has its name"
                );
                let problem = AgentProblem::warning(
                    "agent",
                    &cause,
                    "change its `node_name`, or deregister that node",
                );
                summary.facts.others.push(Problem::from_agent(name.as_str(), &problem));
            }
        }
        let holds = view.maintenance_and_holds().filter(|it| it.is_failover);
        summary.facts.others.extend(holds.filter_map(|it| describe_failover(&it, acl)));
        for (name, record) in &view.failover_records() {
            if record.is_unconfirmed && acl.can_read_service(name) {
                summary.facts.others.push(describe_unconfirmed_primary(node, name));
            }
        }
        for entry in view.nodes() {
            if entry.node_checks.iter().any(|it| it.is_restored_node_awaiting_agent())
                && acl.can_read_node(&entry.node.name)
            {
                let name = entry.node.name.as_str();
                summary.facts.others.push(Problem::node_warning(name, AWAITED_AGENT_WARNING));
            }
        }
        summary
    }

    fn add_servers(
        &mut self,
        backend: &dyn AgentBackend,
        cluster: &ClusterStatus,
        node: &NodeName,
        view: &View,
    ) {
        let servers = cluster.confirmed_servers(view, &backend.members());
        let health = cluster.compute_server_health(node, &servers, &view.autopilot_settings());
        for (peer, is_healthy) in cluster.peers.iter().zip(health.peers) {
            self.facts.voters += usize::from(peer.is_voter);
            self.facts.healthy_voters += usize::from(peer.is_voter && is_healthy);
            let is_full = cluster.reports.iter().any(|it| it.id == peer.id && it.is_disk_full);
            if is_full || (peer.node == *node && cluster.is_disk_full) {
                self.overview.full_disks.push(peer.node.to_string());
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
        for problem in self.facts.others.iter_mut().filter(|it| it.subject == "catalog") {
            if let Some(names) = by_node.remove(problem.node.as_str()) {
                let names = abbreviate_list(names, NAMES_LISTED_MAX);
                problem.output = format!("DNS is outdated for {names}. {}", problem.output);
            }
        }
    }

    /// Adds the servers that cannot store writes or have stopped following, and reports each fault
    /// only once.
    fn add_findings_of_leader(
        &mut self,
        cluster: &ClusterStatus,
        view: &View,
        now: Now,
        acl: &Authorizer,
    ) {
        let problems = &mut self.facts.others;
        for (peer, finding) in cluster.findings_of_leader() {
            let name = peer.node.as_str();
            let is_own =
                |it: &&mut Problem| it.node == name && SERVER_SUBJECTS.contains(&&*it.subject);
            if finding.severity == ProblemSeverity::Critical {
                problems.retain(|it| it.subject != AgentProblem::UNSYNCED_CHANGES);
                // Writes have stopped, so it is wrong to say that the next failure would stop them.
                self.facts.voters = 0;
                if let Some(own) = problems.iter_mut().find(is_own) {
                    own.kind = ProblemKind::Critical;
                } else if acl.can_read_operator() {
                    problems.push(Problem::from_agent(name, finding));
                } else {
                    let next_step = "use a token with operator:read to see why";
                    let generic =
                        AgentProblem::critical("", "the leader cannot commit writes", next_step);
                    problems.push(Problem::from_agent(
                        "",
                        &AgentProblem { since: finding.since, ..generic },
                    ));
                }
                continue;
            }
            // The finding about a failed server outlasts its return by a moment.
            let health = view.node(peer.node.folded()).and_then(|it| it.serf_health());
            let has_failed = health.is_some_and(|it| {
                it.status == HealthStatus::Critical || now.since(it.status_since) < RETURN_TIME
            });
            if acl.can_read_operator() && !has_failed && problems.iter_mut().find(is_own).is_none()
            {
                problems.push(Problem::from_agent(name, finding));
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
pub(crate) fn find_lost_instances(reports: &[AgentReport], acl: &Authorizer) -> LostInstances {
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

/// Describes the stored queries and binding rules that do not compile. The API refuses those, but an
/// earlier release or a snapshot may have stored one.
fn describe_unusable_definitions(server: &NodeName, view: &View, acl: &Authorizer) -> Vec<Problem> {
    let queries = view.invalid_templates().filter(|(query, _)| acl.can_read_query(&query.name));
    let queries = queries.map(|(query, error)| {
        (format!("prepared query {}", query.id), format!("`{}` cannot run: {error}", query.name))
    });
    let rules = view.binding_rules().filter(|_| acl.can_read_acl()).filter_map(|rule| {
        let error = parse_selector(&view.auth_method(&rule.method)?.kind, &rule.selector).err()?;
        let cause = format!("every login through `{}` fails: {error}", rule.method);
        Some((format!("binding rule {}", rule.id), cause))
    });
    let to_problem = |(subject, cause): (String, String)| {
        let problem = AgentProblem::warning(&subject, &cause, "correct or delete it");
        Problem::from_agent(server.as_str(), &AgentProblem { is_cluster_wide: true, ..problem })
    };
    queries.chain(rules).map(to_problem).collect()
}

fn describe_unsupported_release(member: &Member) -> Option<Problem> {
    let release = member.unsupported_release()?;
    let oldest = Release::OLDEST_SUPPORTED;
    let cause =
        format!("it runs lictor {release}, and the upgraded servers refuse agents before {oldest}");
    let problem = AgentProblem::warning("version", &cause, "upgrade it");
    Some(Problem::from_agent(member.name.as_str(), &problem))
}

/// Unlike planned maintenance, a primary that is held back needs an operator's attention.
fn describe_failover(record: &Maintenance, acl: &Authorizer) -> Option<Problem> {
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
fn describe_departed_machines(changes: &[RecentChange], view: &View) -> Option<String> {
    let left =
        changes.iter().filter(|it| it.state == MemberStatus::Left.as_str()).map(|it| &it.node);
    let missing =
        left.filter(|it| view.pki().machine(it).is_some() && view.node(it.folded()).is_none());
    Some(format!(
        "Enrolled machines whose agent left in the last day: {}",
        list_names(missing.collect())?
    ))
}

pub(crate) fn list_names(names: BTreeSet<&NodeName>) -> Option<String> {
    (!names.is_empty()).then(|| abbreviate_list(names, NAMES_LISTED_MAX))
}

/// Returns a problem for each registered check that flaps.
fn find_flapping_checks(changes: Vec<RecentChange>, view: &View, acl: &Authorizer) -> Vec<Problem> {
    let mut by_check: BTreeMap<_, Vec<RecentChange>> = BTreeMap::new();
    for entry in changes {
        if entry.kind == ChangeSubject::Check && entry.id != SERF_HEALTH {
            by_check.entry((entry.node.clone(), entry.id.clone())).or_default().push(entry);
        }
    }
    let to_problem = |entries: &Vec<RecentChange>| {
        let line = summarize_changes(entries).into_iter().find(|line| line.flaps)?;
        let RecentChange { node, service, id, .. } = entries.last()?;
        view.node(node.folded())?.checks.get(&CheckId::new(id).ok()?)?;
        service.as_ref().is_none_or(|it| acl.can_read_service(it)).then(|| Problem {
            kind: ProblemKind::Flapping,
            service: service.as_ref().map(ToString::to_string).unwrap_or_default(),
            check: id.clone(),
            ..Problem::node_warning(node.as_str(), &line.text)
        })
    };
    by_check.values().filter_map(to_problem).collect()
}

/// The subjects of a server's own problems that explain a finding of the leader.
const SERVER_SUBJECTS: [&str; 3] = ["catalog", "cluster", "disk"];

const RETURN_TIME: Duration = Duration::from_secs(3);

const FLAP_PERIOD: Duration = Duration::from_secs(3_600);

const DEPARTURE_PERIOD: Duration = Duration::from_secs(24 * 3_600);

const NAMES_LISTED_MAX: usize = 3;
