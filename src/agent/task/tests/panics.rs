//! Tests that probes, the agent task and the sync task recover from panics.

use std::sync::atomic::Ordering;

use expect_test::expect;

use super::{check, seconds};
use crate::fixture::{
    AgentHarness, HarnessOptions, advance_time, interval_check, service, ttl_check,
};

#[tokio::test(start_paused = true)]
async fn panicking_probe_is_critical_and_runs_again() {
    let harness = AgentHarness::start(HarnessOptions::default());
    let checks = vec![interval_check("bug", 10), interval_check("fine", 10)];
    harness.agent.register_service(service("web", checks), false).await.unwrap();
    advance_time(seconds(30)).await;
    assert_eq!((harness.prober.run_count("bug"), harness.prober.run_count("fine")), (26, 4));
    check(
        &harness.format_local(),
        &expect![[r#"
            service web:80 Http
            check bug Http critical "internal error; see the agent's log for details"
            check fine Http passing """#]],
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn agent_task_recovers_from_panic() {
    let harness = AgentHarness::start(HarnessOptions::default());
    let checks =
        vec![interval_check("torn", 10), interval_check("fine", 10), interval_check("hang", 10)];
    harness.agent.register_service(service("web", checks), false).await.unwrap();
    advance_time(seconds(30)).await;
    assert!(1 < harness.prober.run_count("torn"));
    harness.agent.register_check(ttl_check("later", 10)).await.unwrap();
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service web:80
            check fine passing ""
            check hang critical ""
            check later critical ""
            check torn passing """#]],
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn sync_task_recovers_from_panic() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.agent.wait_for_catalog_sync().await;
    harness.cluster.should_panic.store(true, Ordering::SeqCst);
    harness.agent.register_service(service("web", Vec::new()), false).await.unwrap();
    assert!(!harness.cluster.should_panic.load(Ordering::SeqCst));
    check(&harness.format_catalog(), &expect!["service web:80"]);
    harness.agent.leave(false).await.unwrap();
    check(&harness.format_catalog(), &expect!["no node"]);
    harness.shutdown().await;
}
