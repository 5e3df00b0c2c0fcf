use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use expect_test::{Expect, expect};
use futures_util::FutureExt;
use futures_util::future::join_all;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use lictor_base::model::config::forward::{ForwardConfig, Recursor};
use lictor_base::model::limits::{FORWARDS_MAX, MISMATCHED_REPLIES_MAX};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use super::{Forwarder, ForwarderHost, ForwarderOptions, PreparedRoutes};
use crate::forward::clock::MonotonicClock;
use crate::forward::hosts::HostAddresses;
use crate::forward::prober;
use crate::forward::scripted::ScriptedAction::{
    self, Answer, Code, Elsewhere, Garbage, Mirror, NxDomain, Short, Silence, Truncated, WrongId,
    WrongQuestion,
};
use crate::forward::scripted::{ProbeBehavior, ScriptedRecursor};
use crate::forward::selector::RecursorStatus;
use crate::forward::upstreams::{Upstreams, join_or_start_fetch};
use crate::forward::wire::QueryEntropy;
use crate::responder::upstream::{UpstreamError, UpstreamQuery, UpstreamResult};

mod forms;

mod order;

mod problems;

mod zones;

/// The behavior of a mock recursor: one list of actions for each UDP query that it receives, and
/// one for each TCP query.
type RecursorScript = (&'static [&'static [ScriptedAction]], &'static [&'static [ScriptedAction]]);

/// Timeout for tests whose recursors respond. It is longer than any loopback response takes, even
/// on a busy machine.
const LONG_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for tests with recursors that do not respond.
const SHORT_TIMEOUT: Duration = Duration::from_millis(400);

/// An address with no listener. Other tests cannot take it, because port 1 is never assigned as an
/// ephemeral port.
const UNREACHABLE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

/// A name with so many letters that their random case is never all lowercase.
const LONG_NAME: &str = "a-name-with-enough-letters-to-tell.example.";

fn a_query(name: &str) -> UpstreamQuery {
    let name = Name::from_ascii(name).unwrap();
    UpstreamQuery::new(name, RecordType::A)
}

fn test_options() -> ForwarderOptions {
    let resolv_conf = "/nonexistent".into();
    let resolved_upstreams = "/nonexistent".into();
    // Every letter is flipped, so that the form of a query can be recognized.
    let entropy = || QueryEntropy { case_bits: [u64::MAX; 4], ..QueryEntropy::random() };
    ForwarderOptions { resolv_conf, resolved_upstreams, entropy, ..ForwarderOptions::default() }
}

fn config(recursors: &[ScriptedRecursor], timeout: Duration) -> ForwardConfig {
    let recursors = recursors.iter().map(|recursor| Recursor::Address(recursor.address)).collect();
    ForwardConfig { recursors, timeout, ..ForwardConfig::default() }
}

async fn start_recursors(script: &[RecursorScript]) -> Vec<ScriptedRecursor> {
    let start =
        |(udp, tcp): &RecursorScript| ScriptedRecursor::start(udp, tcp, ProbeBehavior::NxDomain);
    join_all(script.iter().map(start)).await
}

fn forwarder(config: &ForwardConfig, options: ForwarderOptions) -> Forwarder {
    forwarder_on(test_host(), config, options)
}

fn test_host() -> ForwarderHost {
    ForwarderHost { in_flight_max: FORWARDS_MAX, ..ForwarderHost::default() }
}

fn forwarder_on(
    host: ForwarderHost,
    config: &ForwardConfig,
    options: ForwarderOptions,
) -> Forwarder {
    let routes = PreparedRoutes::new(config, HostAddresses::new(), &host.listeners, &options);
    Forwarder::start(routes.unwrap(), host, options, MonotonicClock::Manual(0.into()))
}

async fn reload(forwarder: &Forwarder, config: &ForwardConfig) {
    forwarder.reconfigure(forwarder.prepare(config).await.unwrap());
}

/// Probes the servers of all routes once.
async fn probe(forwarder: &Forwarder) {
    for servers in forwarder.shared.routes.load_full().iter() {
        prober::probe_route(Arc::clone(&forwarder.shared), Arc::clone(servers)).await;
    }
}

fn recursors_of(forwarder: &Forwarder) -> Arc<Upstreams> {
    forwarder.shared.routes.load().recursors.load_full()
}

fn first_status(forwarder: &Forwarder) -> RecursorStatus {
    recursors_of(forwarder).selector.lock().statuses(forwarder.shared.clock.now())[0].1
}

async fn resolve(forwarder: &Forwarder, name: &str) -> String {
    format_fetched(&forwarder.answer_from_cache_or_recursors(a_query(name)).await)
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(10 * LONG_TIMEOUT, waiting).await.expect(what);
}

/// Advances the clock that the cache uses.
fn advance_clock(forwarder: &Forwarder, duration: Duration) {
    let ms = u64::try_from(duration.as_millis()).unwrap();
    let MonotonicClock::Manual(clock) = &forwarder.shared.clock else {
        unreachable!("tests use the manual clock")
    };
    clock.fetch_add(ms, Ordering::Relaxed);
}

/// Waits for the background fetch of `query`, starting one if necessary.
async fn wait_for_fetch(forwarder: &Forwarder, query: &UpstreamQuery) {
    let upstreams = recursors_of(forwarder);
    join_or_start_fetch(&forwarder.shared, &upstreams, query).ok().unwrap().wait_for_result().await;
}

fn format_fetched(fetched: &UpstreamResult) -> String {
    let answer = match fetched {
        UpstreamResult::Failed(failure) => return failure.to_string(),
        UpstreamResult::Answered(answer) => answer,
    };
    let mut text = format!("{:?}", answer.rcode);
    for record in answer.answers.iter().chain(&answer.authorities).chain(&answer.additionals) {
        write!(text, ", {} {} {}", record.name, record.ttl, record.record_type()).unwrap();
    }
    if answer.stale_for.is_some() {
        text.push_str(", stale");
    }
    text
}

/// Fetches the same query twice, letting the cache expire in between. Asserts both results and the
/// queries that each recursor received.
async fn check(timeout: Duration, script: &[RecursorScript], expected: &Expect) {
    let recursors = start_recursors(script).await;
    let forwarder = forwarder(&config(&recursors, timeout), test_options());
    let mut text = String::new();
    for _ in 0..2 {
        let fetched = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
        writeln!(text, "{}", format_fetched(&fetched)).unwrap();
        advance_clock(&forwarder, Duration::from_secs(120));
    }
    for recursor in &recursors {
        writeln!(text, "asked: {}", recursor.format_received_transports()).unwrap();
    }
    expected.assert_eq(&text);
}

#[tokio::test]
async fn answer_is_accepted_after_wrong_replies() {
    let expected = || {
        expect![[r#"
            NoError, www.example. 60 A
            NoError, www.example. 60 A
            asked: udp udp
        "#]]
    };
    let before: [&[ScriptedAction]; 8] = [
        &[Answer],
        &[WrongId, Answer],
        &[WrongQuestion, Answer],
        &[Short, Answer],
        &[Mirror, Answer],
        &[Elsewhere, Answer],
        &[WrongId, WrongQuestion, Short, Mirror, Elsewhere, Answer],
        &[Answer, Garbage, Answer, WrongId],
    ];
    for actions in before {
        let recursors =
            vec![ScriptedRecursor::start(&[actions], &[&[Silence]], ProbeBehavior::NxDomain).await];
        let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
        let mut text = String::new();
        for _ in 0..2 {
            writeln!(
                text,
                "{}",
                format_fetched(
                    &forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await
                )
            )
            .unwrap();
            advance_clock(&forwarder, Duration::from_secs(120));
        }
        writeln!(text, "asked: {}", recursors[0].format_received_transports()).unwrap();
        expected().assert_eq(&text);
    }
}

#[tokio::test]
async fn nxdomain_is_an_answer() {
    check(
        LONG_TIMEOUT,
        &[(&[&[NxDomain]], &[&[Silence]]), (&[&[Answer]], &[&[Answer]])],
        &expect![[r#"
            NXDomain, example. 60 SOA
            NXDomain, example. 60 SOA
            asked: udp udp/Plain udp udp/Plain
            asked: 
        "#]],
    )
    .await;
}

#[tokio::test]
async fn truncated_answer_is_retried_over_tcp() {
    check(
        LONG_TIMEOUT,
        &[(&[&[Truncated]], &[&[Answer]])],
        &expect![[r#"
            NoError, www.example. 60 A
            NoError, www.example. 60 A
            asked: udp tcp udp tcp
        "#]],
    )
    .await;
}

#[tokio::test]
async fn flood_of_wrong_replies_falls_back_to_tcp() {
    static FLOODS: [&[ScriptedAction]; 1] = [&[WrongId; MISMATCHED_REPLIES_MAX]];
    check(
        LONG_TIMEOUT,
        &[(&FLOODS, &[&[Answer]])],
        &expect![[r#"
            NoError, www.example. 60 A
            NoError, www.example. 60 A
            asked: udp tcp udp tcp
        "#]],
    )
    .await;
}

#[tokio::test]
async fn lost_datagram_is_retransmitted() {
    check(
        LONG_TIMEOUT / 5,
        &[(&[&[Silence], &[Answer]], &[&[Silence]])],
        &expect![[r#"
            NoError, www.example. 60 A
            NoError, www.example. 60 A
            asked: udp udp udp
        "#]],
    )
    .await;
}

#[tokio::test]
async fn each_query_has_random_port_id_and_case() {
    let recursors = start_recursors(&[(&[&[Answer]], &[&[Silence]])]).await;
    let options = ForwarderOptions { entropy: QueryEntropy::random, ..test_options() };
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), options);
    for _ in 0..20 {
        let fetched = forwarder.answer_from_cache_or_recursors(a_query(LONG_NAME)).await;
        assert_eq!(format_fetched(&fetched), format!("NoError, {LONG_NAME} 60 A"));
        advance_clock(&forwarder, Duration::from_secs(120));
    }
    let received = recursors[0].received.lock().clone();
    let count = |mut values: Vec<String>| {
        values.sort();
        values.dedup();
        values.len()
    };
    assert_eq!(received.len(), 20);
    // With 20 random 16-bit IDs, more than two collisions are practically impossible.
    assert!(
        18 <= count(
            received.iter().map(|received| received.query.metadata.id.to_string()).collect()
        )
    );
    assert!(15 <= count(received.iter().map(|received| received.port.to_string()).collect()));
    let sent_name = |received: &crate::forward::scripted::RecordedQuery| {
        received.query.queries[0].name().to_ascii()
    };
    assert_eq!(count(received.iter().map(sent_name).collect()), 20);
}

#[tokio::test]
async fn cached_answer_is_served_until_stale_limit() {
    let script: RecursorScript = (&[&[Answer], &[Code(ResponseCode::ServFail)]], &[&[Silence]]);
    let recursors = start_recursors(&[script]).await;
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    assert!(forwarder.lookup_cached(&a_query("www.example.")).is_none());
    let mut text = String::new();
    for seconds in [0, 20, 39, 1, 1, 30, 86_000, 400, 5] {
        advance_clock(&forwarder, Duration::from_secs(seconds));
        let cached = forwarder.lookup_cached(&a_query("WWW.example."));
        let cached = cached.as_ref().map_or("asks".to_owned(), format_fetched);
        let fetched = format_fetched(
            &forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await,
        );
        writeln!(text, "{seconds}: {cached}; {fetched}; {}", recursors[0].received.lock().len())
            .unwrap();
    }
    expect![[r#"
        0: asks; NoError, www.example. 60 A; 1
        20: NoError, www.example. 40 A; NoError, www.example. 40 A; 1
        39: NoError, www.example. 1 A; NoError, www.example. 1 A; 1
        1: asks; NoError, www.example. 30 A, stale; 2
        1: NoError, www.example. 30 A, stale; NoError, www.example. 30 A, stale; 2
        30: asks; NoError, www.example. 30 A, stale; 3
        86000: asks; NoError, www.example. 30 A, stale; 5
        400: asks; no recursor gave an answer; 7
        5: asks; no recursor gave an answer; 9
    "#]]
    .assert_eq(&text);
}

#[tokio::test]
async fn stale_answer_is_served_before_client_timeout() {
    let script: RecursorScript = (&[&[Answer], &[Silence], &[Silence], &[Answer]], &[&[Silence]]);
    let recursors = start_recursors(&[script]).await;
    let options = ForwarderOptions { stale_after: Duration::from_millis(50), ..test_options() };
    let forwarder = forwarder(&config(&recursors, SHORT_TIMEOUT), options);
    forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    advance_clock(&forwarder, Duration::from_secs(61));
    let first = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(format_fetched(&first), "NoError, www.example. 30 A, stale");
    assert_eq!(forwarder.shared.limits.fetches.used(), 1, "the fetch continues");
    wait_for_fetch(&forwarder, &a_query("www.example.")).await;
    let second = forwarder.lookup_cached(&a_query("www.example.")).unwrap();
    assert_eq!(format_fetched(&second), "NoError, www.example. 30 A, stale");
    advance_clock(&forwarder, Duration::from_secs(31));
    wait_for_fetch(&forwarder, &a_query("www.example.")).await;
    let third = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(format_fetched(&third), "NoError, www.example. 60 A");
}

/// Waits until the first recursor has failed its liveness probe.
async fn wait_for_demotion(forwarder: &Forwarder) {
    wait_until("the recursor is demoted", || first_status(forwarder) == RecursorStatus::Lame).await;
}

#[tokio::test]
async fn unreachable_recursor_fails_fast_and_is_cached() {
    let recursors = vec![Recursor::Address(UNREACHABLE)];
    let config = ForwardConfig { recursors, timeout: LONG_TIMEOUT, ..ForwardConfig::default() };
    let forwarder = forwarder(&config, test_options());
    assert_eq!(
        format_fetched(&forwarder.answer_from_cache_or_recursors(a_query("a.")).await),
        "no recursor could be reached"
    );
    let cached = forwarder.lookup_cached(&a_query("a.")).unwrap();
    assert_eq!(format_fetched(&cached), "no recursor could be reached");
    wait_for_demotion(&forwarder).await;
    advance_clock(&forwarder, Duration::from_secs(2));
    assert!(forwarder.lookup_cached(&a_query("a.")).is_none());
}

#[tokio::test]
async fn identical_queries_are_coalesced() {
    let recursors = start_recursors(&[(&[&[Answer]], &[&[Silence]])]).await;
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    let names = ["www.example.", "WWW.EXAMPLE.", "wWw.eXaMpLe."];
    let fetches =
        (0..200).map(|number| forwarder.answer_from_cache_or_recursors(a_query(names[number % 3])));
    for fetched in join_all(fetches).await {
        assert_eq!(format_fetched(&fetched), "NoError, www.example. 60 A");
    }
    assert_eq!(recursors[0].format_received_transports(), "udp");
    let other = UpstreamQuery { dnssec_ok: true, ..a_query("www.example.") };
    let third = UpstreamQuery { checking_disabled: true, ..a_query("www.example.") };
    let _ = (
        forwarder.answer_from_cache_or_recursors(other).await,
        forwarder.answer_from_cache_or_recursors(third).await,
    );
    assert_eq!(recursors[0].format_received_transports(), "udp udp udp");
}

#[tokio::test]
async fn cancelled_client_does_not_cancel_fetch() {
    let recursors = start_recursors(&[(&[&[Answer]], &[&[Silence]])]).await;
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    let gone = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).now_or_never();
    assert!(gone.is_none(), "no reply can have arrived yet");
    wait_for_fetch(&forwarder, &a_query("www.example.")).await;
    let cached = forwarder.lookup_cached(&a_query("www.example.")).unwrap();
    assert_eq!(format_fetched(&cached), "NoError, www.example. 60 A");
}

#[tokio::test]
async fn queries_beyond_in_flight_limit_fail_fast() {
    let recursors = start_recursors(&[(&[&[Answer], &[Silence]], &[&[Silence]])]).await;
    let host = ForwarderHost { in_flight_max: 2, ..test_host() };
    let forwarder = forwarder_on(host, &config(&recursors, LONG_TIMEOUT), test_options());
    forwarder.answer_from_cache_or_recursors(a_query("known.example.")).await;
    advance_clock(&forwarder, Duration::from_secs(61));
    let a = a_query("a.example.");
    let b = a_query("b.example.");
    let c = a_query("c.example.");
    let waits = async {
        join_all([
            forwarder.answer_from_cache_or_recursors(a.clone()),
            forwarder.answer_from_cache_or_recursors(b),
        ])
        .await
    };
    let others = async {
        while forwarder.shared.limits.fetches.used() < 2 {
            tokio::task::yield_now().await;
        }
        let refused = forwarder.answer_from_cache_or_recursors(c.clone()).await;
        assert!(matches!(refused, UpstreamResult::Failed(UpstreamError::Overloaded)));
        assert!(forwarder.lookup_cached(&c).is_none(), "overload errors are not cached");
        let stale = forwarder.answer_from_cache_or_recursors(a_query("known.example.")).await;
        assert_eq!(format_fetched(&stale), "NoError, known.example. 30 A, stale");
        assert_eq!(forwarder.shared.limits.fetches.used(), 2);
    };
    tokio::select! {
        biased;
        _ = waits => unreachable!("the recursor is silent"),
        () = others => {}
    }
}

#[tokio::test]
async fn looped_query_joins_its_own_fetch() {
    // Simulate an undetected loop: the recursor forwards every query back to the forwarder.
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let recursors = vec![Recursor::Address(socket.local_addr().unwrap())];
    let config = ForwardConfig { recursors, timeout: SHORT_TIMEOUT, ..Default::default() };
    let forwarder = Arc::new(forwarder(&config, test_options()));
    let received = Arc::new(AtomicUsize::new(0));
    let back = Arc::clone(&forwarder);
    let count = Arc::clone(&received);
    let mut recursor = JoinSet::new();
    recursor.spawn(async move {
        let mut buffer = vec![0; 4096];
        let mut fetches = JoinSet::new();
        while let Ok(length) = socket.recv(&mut buffer).await {
            let query = Message::from_vec(&buffer[..length]).unwrap();
            let name = query.queries[0].name().clone();
            if query.edns.is_some() && name == a_query("www.example.").name {
                count.fetch_add(1, Ordering::Relaxed);
                let back = Arc::clone(&back);
                fetches.spawn(async move {
                    back.answer_from_cache_or_recursors(UpstreamQuery { name, ..a_query(".") })
                        .await
                });
            }
        }
    });
    let fetched = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(format_fetched(&fetched), "no recursor could be reached");
    assert_eq!(
        received.load(Ordering::Relaxed),
        2,
        "sent once, and retransmitted after half the timeout"
    );
    recursor.abort_all();
}

#[tokio::test]
async fn query_looped_by_recursor_triggers_probe() {
    let script: RecursorScript = (&[&[Silence]], &[&[Silence]]);
    let recursors = start_recursors(&[script]).await;
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    let is_suspected =
        || recursors_of(&forwarder).route.probe_trigger.notified().now_or_never().is_some();
    let triggers_probe = |client: Ipv4Addr, name: &str| {
        forwarder.probe_if_loop_suspected(client.into(), &a_query(name));
        is_suspected()
    };
    assert!(!triggers_probe(Ipv4Addr::LOCALHOST, "www.example."), "no query is in flight");
    let mut fetch =
        std::pin::pin!(forwarder.answer_from_cache_or_recursors(a_query("www.example.")));
    assert!(futures_util::poll!(&mut fetch).is_pending());
    assert!(
        !triggers_probe(Ipv4Addr::new(127, 0, 0, 2), "www.example."),
        "the client is not a recursor"
    );
    assert!(
        !triggers_probe(Ipv4Addr::LOCALHOST, "other.example."),
        "a different query is in flight"
    );
    assert!(triggers_probe(Ipv4Addr::LOCALHOST, "www.example."));
}

#[tokio::test]
async fn only_own_probes_are_intercepted() {
    let forwarder = forwarder(&ForwardConfig::default(), test_options());
    for name in ["www.example.", "0123456789abcdef.lictor-loop-probe.example.com."] {
        assert!(!forwarder.intercept_loop_probe(&Name::from_ascii(name).unwrap()), "{name}");
    }
}
