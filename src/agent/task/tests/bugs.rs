//! Panics: what they end goes on.

use std::sync::atomic::Ordering;

use expect_test::expect;

use super::{check, seconds};
use crate::fixture::{Bench, Setup, pass, service, timed, ttl};

#[tokio::test(start_paused = true)]
async fn a_probe_that_panics_is_critical_and_runs_again() {
    let bench = Bench::start(Setup::default());
    let checks = vec![timed("bug", 10), timed("fine", 10)];
    bench.agent.register_service(service("web", checks), false).await.unwrap();
    pass(seconds(30)).await;
    assert_eq!((bench.prober.run_count("bug"), bench.prober.run_count("fine")), (3, 3));
    check(
        &bench.local(),
        &expect![[r#"
            service web:80 Http
            check bug Http critical "the agent met a bug; its log says which"
            check fine Http passing """#]],
    );
    bench.end().await;
}

#[tokio::test(start_paused = true)]
async fn checks_and_calls_go_on_after_a_panic_of_their_task() {
    let bench = Bench::start(Setup::default());
    let checks = vec![timed("torn", 10), timed("fine", 10), timed("hang", 10)];
    bench.agent.register_service(service("web", checks), false).await.unwrap();
    pass(seconds(30)).await;
    assert!(1 < bench.prober.run_count("torn"));
    bench.agent.register_check(ttl("later", 10)).await.unwrap();
    check(
        &bench.catalog(),
        &expect![[r#"
            service web:80
            check fine passing ""
            check hang critical ""
            check later critical ""
            check torn passing """#]],
    );
    bench.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_catalog_is_told_after_a_panic_of_the_synchronisation() {
    let bench = Bench::start(Setup::default());
    bench.agent.synchronised().await;
    bench.cluster.has_bug.store(true, Ordering::SeqCst);
    bench.agent.register_service(service("web", Vec::new()), false).await.unwrap();
    assert!(!bench.cluster.has_bug.load(Ordering::SeqCst));
    check(&bench.catalog(), &expect!["service web:80"]);
    bench.agent.leave().await.unwrap();
    check(&bench.catalog(), &expect!["no node"]);
    bench.end().await;
}
