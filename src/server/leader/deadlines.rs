//! Proposes the changes of maintenance and failover records that no request causes: their
//! deadlines, their migration, and the warning after a recovery.

use std::path::Path;
use std::time::Duration;

use lictor_base::model::time::Now;
use lictor_cluster::raft::RECOVERY_MARKER_FILE;
use lictor_state::catalog::command::{FailoverAction, MaintenanceEnd};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, CommandLevel, View};
use lictor_state::cluster::ReadConsistency;
use tokio::time::sleep;

use crate::clock;
use crate::leader::duties::LeaderLoop;

/// Never returns.
pub(crate) async fn run(leader: &LeaderLoop) {
    let marker = leader.data_dir.as_ref().map(|dir| dir.join(RECOVERY_MARKER_FILE));
    if let Some(marker) = marker.filter(|marker| marker.exists()) {
        report_recovery(leader, &marker).await;
    }
    let mut changed = leader.reader.register_waiter(vec![Topic::Maintenance, Topic::Restore]);
    loop {
        if leader.term_as_leader().is_some() {
            let level = leader.proposer.command_level();
            let commands = plan_due_commands(&leader.reader.load(), level, clock::now());
            for command in commands {
                leader.propose(command).await;
            }
        }
        let has_pending_work = has_pending_work(&leader.reader.load());
        tokio::select! {
            biased;
            () = changed.changed() => {}
            // Neither an election, an upgrade nor a step of the wall clock wakes a waiter.
            () = sleep(POLL_INTERVAL), if has_pending_work => {}
        }
    }
}

fn plan_due_commands(view: &View, level: CommandLevel, now: Now) -> Vec<Command> {
    let expired = view.maintenance_records().filter(|it| it.until.is_some_and(|end| end <= now));
    let ends = expired.map(|record| {
        let awaits_checks = !view.instances_to_recheck(&record.target).is_empty();
        let target = record.target.clone();
        Command::MaintenanceEnd(MaintenanceEnd { target, only_if_expired: true, awaits_checks })
    });
    let due = view.failover_records().into_iter().filter(|(_, it)| it.is_review_due(now));
    let actions = due
        .map(|(name, _)| FailoverAction::Review(name))
        .chain(view.needs_failover_migration().then_some(FailoverAction::Migrate))
        .filter(|_| CommandLevel::FAILOVER <= level);
    ends.chain(actions.map(Command::from)).collect()
}

fn has_pending_work(view: &View) -> bool {
    view.needs_failover_migration()
        || view.maintenance_records().any(|it| it.until.is_some())
        || view.failover_records().values().any(|it| it.has_deadline())
}

/// Marks the failover records as unconfirmed, because the lost servers may have had newer ones.
async fn report_recovery(leader: &LeaderLoop, marker: &Path) {
    loop {
        if leader.proposer.read_barrier(ReadConsistency::Lease).await.is_ok() {
            let is_needed = !leader.reader.load().failover_records().is_empty()
                && CommandLevel::FAILOVER <= leader.proposer.command_level();
            if !is_needed || leader.propose(FailoverAction::MarkUnconfirmed.into()).await {
                break;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    if let Err(error) = fs_err::remove_file(marker) {
        tracing::warn!(%error, "the next start will report the recovery again");
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
