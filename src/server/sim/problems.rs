//! Raises problems at agents during a run, and checks what the servers report.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::name::ServiceName;
use lictor_base::model::report::agent_problem::{AgentProblem, ServiceNotice};
use lictor_base::problems::ProblemSource;
use lictor_cluster::raft::RaftNode;
use lictor_state::cluster::Proposer as _;
use tokio::time::{Instant, sleep};

use crate::sim::hosts::Hosts;

/// Keeps raising, changing and ending a problem and a notice at random agents.
pub(super) async fn change_problems(hosts: Hosts, mut rng: Rng) {
    loop {
        sleep(Duration::from_millis(rng.u64(..2_000))).await;
        let Some(handle) = hosts.random_agent(&mut rng) else { continue };
        let number = rng.u8(..3);
        let service = ServiceName::new("workload").unwrap();
        let text = format!("cause {number}");
        let problem = rng.bool().then(|| AgentProblem::warning("workload", &text, "wait"));
        let notice = (number != 0).then_some(ServiceNotice {
            service,
            instance: None,
            text,
            is_unsynced: false,
            is_denied: false,
        });
        let change = async {
            handle.agent.problems().own.set(SOURCE, problem);
            handle.agent.problems().own.set_notices(SOURCE, Vec::from_iter(notice));
        };
        handle.run_in_process(change).await;
    }
}

/// Waits until the agents have only the workload's problems, and every server reports exactly those.
pub(super) async fn await_problem_convergence(
    hosts: &Hosts,
    deadline: Instant,
) -> Result<(), String> {
    loop {
        let Some(error) = find_real_problem(hosts).or_else(|| find_wrong_report(hosts)) else {
            return Ok(());
        };
        if deadline <= Instant::now() {
            return Err(format!("after recovery, {error}"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until an agent raises a problem by itself, and describes it.
pub(super) async fn wait_for_real_problem(hosts: &Hosts) -> String {
    loop {
        if let Some(problem) = find_real_problem(hosts) {
            return problem;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn find_real_problem(hosts: &Hosts) -> Option<String> {
    hosts.running().iter().find_map(|handle| {
        let cluster = handle.agent.raft().map_or_default(RaftNode::cluster_status);
        if let Some((server, finding)) = cluster.findings_of_leader().next() {
            return Some(format!("the leader finds that {}: {finding}", server.node));
        }
        let mut problems = handle.agent.problems().own.all().into_iter();
        // The workloads keep requesting the services that they have removed.
        let (_, problem) =
            problems.find(|(source, it)| *source != SOURCE && it.vanished_from.is_none())?;
        Some(format!("{} has the problem: {problem}", handle.name()))
    })
}

fn find_wrong_report(hosts: &Hosts) -> Option<String> {
    let running = hosts.running();
    let mut expected = BTreeSet::new();
    for handle in &running {
        let problems = handle.agent.problems().own.of_source(SOURCE);
        expected.extend(problems.iter().map(|it| format!("{}: {it}", handle.name())));
        let notices = handle.agent.problems().own.to_report().notices;
        expected.extend(notices.iter().map(|it| format!("{}: {it:?}", handle.name())));
    }
    running.iter().filter(|handle| handle.agent.raft().is_some()).find_map(|server| {
        let mut actual = BTreeSet::new();
        for it in server.agent.problems().reports() {
            let problems = it.report.problems.iter().filter(|it| it.vanished_from.is_none());
            actual.extend(problems.map(|problem| format!("{}: {problem}", it.node)));
            actual
                .extend(it.report.notices.iter().map(|notice| format!("{}: {notice:?}", it.node)));
        }
        (actual != expected)
            .then(|| format!("{} reports {actual:?}, not {expected:?}", server.name()))
    })
}

/// No simulated agent has zone files, so none raises problems of this source itself.
const SOURCE: ProblemSource = ProblemSource::Zones;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
