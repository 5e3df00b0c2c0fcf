//! Briefly tolerates the services and checks that the catalog API adds to this agent's node. The tests
//! of client libraries use such an entry in their next request, because Consul removes it late.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::state::NodeEntry;
use lictor_state::publish::TopicWaiter;

use crate::clock::AgentClock;
use crate::sync::SyncPlan;
use crate::sync::log::SyncedItem;
use crate::sync::task::SyncBaseline;

/// The time at which each postponed removal is due, by the revision that created the entry.
#[derive(Default)]
pub(crate) struct ForeignEntries(BTreeMap<Revision, Now>);

impl ForeignEntries {
    /// Returns `true` when a removal is due, or `false` when the node's `entry` changes.
    pub(super) async fn wait(&self, entry: &mut TopicWaiter, clock: AgentClock) -> bool {
        tokio::select! {
            biased;
            () = clock.sleep_until_deadline(self.0.values().min().copied()) => true,
            () = entry.changed() => false,
        }
    }

    /// Takes the removals that are not due out of `plan`. `before` describes the previous sync.
    pub(super) fn postpone_removals(
        &mut self,
        plan: &mut SyncPlan,
        entry: &NodeEntry,
        before: &SyncBaseline,
        now: Now,
    ) {
        let mut find_due_time = |command: &Command| {
            let item = SyncedItem::from_command(command)?;
            let created = match &item {
                SyncedItem::ServiceRemoved(id) if !before.local.services.contains_key(id) => {
                    entry.services.get(id)?.create_revision
                }
                SyncedItem::CheckRemoved(id) if !before.local.checks.contains_key(id) => {
                    entry.checks.get(id).filter(|it| !it.is_maintenance())?.create_revision
                }
                _ => return None,
            };
            if before.revision < created {
                return Some(*self.0.entry(created).or_insert(now.after(TOLERANCE)));
            }
            self.0.get(&created).copied()
        };
        for commands in [&mut plan.commands, &mut plan.final_commands] {
            commands.retain(|command| find_due_time(command).is_none_or(|due| due <= now));
        }
    }

    /// Forgets the removals that a sync at `now` includes.
    pub(super) fn record_sync(&mut self, now: Now) {
        self.0.retain(|_, due| now < *due);
    }
}

const TOLERANCE: Duration = Duration::from_secs(1);
