//! Reports the changes that affect DNS and that the catalog has lacked for a while, whatever the
//! cause.
//!
//! It compares the two states itself instead of trusting the outcome of a sync, which may hang, or
//! succeed without effect. Withheld writes are not part of a plan, and so never count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_base::model::health::HealthStatus::{Critical, Passing};
use lictor_base::model::name::{CheckId, ServiceId, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::report::agent_problem::{AgentProblem, ServiceNotice};
use lictor_base::model::report::condition::Condition;
use lictor_base::model::service::Service;
use lictor_base::problems::ProblemSource;
use lictor_base::util::list::abbreviate_list;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{DeregistrationTarget, Registration};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::NodeEntry;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::sync::preview::IncrementalPreview;
use crate::sync::task::Generation;
use crate::{AgentOptions, LocalView};

pub(super) struct LagMonitor {
    pub(super) options: Arc<AgentOptions>,
    pub(super) local: Arc<ArcSwap<LocalView>>,
    pub(super) generation: watch::Receiver<Generation>,
    pub(super) reader: ViewReader,
    pub(super) proposer: Arc<dyn Proposer>,
}

/// A row of the catalog that makes the DNS answers about one instance wrong.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Difference {
    service: ServiceName,
    instance: ServiceId,
    /// `None` for the row of the instance or of its node.
    check: Option<CheckId>,
    /// The row's revision, so that successive changes do not look like one that lasts.
    revision: Option<Revision>,
}

impl LagMonitor {
    /// Never returns. It sleeps while the two states agree and neither changes.
    pub(super) async fn run(mut self) {
        let AgentOptions { node, node_info, .. } = &*self.options;
        let mut entry_change = self.reader.register_waiter(vec![Topic::Node(node.clone())]);
        let mut preview = IncrementalPreview::default();
        let mut first_seen = BTreeMap::<Difference, Instant>::new();
        let mut leader_since = None;
        loop {
            self.generation.mark_unchanged();
            let local = self.local.load_full();
            let view = self.reader.load_full();
            let now = Instant::now();
            if view.is_ready() && !local.awaits_address(&self.options) {
                let entry = view.node(node.folded());
                let commands = preview.advance(&local, entry, (node, node_info));
                let before = std::mem::take(&mut first_seen);
                for difference in find_differences(&commands, entry.map(AsRef::as_ref)) {
                    let since = before.get(&difference).copied().unwrap_or(now);
                    first_seen.insert(difference, since);
                }
            }
            drop(view);
            let has_leader = self.proposer.leader_contact().has_leader && !first_seen.is_empty();
            leader_since = has_leader.then(|| leader_since.unwrap_or(now));
            let overdue = first_seen.iter().filter(|(_, since)| LAG_MAX <= now - **since);
            let overdue: BTreeMap<_, _> =
                overdue.map(|(it, _)| (&it.service, &it.instance)).collect();
            self.report(&overdue, leader_since.is_some_and(|since| RETRY_TIME <= now - since));
            sleep(if overdue.is_empty() { COMPARISON_INTERVAL } else { RECOVERY_INTERVAL }).await;
            if first_seen.is_empty() {
                tokio::select! {
                    biased;
                    Ok(()) = self.generation.changed() => {}
                    () = entry_change.changed() => {}
                }
            }
        }
    }

    /// The notices let `status NAME` warn. The problem omits the services that another problem
    /// covers: a refused registration, or the lack of a leader.
    fn report(&self, overdue: &BTreeMap<&ServiceName, &ServiceId>, has_leader: bool) {
        let problems = &self.options.problems;
        let notices = overdue.iter().map(|(service, instance)| ServiceNotice {
            service: (*service).clone(),
            instance: Some((*instance).clone()),
            text: "the catalog lacks its latest change".to_owned(),
            is_unsynced: true,
            is_denied: false,
        });
        problems.set_notices(ProblemSource::UnsyncedChanges, notices.collect());
        let refusals = problems.of_source(ProblemSource::RefusedRegistrations);
        let is_refused = |name: &str| {
            refusals.iter().any(|it| it.service.as_deref().is_none_or(|refused| refused == name))
        };
        let names = overdue.keys().map(|it| it.as_str());
        let names: Vec<_> = names.filter(|name| has_leader && !is_refused(name)).collect();
        let problem = names.first().map(|first| {
            let cause = format!(
                "DNS is outdated, because the catalog lacks this agent's changes of {}",
                abbreviate_list(&names, NAMES_LISTED_MAX)
            );
            let next_step = "see the logs of this agent and of the servers";
            let problem = AgentProblem::warning("unsynced changes", &cause, next_step)
                .caused_by(Condition::UnsyncedChanges);
            if names.len() == 1 { problem.about_service(first) } else { problem }
        });
        problems.set(ProblemSource::UnsyncedChanges, problem);
    }
}

/// Returns the effects that the commands of a sync would have on DNS.
fn find_differences(commands: &[Command], entry: Option<&NodeEntry>) -> BTreeSet<Difference> {
    let mut finder =
        DifferenceFinder { entry, differences: BTreeSet::new(), rewritten: BTreeSet::new() };
    for command in commands {
        match command {
            Command::Register(registration) => finder.add_registration(registration),
            Command::Deregister(deregistration) => finder.add_removal(&deregistration.target),
            _ => {}
        }
    }
    let DifferenceFinder { mut differences, rewritten, .. } = finder;
    if differences.is_empty() {
        return differences;
    }
    let excluding = entry.into_iter().flat_map(|it| it.checks.values());
    let excluding = excluding.filter(|it| it.status == Critical && !rewritten.contains(&it.id));
    let excluded: BTreeSet<_> = excluding.map(|it| it.service.as_ref().map(|it| &it.id)).collect();
    differences.retain(|it| !excluded.contains(&None) && !excluded.contains(&Some(&it.instance)));
    differences
}

struct DifferenceFinder<'a> {
    entry: Option<&'a NodeEntry>,
    differences: BTreeSet<Difference>,
    /// The checks whose status would change. Any other critical check keeps its instances out of DNS.
    rewritten: BTreeSet<&'a CheckId>,
}

impl<'a> DifferenceFinder<'a> {
    fn add_registration(&mut self, registration: &'a Registration) {
        let Registration { node_info, service, checks, .. } = registration;
        if let Some((new, entry)) = node_info.as_ref().zip(self.entry)
            && new.address != entry.node.address
        {
            self.add_stored(None, None, Some(entry.node.modify_revision));
        }
        if let Some(new) = service {
            let stored = self.entry.and_then(|entry| entry.services.get(&new.id));
            let is_healthy = checks.iter().all(|it| it.status != Critical);
            if stored.map_or(is_healthy, |stored| !has_same_records(stored, new)) {
                self.add(new, None, stored.map(|it| it.modify_revision));
            }
        }
        for new in checks {
            let stored = self.entry.and_then(|entry| entry.checks.get(&new.id));
            if stored.map_or(Passing, |it| it.status) != new.status {
                self.rewritten.insert(&new.id);
                let revision = stored.map(|it| it.modify_revision);
                self.add_stored(new.service_id.as_ref(), Some(&new.id), revision);
            }
        }
    }

    fn add_removal(&mut self, target: &'a DeregistrationTarget) {
        let Some(entry) = self.entry else { return };
        match target {
            DeregistrationTarget::Service(id) => {
                self.add_stored(
                    Some(id),
                    None,
                    entry.services.get(id).map(|it| it.modify_revision),
                );
            }
            DeregistrationTarget::Check(id) => {
                if let Some(stored) = entry.checks.get(id).filter(|it| it.status != Passing) {
                    self.rewritten.insert(id);
                    let owner = stored.service.as_ref().map(|it| &it.id);
                    self.add_stored(owner, Some(id), Some(stored.modify_revision));
                }
            }
            DeregistrationTarget::Node => {}
        }
    }

    /// Adds a difference for the stored instance `owner`, or for all instances of the node.
    fn add_stored(
        &mut self,
        owner: Option<&ServiceId>,
        check: Option<&CheckId>,
        revision: Option<Revision>,
    ) {
        let Some(NodeEntry { services, .. }) = self.entry else { return };
        let all = owner.is_none().then(|| services.values()).into_iter().flatten();
        for service in all.chain(owner.and_then(|id| services.get(id))) {
            self.add(service, check, revision);
        }
    }

    fn add(&mut self, service: &Service, check: Option<&CheckId>, revision: Option<Revision>) {
        let instance = service.id.clone();
        let service = service.name.clone();
        self.differences.insert(Difference { service, instance, check: check.cloned(), revision });
    }
}

fn has_same_records(one: &Service, other: &Service) -> bool {
    (&one.name, &one.tags, &one.address, &one.tagged_addresses)
        == (&other.name, &other.tags, &other.address, &other.tagged_addresses)
        && (one.port, &one.ports) == (other.port, &other.ports)
        && (&one.weights, one.priority, &one.locality)
            == (&other.weights, other.priority, &other.locality)
}

const LAG_MAX: Duration = Duration::from_secs(30);

/// The time in which an agent syncs its changes after an election.
const RETRY_TIME: Duration = Duration::from_secs(10);

/// One comparison covers all changes within this time.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(3);

/// The interval while a difference is reported, so that the report ends soon after its cause.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(1);

const NAMES_LISTED_MAX: usize = 10;
