//! Tests the problem that no recursor is usable, and the addresses that `system` stands for.

use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use lictor_base::model::config::forward::{ForwardConfig, Recursor};
use lictor_base::problems::ProblemSource;
use parking_lot::Mutex;

use super::{
    LONG_TIMEOUT, a_query, advance_clock, config, forwarder, probe, recursors_of, reload, resolve,
    start_recursors, test_options,
};
use crate::forward::forwarder::{Forwarder, ForwarderOptions};
use crate::forward::scripted::ScriptedAction::{Answer, Code, Garbage, Silence};
use crate::forward::scripted::{ProbeBehavior, ScriptedRecursor};

/// Returns a function that returns the causes of the forwarder's problems, or an empty string.
pub(super) fn watch_cause(forwarder: &Forwarder) -> impl Fn() -> String + use<> {
    let problems = forwarder.shared.problems.clone();
    move || problems.of_source(ProblemSource::Recursors).into_iter().map(|it| it.cause).collect()
}

pub(super) async fn probe_twice(forwarder: &Forwarder) {
    probe(forwarder).await;
    probe(forwarder).await;
}

#[tokio::test]
async fn problem_lasts_while_all_recursors_are_down() {
    let mut recursors = start_recursors(&[(&[&[Answer]], &[]), (&[&[Answer]], &[])]).await;
    let config = config(&recursors, LONG_TIMEOUT);
    let address = recursors[0].address;
    let forwarder = forwarder(&config, test_options());
    let cause = watch_cause(&forwarder);
    recursors.remove(0).stop().await;
    probe_twice(&forwarder).await;
    assert_eq!(cause(), "", "one recursor is enough");
    assert!(forwarder.notice().unwrap().ends_with(&format!("the others: {address}")));
    recursors.remove(0).stop().await;
    probe_twice(&forwarder).await;
    assert!(cause().contains(&format!("{address} does not resolve names, ")), "{}", cause());
    reload(&forwarder, &config).await;
    assert_ne!(cause(), "", "a reload does not end the problem");
    let _restarted = ScriptedRecursor::start_at(address, &[&[Answer]], &[&[Silence]]).await;
    probe_twice(&forwarder).await;
    assert_eq!(cause(), "", "no client query is needed");
}

#[tokio::test]
async fn failing_name_is_no_problem() {
    let recursors = start_recursors(&[(&[&[Code(ResponseCode::ServFail)]], &[])]).await;
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    let cause = watch_cause(&forwarder);
    forwarder.answer_from_cache_or_recursors(a_query("broken.example.")).await;
    probe_twice(&forwarder).await;
    assert_eq!(cause(), "");
}

#[tokio::test]
async fn recursor_that_answers_only_probes_is_a_problem() {
    let mut script = vec![&[Garbage][..]; 10];
    script.push(&[Answer]);
    let recursors = [ScriptedRecursor::start(&script, &[], ProbeBehavior::NxDomain).await];
    let forwarder = forwarder(&config(&recursors, LONG_TIMEOUT), test_options());
    let cause = watch_cause(&forwarder);
    for number in 0..10 {
        resolve(&forwarder, &format!("host{number}.example.")).await;
    }
    probe(&forwarder).await;
    assert_eq!(cause(), "");
    advance_clock(&forwarder, Duration::from_secs(30));
    probe(&forwarder).await;
    assert!(cause().ends_with("gives no usable reply to the queries of clients"), "{}", cause());
    resolve(&forwarder, "www.example.").await;
    assert_eq!(cause(), "");
}

#[tokio::test]
async fn loop_is_a_problem_until_the_recursor_is_removed() {
    let back = Arc::new(Mutex::new(None));
    let loops = ProbeBehavior::LoopBack(Arc::clone(&back));
    let recursors = [ScriptedRecursor::start(&[&[Answer]], &[], loops).await];
    let forwarder = Arc::new(forwarder(&config(&recursors, LONG_TIMEOUT), test_options()));
    let cause = watch_cause(&forwarder);
    *back.lock() = Some(Arc::clone(&forwarder));
    probe_twice(&forwarder).await;
    assert!(cause().ends_with("forwards back to this agent"), "{}", cause());
    reload(&forwarder, &ForwardConfig::default()).await;
    assert_eq!(cause(), "");
}

#[tokio::test(start_paused = true)]
async fn system_follows_the_upstream_servers_of_resolved() {
    let dir = tempfile::tempdir().unwrap();
    let resolv_conf = dir.path().join("resolv.conf");
    let upstreams = dir.path().join("upstreams");
    fs_err::write(&resolv_conf, "nameserver 127.0.0.53\n").unwrap();
    fs_err::write(&upstreams, "# No DNS servers known.\n").unwrap();
    let options =
        ForwarderOptions { resolv_conf, resolved_upstreams: upstreams.clone(), ..test_options() };
    let config = ForwardConfig { recursors: vec![Recursor::System], ..Default::default() };
    let forwarder = forwarder(&config, options);
    // Without the prober, nothing is sent to port 53.
    forwarder.stop().await;
    let cause = watch_cause(&forwarder);
    assert!(cause().ends_with("`system` yields no server other than this agent"), "{}", cause());
    assert!(forwarder.has_recursors(), "the responder must forward once a server appears");
    for server in ["127.0.0.2", "127.0.0.3"] {
        fs_err::write(&upstreams, format!("nameserver {server}\n")).unwrap();
        let servers = Arc::clone(&forwarder.shared.routes.load().recursors);
        forwarder.shared.wait_for_system_change(&servers).await;
        forwarder.shared.refresh_addresses(&servers).await;
        let addresses = recursors_of(&forwarder).addresses().to_vec();
        assert_eq!(format!("{addresses:?}"), format!("[{server}:53]"));
        assert_eq!(cause(), "");
    }
}
