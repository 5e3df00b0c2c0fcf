//! Tests RPC calls over in-memory streams, with a paused clock.

mod bad_input;

mod enrolment;

mod loopback;

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use lictor_base::model::limits::{RPC_BODY_BYTES_MAX, RPC_CONNECTION_BYTES_MAX};
use lictor_state::cluster::{RpcCall, RpcError, RpcMethod, RpcTransport as _};
use tokio::time::{Instant, sleep, timeout};

use crate::rpc::fixture::{
    RpcTestNetwork, TestRpcServer, format_response, server_address, test_call,
};

#[tokio::test(start_paused = true)]
async fn responses_reach_callers_out_of_order() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let mut calls: FuturesUnordered<_> = ["wait 300", "wait 100", "wait 200", "echo"]
        .map(|body| server.request(body))
        .into_iter()
        .collect();
    let started = Instant::now();
    for (body, ms) in [("echo", 0), ("wait 100", 100), ("wait 200", 200), ("wait 300", 300)] {
        assert_eq!(calls.next().await.unwrap(), body);
        assert_eq!(started.elapsed(), Duration::from_millis(ms));
    }
}

#[tokio::test(start_paused = true)]
async fn calls_in_one_lane_start_in_order() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let bodies: Vec<_> = (0..500).map(|number| format!("echo {number}")).collect();
    join_all(bodies.iter().map(|body| server.request(body))).await;
    assert_eq!(server.started_calls(), bodies);
}

#[tokio::test(start_paused = true)]
async fn every_handler_outcome_reaches_caller() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let cases = [
        ("echo", "echo"),
        ("refuse", "not now"),
        ("unsent", "cannot reach 10.0.0.9:8300: gone"),
        ("unanswered", "no answer from 10.0.0.1:8300: no answer from 10.0.0.9:8300: gone"),
        ("panic", "no answer from 10.0.0.1:8300: the handler panicked: at once"),
        ("panic later", "no answer from 10.0.0.1:8300: the handler panicked: later"),
        (
            "too much",
            "no answer from 10.0.0.1:8300: the response has 8388609 bytes, more than the limit of 8388608",
        ),
        // The connection survives all of the failures above.
        ("echo", "echo"),
    ];
    for (body, response) in cases {
        assert_eq!(server.request(body).await, response);
    }
    assert_eq!((network.dial_count(), network.take_disconnects()), (1, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn dropped_call_is_cancelled_on_server() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let started = Instant::now();
    assert!(timeout(Duration::from_millis(50), server.request("wait 60000")).await.is_err());
    server.wait_until_finished(1).await;
    assert!(
        started.elapsed() < Duration::from_secs(1),
        "the call was not cancelled before its timeout"
    );
    // The cancellation does not affect other calls.
    assert_eq!(server.request("echo").await, "echo");
    assert_eq!(server.wait_until_finished(1).now_or_never(), Some(()));
}

#[tokio::test(start_paused = true)]
async fn call_times_out() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let started = Instant::now();
    let call = RpcCall { timeout: Duration::from_millis(700), ..test_call("wait 60000") };
    let response = format_response(network.client.call(server.address, call).await);
    assert_eq!(response, "no answer from 10.0.0.1:8300: the call timed out");
    assert_eq!(started.elapsed(), Duration::from_millis(700));
    server.wait_until_finished(1).await;
}

#[tokio::test(start_paused = true)]
async fn call_reaches_server_that_starts_later() {
    let network = RpcTestNetwork::default();
    let to = server_address(1);
    for down in [Duration::from_millis(30), Duration::from_secs(10)] {
        let request = network.client.call(to, test_call("echo"));
        let started = async {
            sleep(down).await;
            (network.start_server(1), Instant::now())
        };
        let (response, (server, started)) = tokio::join!(request, started);
        assert_eq!(format_response(response), "echo");
        assert!(started.elapsed() <= Duration::from_millis(100), "{:?}", started.elapsed());
        server.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn connect_timeout_limits_only_connecting() {
    let network = RpcTestNetwork::default();
    let call = |body| RpcCall { connect_timeout: Duration::from_millis(200), ..test_call(body) };
    let started = Instant::now();
    let refused = "cannot reach 10.0.0.1:8300: connection refused";
    assert_eq!(
        format_response(network.client.call(server_address(1), call("echo")).await),
        refused
    );
    assert_eq!(started.elapsed(), Duration::from_millis(200));
    // Once a call is sent, it may take longer than `connect_timeout`.
    let server = network.start_server(2);
    assert_eq!(
        format_response(network.client.call(server.address, call("wait 300")).await),
        "wait 300"
    );
}

#[tokio::test(start_paused = true)]
async fn undelivered_call_is_reported_as_unsent() {
    let network = RpcTestNetwork::default();
    let refused = "cannot reach 10.0.0.1:8300: connection refused";
    assert_eq!(
        format_response(network.client.call(server_address(1), test_call("echo")).await),
        refused
    );
    network.cut_link(2);
    let silent = "cannot reach 10.0.0.2:8300: the host does not answer";
    assert_eq!(
        format_response(network.client.call(server_address(2), test_call("echo")).await),
        silent
    );
    // The client stops dialing once no calls are waiting.
    let dial_count = network.dial_count();
    sleep(Duration::from_secs(60)).await;
    assert!(network.dial_count() <= dial_count + 1);
    let body = vec![0; RPC_BODY_BYTES_MAX + 1].into();
    let large = RpcCall { body, ..test_call("") };
    let response = network.client.call(server_address(1), large).await;
    assert!(matches!(response, Err(RpcError::Refused(_))), "{response:?}");
}

/// A connection must eventually open even if connecting takes longer than a call's timeout, as on
/// intercontinental links.
#[tokio::test(start_paused = true)]
async fn high_latency_server_is_reached() {
    for ms in [350, 700, 3_000] {
        let network = RpcTestNetwork::default();
        let server = network.start_server(1);
        network.dialer.set_dial_delay(Duration::from_millis(ms));
        let call = || RpcCall { connect_timeout: Duration::from_millis(500), ..test_call("echo") };
        let started = Instant::now();
        // Individual calls time out while the connection is still being opened.
        while network.client.call(server.address, call()).await.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
        let took = started.elapsed().as_millis();
        assert!((u128::from(ms)..=u128::from(ms) + 600).contains(&took), "{took} ms for {ms} ms");
        assert!(network.dial_count() < 50);
    }
}

#[tokio::test(start_paused = true)]
async fn disconnect_fails_only_sent_calls() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let waits = server.request("wait 60000");
    let breaks = async {
        server.wait_until_started("wait 60000").await;
        network.cut_link(1);
        let queued = server.request("echo");
        let healed = async {
            sleep(Duration::from_secs(1)).await;
            network.restore_link(1);
        };
        tokio::join!(queued, healed).0
    };
    let (lost, retried) = tokio::join!(waits, breaks);
    assert_eq!(lost, "no answer from 10.0.0.1:8300: unexpected end of file");
    assert_eq!(retried, "echo");
    // Both sides report the disconnect with the other's address.
    assert_eq!(network.take_disconnects(), [server.address, network.client_addr]);
}

#[tokio::test(start_paused = true)]
async fn frozen_server_is_detected_but_slow_call_is_not() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let started = Instant::now();
    assert_eq!(server.request("wait 25000").await, "wait 25000");
    assert_eq!(started.elapsed(), Duration::from_secs(25));
    assert_eq!(network.take_disconnects(), []);
    let started = Instant::now();
    network.freeze_link(1);
    let response = server.request("echo").await;
    assert_eq!(response, "no answer from 10.0.0.1:8300: it stopped answering");
    let waited = started.elapsed();
    assert!((1_900..2_600).contains(&waited.as_millis()), "{waited:?}");
    assert_eq!(network.take_disconnects(), [server.address]);
}

#[tokio::test(start_paused = true)]
async fn backpressure_delays_only_its_own_connection() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    // Only two bodies of this size fit into the connection's memory budget.
    let body = format!("wait 1000{}", " ".repeat(RPC_CONNECTION_BYTES_MAX / 5 * 2));
    let started = Instant::now();
    let large = join_all((0..4).map(|_| server.request(&body)));
    let small = async {
        sleep(Duration::from_millis(500)).await;
        let heartbeat = RpcCall { method: RpcMethod::Heartbeat, ..test_call("echo") };
        assert_eq!(format_response(network.client.call(server.address, heartbeat).await), "echo");
        started.elapsed()
    };
    let (responses, small) = tokio::join!(large, small);
    assert!(responses.iter().all(|response| *response == body));
    assert_eq!(small, Duration::from_millis(500));
    assert_eq!(started.elapsed(), Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn shutdown_drains_calls_and_refuses_new_ones() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let waits = server.request("wait 1000");
    let stops = async {
        server.wait_until_started("wait 1000").await;
        tokio::join!(server.stop(), server.request("echo")).1
    };
    let (finished, refused) = tokio::join!(waits, stops);
    assert_eq!(finished, "wait 1000");
    assert_eq!(refused, "this agent is about to stop");
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_concurrent_calls_succeed() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    server.request("echo").await;
    let bodies: Vec<_> = (0..10_000).map(|number| format!("echo {number}")).collect();
    let responses = join_all(bodies.iter().map(|body| server.request(body))).await;
    assert_eq!(responses, bodies);
}

#[test]
fn call_makes_few_allocations() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let network = runtime.block_on(async { RpcTestNetwork::default() });
    let server: TestRpcServer = runtime.block_on(async { network.start_server(1) });
    let calls = |count| {
        let calls = (0..count).map(|_| network.client.call(server.address, test_call("fixed")));
        assert!(runtime.block_on(join_all(calls)).iter().all(Result::is_ok));
    };
    // Warm up, so that buffers and tables have reached their final size.
    calls(1_000);
    let allocations = allocation_counter::measure(|| calls(1_000)).count_total;
    assert!(allocations < 10 * 1_000, "{allocations}");
}
