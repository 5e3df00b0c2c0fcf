//! Tests concurrent enrolments through different servers while leaders fail.

use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::model::cluster::enrolment::{Digest, EnrolmentError};
use lictor_base::model::principal::Principal;
use lictor_state::catalog::command::Enrolment;
use lictor_state::catalog::fixture::enrolment::{agent_token, enrolment, join_token};
use lictor_state::catalog::{Command, Rejection, Reply};
use lictor_state::cluster::Proposer as _;
use tokio::time::{sleep, timeout};

use crate::sim::SimServers;

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn join_token_admits_exactly_as_many_machines_as_it_has_uses() {
    // The leader dies before, during and after the replication of the first enrolments.
    for fault_delay_ms in [0, 2, 10] {
        let servers = SimServers::start_cluster(3).await;
        for (secret, uses_max) in TOKENS {
            let create = |_| Command::JoinTokenCreate(Box::new(join_token(secret, uses_max)));
            propose_with_retries(&servers, 0, create).await;
        }
        let contenders = TOKENS.map(|(secret, _)| {
            let servers = &servers;
            join_all((0..CONTENDERS).map(move |number| enrol_twice(servers, secret, number)))
        });
        let faults = kill_and_isolate_leaders(&servers, Duration::from_millis(fault_delay_ms));
        let (results, ()) = tokio::join!(join_all(contenders), faults);

        let mut admitted = Vec::new();
        for ((_, uses_max), nodes) in TOKENS.into_iter().zip(results) {
            assert_eq!(nodes.iter().flatten().count(), usize::try_from(uses_max).unwrap());
            admitted.extend(nodes.into_iter().flatten());
        }
        admitted.sort();
        for number in 1..=3 {
            let view = || Some(servers.reader(number).load_full());
            let find = || view().filter(|view| admitted.len() <= view.pki().machines().count());
            let view = servers.wait_for("the machines to be replicated", find).await;
            let machines: Vec<_> = view.pki().machines().map(|it| it.node.to_string()).collect();
            assert_eq!(machines, admitted);
            for (secret, uses_max) in TOKENS {
                let token = view.pki().join_token(&Digest::of(secret.as_bytes())).unwrap();
                assert_eq!(token.uses, uses_max);
            }
            let tokens = view.acl_tokens();
            assert_eq!(tokens.iter().filter(|it| !it.is_anonymous()).count(), admitted.len());
            assert_eq!(view.find_violations(), Vec::<String>::new());
        }
        servers.stop().await;
    }
}

/// Enrols a machine, and repeats the request later through another server, as if the response had
/// been lost. Returns the node's name if it was admitted.
async fn enrol_twice(servers: &SimServers, secret: &str, number: u8) -> Option<String> {
    let node = format!("{secret}-{number}");
    let mut results = Vec::new();
    for round in 0..2 {
        // Each server generates its own agent token for the request.
        let enrol = |attempt| {
            let agent_token = agent_token(&node, &format!("{node}/{round}/{attempt}"));
            Command::Enrol(Box::new(Enrolment { agent_token, ..enrolment(&node, Some(secret)) }))
        };
        results.push(propose_with_retries(servers, number + round, enrol).await.into_result());
        sleep(Duration::from_secs(u64::from(number) * 2)).await;
    }
    assert_eq!(results[0], results[1], "{node}");
    if results[0] == Ok(true) {
        return Some(node);
    }
    assert_eq!(results[0], Err(Rejection::Enrolment(EnrolmentError::UsedUp)));
    None
}

/// Proposes a command through each server in turn, until one returns a reply.
async fn propose_with_retries(
    servers: &SimServers,
    first: u8,
    build_command: impl Fn(u8) -> Command,
) -> Reply {
    for attempt in 0..ATTEMPTS_MAX {
        if let Some(server) = servers.server((first + attempt) % 3 + 1) {
            let command = build_command(attempt);
            let proposal = async { server.node.propose(&Principal::Agent, command).await };
            let result = timeout(Duration::from_secs(2), server.run_in_process(proposal)).await;
            if let Ok(Some(Ok(reply))) = result {
                return reply;
            }
        }
        sleep(Duration::from_millis(300)).await;
    }
    panic!("no server replied in {ATTEMPTS_MAX} attempts");
}

async fn kill_and_isolate_leaders(servers: &SimServers, delay: Duration) {
    let leader = servers.wait_for_leader().await;
    sleep(delay).await;
    servers.kill(leader);
    sleep(Duration::from_secs(3)).await;
    servers.start(leader).await;
    let leader = servers.wait_for_leader().await;
    servers.isolate(leader);
    sleep(Duration::from_secs(5)).await;
    for other in (1..=3).filter(|other| *other != leader) {
        servers.reconnect(leader, other);
    }
}

/// The secrets of the join tokens, and their numbers of uses.
const TOKENS: [(&str, u32); 2] = [("once", 1), ("thrice", 3)];

/// The number of machines that compete for each join token.
const CONTENDERS: u8 = 6;

const ATTEMPTS_MAX: u8 = 200;
