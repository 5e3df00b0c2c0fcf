//! Tests that the names of a forwarded zone depend only on that zone's servers.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use lictor_base::model::config::forward::{ForwardConfig, Recursor};
use parking_lot::Mutex;

use super::problems::{probe_twice, watch_cause};
use super::{
    LONG_TIMEOUT, RecursorScript, UNREACHABLE, a_query, advance_clock, config, forwarder,
    forwarder_on, reload, resolve, start_recursors, test_host, test_options,
};
use crate::forward::forwarder::ForwarderHost;
use crate::forward::scripted::ScriptedAction::{Answer, Code, NxDomain, Silence};
use crate::forward::scripted::{ProbeBehavior, ScriptedRecursor};
use crate::responder::upstream::UpstreamQuery;

const ANSWERS: RecursorScript = (&[&[Answer]], &[]);

fn with_zones(recursors: &[ScriptedRecursor], zones: &[(&str, &[SocketAddr])]) -> ForwardConfig {
    let zone = |(apex, servers): &(&str, &[SocketAddr])| {
        ((*apex).to_owned(), servers.iter().copied().map(Recursor::Address).collect())
    };
    ForwardConfig { zones: zones.iter().map(zone).collect(), ..config(recursors, LONG_TIMEOUT) }
}

fn received_names(server: &ScriptedRecursor) -> String {
    let received = server.received.lock();
    let names = received.iter().map(|it| it.query.queries[0].name().to_lowercase().to_string());
    names.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn name_goes_to_the_longest_zone() {
    let servers = start_recursors(&[ANSWERS; 3]).await;
    let zones = [("corp.", &[servers[1].address][..]), ("lab.corp.", &[servers[2].address])];
    let forwarder = forwarder(&with_zones(&servers[..1], &zones), test_options());
    for name in ["notcorp.", "corp.", "a.corp.", "lab.corp.", "a.LAB.corp.", "corp.example."] {
        resolve(&forwarder, name).await;
    }
    for name in ["corp.", "lab.corp."] {
        let query = UpstreamQuery { qtype: RecordType::DS, ..a_query(name) };
        forwarder.answer_from_cache_or_recursors(query).await;
    }
    assert_eq!(
        servers.iter().map(received_names).collect::<Vec<_>>(),
        ["notcorp. corp.example.", "corp. a.corp. corp. lab.corp.", "lab.corp. a.lab.corp."]
    );
}

#[tokio::test]
async fn dead_zone_is_a_problem_and_never_uses_the_recursors() {
    let recursors = start_recursors(&[ANSWERS]).await;
    let forwarder =
        forwarder(&with_zones(&recursors, &[("corp.", &[UNREACHABLE])]), test_options());
    let cause = watch_cause(&forwarder);
    assert_eq!(resolve(&forwarder, "db.corp.").await, "no recursor could be reached");
    assert_eq!(received_names(&recursors[0]), "");
    probe_twice(&forwarder).await;
    assert_eq!(
        cause(),
        "no server of the forwarded zone `corp` is usable, so its names fail: 127.0.0.1:1 does not \
         resolve names"
    );
    reload(&forwarder, &with_zones(&recursors, &[("corp.", &[UNREACHABLE])])).await;
    assert_ne!(cause(), "", "a reload does not end the problem");
    reload(&forwarder, &with_zones(&recursors, &[])).await;
    assert_eq!(cause(), "");
}

#[tokio::test]
async fn every_server_of_a_zone_is_trusted_alike() {
    let servers = start_recursors(&[(&[&[Answer], &[NxDomain]], &[])]).await;
    let zones = [("corp.", &[UNREACHABLE, servers[0].address][..])];
    let forwarder = forwarder(&with_zones(&[], &zones), test_options());
    assert_eq!(resolve(&forwarder, "db.corp.").await, "NoError, db.corp. 60 A");
    advance_clock(&forwarder, Duration::from_secs(61));
    assert_eq!(resolve(&forwarder, "db.corp.").await, "NXDomain, example. 60 SOA");
    probe_twice(&forwarder).await;
    assert_eq!(
        forwarder.notice().unwrap(),
        "Some servers of the forwarded zone `corp` do not resolve names, so the agent relies on the \
         others: 127.0.0.1:1"
    );
}

#[tokio::test]
async fn stale_answer_comes_only_from_the_current_route() {
    let fails_later: RecursorScript = (&[&[Answer], &[Code(ResponseCode::ServFail)]], &[]);
    let servers = start_recursors(&[fails_later; 2]).await;
    let with_zone = |server| with_zones(&servers[..1], &[("corp.", &[server])]);
    let forwarder = forwarder(&with_zones(&servers[..1], &[]), test_options());
    assert_eq!(resolve(&forwarder, "db.corp.").await, "NoError, db.corp. 60 A");
    reload(&forwarder, &with_zone(UNREACHABLE)).await;
    assert_eq!(resolve(&forwarder, "db.corp.").await, "no recursor could be reached");
    advance_clock(&forwarder, Duration::from_secs(1));
    reload(&forwarder, &with_zone(servers[1].address)).await;
    assert_eq!(resolve(&forwarder, "db.corp.").await, "NoError, db.corp. 60 A");
    reload(&forwarder, &with_zone(servers[1].address)).await;
    assert_eq!(resolve(&forwarder, "db.corp.").await, "NoError, db.corp. 30 A, stale");
    reload(&forwarder, &with_zones(&servers[..1], &[])).await;
    assert_eq!(resolve(&forwarder, "db.corp.").await, "no recursor gave an answer");
}

#[tokio::test]
async fn silent_zone_leaves_fetches_for_other_names() {
    let servers = start_recursors(&[ANSWERS, (&[&[Silence]], &[])]).await;
    let config = with_zones(&servers[..1], &[("corp.", &[servers[1].address])]);
    let host = ForwarderHost { in_flight_max: 8, ..test_host() };
    let forwarder = forwarder_on(host, &config, test_options());
    let names: Vec<_> = (0..20).map(|number| format!("host{number}.corp.")).collect();
    let mut flood = pin!(join_all(names.iter().map(|name| resolve(&forwarder, name))));
    assert!(futures_util::poll!(&mut flood).is_pending());
    assert_eq!(forwarder.shared.limits.fetches.used(), 4);
    assert_eq!(resolve(&forwarder, "www.example.").await, "NoError, www.example. 60 A");
}

#[tokio::test]
async fn server_that_sends_the_zone_back_is_excluded() {
    let back = Arc::new(Mutex::new(None));
    let loops = ProbeBehavior::LoopBack(Arc::clone(&back));
    let server = ScriptedRecursor::start(&[&[Answer]], &[], loops).await;
    let config = with_zones(&[], &[("corp.", &[server.address])]);
    let forwarder = Arc::new(forwarder(&config, test_options()));
    *back.lock() = Some(Arc::clone(&forwarder));
    probe_twice(&forwarder).await;
    assert!(watch_cause(&forwarder)().ends_with("forwards back to this agent"));
    assert_eq!(resolve(&forwarder, "db.corp.").await, "the recursors forward to this agent");
}
