//! Passes the outcome of a conflict over this agent's name to its sync, and reports the other agent.
//!
//! An agent that yields stays out of the gossip pool, so it cannot report anything to the servers. It
//! keeps calling the agent that has the name, which reports it instead.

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
        let NameStatus { mut claim, claimant } = *status.borrow_and_update();
        let now = Instant::now();
        if claim == NameClaim::Unverified
            && (now >= verification_end || *published.borrow() == NameClaim::Held)
        {
            claim = NameClaim::Held;
        }
        published.send_if_modified(|it| std::mem::replace(it, claim) != claim);
        let claimant = claimant.map(|(address, at)| (address, at + CALL_VALIDITY));
        let claimant = claimant.filter(|(_, until)| now < *until);
        problems.set(ProblemSource::NameConflict, claimant.map(|it| describe_claimant(it.0)));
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
    let cause =
        format!("another agent at {address} has the same name, and its services are not in DNS");
    let next_step = "stop that agent, or give it another name and an empty data directory";
    AgentProblem::warning("duplicate name", &cause, next_step)
}

/// An agent whose gossip port is blocked must still register its services.
const VERIFICATION_TIME_MAX: Duration = Duration::from_secs(3);

/// An agent that yields calls every five seconds.
const CALL_VALIDITY: Duration = Duration::from_secs(12);
