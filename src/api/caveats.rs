//! Finds the instances that look healthier, or more available, than they are known to be.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::model::address::Address;
use lictor_base::model::check::redacted_first_line;
use lictor_base::model::config::dns::DnsSettings;
use lictor_base::model::external::ProbeNetworks;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::DNS_GLUE_HOSTS_MAX;
use lictor_base::model::name::{NodeName, ServiceId, ServiceName};
use lictor_base::model::report::agent_problem::AgentReport;
use lictor_base::model::report::caveat::{Caveat, CaveatKind};
use lictor_base::model::report::condition::Condition;
use lictor_base::model::report::severity::{BAD_ADDRESS_OUTPUT, STARTING_OUTPUT};
use lictor_base::model::time::Now;
use lictor_state::catalog::selection::Verdict;
use lictor_state::catalog::severity::{OutageHistory, ServicePhase};
use lictor_state::catalog::{Instance, View};
use lictor_state::diagnosis::notices::{count_denying_agents, find_unsynced_instances};
use tokio::time::timeout;

use crate::{AgentBackend, Api};

pub(crate) struct CaveatFinder<'a> {
    view: &'a View,
    settings: &'a DnsSettings,
    history: &'a dyn OutageHistory,
    reports: &'a [AgentReport],
    now: Now,
    /// Empty if this server or the leader runs no external checks.
    networks: ProbeNetworks,
    /// Each node, with the only affected service, if there is one.
    unconfirmed: BTreeSet<(&'a NodeName, Option<&'a str>)>,
    /// The notices about instances whose latest change the catalog lacks.
    unsynced: BTreeMap<(&'a NodeName, &'a ServiceId), &'a str>,
    /// The result of [`find_unresolvable_hosts`], if the caller has it.
    pub(crate) unresolvable: &'a [Address],
}

impl<'a> CaveatFinder<'a> {
    pub(crate) fn new(
        view: &'a View,
        settings: &'a DnsSettings,
        reports: &'a [AgentReport],
        backend: &'a dyn AgentBackend,
    ) -> Self {
        let problems = reports.iter().flat_map(|it| &it.report.problems);
        let is_stopped =
            problems.clone().any(|it| it.condition == Condition::ExternalChecksStopped);
        Self {
            view,
            settings,
            history: backend,
            reports,
            now: backend.now(),
            unresolvable: &[],
            networks: if is_stopped {
                ProbeNetworks::default()
            } else {
                settings.external_check_networks.clone()
            },
            unconfirmed: problems
                .filter_map(|it| Some((it.unconfirmed_node.as_ref()?, it.service.as_deref())))
                .collect(),
            unsynced: find_unsynced_instances(reports)
                .filter_map(|(node, it)| Some(((node, it.instance.as_ref()?), it.text.as_str())))
                .collect(),
        }
    }

    pub(crate) fn is_synced(&self, node: &NodeName, id: &ServiceId) -> bool {
        !self.unsynced.contains_key(&(node, id))
    }

    pub(crate) fn is_confirmed(&self, node: &NodeName, service: &ServiceName) -> bool {
        [None, Some(service.as_str())].iter().all(|name| !self.unconfirmed.contains(&(node, *name)))
    }

    /// Takes all instances of one service, and returns those that have a caveat.
    pub(crate) fn find<'i>(
        &self,
        instances: &[(&'i Arc<Instance>, Verdict)],
    ) -> Vec<(&'i Instance, Caveat)> {
        let with = |verdict| instances.iter().filter(move |it| it.1 == verdict).map(|it| &**it.0);
        let is_confirmed = |it: &Instance| self.is_confirmed(&it.node.name, &it.service.name);
        let blocks_standby =
            !with(Verdict::Preferred).any(is_confirmed) && with(Verdict::Standby).any(is_confirmed);
        let mut host_slots =
            0..if self.settings.resolve_host_names { DNS_GLUE_HOSTS_MAX } else { 0 };
        let has_addresses = with(Verdict::Preferred).any(|it| it.address().ip().is_some());
        let networks = &self.networks;
        let phase = ServicePhase::of(instances.iter().map(|it| it.0), self.history);
        let denying_agents = instances
            .first()
            .map_or(0, |it| count_denying_agents(self.reports, &it.0.service.name));
        let caveats = instances.iter().filter_map(|&(instance, verdict)| {
            let not_checked =
                instance.checks().find_map(|it| self.view.why_not_checked(it, networks));
            let unsynced = self.unsynced.get(&(&instance.node.name, &instance.service.id));
            let (kind, text) = if !instance.has_usable_address() {
                (CaveatKind::BadAddress, BAD_ADDRESS_OUTPUT.to_owned())
            } else if let Some(text) = unsynced.filter(|_| verdict.is_available()) {
                (CaveatKind::Unconfirmed, (*text).to_owned())
            } else if let Some(reason) = not_checked {
                (CaveatKind::NotChecked, reason.to_string())
            } else if instance.is_starting(self.now, phase) || has_failed_rerun(instance) {
                (CaveatKind::Starting, STARTING_OUTPUT.to_owned())
            } else if instance.is_moving() {
                (CaveatKind::Starting, MOVING_OUTPUT.to_owned())
            } else if verdict.is_available() && !is_confirmed(instance) {
                let standby = if blocks_standby {
                    "; the standby takes over only after `unreachable_timeout`"
                } else {
                    ""
                };
                (CaveatKind::Unconfirmed, format!("its cluster does not confirm it{standby}"))
            } else if verdict.is_available() && denying_agents > 0 {
                let agents = if denying_agents == 1 {
                    "one agent".to_owned()
                } else {
                    format!("{denying_agents} agents")
                };
                let text =
                    format!("the DNS token of {agents} cannot read it; `lictor status` names them");
                (CaveatKind::Denied, text)
            } else if has_addresses
                && verdict == Verdict::Preferred
                && matches!(instance.address(), Address::Host(_))
                && host_slots.next().is_none()
            {
                (
                    CaveatKind::SrvOnly,
                    "A answers leave out its host name; see `dns_config.resolve_host_names`"
                        .to_owned(),
                )
            } else if verdict == Verdict::Preferred
                && self.unresolvable.contains(instance.address())
            {
                (
                    CaveatKind::SrvOnly,
                    "the server cannot resolve its host name; see `recursors`".to_owned(),
                )
            } else {
                return None;
            };
            let failed = instance
                .checks()
                .find(|it| kind == CaveatKind::Starting && it.retrying_since.is_some());
            let failure = failed.map(|it| redacted_first_line(it.texts().summarize()));
            Some((&**instance, Caveat { kind, text, failure }))
        });
        caveats.collect()
    }
}

/// Returns whether a check has failed after maintenance, while a slower one is still running.
fn has_failed_rerun(instance: &Instance) -> bool {
    instance.checks().any(|it| it.retrying_since.is_some())
        && instance.checks().any(|it| it.is_ending_maintenance())
}

/// Returns the host names of a service that `resolve_host_names` fails to resolve.
pub(crate) async fn find_unresolvable_hosts(api: &Api, service: &ServiceName) -> Vec<Address> {
    let backend = &api.services.backend;
    let view = api.services.reader.load_full();
    let entry =
        view.service(service.folded()).filter(|_| backend.dns_settings().resolve_host_names);
    let mut lookups = Vec::new();
    for instance in entry.into_iter().flat_map(|it| it.instances.values()) {
        let host = instance.address();
        if host.ip().is_none()
            && instance.status() != HealthStatus::Critical
            && lookups.len() < DNS_GLUE_HOSTS_MAX
        {
            lookups.push(async move {
                let result =
                    timeout(LOOKUP_TIMEOUT, backend.is_unresolvable(&host.to_string())).await;
                result.unwrap_or(true).then(|| host.clone())
            });
        }
    }
    join_all(lookups).await.into_iter().flatten().collect()
}

const MOVING_OUTPUT: &str = "its check has not passed at the new address yet";

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
