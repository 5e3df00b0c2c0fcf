//! Schedules the checks of nodes without an agent, and turns their results into commands.
//!
//! The leader runs this state machine. It compares each result with the catalog, so statuses
//! survive elections, and it writes with check-and-set, so a late result restores no deleted check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use lictor_base::model::check::Check;
use lictor_base::model::external::ExternalCheckSettings;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::marker::NOT_CHECKED_PREFIX;
use lictor_base::model::name::{CheckId, NodeName};
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{CheckRegistration, Registration, Transaction};
use lictor_state::catalog::diff::diff_maps;
use lictor_state::catalog::operation::{TxnOperation, TxnSubject};
use lictor_state::catalog::state::{NodeEntry, NodeTable};
use lictor_state::catalog::{Command, View};

use crate::schedule::{CheckSchedule, DueRun, ProbeLane, QueueId, SlotSource};
use crate::threshold::StatusThreshold;
use crate::{CheckConcurrency, ExternalResult};

pub struct ExternalMonitor {
    settings: ExternalCheckSettings,
    schedule: CheckSchedule<HealthStatus>,
    /// The schedule's key for each check, which is a number, because IDs are unique only per node.
    keys: BTreeMap<(NodeName, CheckId), CheckId>,
    checks: BTreeMap<CheckId, MonitoredCheck>,
    last_key: u64,
    /// The nodes at the last update, or none if consul-esm ran their checks.
    followed: NodeTable,
}

struct MonitoredCheck {
    stored: Arc<Check>,
    /// The status that the catalog has unless another writer has changed it.
    status: HealthStatus,
    threshold: StatusThreshold,
    critical_since: Option<Now>,
    written_at: Now,
}

/// A probe to start now, and to pass to [`ExternalMonitor::finish_run`].
pub struct ExternalRun {
    run: DueRun,
    pub check: Arc<Check>,
}

impl ExternalMonitor {
    #[must_use]
    pub fn new(settings: ExternalCheckSettings, running_max: CheckConcurrency) -> Self {
        let schedule = CheckSchedule::new(0, running_max);
        Self {
            settings,
            schedule,
            keys: BTreeMap::new(),
            checks: BTreeMap::new(),
            last_key: 0,
            followed: NodeTable::new(),
        }
    }

    /// Follows the catalog. A check that is new, or was registered again, runs at once.
    pub fn update(&mut self, view: &View, now: Now) {
        let nodes =
            if view.has_external_monitor() { NodeTable::new() } else { view.node_table().clone() };
        let before = std::mem::replace(&mut self.followed, nodes.clone());
        let no_checks = OrdMap::new();
        for (node, old, new) in diff_maps(&before, &nodes) {
            let [old, new] = [old, new].map(|entry| {
                entry.filter(|it| it.is_external()).map_or(&no_checks, |it| &it.checks)
            });
            for (id, _, check) in diff_maps(old, new) {
                self.follow_check((node.clone(), id.clone()), check, now);
            }
        }
    }

    fn follow_check(&mut self, name: (NodeName, CheckId), check: Option<&Arc<Check>>, now: Now) {
        let known = self.keys.get(&name).and_then(|key| self.checks.get_mut(key));
        if let Some((known, check)) = known.zip(check).filter(|(it, check)| it.is_unchanged(check))
        {
            known.stored = Arc::clone(check);
            return;
        }
        if let Some(key) = self.keys.remove(&name) {
            self.schedule.remove(&key);
            self.checks.remove(&key);
        }
        let key = check.and_then(|check| self.insert(check, now));
        self.keys.extend(key.map(|key| (name, key)));
    }

    fn insert(&mut self, check: &Arc<Check>, now: Now) -> Option<CheckId> {
        let interval = check.definition.as_ref()?.to_probe()?.timing()?.interval;
        self.last_key += 1;
        let key = CheckId::new(&self.last_key.to_string()).ok()?;
        let queue = QueueId { lane: ProbeLane::Socket, source: check.status };
        self.schedule.insert(&key, interval, queue, now);
        let monitored = MonitoredCheck {
            stored: Arc::clone(check),
            status: check.status,
            threshold: StatusThreshold::resume(&self.settings, check),
            critical_since: None,
            written_at: now,
        };
        self.checks.insert(key.clone(), monitored);
        Some(key)
    }

    #[must_use]
    pub fn next_deadline(&self) -> Option<Now> {
        self.schedule.next_deadline()
    }

    /// Returns whether checks are overdue, because slow ones hold all slots.
    #[must_use]
    pub fn is_late(&self, now: Now) -> bool {
        !self.schedule.late_checks(now).is_empty()
    }

    pub fn start_due_runs(&mut self, now: Now) -> Vec<ExternalRun> {
        let runs = self.schedule.start_due_runs(now).into_iter();
        runs.filter_map(|run| {
            Some(ExternalRun { check: Arc::clone(&self.checks.get(&run.id)?.stored), run })
        })
        .collect()
    }

    /// Returns the write that a result requires, if any.
    pub fn finish_run(
        &mut self,
        ExternalRun { run, check }: &ExternalRun,
        result: Option<ExternalResult>,
        view: &View,
        now: Now,
    ) -> Option<Command> {
        let is_current = self.schedule.finish_run(run);
        if !is_current {
            return None;
        }
        let monitored = self.checks.get_mut(&run.id)?;
        let entry = view.node(check.node.folded())?;
        let stored = entry.checks.get(&check.id).filter(|it| monitored.is_unchanged(it))?;
        self.schedule.set_postponed(&run.id, result.is_none(), now);
        let result = result?;
        self.schedule.set_source(&run.id, result.status.unwrap_or(stored.status));
        let operations = monitored.record(entry, stored, result, now)?;
        Some(Command::Transact(Transaction { operations }))
    }
}

impl MonitoredCheck {
    fn is_unchanged(&self, check: &Arc<Check>) -> bool {
        self.stored == *check
            || (self.status == check.status
                && self.stored.create_revision == check.create_revision
                && self.stored.definition == check.definition)
    }

    fn record(
        &mut self,
        entry: &NodeEntry,
        check: &Check,
        result: ExternalResult,
        now: Now,
    ) -> Option<Vec<TxnOperation>> {
        let is_failure = result.status == Some(HealthStatus::Critical);
        self.critical_since.take_if(|_| !is_failure);
        self.status = match result.status {
            Some(status) => self.threshold.record_result(status)?,
            None => check.status,
        };
        let mut definition = check.definition.clone()?;
        let node = check.node.clone();
        let cas = Some(check.modify_revision);
        let subject = TxnSubject::Check(node.clone(), check.id.clone());
        let service_id = check.service.as_ref().map(|it| it.id.clone());
        if is_failure
            && !definition.deregister_after.is_zero()
            && definition.deregister_after <= now.since(*self.critical_since.get_or_insert(now))
            && let Some(id) = service_id
        {
            let is_last = entry.is_reserved() && entry.has_last_external_instance();
            let owner =
                if is_last { TxnSubject::Node(node) } else { TxnSubject::Service(node, id) };
            let service = TxnOperation::Deregister { subject: owner, cas: None };
            return Some(vec![TxnOperation::Deregister { subject, cas }, service]);
        }
        // The output of a passing check may contain a timestamp, and must cause no writes.
        let is_output_due = check.output.is_empty()
            || check.output.starts_with(NOT_CHECKED_PREFIX) != result.status.is_none()
            || (self.status != HealthStatus::Passing && OUTPUT_DELAY <= now.since(self.written_at));
        if self.status == check.status && (!is_output_due || result.output == check.output) {
            return None;
        }
        self.written_at = now;
        definition.status.clear();
        let checks = vec![CheckRegistration {
            name: check.name.clone(),
            notes: check.notes.clone(),
            output: result.output,
            service_id,
            kind: check.kind.clone(),
            definition: Some(definition),
            settings: check.settings.clone(),
            ..CheckRegistration::new(check.id.clone(), self.status)
        }];
        let registration = Box::new(Registration { node, node_info: None, service: None, checks });
        Some(vec![TxnOperation::Register { subject, registration, cas }])
    }
}

/// Each status has its own reserve, so that the timeouts of failing checks cannot delay the others.
impl SlotSource for HealthStatus {
    fn all(_: ProbeLane) -> &'static [Self] {
        &[Self::Passing, Self::Warning, Self::Critical]
    }
}

/// The minimum time between two writes that change only the output of a failing check.
const OUTPUT_DELAY: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use lictor_base::model::check::ExternalCheckDefinition;
    use lictor_base::model::external::EXTERNAL_NODE_META_KEY;
    use lictor_base::model::number::Revision;
    use lictor_state::catalog::Catalog;
    use lictor_state::catalog::apply::apply;

    use super::*;
    use crate::fixture::{check_id, node, node_info};

    fn register(catalog: &mut Catalog, number: u64) {
        let mut info = node_info();
        info.id.clear();
        info.meta.insert(EXTERNAL_NODE_META_KEY.to_owned(), "true".to_owned());
        let definition = ExternalCheckDefinition {
            tcp: "127.0.0.1:1".to_owned(),
            interval: Duration::from_secs(10),
            ..ExternalCheckDefinition::default()
        };
        let check = CheckRegistration {
            definition: Some(definition.into()),
            ..CheckRegistration::new(check_id("tcp"), HealthStatus::Passing)
        };
        let node = node(&format!("n{number}"));
        let registration =
            Registration { node, node_info: Some(info), service: None, checks: vec![check] };
        apply(catalog, Revision(number), Now(0), &Command::Register(Box::new(registration)));
    }

    #[test]
    fn new_check_does_not_visit_the_others() {
        let mut catalog = Catalog::default();
        (1..1_000).for_each(|number| register(&mut catalog, number));
        let mut monitor =
            ExternalMonitor::new(ExternalCheckSettings::default(), CheckConcurrency::MAX);
        monitor.update(&View::new(catalog.clone()), Now(0));
        assert_eq!(monitor.keys.len(), 999);
        // Each check that an update visits gets a key again, so the keys count the visits.
        monitor.keys.clear();
        register(&mut catalog, 1_000);
        monitor.update(&View::new(catalog), Now(0));
        assert_eq!(monitor.keys.len(), 1);
    }
}
