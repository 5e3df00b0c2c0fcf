//! Passes the outcome of a conflict over this agent's name to its sync, and reports the other agent.
//!
//! An agent that yields stays out of the gossip pool, so it cannot report anything to the servers. It
//! keeps calling the agent that has the name, which reports it instead. Only its own `status` shows its
//! side of the conflict.

use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::cluster::name_claim::NameClaim;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_cluster::gossip::NameStatus;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Never returns.
pub(super) async fn track_name_claim(
    mut status: watch::Receiver<NameStatus>,
    published: watch::Sender<NameClaim>,
    problems: ProblemList,
) {
    let verification_end = Instant::now() + VERIFICATION_TIME_MAX;
    loop {
        let NameStatus { mut claim, rival, claimant } = status.borrow_and_update().clone();
        let now = Instant::now();
        if claim == NameClaim::Unverified
            && (now >= verification_end || *published.borrow() == NameClaim::Held)
        {
            claim = NameClaim::Held;
        }
        published.send_if_modified(|it| std::mem::replace(it, claim) != claim);
        let claimant = claimant.map(|(address, at)| (address, at + CALL_VALIDITY));
        let claimant = claimant.filter(|(_, until)| now < *until);
        let problem = match rival {
            Some((_, address)) => Some(describe_rival(address)),
            None => claimant.map(|(address, _)| describe_claimant(address)),
        };
        problems.set(ProblemSource::NameConflict, problem);
        let deadline = match claim {
            NameClaim::Unverified => Some(verification_end),
            NameClaim::Yielded | NameClaim::Held => claimant.map(|it| it.1),
        };
        tokio::select! {
            biased;
            Ok(()) = status.changed() => {}
            () = sleep_until(deadline.unwrap_or(now)), if deadline.is_some() => {}
            else => std::future::pending().await,
        }
    }
}

fn describe_claimant(address: SocketAddr) -> AgentProblem {
    let cause = format!(
        "another agent at {address} has the same name or node ID, and its services are not in DNS"
    );
    let next_step = "stop that agent, or give it its own name and an empty data directory";
    AgentProblem::warning(SUBJECT, &cause, next_step)
}

fn describe_rival(address: SocketAddr) -> AgentProblem {
    let cause = format!(
        "it stays out of the cluster of the agent at {address}, which has the same name or node ID"
    );
    let next_step = "stop this agent, or give it its own name and an empty data directory";
    AgentProblem::critical(SUBJECT, &cause, next_step)
}

const SUBJECT: &str = "duplicate agent";

/// An agent whose gossip port is blocked must still register its services.
const VERIFICATION_TIME_MAX: Duration = Duration::from_secs(3);

/// An agent that yields calls every five seconds.
const CALL_VALIDITY: Duration = Duration::from_secs(12);
