//! Agents that call each other over streams in memory, on a clock that waits for nothing.

mod bad_input;

mod loopback;

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use lictor_base::model::limits::{RPC_BODY_BYTES_MAX, RPC_CONNECTION_BYTES_MAX};
use lictor_state::cluster::{RpcCall, RpcError, RpcMethod, RpcTransport as _};
use tokio::time::{Instant, sleep, timeout};

use crate::rpc::fixture::{Agent, Network, address, call, text};

#[tokio::test(start_paused = true)]
async fn answers_come_in_any_order_and_each_to_its_caller() {
    let network = Network::default();
    let agent = network.agent(1);
    let mut calls: FuturesUnordered<_> = ["wait 300", "wait 100", "wait 200", "echo"]
        .map(|body| agent.ask(body))
        .into_iter()
        .collect();
    let begun = Instant::now();
    for (body, ms) in [("echo", 0), ("wait 100", 100), ("wait 200", 200), ("wait 300", 300)] {
        assert_eq!(calls.next().await.unwrap(), body);
        assert_eq!(begun.elapsed(), Duration::from_millis(ms));
    }
}

#[tokio::test(start_paused = true)]
async fn calls_of_a_lane_begin_in_their_order() {
    let network = Network::default();
    let agent = network.agent(1);
    let bodies: Vec<_> = (0..500).map(|number| format!("echo {number}")).collect();
    join_all(bodies.iter().map(|body| agent.ask(body))).await;
    assert_eq!(agent.begun(), bodies);
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_answer_reaches_the_caller() {
    let network = Network::default();
    let agent = network.agent(1);
    let cases = [
        ("echo", "echo"),
        ("refuse", "not now"),
        ("unsent", "cannot reach 10.0.0.9:8300: gone"),
        ("unanswered", "no answer from 10.0.0.1:8300: no answer from 10.0.0.9:8300: gone"),
        ("panic", "no answer from 10.0.0.1:8300: a bug ended it: at once"),
        ("panic later", "no answer from 10.0.0.1:8300: a bug ended it: later"),
        (
            "too much",
            "no answer from 10.0.0.1:8300: its answer has 8388609 bytes, more than 8388608",
        ),
        // The connection outlives all of them.
        ("echo", "echo"),
    ];
    for (body, answer) in cases {
        assert_eq!(agent.ask(body).await, answer);
    }
    assert_eq!((network.dialled(), network.lost()), (1, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_at_the_other_agent_when_its_caller_leaves() {
    let network = Network::default();
    let agent = network.agent(1);
    let begun = Instant::now();
    assert!(timeout(Duration::from_millis(50), agent.ask("wait 60000")).await.is_err());
    agent.ended(1).await;
    assert!(begun.elapsed() < Duration::from_secs(1), "its time limit ended it");
    // Nothing else suffers.
    assert_eq!(agent.ask("echo").await, "echo");
    assert_eq!(agent.ended(1).now_or_never(), Some(()));
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_no_longer_than_its_time() {
    let network = Network::default();
    let agent = network.agent(1);
    let begun = Instant::now();
    let call = RpcCall { timeout: Duration::from_millis(700), ..call("wait 60000") };
    let answer = text(network.client.call(agent.address, call).await);
    assert_eq!(answer, "no answer from 10.0.0.1:8300: its time is over");
    assert_eq!(begun.elapsed(), Duration::from_millis(700));
    agent.ended(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_call_reaches_an_agent_that_starts_later() {
    let network = Network::default();
    let to = address(1);
    for down in [Duration::from_millis(30), Duration::from_secs(10)] {
        let asked = network.client.call(to, call("echo"));
        let started = async {
            sleep(down).await;
            (network.agent(1), Instant::now())
        };
        let (answer, (agent, started)) = tokio::join!(asked, started);
        assert_eq!(text(answer), "echo");
        assert!(started.elapsed() <= Duration::from_millis(100), "{:?}", started.elapsed());
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_a_connection_only_as_long_as_it_says() {
    let network = Network::default();
    let call = |body| RpcCall { connect_timeout: Duration::from_millis(200), ..call(body) };
    let begun = Instant::now();
    let refused = "cannot reach 10.0.0.1:8300: connection refused";
    assert_eq!(text(network.client.call(address(1), call("echo")).await), refused);
    assert_eq!(begun.elapsed(), Duration::from_millis(200));
    // Once it is sent, it may take longer.
    let agent = network.agent(2);
    assert_eq!(text(network.client.call(agent.address, call("wait 300")).await), "wait 300");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_nobody_got_is_unsent() {
    let network = Network::default();
    let refused = "cannot reach 10.0.0.1:8300: connection refused";
    assert_eq!(text(network.client.call(address(1), call("echo")).await), refused);
    network.cut(2);
    let silent = "cannot reach 10.0.0.2:8300: the host does not answer";
    assert_eq!(text(network.client.call(address(2), call("echo")).await), silent);
    // Nobody dials for callers that left.
    let dialled = network.dialled();
    sleep(Duration::from_secs(60)).await;
    assert!(network.dialled() <= dialled + 1);
    let body = vec![0; RPC_BODY_BYTES_MAX + 1].into();
    let large = RpcCall { body, ..call("") };
    let answer = network.client.call(address(1), large).await;
    assert!(matches!(answer, Err(RpcError::Refused(_))), "{answer:?}");
}

/// Ways around the world, and some that are worse.
#[tokio::test(start_paused = true)]
async fn an_agent_that_is_far_away_is_reached() {
    for ms in [350, 700, 3_000] {
        let network = Network::default();
        let agent = network.agent(1);
        network.memory.delay(Duration::from_millis(ms));
        let call = || RpcCall { connect_timeout: Duration::from_millis(500), ..call("echo") };
        let begun = Instant::now();
        // Callers come and go while the connection opens.
        while network.client.call(agent.address, call()).await.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
        let took = begun.elapsed().as_millis();
        assert!((u128::from(ms)..=u128::from(ms) + 600).contains(&took), "{took} ms for {ms} ms");
        assert!(network.dialled() < 50);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_breaks_costs_only_the_calls_that_it_had() {
    let network = Network::default();
    let agent = network.agent(1);
    let waits = agent.ask("wait 60000");
    let breaks = async {
        agent.begun_with("wait 60000").await;
        network.cut(1);
        let queued = agent.ask("echo");
        let mended = async {
            sleep(Duration::from_secs(1)).await;
            network.mend(1);
        };
        tokio::join!(queued, mended).0
    };
    let (lost, kept) = tokio::join!(waits, breaks);
    assert_eq!(lost, "no answer from 10.0.0.1:8300: unexpected end of file");
    assert_eq!(kept, "echo");
    // Each side tells of the other.
    assert_eq!(network.lost(), [agent.address, network.own]);
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_stops_answering_is_noticed_and_one_that_works_is_not() {
    let network = Network::default();
    let agent = network.agent(1);
    let begun = Instant::now();
    assert_eq!(agent.ask("wait 25000").await, "wait 25000");
    assert_eq!(begun.elapsed(), Duration::from_secs(25));
    assert_eq!(network.lost(), []);
    let begun = Instant::now();
    network.freeze(1);
    let answer = agent.ask("echo").await;
    assert_eq!(answer, "no answer from 10.0.0.1:8300: it stopped answering");
    let waited = begun.elapsed();
    assert!((1_900..2_600).contains(&waited.as_millis()), "{waited:?}");
    assert_eq!(network.lost(), [agent.address]);
}

#[tokio::test(start_paused = true)]
async fn calls_without_room_wait_and_delay_only_their_own_connection() {
    let network = Network::default();
    let agent = network.agent(1);
    // Two at a time have room.
    let body = format!("wait 1000{}", " ".repeat(RPC_CONNECTION_BYTES_MAX / 5 * 2));
    let begun = Instant::now();
    let large = join_all((0..4).map(|_| agent.ask(&body)));
    let small = async {
        sleep(Duration::from_millis(500)).await;
        let heartbeat = RpcCall { method: RpcMethod::Heartbeat, ..call("echo") };
        assert_eq!(text(network.client.call(agent.address, heartbeat).await), "echo");
        begun.elapsed()
    };
    let (answers, small) = tokio::join!(large, small);
    assert!(answers.iter().all(|answer| *answer == body));
    assert_eq!(small, Duration::from_millis(500));
    assert_eq!(begun.elapsed(), Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn a_stop_lets_calls_finish_and_refuses_new_ones() {
    let network = Network::default();
    let agent = network.agent(1);
    let waits = agent.ask("wait 1000");
    let stops = async {
        agent.begun_with("wait 1000").await;
        tokio::join!(agent.stop(), agent.ask("echo")).1
    };
    let (finished, refused) = tokio::join!(waits, stops);
    assert_eq!(finished, "wait 1000");
    assert_eq!(refused, "this agent is about to stop");
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_calls_at_once_are_all_answered() {
    let network = Network::default();
    let agent = network.agent(1);
    agent.ask("echo").await;
    let bodies: Vec<_> = (0..10_000).map(|number| format!("echo {number}")).collect();
    let answers = join_all(bodies.iter().map(|body| agent.ask(body))).await;
    assert_eq!(answers, bodies);
}

#[test]
fn a_call_makes_few_allocations() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let network = runtime.block_on(async { Network::default() });
    let agent: Agent = runtime.block_on(async { network.agent(1) });
    let calls = |count| {
        let calls = (0..count).map(|_| network.client.call(agent.address, call("fixed")));
        assert!(runtime.block_on(join_all(calls)).iter().all(Result::is_ok));
    };
    // Buffers and tables grow once.
    calls(1_000);
    let made = allocation_counter::measure(|| calls(1_000)).count_total;
    assert!(made < 10 * 1_000, "{made}");
}
