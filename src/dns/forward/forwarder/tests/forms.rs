//! Tests the forwarder behind servers that mishandle EDNS or letter case, or send sloppy replies.

use std::fmt::Write as _;
use std::time::Duration;

use expect_test::expect;
use hickory_proto::op::ResponseCode::{FormErr, NXDomain, NoError, NotImp, Refused, ServFail};
use lictor_base::model::time::Now;

use super::{
    LONG_TIMEOUT, SHORT_TIMEOUT, a_query, advance_clock, check, config, format_fetched, forwarder,
    probe, recursors_of, resolve, start_recursors, test_options, wait_until,
};
use crate::forward::form::QueryForm::{self, Full, Lowercase, Plain};
use crate::forward::forwarder::Forwarder;
use crate::forward::scripted::ScriptedAction::{
    self, Answer, BareHeader, Code, DeadAlias, Garbage, Lame, NxDomain, OtherCase, PlainCode,
    Referral, Silence, Slow, Truncated,
};
use crate::forward::scripted::{ProbeBehavior, RecordedQuery, SLOW_DELAY, ScriptedRecursor};
use crate::responder::upstream::UpstreamQuery;

type Behavior = fn(QueryForm) -> &'static [ScriptedAction];

/// Builds the behavior of a server that reacts with `$action` to the forms in `$forms`.
macro_rules! fails {
    ($forms:pat => $action:expr) => {
        |form| if matches!(form, $forms) { &[$action] } else { &[Answer] }
    };
}

async fn start(behavior: Behavior) -> ScriptedRecursor {
    ScriptedRecursor::start(&[], &[], ProbeBehavior::ByForm(behavior)).await
}

fn needed_form(forwarder: &Forwarder) -> Option<QueryForm> {
    let recursors = recursors_of(forwarder);
    let now = forwarder.shared.clock.now();
    recursors.selector.lock().update_forms(recursors.addresses()[0], |it| it.needed_form(now))?
}

#[tokio::test]
async fn server_that_always_answers_after_the_timeout_is_not_taken_for_dead() {
    let server = [start(|_| &[Slow]).await];
    let forwarder = forwarder(&config(&server, SLOW_DELAY * 5 / 6), test_options());
    recursors_of(&forwarder).selector.lock().record_failure(server[0].address, Now(0));
    probe(&forwarder).await;
    // The queries overlap, so that some time out while a liveness probe is running.
    let queries = (0..12).map(async |number| {
        tokio::time::sleep(SLOW_DELAY / 4 * number).await;
        let name = format!("n{number}.example.");
        assert_eq!(resolve(&forwarder, &name).await, format!("NoError, {name} 60 A"));
    });
    futures_util::future::join_all(queries).await;
}

#[tokio::test]
async fn names_resolve_behind_odd_servers_and_the_needed_form_is_learned() {
    let servers: [(&str, Behavior); 10] = [
        ("changes the case", |_| &[OtherCase]),
        ("refuses mixed case", fails!(Full => Code(Refused))),
        ("refers mixed case", fails!(Full => Referral)),
        ("drops mixed case", fails!(Full => Silence)),
        ("drops EDNS", fails!(Full | Lowercase => Silence)),
        ("FORMERR without a question", fails!(Full | Lowercase => BareHeader(FormErr))),
        ("NOTIMP with the query's OPT", fails!(Full | Lowercase => Code(NotImp))),
        ("SERVFAIL for EDNS", fails!(Full | Lowercase => PlainCode(ServFail))),
        ("garbles EDNS", fails!(Full | Lowercase => Garbage)),
        ("truncates EDNS, also over TCP", fails!(Full | Lowercase => Truncated)),
    ];
    let mut text = String::new();
    for (habit, behavior) in servers {
        let recursors = [start(behavior).await];
        let forwarder = forwarder(&config(&recursors, SHORT_TIMEOUT), test_options());
        for number in 0..3 {
            let name = format!("host{number}.example.");
            assert_eq!(
                resolve(&forwarder, &name).await,
                format!("NoError, {name} 60 A"),
                "{habit}"
            );
        }
        wait_until(habit, || needed_form(&forwarder).is_some()).await;
        writeln!(text, "{habit}: {:?}", needed_form(&forwarder).unwrap()).unwrap();
        resolve(&forwarder, "last.example.").await;
        let is_last = |it: &&_| is_query_for("last.example.", it);
        assert_eq!(recursors[0].received.lock().iter().filter(is_last).count(), 1, "{habit}");
    }
    expect![[r#"
        changes the case: Lowercase
        refuses mixed case: Lowercase
        refers mixed case: Lowercase
        drops mixed case: Lowercase
        drops EDNS: Plain
        FORMERR without a question: Plain
        NOTIMP with the query's OPT: Plain
        SERVFAIL for EDNS: Plain
        garbles EDNS: Plain
        truncates EDNS, also over TCP: Plain
    "#]]
    .assert_eq(&text);
}

fn is_query_for(name: &str, received: &RecordedQuery) -> bool {
    *received.query.queries[0].name() == a_query(name).name
}

#[tokio::test]
async fn probes_learn_the_form_without_clients_and_it_expires() {
    let recursors = [start(fails!(Full | Lowercase => BareHeader(FormErr))).await];
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    for _ in 0..3 {
        probe(&forwarder).await;
    }
    wait_until("the form is learned", || needed_form(&forwarder) == Some(Plain)).await;
    advance_clock(&forwarder, Duration::from_mins(15));
    assert_eq!(needed_form(&forwarder), None);
}

/// The trial repeats each query in the full form, which then works.
#[tokio::test]
async fn forged_replies_do_not_switch_the_protections_off() {
    let script = [&[OtherCase][..], &[Answer]].repeat(5);
    let recursors = [ScriptedRecursor::start(&script, &[], ProbeBehavior::NxDomain).await];
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    for number in 1..=5 {
        resolve(&forwarder, &format!("host{number}.example.")).await;
        wait_until("the trial has run", || recursors[0].received.lock().len() == 3 * number).await;
    }
    assert_eq!(recursors[0].format_received_transports(), ["udp udp/Lowercase udp"; 5].join(" "));
    assert_eq!(needed_form(&forwarder), None);
}

#[tokio::test]
async fn timeout_moves_to_the_next_recursor_before_the_plain_form() {
    let drops_edns: Behavior = fails!(Full | Lowercase => Silence);
    let fallbacks: [(Behavior, _); 2] = [(|_| &[Answer], 5), (|_| &[NxDomain], 60)];
    for (fallback, ttl) in fallbacks {
        let recursors = [start(drops_edns).await, start(fallback).await];
        let forwarder = forwarder(&config(&recursors, SHORT_TIMEOUT), test_options());
        // Only the fallback's answer has a short TTL.
        assert_eq!(
            resolve(&forwarder, "db.example.").await,
            format!("NoError, db.example. {ttl} A")
        );
    }
}

#[tokio::test]
async fn query_for_signatures_keeps_edns_unless_the_server_rejects_it() {
    let servers: [(Behavior, _); 2] = [
        (fails!(Full | Lowercase => Code(ServFail)), "no recursor gave an answer"),
        (fails!(Full | Lowercase => BareHeader(FormErr)), "NoError, www.example. 60 A"),
    ];
    for (behavior, expected) in servers {
        let recursors = [start(behavior).await];
        let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
        let query = UpstreamQuery { dnssec_ok: true, ..a_query("www.example.") };
        assert_eq!(
            format_fetched(&forwarder.answer_from_cache_or_recursors(query).await),
            expected
        );
    }
}

#[tokio::test]
async fn denial_in_mixed_case_is_confirmed_in_lowercase() {
    let servers: [Behavior; 4] = [
        fails!(Full => NxDomain),
        fails!(Full | Lowercase => NxDomain),
        fails!(Full => Code(NoError)),
        fails!(Full => BareHeader(NXDomain)),
    ];
    for behavior in servers {
        let recursors = [start(behavior).await];
        let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
        assert_eq!(resolve(&forwarder, "db.dns.podman.").await, "NoError, db.dns.podman. 60 A");
    }
}

#[tokio::test]
async fn denial_is_final_in_a_domain_that_has_resolved_in_mixed_case() {
    let recursors =
        start_recursors(&[(&[&[Answer], &[NxDomain], &[Code(ServFail)], &[NxDomain]], &[])]).await;
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    for name in ["www.example.", "absent.example.", "broken.example.", "absent.other.example."] {
        resolve(&forwarder, name).await;
    }
    assert_eq!(recursors[0].format_received_transports(), "udp udp udp udp udp/Plain");
}

#[tokio::test]
async fn referral_is_an_error() {
    let expected = expect![[r#"
        no recursor gave an answer
        no recursor gave an answer
        asked: udp udp/Plain udp udp/Plain
    "#]];
    check(LONG_TIMEOUT, &[(&[&[Referral]], &[])], &expected).await;
}

#[tokio::test]
async fn replies_of_last_resort_yield_to_a_better_one() {
    for (first, second, expected) in [
        (&[Lame][..], &[Answer][..], "NoError, www.example. 5 A"),
        (&[Lame], &[NxDomain], "NXDomain, example. 1 SOA"),
        (&[Lame], &[Code(Refused)], "NoError"),
        (&[DeadAlias(ServFail)], &[Answer], "NoError, www.example. 5 A"),
        (&[DeadAlias(ServFail)], &[NxDomain], "ServFail, www.example. 1 CNAME, example. 1 SOA"),
    ] {
        let recursors = [
            ScriptedRecursor::start(&[first], &[], ProbeBehavior::NxDomain).await,
            ScriptedRecursor::start(&[second], &[], ProbeBehavior::NxDomain).await,
        ];
        let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
        assert_eq!(resolve(&forwarder, "www.example.").await, expected);
    }
}

#[tokio::test]
async fn error_with_a_cname_does_not_replace_a_stale_answer() {
    let recursors = start_recursors(&[(&[&[Answer], &[DeadAlias(ServFail)]], &[])]).await;
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    resolve(&forwarder, "www.example.").await;
    advance_clock(&forwarder, Duration::from_secs(61));
    assert_eq!(resolve(&forwarder, "www.example.").await, "NoError, www.example. 30 A, stale");
}
