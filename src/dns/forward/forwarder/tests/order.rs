//! Tests the order in which recursors are queried, and which answer is used.

use std::sync::Arc;
use std::time::Duration;

use expect_test::expect;
use hickory_proto::op::ResponseCode;
use lictor_base::model::config::forward::{ForwardConfig, Recursor, RecursorStrategy};
use parking_lot::Mutex;

use super::{
    LONG_TIMEOUT, RecursorScript, SHORT_TIMEOUT, a_query, advance_clock, check, config,
    first_status, format_fetched, forwarder, forwarder_on, probe, recursors_of, reload,
    start_recursors, test_host, test_options,
};
use crate::forward::ForwardError;
use crate::forward::forwarder::{Forwarder, ForwarderHost, ForwarderOptions};
use crate::forward::scripted::ScriptedAction::{
    Answer, Code, DeadAlias, Garbage, Late, NxDomain, Silence, Truncated,
};
use crate::forward::scripted::{ProbeBehavior, ScriptedRecursor};
use crate::forward::selector::RecursorStatus;

#[tokio::test]
async fn error_fails_over_to_next_recursor() {
    // An error rcode may be transient or specific to one name, so the recursor that returned it is
    // still queried first the next time.
    check(
        LONG_TIMEOUT,
        &[(&[&[Code(ResponseCode::ServFail)]], &[&[Silence]]), (&[&[Answer]], &[&[Silence]])],
        &expect![[r#"
            NoError, www.example. 5 A
            NoError, www.example. 5 A
            asked: udp udp/Plain udp udp/Plain
            asked: udp udp
        "#]],
    )
    .await;
    check(
        LONG_TIMEOUT,
        &[
            (&[&[Code(ResponseCode::Refused)]], &[&[Silence]]),
            (&[&[Garbage]], &[&[Silence]]),
            (&[&[Truncated]], &[&[Truncated]]),
            (&[&[Answer]], &[&[Silence]]),
        ],
        &expect![[r#"
            NoError, www.example. 5 A
            NoError, www.example. 5 A
            asked: udp udp/Plain udp udp/Plain
            asked: udp udp/Plain udp udp/Plain
            asked: udp tcp udp/Plain tcp/Plain udp tcp udp/Plain tcp/Plain
            asked: udp udp
        "#]],
    )
    .await;
}

#[tokio::test]
async fn timeout_fails_over_to_next_recursor() {
    // An unresponsive recursor receives each UDP query twice, because the forwarder retransmits
    // once. A late answer has no effect if a later recursor answers.
    check(
        SHORT_TIMEOUT,
        &[
            (&[&[Silence]], &[&[Silence]]),
            (&[&[Late]], &[&[Silence]]),
            (&[&[Answer]], &[&[Silence]]),
        ],
        &expect![[r#"
            NoError, www.example. 5 A
            NoError, www.example. 5 A
            asked: udp udp udp udp
            asked: udp udp udp udp
            asked: udp udp
        "#]],
    )
    .await;
}

#[tokio::test]
async fn looping_recursor_is_excluded_until_loop_ends() {
    let back = Arc::new(Mutex::new(None));
    let loops = ProbeBehavior::LoopBack(Arc::clone(&back));
    let recursors = [ScriptedRecursor::start(&[&[Answer]], &[&[Silence]], loops).await];
    let forwarder = Arc::new(forwarder(&config(&recursors, LONG_TIMEOUT), test_options()));
    let status = || first_status(&forwarder);
    probe(&forwarder).await;
    assert_eq!(status(), RecursorStatus::Good);
    *back.lock() = Some(Arc::clone(&forwarder));
    probe(&forwarder).await;
    assert_eq!(status(), RecursorStatus::Loops);
    let fetched = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(format_fetched(&fetched), "the recursors forward to this agent");
    assert_eq!(recursors[0].format_received_transports(), "", "a looping recursor is not queried");
    *back.lock() = None;
    probe(&forwarder).await;
    assert_eq!(status(), RecursorStatus::Good);
    advance_clock(&forwarder, Duration::from_secs(2));
    let fetched = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(format_fetched(&fetched), "NoError, www.example. 60 A");
}

#[tokio::test]
async fn recovered_recursor_is_queried_first_again() {
    let script: RecursorScript = (&[&[Answer]], &[&[Silence]]);
    let recursors = start_recursors(&[script, script]).await;
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    probe(&forwarder).await;
    forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    let [first, second] = <[_; 2]>::try_from(recursors).ok().unwrap();
    let address = first.address;
    first.stop().await;
    for number in 0..4 {
        advance_clock(&forwarder, Duration::from_secs(400));
        forwarder.answer_from_cache_or_recursors(a_query(&format!("{number}.example."))).await;
    }
    probe(&forwarder).await;
    super::wait_for_demotion(&forwarder).await;
    let first = ScriptedRecursor::start_at(address, &[&[Answer]], &[&[Silence]]).await;
    probe(&forwarder).await;
    assert_eq!(first_status(&forwarder), RecursorStatus::Good, "no time has passed");
    forwarder.answer_from_cache_or_recursors(a_query("new.example.")).await;
    assert_eq!(
        (first.format_received_transports(), second.format_received_transports()),
        ("udp".to_owned(), "udp udp udp udp".to_owned())
    );
}

#[tokio::test]
async fn negative_answer_from_fallback_is_not_trusted() {
    // The first recursor knows internal names that the public fallback recursor does not.
    let public: RecursorScript = (&[&[NxDomain]], &[&[Silence]]);
    let refuses_once: RecursorScript =
        (&[&[Code(ResponseCode::Refused)], &[Answer]], &[&[Silence]]);
    let loses_one: RecursorScript = (&[&[Silence], &[Silence], &[Answer]], &[&[Silence]]);
    for (script, pause) in [(refuses_once, 1), (loses_one, 2)] {
        let recursors = start_recursors(&[script, public]).await;
        let forwarder = forwarder(&config(&recursors, SHORT_TIMEOUT), test_options());
        let fetched = forwarder.answer_from_cache_or_recursors(a_query("db.corp.example.")).await;
        assert_eq!(format_fetched(&fetched), "NXDomain, example. 1 SOA", "the TTL is shortened");
        advance_clock(&forwarder, Duration::from_secs(pause));
        let fetched = forwarder.answer_from_cache_or_recursors(a_query("db.corp.example.")).await;
        assert_eq!(format_fetched(&fetched), "NoError, db.corp.example. 60 A", "{pause}");
    }
    // A stale answer from the first recursor takes precedence over any denial from the fallback.
    let script: RecursorScript = (&[&[Answer], &[Code(ResponseCode::ServFail)]], &[&[Silence]]);
    let aliases: [RecursorScript; 2] = [
        (&[&[DeadAlias(ResponseCode::NXDomain)]], &[]),
        (&[&[DeadAlias(ResponseCode::NoError)]], &[]),
    ];
    for fallback in [public].into_iter().chain(aliases) {
        let recursors = start_recursors(&[script, fallback]).await;
        let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
        forwarder.answer_from_cache_or_recursors(a_query("db.corp.example.")).await;
        advance_clock(&forwarder, Duration::from_secs(61));
        let fetched = forwarder.answer_from_cache_or_recursors(a_query("db.corp.example.")).await;
        assert_eq!(format_fetched(&fetched), "NoError, db.corp.example. 30 A, stale");
        assert!(!recursors[1].received.lock().is_empty(), "the fallback was queried");
    }
}

#[tokio::test]
async fn recursor_hostnames_use_system_resolver() {
    let recursors = start_recursors(&[(&[&[Answer]], &[&[Silence]])]).await;
    let named = |host: &str| {
        let recursors = vec![Recursor::Host(host.to_owned(), recursors[0].address.port())];
        ForwardConfig { recursors, timeout: LONG_TIMEOUT, ..Default::default() }
    };
    let forwarder = Forwarder::new(&named("localhost"), test_host()).await.unwrap();
    let fetched = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(format_fetched(&fetched), "NoError, www.example. 60 A");
    // A host name that does not resolve now may resolve later, so it still counts as a recursor.
    reload(&forwarder, &named("not a host")).await;
    assert!(forwarder.has_recursors() && recursors_of(&forwarder).addresses().is_empty());
    let fetched = forwarder.answer_from_cache_or_recursors(a_query("other.example.")).await;
    assert_eq!(format_fetched(&fetched), "no recursor could be reached");
}

#[tokio::test]
async fn reload_expires_the_cache() {
    let script: RecursorScript = (&[&[Answer]], &[&[Silence]]);
    let recursors = start_recursors(&[script, script]).await;
    let first = config(&recursors[..1], LONG_TIMEOUT);
    let second = config(&recursors[1..], LONG_TIMEOUT);
    let forwarder = forwarder(&first, test_options());
    forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    reload(&forwarder, &ForwardConfig { strategy: RecursorStrategy::Random, ..first }).await;
    assert!(forwarder.lookup_cached(&a_query("www.example.")).is_none());
    reload(&forwarder, &second).await;
    assert!(forwarder.lookup_cached(&a_query("www.example.")).is_none());
    forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(
        (
            recursors[0].format_received_transports().as_str(),
            recursors[1].format_received_transports().as_str()
        ),
        ("udp", "udp")
    );
    reload(&forwarder, &ForwardConfig::default()).await;
    assert!(!forwarder.has_recursors());
    forwarder.stop().await;
}

#[tokio::test]
async fn resolv_conf_is_reread_on_reconfigure() {
    let dir = tempfile::tempdir().unwrap();
    let resolv_conf = dir.path().join("resolv.conf");
    let config = ForwardConfig { recursors: vec![Recursor::System], ..Default::default() };
    let options = ForwarderOptions { resolv_conf: resolv_conf.clone(), ..test_options() };
    let listeners = vec!["127.0.0.1:53".parse().unwrap()];
    let forwarder = forwarder_on(ForwarderHost { listeners, ..test_host() }, &config, options);
    assert!(recursors_of(&forwarder).addresses().is_empty(), "there is no file yet");
    fs_err::write(&resolv_conf, "nameserver 127.0.0.1\nnameserver 127.0.0.53\n").unwrap();
    reload(&forwarder, &config).await;
    let formatted: Vec<_> =
        recursors_of(&forwarder).addresses().iter().map(ToString::to_string).collect();
    assert_eq!(formatted, ["127.0.0.53:53"]);
}

#[tokio::test]
async fn own_listener_is_rejected_as_recursor() {
    let address = "127.0.0.1:8600".parse().unwrap();
    let config =
        ForwardConfig { recursors: vec![Recursor::Address(address)], ..ForwardConfig::default() };
    let host = ForwarderHost { listeners: vec!["0.0.0.0:8600".parse().unwrap()], ..test_host() };
    let refused = Forwarder::new(&config, host).await;
    assert_eq!(refused.err(), Some(ForwardError::OwnListener(address)));
}

#[tokio::test]
async fn answer_that_arrives_during_the_retry_is_used() {
    let recursors = start_recursors(&[(&[&[Late]], &[&[Silence]])]).await;
    let forwarder = forwarder(&config(&recursors, SHORT_TIMEOUT), test_options());
    let fetched = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(format_fetched(&fetched), "NoError, www.example. 60 A");
}

#[tokio::test]
async fn slow_name_does_not_demote_a_recursor() {
    let private: RecursorScript = (&[&[Silence], &[Silence], &[Answer]], &[&[Silence]]);
    let recursors = start_recursors(&[private, (&[&[Answer]], &[&[Silence]])]).await;
    let forwarder = forwarder(&config(&recursors, SHORT_TIMEOUT), test_options());
    // Only the fallback's answer has a short TTL.
    for (name, ttl) in [("slow.example.", 5), ("db.example.", 60)] {
        let fetched = forwarder.answer_from_cache_or_recursors(a_query(name)).await;
        assert_eq!(format_fetched(&fetched), format!("NoError, {name} {ttl} A"));
    }
}

#[tokio::test]
async fn recursor_with_a_dead_upstream_does_not_delay_the_fallback() {
    let recursors = [
        ScriptedRecursor::start(&[&[Silence], &[Answer]], &[&[Silence]], ProbeBehavior::Silence)
            .await,
        ScriptedRecursor::start(&[&[Answer], &[NxDomain]], &[&[Silence]], ProbeBehavior::NxDomain)
            .await,
    ];
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    recursors_of(&forwarder).selector.lock().record_missed_probe(recursors[0].address);
    // Waiting for the first recursor would retransmit the first query, and get its answer.
    for (name, ttl) in [("outside.example.", 5), ("db.example.", 60)] {
        let fetched = forwarder.answer_from_cache_or_recursors(a_query(name)).await;
        assert_eq!(format_fetched(&fetched), format!("NoError, {name} {ttl} A"));
    }
}

#[tokio::test]
async fn answer_that_a_reload_has_expired_is_used_while_the_recursor_fails() {
    let recursors = start_recursors(&[(&[&[Answer], &[Code(ResponseCode::ServFail)]], &[])]).await;
    let config = config(&recursors, LONG_TIMEOUT);
    let forwarder = forwarder(&config, test_options());
    forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    reload(&forwarder, &config).await;
    let fetched = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(format_fetched(&fetched), "NoError, www.example. 30 A, stale");
}

#[tokio::test]
async fn fallback_is_not_overruled_by_its_own_expired_answers() {
    let recursors = start_recursors(&[
        (&[&[Code(ResponseCode::ServFail)]], &[]),
        (&[&[Answer], &[NxDomain], &[NxDomain], &[Code(ResponseCode::ServFail)]], &[]),
    ])
    .await;
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    let denial = "NXDomain, example. 1 SOA";
    for expected in ["NoError, www.example. 5 A", denial, denial, "no recursor gave an answer"] {
        let fetched = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
        assert_eq!(format_fetched(&fetched), expected);
        advance_clock(&forwarder, Duration::from_secs(6));
    }
}

#[tokio::test]
async fn fallback_is_not_overruled_by_a_removed_recursor() {
    let recursors = start_recursors(&[
        (&[&[Answer]], &[]),
        (&[&[Code(ResponseCode::ServFail)]], &[]),
        (&[&[NxDomain]], &[]),
    ])
    .await;
    let forwarder = forwarder(&config(&recursors[..1], LONG_TIMEOUT), test_options());
    forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    reload(&forwarder, &config(&recursors[1..], LONG_TIMEOUT)).await;
    let fetched = forwarder.answer_from_cache_or_recursors(a_query("www.example.")).await;
    assert_eq!(format_fetched(&fetched), "NXDomain, example. 1 SOA");
}
