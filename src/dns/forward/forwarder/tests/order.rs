//! Who of several recursors is asked, and whose word counts.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use expect_test::expect;
use hickory_proto::op::ResponseCode;
use lictor_base::model::forward_config::{ForwardConfig, Recursor, RecursorStrategy};
use lictor_base::model::lock::lock;

use super::{Does, IMPATIENT, PATIENT, advance, ask, check, config, forwarder, show, start, terms};
use crate::forward::clock::Clock;
use crate::forward::forwarder::{Forwarder, Terms};
use crate::forward::hosts::HostAddresses;
use crate::forward::scripted::Act::{Answer, Code, Garbage, Late, NxDomain, Silence, Truncated};
use crate::forward::scripted::{Onward, ScriptedRecursor};
use crate::forward::{Fault, RecursorStanding, patrol};

#[tokio::test]
async fn an_error_leads_to_the_next_one() {
    // An error is about the name or the moment, so the first is asked first again.
    check(
        PATIENT,
        &[(&[&[Code(ResponseCode::ServFail)]], &[&[Silence]]), (&[&[Answer]], &[&[Silence]])],
        &expect![[r#"
            NoError, www.example. 60 A
            NoError, www.example. 60 A
            asked: udp udp
            asked: udp udp
        "#]],
    )
    .await;
    check(
        PATIENT,
        &[
            (&[&[Code(ResponseCode::Refused)]], &[&[Silence]]),
            (&[&[Garbage]], &[&[Silence]]),
            (&[&[Truncated]], &[&[Truncated]]),
            (&[&[Answer]], &[&[Silence]]),
        ],
        &expect![[r#"
            NoError, www.example. 60 A
            NoError, www.example. 60 A
            asked: udp udp
            asked: udp udp
            asked: udp tcp udp tcp
            asked: udp udp
        "#]],
    )
    .await;
}

#[tokio::test]
async fn silent_or_late_recursor_loses_to_the_next_one() {
    // The query is sent again at half time, so each is heard twice. Its late answer meets a closed port.
    check(
        IMPATIENT,
        &[
            (&[&[Silence]], &[&[Silence]]),
            (&[&[Late]], &[&[Silence]]),
            (&[&[Answer]], &[&[Silence]]),
        ],
        &expect![[r#"
            NoError, www.example. 60 A
            NoError, www.example. 60 A
            asked: udp udp udp udp
            asked: udp udp udp udp
            asked: udp udp
        "#]],
    )
    .await;
}

#[tokio::test]
async fn a_recursor_that_forwards_to_us_is_left_out_for_as_long_as_it_does() {
    let back = Arc::new(Mutex::new(None));
    let loops = Onward::Back(Arc::clone(&back));
    let recursors = [ScriptedRecursor::start(&[&[Answer]], &[&[Silence]], loops).await];
    let forwarder = Arc::new(forwarder(&config(&recursors, PATIENT), terms()));
    let probe = async || patrol::round(Arc::clone(&forwarder.shared)).await;
    let standing = || forwarder.stats().recursors[0].1;
    probe().await;
    assert_eq!(standing(), RecursorStanding::Good);
    *lock(&back) = Some(Arc::clone(&forwarder));
    probe().await;
    assert_eq!(standing(), RecursorStanding::Loops);
    let fetched = forwarder.fetch(ask("www.example.")).await;
    assert_eq!(show(&fetched), "the recursors forward to this agent");
    assert_eq!(recursors[0].log(), "", "it is not asked");
    *lock(&back) = None;
    probe().await;
    assert_eq!(standing(), RecursorStanding::Good);
    advance(&forwarder, Duration::from_secs(2));
    let fetched = forwarder.fetch(ask("www.example.")).await;
    assert_eq!(show(&fetched), "NoError, www.example. 60 A");
}

#[tokio::test]
async fn a_recursor_that_was_away_is_asked_first_again() {
    let does: Does = (&[&[Answer]], &[&[Silence]]);
    let recursors = start(&[does, does]).await;
    let forwarder = forwarder(&config(&recursors, PATIENT), terms());
    let probe = async || patrol::round(Arc::clone(&forwarder.shared)).await;
    probe().await;
    forwarder.fetch(ask("www.example.")).await;
    let [first, second] = <[_; 2]>::try_from(recursors).ok().unwrap();
    let address = first.address;
    first.stop().await;
    for number in 0..4 {
        advance(&forwarder, Duration::from_secs(400));
        forwarder.fetch(ask(&format!("{number}.example."))).await;
    }
    probe().await;
    assert_eq!(forwarder.stats().recursors[0].1, RecursorStanding::Lame);
    let first = ScriptedRecursor::start_at(address, &[&[Answer]], &[&[Silence]]).await;
    probe().await;
    assert_eq!(forwarder.stats().recursors[0].1, RecursorStanding::Good, "no time has passed");
    forwarder.fetch(ask("new.example.")).await;
    assert_eq!((first.log(), second.log()), ("udp".to_owned(), "udp udp udp udp".to_owned()));
}

#[tokio::test]
async fn the_first_recursor_alone_has_the_last_word_on_its_names() {
    // Names of a company that the public recursor behind its own one does not know.
    let public: Does = (&[&[NxDomain]], &[&[Silence]]);
    let refuses_once: Does = (&[&[Code(ResponseCode::Refused)], &[Answer]], &[&[Silence]]);
    let loses_one: Does = (&[&[Silence], &[Silence], &[Answer]], &[&[Silence]]);
    for (does, pause) in [(refuses_once, 1), (loses_one, 2)] {
        let recursors = start(&[does, public]).await;
        let forwarder = forwarder(&config(&recursors, IMPATIENT), terms());
        let fetched = forwarder.fetch(ask("db.corp.example.")).await;
        assert_eq!(show(&fetched), "NXDomain, example. 1 SOA", "nobody is to keep it");
        advance(&forwarder, Duration::from_secs(pause));
        let fetched = forwarder.fetch(ask("db.corp.example.")).await;
        assert_eq!(show(&fetched), "NoError, db.corp.example. 60 A", "{pause}");
    }
    // What the first one said before counts for more than that another one does not know the name.
    let does: Does = (&[&[Answer], &[Code(ResponseCode::ServFail)]], &[&[Silence]]);
    let recursors = start(&[does, public]).await;
    let forwarder = forwarder(&config(&recursors, PATIENT), terms());
    forwarder.fetch(ask("db.corp.example.")).await;
    advance(&forwarder, Duration::from_secs(61));
    let fetched = forwarder.fetch(ask("db.corp.example.")).await;
    assert_eq!(show(&fetched), "NoError, db.corp.example. 30 A, stale");
    assert_eq!(recursors[1].log(), "udp");
}

#[tokio::test]
async fn recursors_by_name_are_where_the_system_says() {
    let recursors = start(&[(&[&[Answer]], &[&[Silence]])]).await;
    let named = |host: &str| {
        let recursors = vec![Recursor::Host(host.to_owned(), recursors[0].address.port())];
        ForwardConfig { recursors, timeout: PATIENT, ..Default::default() }
    };
    let forwarder = Forwarder::new(&named("localhost"), Vec::new(), 10, 1).await.unwrap();
    let fetched = forwarder.fetch(ask("www.example.")).await;
    assert_eq!(show(&fetched), "NoError, www.example. 60 A");
    // A name of which nothing is known yet may be known later: nobody is told that there are no recursors.
    forwarder.configure(&named("not a host")).await.unwrap();
    assert!(forwarder.has_recursors() && forwarder.stats().recursors.is_empty());
    let fetched = forwarder.fetch(ask("other.example.")).await;
    assert_eq!(show(&fetched), "no recursor could be reached");
}

#[tokio::test]
async fn another_configuration_asks_others_and_forgets_what_these_said() {
    let does: Does = (&[&[Answer]], &[&[Silence]]);
    let recursors = start(&[does, does]).await;
    let (first, second) = (config(&recursors[..1], PATIENT), config(&recursors[1..], PATIENT));
    let forwarder = forwarder(&first, terms());
    forwarder.fetch(ask("www.example.")).await;
    forwarder
        .configure(&ForwardConfig { strategy: RecursorStrategy::Random, ..first })
        .await
        .unwrap();
    assert!(forwarder.cached(&ask("www.example.")).is_some(), "the same said it");
    forwarder.configure(&second).await.unwrap();
    assert!(forwarder.cached(&ask("www.example.")).is_none());
    forwarder.fetch(ask("www.example.")).await;
    assert_eq!((recursors[0].log().as_str(), recursors[1].log().as_str()), ("udp", "udp"));
    forwarder.configure(&ForwardConfig::default()).await.unwrap();
    assert!(!forwarder.has_recursors());
    forwarder.stop().await;
}

#[tokio::test]
async fn the_systems_name_servers_are_read_at_each_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let resolv_conf = dir.path().join("resolv.conf");
    let config = ForwardConfig { recursors: vec![Recursor::System], ..Default::default() };
    let terms = Terms { resolv_conf: resolv_conf.clone(), ..terms() };
    let listeners = vec!["127.0.0.1:53".parse().unwrap()];
    let forwarder =
        Forwarder::with_terms(&config, HostAddresses::new(), listeners, 1, (terms, Clock::start()));
    let forwarder = forwarder.unwrap();
    assert!(!forwarder.has_recursors(), "there is no file yet");
    fs_err::write(&resolv_conf, "nameserver 127.0.0.1\nnameserver 127.0.0.53\n").unwrap();
    forwarder.configure(&config).await.unwrap();
    let shown: Vec<_> =
        forwarder.stats().recursors.iter().map(|(address, _)| address.to_string()).collect();
    assert_eq!(shown, ["127.0.0.53:53"]);
}

#[tokio::test]
async fn we_ourselves_are_no_recursor() {
    let address = "127.0.0.1:8600".parse().unwrap();
    let config =
        ForwardConfig { recursors: vec![Recursor::Address(address)], ..ForwardConfig::default() };
    let refused = Forwarder::new(&config, vec!["0.0.0.0:8600".parse().unwrap()], 1, 1).await;
    assert_eq!(refused.err(), Some(Fault::Own(address)));
}
