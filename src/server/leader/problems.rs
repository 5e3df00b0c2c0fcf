//! Reports unreachable datacenters and overdue backups. They concern the whole cluster, so only the
//! leader reports them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::kv::BACKUP_DEADLINE_KEY;
use lictor_base::model::name::Datacenter;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use lictor_base::model::time::Now;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_cluster::leader::alive_servers;
use tokio::time::{Instant, sleep};

use crate::clock;
use crate::cluster::datacenters::DatacenterRouter;
use crate::cluster::pool::PoolHandle;
use crate::leader::{LeaderTask, LeaderTerm};

pub(super) struct ClusterMonitor {
    pub(super) problems: ProblemList,
    pub(super) wan: Option<(PoolHandle, DatacenterRouter)>,
}

impl LeaderTask for ClusterMonitor {
    const NAME: &'static str = "cluster problems";

    async fn run(&self, term: &LeaderTerm) {
        let started = Instant::now();
        loop {
            let deadline = term.reader.load().kv_pair(BACKUP_DEADLINE_KEY).cloned();
            let overdue = deadline.and_then(|it| describe_overdue_backup(&it.value, clock::now()));
            self.problems.set(ProblemSource::Backups, overdue);
            if let Some((pool, router)) = &self.wan {
                let servers = pool.members();
                let names = router.remote_datacenters();
                let blocked =
                    join_all(names.iter().map(|it| probe_rpc_ports(router, it, &servers))).await;
                let unreachable = describe_unreachable_datacenters(&servers);
                let is_join_overdue =
                    router.has_never_joined() && started.elapsed() >= JOIN_TIME_MAX;
                let never_joined = is_join_overdue.then(describe_failed_join);
                self.problems.set(
                    ProblemSource::Datacenters,
                    blocked.into_iter().flatten().chain(unreachable).chain(never_joined),
                );
            }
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
    let failed = with_status(MemberStatus::Failed);
    let alive = with_status(MemberStatus::Alive);
    let problems = failed.difference(&alive).map(|name| {
        let cause = format!("no server of the datacenter {name} is reachable");
        let next_step =
            "see `lictor members -wan`; remove retired servers with `lictor force-leave`";
        AgentProblem::warning(&format!("datacenter {name}"), &cause, next_step)
            .caused_by(Condition::DatacenterUnreachable)
    });
    problems.collect()
}

/// Reports a datacenter whose live servers take part in gossip, but fail two calls each.
async fn probe_rpc_ports(
    router: &DatacenterRouter,
    name: &Datacenter,
    servers: &[Member],
) -> Option<AgentProblem> {
    let mut servers = servers.to_vec();
    servers
        .retain(|it| it.tags.datacenter().is_some_and(|dc| dc.eq_ignore_ascii_case(name.as_str())));
    let peers = alive_servers(&servers);
    let port = peers.first()?.address.port();
    for delay in [Duration::ZERO, RETRY_DELAY] {
        sleep(delay).await;
        if join_all(peers.iter().map(|it| router.is_reachable(it.address))).await.contains(&true) {
            return None;
        }
    }
    let cause = format!("no server of the datacenter {name} responds on its RPC port");
    let next_step =
        format!("open TCP port {port} between the servers, and compare their TLS settings");
    let problem = AgentProblem::warning(&format!("datacenter {name}"), &cause, &next_step);
    Some(problem.caused_by(Condition::DatacenterUnreachable))
}

fn describe_failed_join() -> AgentProblem {
    let cause = "`retry_join_wan` has never reached a server of another datacenter";
    let next_step = "see this server's log for the reason, or remove the setting";
    AgentProblem::warning("WAN join", cause, next_step)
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

const JOIN_TIME_MAX: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(2);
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
