//! Proposes the changes of maintenance and failover records that no request causes: their
//! deadlines and their migration.

use std::time::Duration;

use lictor_base::model::time::Now;
use lictor_cluster::gossip::pause_after_pass;
use lictor_state::catalog::command::{FailoverAction, MaintenanceEnd};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, View};
use lictor_state::publish::ViewReader;
use tokio::time::sleep;

use crate::clock;
use crate::leader::{LeaderTask, LeaderTerm};

pub(super) struct Deadlines;

impl LeaderTask for Deadlines {
    const NAME: &'static str = "maintenance and failover deadlines";

    async fn run(&self, term: &LeaderTerm) {
        propose_when_due(&term.reader, |command| term.propose(command)).await;
    }
}

async fn propose_when_due<F: Future<Output = bool>>(
    reader: &ViewReader,
    propose: impl Fn(Command) -> F,
) {
    let mut changed = reader.register_waiter(vec![Topic::Maintenance, Topic::Restore]);
    loop {
        let commands = plan_due_commands(&reader.load(), clock::now());
        for command in commands {
            propose(command).await;
        }
        let has_pending_work = has_pending_work(&reader.load());
        // A pass visits all records, so many changes must share one.
        let pause = pause_after_pass(count_records(&reader.load()));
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use lictor_base::model::number::Revision;
    use lictor_state::catalog::Catalog;
    use lictor_state::catalog::apply::apply;
    use lictor_state::publish::view_channel;
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_changes_share_a_pass() {
        let (publisher, reader) = view_channel();
        let mut catalog = Catalog::default();
        let mut start_maintenance = |number: u64, duration: Option<Duration>| {
            let node = format!("n{number}");
            let register =
                json!({"op": "register", "node": node, "machine": {"address": "10.0.0.1"}});
            let start = json!({"op": "maintenance_start", "target": {"node": node}, "reason": "", "duration": duration});
            for command in [register, start] {
                let command = serde_json::from_value(command).unwrap();
                let (_, changes) = apply(&mut catalog, Revision(number), Now(0), &command);
                publisher.publish_changes(View::new(catalog.clone()), &changes);
            }
        };
        // No proposal takes effect, so every pass proposes to end this maintenance once.
        start_maintenance(1, Some(Duration::from_secs(1)));
        (2..=1_000).for_each(|number| start_maintenance(number, None));
        let passes = Cell::new(0);
        let count_pass = |_| {
            passes.update(|it| it + 1);
            ready(true)
        };
        let changes = async {
            for number in 1_001..=1_200 {
                start_maintenance(number, None);
                sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            () = propose_when_due(&reader, count_pass) => unreachable!(),
            () = changes => {}
        }
        assert!((2..=10).contains(&passes.get()), "{passes:?}");
    }
}
