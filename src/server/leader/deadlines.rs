//! Proposes the changes of maintenance and failover records that no request causes: their
//! deadlines and their migration.

use std::time::Duration;

use lictor_base::model::time::Now;
use lictor_cluster::gossip::pause_after_pass;
use lictor_state::catalog::command::{FailoverAction, MaintenanceEnd};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, View};
use tokio::time::sleep;

use crate::clock;
use crate::leader::{LeaderTask, LeaderTerm};

pub(super) struct Deadlines;

impl LeaderTask for Deadlines {
    const NAME: &'static str = "maintenance and failover deadlines";

    async fn run(&self, term: &LeaderTerm) {
        let mut changed = term.reader.register_waiter(vec![Topic::Maintenance, Topic::Restore]);
        loop {
            let commands = plan_due_commands(&term.reader.load(), clock::now());
            for command in commands {
                term.propose(command).await;
            }
            let has_pending_work = has_pending_work(&term.reader.load());
            // A pass visits all records, so many changes must share one.
            let pause = pause_after_pass(count_records(&term.reader.load()));
            if !pause.is_zero() {
                sleep(pause).await;
            }
            tokio::select! {
                biased;
                () = changed.changed() => {}
                // A step of the wall clock wakes no waiter.
                () = sleep(POLL_INTERVAL), if has_pending_work => {}
            }
        }
    }
}

fn plan_due_commands(view: &View, now: Now) -> Vec<Command> {
    let expired = view.maintenance_records().filter(|it| it.until.is_some_and(|end| end <= now));
    let ends = expired.map(|record| {
        let awaits_checks = !view.instances_to_recheck(&record.target).is_empty();
        let target = record.target.clone();
        Command::MaintenanceEnd(MaintenanceEnd {
            target,
            only_if_expired: true,
            awaits_checks,
            deletes_unused_record: false,
            kind: None,
        })
    });
    let due = view.failover_records().into_iter().filter(|(_, it)| it.is_review_due(now));
    let actions = due
        .map(|(name, _)| FailoverAction::Review(name))
        .chain(view.needs_failover_migration().then_some(FailoverAction::Migrate));
    ends.chain(actions.map(Command::from)).collect()
}

fn has_pending_work(view: &View) -> bool {
    view.needs_failover_migration()
        || view.maintenance_records().any(|it| it.until.is_some())
        || view.failover_records().values().any(|it| it.has_deadline())
}

fn count_records(view: &View) -> usize {
    view.maintenance_records().len() + view.failover_records().len()
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
