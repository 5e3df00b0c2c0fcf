//! Lets a standby take over only if it has outlived the primary.
//!
//! At the end of the wait for a primary, each of its standbys must either show a new sign of life, or
//! fail. If all fail first, the catalog records an outage instead of a failover.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::limits::{PRIMARY_FAILURE_TIME, PRIMARY_RETURN_TIME};
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::time::Now;
use lictor_state::catalog::command::FailoverAction;

use super::{Inquiry, LivenessPlan, NodeLiveness, NodeRole};

/// A service whose primary's agent has left on a signal.
#[derive(Clone, Debug)]
pub struct Departure {
    /// The service, and the start of its wait by the catalog's clock.
    pub(super) key: (ServiceName, Now),
    /// Whether gossip has no record of the agent, as after a restart of the whole cluster.
    pub(super) is_absent: bool,
    pub(super) standbys: BTreeSet<NodeName>,
}

/// When the wait for each primary ends, or has ended.
#[derive(Debug, Default)]
pub(super) struct TakeoverTimers {
    lost: BTreeMap<NodeName, Now>,
    departed: BTreeMap<(ServiceName, Now), Now>,
}

impl TakeoverTimers {
    /// Removes the failures of primaries from `plan` while their standbys are in doubt.
    pub(super) fn delay_failures(
        &mut self,
        now: Now,
        inquiries: &Inquiries,
        plan: &mut LivenessPlan,
    ) {
        self.lost.retain(|name, _| plan.verdicts.get(name) == Some(&NodeLiveness::Failed));
        let mut delayed = BTreeMap::new();
        for (name, Inquiry { node, .. }) in inquiries {
            if node.has_primary && plan.verdicts.get(name) == Some(&NodeLiveness::Failed) {
                let due = *self.lost.entry(name.clone()).or_insert(now);
                let silent = find_silent(&node.standbys, inquiries, due, now);
                if !silent.is_empty() {
                    plan.verdicts.remove(name);
                    delayed.insert(name, silent);
                }
            }
        }
        // Nodes that are each other's standbys would wait for each other, so they fail in one write.
        while let Some((&name, _)) =
            delayed.iter().find(|(_, silent)| silent.iter().any(|it| !delayed.contains_key(it)))
        {
            delayed.remove(name);
        }
        plan.verdicts
            .extend(delayed.into_keys().map(|it| (it.clone(), NodeLiveness::FailedTogether)));
    }

    /// Returns the takeovers that are due. `is_isolated` means that no client agent responds.
    pub(super) fn plan_takeovers(
        &mut self,
        now: Now,
        inquiries: &Inquiries,
        departures: Vec<Departure>,
        is_isolated: bool,
    ) -> Vec<FailoverAction> {
        let previous = std::mem::take(&mut self.departed);
        let mut takeovers = Vec::new();
        for Departure { key, is_absent, standbys } in departures {
            let wait =
                if is_absent || is_isolated { PRIMARY_RETURN_TIME } else { PRIMARY_FAILURE_TIME };
            let mut due = match previous.get(&key) {
                Some(due) if !is_isolated => *due,
                _ => now.after(wait),
            };
            if due <= now && find_silent(&standbys, inquiries, due, now).is_empty() {
                takeovers.push(FailoverAction::TakeOver(key.0.clone(), key.1));
                // The write may fail.
                due = now.after(super::IDLE_INTERVAL);
            }
            self.departed.insert(key, due);
        }
        takeovers
    }
}

type Inquiries = BTreeMap<NodeName, Inquiry>;

/// Returns the standbys without a sign of life since `due`. One that neither responds nor fails delays
/// a takeover by at most `PRIMARY_RETURN_TIME`.
fn find_silent<'a>(
    standbys: &'a BTreeSet<NodeName>,
    inquiries: &Inquiries,
    due: Now,
    now: Now,
) -> Vec<&'a NodeName> {
    let is_alive =
        |it: &Inquiry| it.node.role == NodeRole::Leader || Some(due) <= it.last_sign_of_life();
    if PRIMARY_RETURN_TIME <= now.since(due) {
        return Vec::new();
    }
    standbys.iter().filter(|name| !inquiries.get(*name).is_some_and(is_alive)).collect()
}
