//! Raises a problem while this agent answers from an old catalog.
//!
//! Each agent judges only its own age, so this covers read replicas and servers outside the Raft
//! configuration, and needs no call. The agent cannot know whether the cluster has a leader; the
//! diagnosis omits the problem if it has none.

use std::time::Duration;

use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use lictor_base::model::time::GoDuration;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_state::cluster::Proposer;
use tokio::time::sleep;

/// Never returns.
pub(super) async fn report_stale_answers(
    proposer: &dyn Proposer,
    problems: &ProblemList,
    is_server: bool,
) {
    let age = || proposer.leader_contact().last_contact;
    // A restarted agent begins with the age of its stored data.
    sleep(AGE_MAX).await;
    loop {
        sleep(AGE_MAX.saturating_sub(age()).max(POLL_INTERVAL)).await;
        if age() < AGE_MAX {
            continue;
        }
        // The age jumps if the process was suspended, or if a client agent calls a stale server.
        sleep(CONFIRMATION_DELAY).await;
        while age() >= AGE_MAX {
            problems.set(ProblemSource::Age, [describe_stale_answers(is_server)]);
            sleep(POLL_INTERVAL).await;
        }
        problems.set(ProblemSource::Age, []);
    }
}

fn describe_stale_answers(is_server: bool) -> AgentProblem {
    let cause = format!(
        "This agent's answers are stale, and may lack the changes of more than {}",
        GoDuration(AGE_MAX)
    );
    let next_step = if is_server {
        "check its link to the leader and its disk, and that `lictor operator raft list-peers` lists it"
    } else {
        "check its link to the servers, also for large packets (MTU)"
    };
    AgentProblem::warning("stale answers", &cause, next_step).caused_by(Condition::StaleAnswers)
}

const AGE_MAX: Duration = Duration::from_secs(30);

const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(500);
