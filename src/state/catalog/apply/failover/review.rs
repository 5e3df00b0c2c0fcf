//! Computes a service's next failover record from the health of its instances.
//!
//! A primary is starting while all its failed checks have a grace. If it was serving, the standbys
//! wait for it. If it was drained, they serve until its deadline. Only maintenance extends that.
//!
//! A check carries its grace in the write that makes it critical, because a separate request could
//! arrive before the instance begins to serve. The agent ends the grace after its last run, and the
//! deadline covers TTL checks and agents that keep restarting.

use std::collections::BTreeMap;

use lictor_base::model::limits::{PRIMARY_FAILURE_TIME, PRIMARY_RETURN_TIME};
use lictor_base::model::name::ServiceName;
use lictor_base::model::number::Priority;
use lictor_base::model::time::Now;

use crate::catalog::CommandLevel;
use crate::catalog::apply::replay;
use crate::catalog::failover::{FailoverRecord, Grace, InstanceKey, ServingInstance, Takeover};
use crate::catalog::state::{Catalog, Instance};

/// Returns `None` if the service no longer needs a record.
pub(super) fn review_service(
    catalog: &Catalog,
    name: &ServiceName,
    record: FailoverRecord,
    level: CommandLevel,
) -> Option<FailoverRecord> {
    let now = catalog.tables.clock;
    let mut review = ServiceReview { catalog, name, now, level, record };
    review.update_startup_deadlines();
    review.decide();
    let mut record = review.record;
    let is_unused = !catalog.services.contains_key(name);
    record.unused_since = is_unused.then(|| record.unused_since.unwrap_or(now));
    let is_needed = record.takeover.is_some()
        || !record.replaced.is_empty()
        || record.serving.values().any(|it| !it.failback.0)
        || catalog.instances_by_key(name).any(|(_, it)| !it.service.failback.0);
    (is_needed && !record.is_expired(now)).then_some(record)
}

struct ServiceReview<'a> {
    catalog: &'a Catalog,
    name: &'a ServiceName,
    now: Now,
    /// The level of the log entry that causes the review.
    level: CommandLevel,
    record: FailoverRecord,
}

type ServingSet = BTreeMap<InstanceKey, ServingInstance>;

impl<'a> ServiceReview<'a> {
    fn update_startup_deadlines(&mut self) {
        let mut serving = self.record.serving.clone();
        for (key, ServingInstance { priority, startup_deadline, .. }) in &mut serving {
            // The deadline also runs while the instance's agent is away.
            if let Some(instance) = self.find(key) {
                *startup_deadline = instance.grace_end().and_then(|end| {
                    if instance.checks().any(|it| it.is_ending_maintenance()) {
                        // The agent is rerunning the checks, and will then send a new grace.
                        Some(end.max(self.now.after(PRIMARY_RETURN_TIME)))
                    } else if instance.checks().any(|it| it.is_maintenance()) {
                        Some(end)
                    } else {
                        startup_deadline.or(self.is_drained(instance, *priority).then_some(end))
                    }
                });
            }
            startup_deadline.take_if(|deadline| *deadline <= self.now);
        }
        self.record.serving = serving;
    }

    /// Returns whether an instance is in maintenance, or a standby still serves in its place.
    fn is_drained(&self, instance: &Instance, priority: Priority) -> bool {
        instance.checks().any(|it| it.counts_as_maintenance())
            || self.record.serving.values().any(|it| priority < it.priority)
    }

    fn decide(&mut self) {
        let available = || self.unheld_instances().filter(|(_, it)| self.catalog.is_available(it));
        let Some(best) = available().map(|(_, it)| it.service.priority).min() else {
            return self.record_outage();
        };
        let successors: ServingSet = (available().filter(|(_, it)| it.service.priority == best))
            .map(|(key, it)| (key.clone(), ServingInstance::new(best, it.service.failback)))
            .collect();
        let displaced = self.find_displaced_primaries(best, &successors);
        if !displaced.is_empty() {
            return self.fail_over(best, successors, displaced);
        }
        let absent = self.find_absent_predecessors(best);
        let (failed, drained): (ServingSet, ServingSet) =
            absent.into_iter().partition(|(key, serving)| {
                self.find(key)
                    .is_none_or(|it| it.has_failed() && serving.startup_deadline.is_none())
            });
        if failed.is_empty() {
            return self.continue_with(best, successors, drained);
        }
        if !replay::keeps_displaced_standbys(self.level) {
            self.displace_worse_standbys(best, &successors);
        }
        let primary = failed.values().filter(|it| !it.failback.0).map(|it| it.priority).min();
        if matches!(self.record.grace, Some(Grace::Departed { .. })) {
            if self.is_still_away(&failed) {
                return;
            }
            // The agent has returned, and its process may still be starting.
            self.record.grace = Some(Grace::Outage);
        }
        if self.record.grace.is_none_or(|it| matches!(it, Grace::Startup { .. }))
            && (self.has_starting_primary(&failed)
                || self.were_absent_together(&failed, &successors))
        {
            self.record.grace = Some(Grace::Outage);
        }
        if let Some((priority, until)) = primary.zip(self.grace_end()) {
            let failed = failed.keys().filter_map(|key| self.find(key));
            let priority = if replay::serving_standby_must_wait(self.level, failed) {
                priority
            } else {
                // A standby that serves keeps serving.
                self.record.serving.values().map(|it| it.priority).fold(priority, Ord::max)
            };
            self.record.grace = Some(Grace::Waiting { until, priority });
            return;
        }
        // The failure of a standby does not replace the primary for which it merely stood in.
        let best_failed = failed.values().map(|it| it.priority).min();
        let kept = drained.into_iter().filter(|(_, it)| Some(it.priority) < best_failed);
        self.fail_over(best, successors.into_iter().chain(kept).collect(), failed);
    }

    /// Handles a service that has no instance to name.
    fn record_outage(&mut self) {
        let is_running = self.record.grace.is_some_and(|it| it.running_until(self.now).is_some());
        if !is_running {
            let is_down = self.unheld_instances().all(|(_, it)| it.has_failed());
            let lasting =
                self.record.grace.filter(|it| matches!(it, Grace::Outage | Grace::Departed { .. }));
            self.record.grace = is_down.then_some(Grace::Outage).or(lasting);
        }
    }

    /// Returns the instances that served with a better priority than `best`, and cannot serve now.
    fn find_absent_predecessors(&self, best: Priority) -> ServingSet {
        let absent = self.record.serving.iter().filter_map(|(key, serving)| {
            let instance = self.find(key);
            let failback = instance.map_or(serving.failback, |it| it.service.failback);
            (serving.priority < best && instance.is_none_or(|it| !self.catalog.is_available(it)))
                .then(|| (key.clone(), ServingInstance { failback, ..*serving }))
        });
        absent.collect()
    }

    /// Returns the primaries that have left, and whose priority another instance has taken during the
    /// wait for them, as when an operator promotes the standby early.
    fn find_displaced_primaries(&self, best: Priority, successors: &ServingSet) -> ServingSet {
        let serving = &self.record.serving;
        let is_promotion = matches!(self.record.grace, Some(Grace::Departed { .. }))
            && successors.keys().all(|key| serving.get(key).is_none_or(|it| it.priority != best));
        let displaced = serving
            .iter()
            .filter(|(key, it)| is_promotion && best <= it.priority && self.find(key).is_none());
        displaced.map(|(key, it)| (key.clone(), *it)).collect()
    }

    /// Records that a better standby has begun to serve during the wait for a primary. The others
    /// must then wait too. They could otherwise replace that standby without a hold.
    fn displace_worse_standbys(&mut self, best: Priority, successors: &ServingSet) {
        let serving = &mut self.record.serving;
        if serving.values().all(|it| it.priority <= best) {
            return;
        }
        serving.retain(|_, it| it.priority < best);
        serving.extend(successors.clone());
        if let Some(Grace::Departed { priority, .. }) = &mut self.record.grace {
            *priority = best;
        }
    }

    /// Returns whether the wait for an agent that has left continues. The failure of another instance
    /// must not restart it.
    fn is_still_away(&self, failed: &ServingSet) -> bool {
        let is_unregistered = |key| self.find(key).is_none();
        if replay::takes_any_failure_for_a_return(self.level) {
            failed.keys().all(is_unregistered)
        } else {
            failed.keys().any(is_unregistered)
        }
    }

    /// A drained primary does not count, because it has failed only if its deadline has passed.
    fn has_starting_primary(&self, failed: &ServingSet) -> bool {
        failed.iter().any(|(key, serving)| {
            self.find(key).is_some_and(|it| {
                it.grace_end().is_some_and(|end| self.now < end)
                    && !self.is_drained(it, serving.priority)
            })
        })
    }

    /// A primary's node fails late, so the standbys may have failed and returned during its absence.
    fn were_absent_together(&self, failed: &ServingSet, successors: &ServingSet) -> bool {
        let entry = |(node, _): &InstanceKey| self.catalog.nodes.get(node);
        let has_just_returned = |key| {
            entry(key).and_then(|it| it.serf_health()).is_some_and(|check| {
                check.create_revision < check.modify_revision
                    && self.now.since(check.status_since) < PRIMARY_FAILURE_TIME
            })
        };
        failed.keys().filter_map(entry).any(|it| it.is_marked_failed())
            && successors.keys().all(has_just_returned)
    }

    fn grace_end(&self) -> Option<Now> {
        match self.record.grace? {
            Grace::Outage => Some(self.now.after(PRIMARY_RETURN_TIME)),
            grace @ (Grace::Startup { .. } | Grace::Waiting { .. } | Grace::Departed { .. }) => {
                grace.running_until(self.now)
            }
        }
    }

    /// Records who serves if nothing has failed. The predecessors are merely in maintenance.
    fn continue_with(&mut self, best: Priority, successors: ServingSet, predecessors: ServingSet) {
        // A promoted standby that takes the old primary's priority must not end the takeover.
        let is_new = successors.keys().all(|key| !self.record.serving.contains_key(key));
        if is_new && self.record.takeover.is_some_and(|it| best < it.priority) {
            self.set_takeover(best);
        }
        self.record.serving = successors.into_iter().chain(predecessors).collect();
        self.record.grace.take_if(|grace| !matches!(grace, Grace::Startup { .. }));
    }

    fn fail_over(&mut self, best: Priority, serving: ServingSet, failed: ServingSet) {
        self.set_takeover(best);
        let primaries = failed.into_iter().filter(|(_, it)| !it.failback.0);
        self.record.replaced.extend(primaries.map(|(key, _)| (key, self.now)));
        self.record.released.clear();
        self.record.serving = serving;
        self.record.grace = None;
        self.record.decided_at = Some(self.now);
    }

    fn set_takeover(&mut self, priority: Priority) {
        // A better priority covers fewer instances, but only an operator may release one.
        if self.record.takeover.is_some_and(|before| priority < before.priority) {
            self.record.replaced = self.catalog.list_holds(self.name, &self.record);
        }
        self.record.takeover = Some(Takeover { priority, since: self.now });
    }

    fn unheld_instances(&self) -> impl Iterator<Item = (&'a InstanceKey, &'a Instance)> {
        let instances = self.catalog.instances_by_key(self.name).map(|(key, it)| (key, &**it));
        instances.filter(|(key, it)| self.record.held_since(key, &it.service).is_none())
    }

    fn find(&self, key: &InstanceKey) -> Option<&'a Instance> {
        Some(self.catalog.services.get(self.name)?.instances.get(key)?)
    }
}
