//! Records the start and the end of problems, and reports the vanished names and tags in use.
//!
//! A lookup reaches only one server, so each reports its own findings like any agent's problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_api::{AgentBackend as _, summarize_cluster};
use lictor_base::model::config::dns::DnsSettings;
use lictor_base::model::maintenance::MaintenanceTarget;
use lictor_base::model::name::{NodeName, ServiceId, ServiceName};
use lictor_base::model::report::agent_problem::{AgentProblem, AgentReport, ServiceNotice};
use lictor_base::model::report::consumers::{
    ConsumerOrigin, ConsumerRecord, LookupName, LookupProtocol,
};
use lictor_base::model::report::history::{EventKind, HistoryStore, ServiceEvent};
use lictor_base::model::time::Now;
use lictor_base::problems::ProblemSource;
use lictor_base::supervise::block_in_place;
use lictor_base::util::list::abbreviate_list;
use lictor_base::util::terminal::format_flag;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::catalog::history::WithdrawnTags;
use lictor_state::catalog::selection::InstanceCriteria;
use tokio::time::timeout;

use crate::api_backend::RunningAgentHandle;
use crate::clock;
use crate::diagnostics::DiagnosticsRequest;
use crate::diagnostics::history::HistoryRecorder;

impl HistoryRecorder {
    pub(super) async fn track_problems(&self, handle: &RunningAgentHandle) {
        loop {
            let _ = timeout(POLL_INTERVAL, self.dismissed.notified()).await;
            let view = self.reader.load_full();
            let now = clock::now();
            let is_missing = |it: &LookupName| {
                !it.is_query
                    && (it.missing_tag.is_some() || view.service(it.name.folded()).is_none())
            };
            let (lookups, problems) = block_in_place(|| {
                let lookups =
                    handle.diagnostics.consumers.as_ref().map(|it| it.list(is_missing, now));
                (lookups.unwrap_or_default(), list_problems(handle))
            });
            let (tagged, lookups): (Vec<_>, _) =
                lookups.into_iter().partition(|it| it.name.missing_tag.is_some());
            let vanished = self.update(|state| {
                let settings = handle.dns_settings();
                let notices =
                    find_vanished_tags(&state.deriver.tags, &view, &settings, tagged, now);
                handle.problems.own.set_notices(ProblemSource::VanishedNames, notices);
                if let Some(problems) = problems {
                    state.record_problems(problems, now);
                }
                find_vanished_names(&state.store, &view, lookups, &handle.identity.node, now)
            });
            let mut vanished = vanished.await;
            if !vanished.is_empty() {
                self.adopt_missed_dismissals(handle, &mut vanished).await;
            }
            handle.problems.own.set(ProblemSource::VanishedNames, vanished.into_values());
        }
    }

    /// Removes the names that were dismissed while this server was down or cut off.
    async fn adopt_missed_dismissals(
        &self,
        handle: &RunningAgentHandle,
        vanished: &mut BTreeMap<ServiceName, AgentProblem>,
    ) {
        let request = DiagnosticsRequest::Dismissals(vanished.keys().cloned().collect());
        let (responses, _) = handle
            .diagnostics
            .query_all_servers::<Vec<ServiceEvent>>(&handle.identity.node, &request)
            .await;
        self.update(|state| {
            for dismissal in responses.into_iter().flatten() {
                // A server that lags may still have the dismissal of an earlier removal.
                if let Some(name) = &dismissal.service
                    && state
                        .store
                        .find_vanishing(name)
                        .is_some_and(|it| it.at.time <= dismissal.at.time)
                {
                    vanished.remove(name);
                    state.record(dismissal);
                }
            }
        })
        .await;
    }

    /// See [`HistoryStore::has_lasting_outage`].
    pub(crate) fn has_lasting_outage(&self, service: &ServiceName) -> bool {
        self.state.get().is_some_and(|it| it.lock().store.has_lasting_outage(service, clock::now()))
    }

    /// Removes the vanished names that have returned or were dismissed since they were reported.
    pub(crate) fn remove_settled_names(&self, reports: &mut [AgentReport]) {
        let Some(state) = self.state.get() else { return };
        let is_settled = |problem: &AgentProblem| {
            let name =
                if problem.vanished_from.is_some() { problem.service.as_ref() } else { None };
            name.and_then(|it| ServiceName::new(it).ok()).is_some_and(|name| {
                let store = &state.lock().store;
                self.reader.load().service(name.folded()).is_some()
                    || (store.latest_step(&name).is_some() && store.find_vanishing(&name).is_none())
            })
        };
        for AgentReport { report, .. } in reports {
            if report.problems.iter().any(is_settled) {
                Arc::make_mut(report).problems.retain(|it| !is_settled(it));
            }
        }
    }
}

/// Lists the problems that the catalog does not show. Without a leader, this server may be cut off,
/// so the result is `None`.
fn list_problems(handle: &RunningAgentHandle) -> Option<Vec<ServiceEvent>> {
    let cluster = Some(handle.proposer.cluster_status()).filter(|it| it.leader.is_some())?;
    let view = handle.reader.load_full();
    let acl = Authorizer::allow_all();
    let summary = summarize_cluster(handle, &cluster, &handle.identity.node, &view, &acl);
    let lost = summary.lost.iter().map(|(node, it)| ServiceEvent {
        kind: if it.vanished_from.is_some() { EventKind::Problem } else { EventKind::Crashed },
        service: Some(it.service.clone()),
        node: Some(it.vanished_from.as_ref().unwrap_or(node).clone()),
        id: it.id.clone(),
        // The cause of a vanished name lists clients, which a reader may not be allowed to see.
        action: if it.vanished_from.is_some() {
            "clients request a name without instances"
        } else {
            &it.cause
        }
        .to_owned(),
        ..ServiceEvent::default()
    });
    let others = summary.facts.diagnose().into_iter().map(|it| ServiceEvent {
        kind: EventKind::Problem,
        service: ServiceName::new(&it.affected_service.unwrap_or(it.service)).ok(),
        node: NodeName::new(&it.node).ok(),
        id: it.subject + &it.check,
        action: it.output,
        is_cluster_wide: it.is_cluster_wide,
        ..ServiceEvent::default()
    });
    // A problem without a subject is a placeholder for details that have not arrived.
    Some(lost.chain(others).filter(|it| it.service.is_some() || !it.id.is_empty()).collect())
}

fn find_vanished_names(
    store: &HistoryStore,
    view: &View,
    lookups: Vec<ConsumerRecord>,
    server: &NodeName,
    now: Now,
) -> BTreeMap<ServiceName, AgentProblem> {
    let mut names = BTreeMap::new();
    for ConsumerRecord { name, consumer, age } in lookups {
        let Some(removal) = store.find_vanishing(&name.name) else { continue };
        let age = age.unwrap_or_default();
        let absence = now.since(removal.at.time);
        let grace = match consumer.via {
            LookupProtocol::Dns => DNS_GRACE,
            LookupProtocol::Http => HTTP_GRACE,
        };
        let instance = removal.node.clone().zip(ServiceId::new(&removal.id).ok());
        let targets = [
            instance.map(|(node, id)| MaintenanceTarget::Instance(node, id)),
            removal.node.clone().map(MaintenanceTarget::Node),
            Some(MaintenanceTarget::Service(name.name.clone())),
        ];
        let is_planned = targets.iter().flatten().any(|it| view.maintenance(it).is_some());
        if !is_planned && is_still_requested(age, absence, grace) {
            names.entry(name.name).or_insert((removal, BTreeSet::new())).1.insert(
                match consumer.origin {
                    ConsumerOrigin::Node(node) => node.to_string(),
                    ConsumerOrigin::Address(address) => address.to_string(),
                },
            );
        }
    }
    let problems = names.into_iter().map(|(name, (removal, clients))| {
        let mut removal = removal.clone();
        removal.by.iter_mut().for_each(|by| by.description.clear());
        let clients = abbreviate_list(clients, CLIENTS_LISTED_MAX);
        let cause =
            format!("{}, but `{name}` is still requested by {clients}", removal.describe_cause());
        let flag = format_flag("dismiss", name.as_str());
        let next_step = format!("if that is intended, run `lictor status{flag}`");
        let problem = AgentProblem {
            vanished_from: Some(removal.node.unwrap_or_else(|| server.clone())),
            ..AgentProblem::critical(&format!("service {name}"), &cause, &next_step)
                .with_lost_instance(name.as_str(), &removal.id)
        };
        (name, problem)
    });
    problems.collect()
}

/// Omits the services that have no instance in DNS at all, because those are down.
fn find_vanished_tags(
    withdrawn: &WithdrawnTags,
    view: &View,
    settings: &DnsSettings,
    lookups: Vec<ConsumerRecord>,
    now: Now,
) -> Vec<ServiceNotice> {
    let requested = lookups.into_iter().filter_map(|ConsumerRecord { name, age, .. }| {
        let tag = name.missing_tag?;
        let age = age?;
        let absence = now.since(withdrawn.withdrawn_at(&name.name, &tag)?);
        is_still_requested(age, absence, DNS_GRACE).then_some((name.name, tag))
    });
    let acl = &Authorizer::allow_all();
    let policy = &*settings.selection;
    let only_passing = settings.only_passing;
    let notices = requested.collect::<BTreeSet<_>>().into_iter().filter_map(|(name, tag)| {
        let entry = view.service(name.folded())?;
        let resolves = |tag| {
            let criteria = InstanceCriteria { acl, tag, port_name: None, only_passing, policy };
            entry.instances.values().any(|it| criteria.makes_name_resolve(it))
        };
        let text = format!(
            "No healthy instance of `{name}` has the tag `{tag}` any more, but DNS clients still \
             request it"
        );
        (resolves(None) && !resolves(Some(&tag))).then_some(ServiceNotice {
            is_unsynced: false,
            is_denied: false,
            service: name,
            instance: None,
            text,
        })
    });
    notices.collect()
}

/// Takes the ages of the last lookup and of the removal.
fn is_still_requested(age: Duration, absence: Duration, grace: Duration) -> bool {
    age < LOOKUP_AGE_MAX && (age + grace..ABSENCE_MAX).contains(&absence)
}

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// A lookup within this time after the removal may have been under way already.
const DNS_GRACE: Duration = Duration::from_secs(5);

/// A program that watches every service needs some time to end the watch of a removed one.
const HTTP_GRACE: Duration = Duration::from_secs(60);

const LOOKUP_AGE_MAX: Duration = Duration::from_secs(300);

const ABSENCE_MAX: Duration = Duration::from_hours(24);

const CLIENTS_LISTED_MAX: usize = 3;
