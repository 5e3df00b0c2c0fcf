//! Builds the detailed status report from the agent's responses: nodes and services with their
//! failing checks, most urgent first.

use std::collections::{BTreeSet, HashMap};

use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::config::dns::FailOpenReport;
use lictor_base::model::failover::ReportedInstance;
use lictor_base::model::health::{Eligibility, HealthSeverity};
use lictor_base::model::marker::AWAITING_AGENT_PREFIX;
use lictor_base::model::report::caveat::{Caveat, CaveatKind, LostInstance, NodeDnsState};
use lictor_base::model::report::overview::Overview;
use lictor_base::model::report::severity::{
    AWAITED_AGENT_WARNING, BAD_ADDRESS_OUTPUT, ClusterFacts, FailingCheck, Problem, ServiceHealth,
    ServiceState,
};
use lictor_base::model::time::Now;
use lictor_base::util::is_default;
use serde::{Deserialize, Serialize};

use crate::api::catalog::{AgentService, HealthCheck, LocalInstance, NodeInfo};
use crate::api::operator::OperatorServerHealth;

/// The agent's responses from which the report is built.
#[derive(Default)]
pub(super) struct StatusData {
    /// The leader's `ip:port`; empty if there is no leader.
    pub(super) leader: String,
    /// The health of all servers; empty if the agent does not report it.
    pub(super) servers: Vec<OperatorServerHealth>,
    pub(super) nodes: Vec<NodeInfo>,
    /// Whether the agent reports that its cluster may duplicate an earlier one.
    pub(super) is_duplicate: bool,
    pub(super) failing_open: Vec<FailOpenReport>,
    /// The problems that no check's status shows.
    pub(super) other_problems: Vec<Problem>,
    /// The queried agent's `dns_config.only_passing`, if the token may read it.
    pub(super) only_passing: Option<bool>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct StatusReport {
    /// Replaces that of a server which computes none.
    #[serde(skip)]
    pub(super) summary: Overview,
    /// The leader's address; empty if there is no leader.
    pub(super) leader: String,
    /// The leader's node name; empty if no node has the leader's address.
    pub(super) leader_node: String,
    /// Names of the servers whose disk is full.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) full_disks: Vec<String>,
    /// The queried agent's messages for the operator, from `Stats.notices` in `/v1/agent/self`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) notices: Vec<String>,
    /// The services whose DNS answers include failing instances.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) failing_open: Vec<FailOpenReport>,
    /// Sorted by severity, most urgent first, and then by name.
    pub(super) nodes: Vec<NodeStatusReport>,
    pub(super) services: Vec<ServiceStatusReport>,
    pub(super) problems: Vec<Problem>,
    /// What may have problems that the report lacks, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) unchecked: Vec<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NodeStatusReport {
    pub(super) node: String,
    pub(super) address: String,
    pub(super) status: HealthSeverity,
    /// The node-level checks that are not passing.
    pub(super) checks: Vec<HealthCheck>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceStatusReport {
    pub(super) service: String,
    /// The status of the service's worst instance.
    pub(super) status: HealthSeverity,
    /// Sorted by severity, most urgent first, and then by node and ID.
    pub(super) instances: Vec<InstanceStatusReport>,
    pub(super) state: ServiceState,
    /// Known only in the report on one service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) holds: usize,
    /// Known only in the report on one service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) notices: Vec<String>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceStatusReport {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) node: String,
    /// The service's address, or the node's if the service has none.
    pub(super) address: String,
    pub(super) port: u16,
    /// The worst status among the instance's and its node's checks.
    pub(super) status: HealthSeverity,
    /// The instance's and its node's checks that are not passing, most urgent first.
    pub(super) checks: Vec<HealthCheck>,
    /// Whether SRV answers include the instance.
    #[serde(rename = "InDNS")]
    pub(super) in_dns: bool,
    /// Whether A and AAAA answers omit the instance, because another has a lower priority number.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) standby: bool,
    /// Whether the instance was deregistered because it crashed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) crashed: bool,
    /// Whether it was the last instance of a name that is still requested.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) vanished: bool,
    /// The tool that registered the instance, from the metadata key `external-source`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) external_source: String,
    /// The container that runs the instance, from the metadata key `container-name`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) container_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) caveat: Option<Caveat>,
}

/// The name and the instances of each service, by lowercase name, as in the catalog.
type InstancesByService = HashMap<String, (String, Vec<InstanceStatusReport>)>;

fn is_awaiting_agent(node: &NodeInfo) -> bool {
    let mut checks = node.checks.iter().flatten();
    checks.any(|it| it.id == SERF_HEALTH && it.output.starts_with(AWAITING_AGENT_PREFIX))
}

impl InstanceStatusReport {
    pub(super) fn unknown_health(&self) -> Option<&'static str> {
        self.caveat.as_ref()?.kind.unknown_health()
    }

    pub(super) fn has_caveat(&self, kind: CaveatKind) -> bool {
        self.caveat.as_ref().is_some_and(|it| it.kind == kind)
    }

    /// Returns whether the instance is healthy only at the address that it is leaving.
    pub(super) fn is_moving(&self) -> bool {
        self.has_caveat(CaveatKind::Starting) && self.status.is_healthy()
    }

    /// The default status is critical.
    fn from_lost(node: &str, LostInstance { id, cause, vanished_from, .. }: LostInstance) -> Self {
        let vanished = vanished_from.is_some();
        let mut check = HealthCheck::default();
        let node = vanished_from.map_or_else(|| node.to_owned(), String::from);
        check.node.clone_from(&node);
        check.service_id.clone_from(&id);
        check.cause = CheckCause::Failed;
        check.output = cause;
        Self { id, node, checks: vec![check], crashed: !vanished, vanished, ..Self::default() }
    }

    /// Returns the check that explains the instance's state, and the word for that state.
    pub(super) fn explain(&self) -> (Option<&HealthCheck>, &'static str) {
        let check = self.checks.iter().min_by_key(|it| it.cause);
        let cause = check.map(|it| it.cause).or(self.is_moving().then_some(CheckCause::Starting));
        (check, cause.unwrap_or_default().label())
    }
}

impl StatusData {
    /// Marks the healthy instances that have moved on the queried agent, but not in the catalog. No
    /// server knows that if it has refused the write, or has been unreachable.
    pub(super) fn mark_unstored_moves(
        &mut self,
        local: &[LocalInstance],
        datacenter: Option<&str>,
    ) {
        let datacenter = datacenter.filter(|it| !it.is_empty());
        for LocalInstance { service: own, checks } in local {
            // Only a check names the agent's node, and a move without checks has nothing to wait for.
            let node = checks.iter().flatten().next().and_then(|check| {
                self.nodes.iter_mut().find(|it| it.node.eq_ignore_ascii_case(&check.node))
            });
            let Some(NodeInfo { services, checks, dns, .. }) = node else { continue };
            let is_critical = checks.iter().flatten().any(|it| {
                it.status == HealthSeverity::Critical && ["", &own.id].contains(&&*it.service_id)
            });
            let stored = services.iter().flatten().find(|it| it.id == own.id);
            if stored.is_some_and(|it| (&it.address, it.port) != (&own.address, own.port))
                && !is_critical
                && datacenter.is_none_or(|it| it.eq_ignore_ascii_case(&own.datacenter))
            {
                let text = "the catalog does not have its new address yet".to_owned();
                let caveat = Caveat { kind: CaveatKind::Starting, text, failure: None };
                dns.caveats.entry(own.id.clone()).or_insert(caveat);
            }
        }
    }

    /// Returns the leader's node name from the server health report, or else of the node with the
    /// leader's IP address. If several nodes have that address, picks the one whose service
    /// `consul` has the leader's port.
    fn leader_node(&self) -> Option<&str> {
        let (host, port) = self.leader.rsplit_once(':')?;
        if let Some(server) = self.servers.iter().find(|server| server.leader) {
            return Some(&server.name);
        }
        let is_leader_service =
            |it: &AgentService| it.service == "consul" && port.parse() == Ok(it.port);
        let mut nodes: Vec<_> =
            self.nodes.iter().filter(|it| it.address == host.trim_matches(['[', ']'])).collect();
        if 1 < nodes.len() {
            nodes.retain(|node| node.services.iter().flatten().any(is_leader_service));
        }
        nodes.first().map(|node| node.node.as_str())
    }

    /// Estimates whether DNS includes an instance, for a server that does not report it.
    fn estimate_verdict(&self, service: &str, checks: &[HealthCheck]) -> bool {
        let mut all = checks.iter().map(|check| match check.status {
            HealthSeverity::Warning => Eligibility::Warning,
            HealthSeverity::Critical => Eligibility::Failing,
            _ => Eligibility::Never,
        });
        let is_failing_open = fails_open(&self.failing_open, service);
        all.all(|it| it.is_in_dns(self.only_passing == Some(true), is_failing_open))
    }

    /// Returns the report of a node, and adds its instances to `by_name`.
    fn split_node(&self, info: NodeInfo, by_name: &mut InstancesByService) -> NodeStatusReport {
        let NodeInfo { node, address: node_address, services, checks, dns } = info;
        let NodeDnsState { not_in_dns, standby, lost, mut caveats, starting_checks, .. } = dns;
        let mut add = |service: String, instance| {
            by_name.entry(service.to_lowercase()).or_insert((service, Vec::new())).1.push(instance);
        };
        let mut failing = group_failing_checks(checks.unwrap_or_default(), &starting_checks);
        let (node_checks, status) = sort_by_severity(failing.remove("").unwrap_or_default());
        for AgentService { id, service, address, port, meta, .. } in services.unwrap_or_default() {
            let mut meta = meta.unwrap_or_default();
            let instance_checks = failing.remove(&id).unwrap_or_default();
            let (mut checks, status) =
                sort_by_severity([instance_checks, node_checks.clone()].concat());
            if !status.is_healthy()
                && caveats.get(&id).is_some_and(|it| it.kind == CaveatKind::Starting)
            {
                for check in &mut checks {
                    check.cause = CheckCause::Starting;
                }
            }
            let is_unusable = caveats.get(&id).is_some_and(|it| it.kind == CaveatKind::BadAddress);
            let status = if is_unusable { HealthSeverity::Critical } else { status };
            let in_dns = match &not_in_dns {
                Some(excluded) => !excluded.contains(&id),
                None => self.estimate_verdict(&service, &checks),
            };
            let instance = InstanceStatusReport {
                standby: standby.contains(&id),
                caveat: caveats.remove(&id),
                id,
                node: node.clone(),
                address: if address.is_empty() { node_address.clone() } else { address },
                port,
                status,
                checks,
                in_dns,
                crashed: false,
                vanished: false,
                external_source: meta.remove("external-source").unwrap_or_default(),
                container_name: meta.remove("container-name").unwrap_or_default(),
            };
            add(service, instance);
        }
        for instance in lost {
            add(instance.service.to_string(), InstanceStatusReport::from_lost(&node, instance));
        }
        NodeStatusReport { node, address: node_address, status, checks: node_checks }
    }
}

impl StatusReport {
    pub(super) fn from_data(mut data: StatusData) -> Self {
        let leader_node = data.leader_node().unwrap_or_default().to_owned();
        let awaited = data.nodes.iter().filter(|node| is_awaiting_agent(node));
        data.other_problems
            .extend(awaited.map(|it| Problem::node_warning(&it.node, AWAITED_AGENT_WARNING)));
        let is_unsynced = data.nodes.iter().any(|it| it.dns.unsynced);
        let mut by_name = InstancesByService::new();
        let infos = std::mem::take(&mut data.nodes).into_iter();
        let mut nodes: Vec<_> = infos.map(|info| data.split_node(info, &mut by_name)).collect();
        nodes.sort_by(|one, other| (one.status, &one.node).cmp(&(other.status, &other.node)));
        let services = by_name.into_values().map(|(service, mut instances)| {
            instances.sort_by(|one, other| {
                (one.status, &one.node, &one.id).cmp(&(other.status, &other.node, &other.id))
            });
            let status = instances.first().map_or(HealthSeverity::Passing, |first| first.status);
            let state = ServiceState::Healthy;
            ServiceStatusReport { service, status, instances, state, holds: 0, notices: Vec::new() }
        });
        let mut services: Vec<ServiceStatusReport> = services.collect();
        services
            .sort_by(|one, other| (one.status, &one.service).cmp(&(other.status, &other.service)));
        let voters = || data.servers.iter().filter(|server| server.voter);
        let cluster = ClusterFacts {
            has_leader: !data.leader.is_empty(),
            is_duplicate: data.is_duplicate,
            voters: voters().count(),
            healthy_voters: voters().filter(|server| server.healthy).count(),
            others: data.other_problems,
            failed_servers: Vec::new(),
        };
        let health: Vec<_> = services.iter().map(|it| it.evaluate(&data.failing_open)).collect();
        let checks = nodes.iter().map(|it| it.checks.iter().map(to_failing_check).collect());
        let mut summary = Overview::default();
        summary.rank(&cluster, checks, &health);
        let states: Vec<_> = health.into_iter().map(|it| it.state()).collect();
        for (service, state) in services.iter_mut().zip(states) {
            let is_uncertain = matches!(state, ServiceState::Healthy | ServiceState::Maintenance)
                && (is_unsynced
                    || service.instances.iter().any(|it| it.unknown_health().is_some()));
            service.state = if is_uncertain { ServiceState::Warning } else { state };
        }
        let full = data.servers.into_iter().filter(|server| server.disk_full);
        let full_disks = full.map(|server| server.name).collect();
        let StatusData { leader, failing_open, .. } = data;
        summary.leader.clone_from(&leader);
        summary.leader_node.clone_from(&leader_node);
        summary.full_disks.clone_from(&full_disks);
        let report = Self { summary, nodes, services, ..Self::default() };
        Self { leader, leader_node, full_disks, failing_open, ..report }
    }

    /// Reduces the output and notes of every check to a one-line summary.
    pub(super) fn with_summarized_checks(mut self) -> Self {
        let instances = self.services.iter_mut().flat_map(|service| &mut service.instances);
        let checks = instances.flat_map(|instance| &mut instance.checks);
        for check in checks.chain(self.nodes.iter_mut().flat_map(|node| &mut node.checks)) {
            check.output = check.one_line_summary().to_owned();
            check.notes.clone_from(&check.output);
        }
        self
    }
}

impl ServiceStatusReport {
    /// Counts a hold. An agent's maintenance check takes the place of the hold's own check, so it
    /// receives the hold's cause here.
    pub(super) fn add_hold(&mut self, held: &ReportedInstance) {
        self.holds += 1;
        self.state = self.state.min(ServiceState::Warning);
        for check in self.instances.iter_mut().flat_map(|it| &mut it.checks) {
            if check.cause == CheckCause::Maintenance
                && check.node.eq_ignore_ascii_case(held.node.as_str())
                && check.service_id == held.service_id.as_str()
            {
                check.cause = CheckCause::HeldInMaintenance;
            }
        }
    }

    /// Counts a moving instance as starting, and a starting instance as failed once a run has failed,
    /// so that a deploy which asks about this service stops at a broken release.
    pub(super) fn count_starts(&mut self) {
        if self.instances.iter().filter_map(|it| it.caveat.as_ref()).any(|it| it.failure.is_some())
        {
            let is_in_dns = self.instances.iter().any(|it| it.in_dns);
            self.state = if is_in_dns { ServiceState::Degraded } else { ServiceState::Down };
        } else if self.instances.iter().any(InstanceStatusReport::is_moving) {
            self.state = self.state.min(ServiceState::Maintenance);
        }
    }

    /// Returns whether no instance resolves at its current address, because of a start or a failover.
    pub(super) fn awaits_first_instance(&self) -> bool {
        let mut causes = self.instances.iter().flat_map(|it| &it.checks).map(|it| it.cause);
        let is_unplanned = |it: CheckCause| {
            it.is_failover() || matches!(it, CheckCause::Starting | CheckCause::Returning)
        };
        self.instances.iter().all(|it| !it.in_dns || it.is_moving())
            && (causes.any(is_unplanned)
                || self.instances.iter().any(InstanceStatusReport::is_moving))
    }

    fn evaluate(&self, failing_open: &[FailOpenReport]) -> ServiceHealth<'_> {
        let mut health = ServiceHealth::new(&self.service, fails_open(failing_open, &self.service));
        for instance in &self.instances {
            let bad_address =
                FailingCheck::without_check(&instance.node, BAD_ADDRESS_OUTPUT, Now(0));
            let bad_address = instance.has_caveat(CaveatKind::BadAddress).then_some(bad_address);
            let checks = instance.checks.iter().map(to_failing_check).chain(bad_address);
            health.add_instance(&instance.id, instance.in_dns, checks);
        }
        health
    }
}

/// Returns whether the service fails open as a whole, and not only for a tag or port.
fn fails_open(reports: &[FailOpenReport], service: &str) -> bool {
    reports.iter().any(|it| {
        it.tag.is_none() && it.port_name.is_none() && it.service.eq_ignore_ascii_case(service)
    })
}

fn to_failing_check(check: &HealthCheck) -> FailingCheck<'_> {
    let texts = check.texts();
    let is_node_check = check.service_id.is_empty();
    FailingCheck { node: &check.node, texts, is_node_check, cause: check.cause, since: Now(0) }
}

/// Groups a node's failing checks by service ID. Node-level checks use the empty ID.
fn group_failing_checks(
    checks: Vec<HealthCheck>,
    starting: &BTreeSet<String>,
) -> HashMap<String, Vec<HealthCheck>> {
    let mut failing: HashMap<_, Vec<_>> = HashMap::new();
    for mut check in checks.into_iter().filter(|check| check.status != HealthSeverity::Passing) {
        let cause = check.texts().cause(check.status);
        check.status = cause.severity();
        check.cause = if starting.contains(&check.id) { CheckCause::Starting } else { cause };
        failing.entry(check.service_id.clone()).or_default().push(check);
    }
    failing
}

/// Sorts checks by severity, most urgent first, and also returns the worst status. On a tie,
/// service checks precede node checks because they are more specific.
fn sort_by_severity(mut checks: Vec<HealthCheck>) -> (Vec<HealthCheck>, HealthSeverity) {
    checks.sort_by_key(|check| (check.status, check.service_id.is_empty()));
    let status = checks.first().map_or(HealthSeverity::Passing, |check| check.status);
    (checks, status)
}
