//! Reports unreachable datacenters and overdue backups. They concern the whole cluster, so only the
//! leader reports them.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::kv::BACKUP_DEADLINE_KEY;
use lictor_base::model::name::Datacenter;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::time::Now;
use lictor_base::problems::{ProblemList, ProblemSource};
use tokio::time::sleep;

use crate::clock;
use crate::cluster::pool::PoolHandle;
use crate::leader::{LeaderTask, LeaderTerm};

pub(super) struct ClusterMonitor {
    pub(super) problems: ProblemList,
    pub(super) wan_pool: Option<PoolHandle>,
}

impl LeaderTask for ClusterMonitor {
    const NAME: &'static str = "cluster problems";

    async fn run(&self, term: &LeaderTerm) {
        loop {
            if let Some(pool) = &self.wan_pool {
                let unreachable = describe_unreachable_datacenters(&pool.members());
                self.problems.set(ProblemSource::Datacenters, unreachable);
            }
            let deadline = term.reader.load().kv_pair(BACKUP_DEADLINE_KEY).cloned();
            let overdue = deadline.and_then(|it| describe_overdue_backup(&it.value, clock::now()));
            self.problems.set(ProblemSource::Backups, overdue);
            sleep(POLL_INTERVAL).await;
        }
    }

    fn clean_up(&self) {
        self.problems.set(ProblemSource::Datacenters, []);
        self.problems.set(ProblemSource::Backups, []);
    }
}

/// A datacenter whose servers have all left was removed on purpose, and is not reported.
fn describe_unreachable_datacenters(servers: &[Member]) -> Vec<AgentProblem> {
    let with_status = |status| -> BTreeSet<Datacenter> {
        let servers = servers.iter().filter(|it| it.status == status);
        servers.filter_map(|it| Datacenter::new(it.tags.datacenter()?).ok()).collect()
    };
    let (failed, alive) = (with_status(MemberStatus::Failed), with_status(MemberStatus::Alive));
    let problems = failed.difference(&alive).map(|name| {
        let cause = format!("no server of the datacenter {name} is reachable");
        let next_step =
            "see `lictor members -wan`; remove retired servers with `lictor force-leave`";
        AgentProblem::warning(&format!("datacenter {name}"), &cause, next_step)
    });
    problems.collect()
}

fn describe_overdue_backup(value: &[u8], now: Now) -> Option<AgentProblem> {
    let deadline = Now(str::from_utf8(value).ok()?.parse().ok()?);
    (deadline < now).then(|| {
        let cause = format!("a scheduled backup has been overdue since {deadline}");
        let next_step = format!(
            "see the backup job's log; if the job is disabled, run `lictor kv delete {BACKUP_DEADLINE_KEY}`"
        );
        AgentProblem::warning("backups", &cause, &next_step)
    })
}

const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lictor_base::model::name::NodeName;

    use super::*;

    #[test]
    fn datacenter_is_unreachable_if_it_has_failed_servers_and_no_live_one() {
        use MemberStatus::{Alive, Failed, Left};
        let servers = [("a", Alive), ("a", Failed), ("b", Failed), ("b", Left), ("c", Left)];
        let servers = servers.map(|(datacenter, status)| Member {
            name: NodeName::new("n1").unwrap(),
            address: [10, 0, 0, 1].into(),
            port: 8302,
            tags: Arc::new([("dc", datacenter)].into_iter().collect()),
            status,
        });
        let problems = describe_unreachable_datacenters(&servers);
        assert_eq!(problems.iter().map(|it| &*it.subject).collect::<Vec<_>>(), ["datacenter b"]);
    }

    #[test]
    fn backup_is_overdue_only_after_a_valid_deadline() {
        for (value, is_overdue) in [("999", true), ("1000", false), ("", false), ("soon", false)] {
            let problem = describe_overdue_backup(value.as_bytes(), Now(1_000));
            assert_eq!(problem.is_some(), is_overdue, "{value}");
        }
    }
}
