use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use expect_test::{Expect, expect};
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::health::HealthStatus;
use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::subscriber::{DefaultGuard, set_default};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};

use crate::FileDefinitions;
use crate::fixture::{
    AgentHarness, HarnessOptions, advance_time, check_id, interval_check, service, service_id,
    ttl_check,
};

/// Captures this thread's log lines at level `info` and above, without timestamps.
#[derive(Clone, Default)]
struct LogCapture(Arc<Mutex<String>>);

impl LogCapture {
    fn start() -> (Self, DefaultGuard) {
        let capture = Self::default();
        let guard = set_default(tracing_subscriber::registry().with(capture.clone()));
        (capture, guard)
    }

    /// Asserts that the lines logged since the previous call match `expected`.
    fn check(&self, expected: &Expect) {
        expected.assert_eq(&std::mem::take(&mut *self.0.lock()));
    }
}

impl<S: Subscriber> Layer<S> for LogCapture {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let is_from_agent = event.metadata().target().starts_with("lictor_agent");
        if !is_from_agent || Level::INFO < *event.metadata().level() {
            return;
        }
        let mut fields = LogFields::default();
        event.record(&mut fields);
        writeln!(self.0.lock(), "{}:{}", fields.message, fields.fields).unwrap();
    }
}

#[derive(Default)]
struct LogFields {
    message: String,
    fields: String,
}

impl Visit for LogFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            name => write!(self.fields, " {name}={value:?}").unwrap(),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_change_is_logged_with_its_source() {
    let (capture, _guard) = LogCapture::start();
    let harness = AgentHarness::start(HarnessOptions::default());
    let agent = &harness.agent;
    let web = || service("web", vec![ttl_check("w", 3_600)]);
    agent.register_service(web(), false).await.unwrap();
    agent.register_service(web(), false).await.unwrap();
    capture.check(&expect![[r#"
        Synced node info:
        Registered service: service="web" name="web" port=80 checks=1 by="api"
        Synced service: service="web"
    "#]]);
    let update_ttl = async |status, output: &str| {
        agent.update_ttl(&check_id("w"), status, output.to_owned()).await.unwrap();
    };
    update_ttl(HealthStatus::Passing, "").await;
    update_ttl(HealthStatus::Passing, "still").await;
    update_ttl(HealthStatus::Critical, "\n disk full\nmore").await;
    update_ttl(HealthStatus::Critical, "disk full").await;
    capture.check(&expect![[r#"
        Check is now passing: check="w" service="web" status="passing" was="critical"
        Check is now critical: check="w" service="web" status="critical" was="passing" output="disk full"
    "#]]);
    let reason = Some("new disk".to_owned());
    agent.set_service_maintenance(&service_id("web"), reason).await.unwrap();
    agent.set_service_maintenance(&service_id("web"), None).await.unwrap();
    agent.set_node_maintenance(Some(String::new())).await.unwrap();
    agent.set_node_maintenance(None).await.unwrap();
    capture.check(&expect![[r#"
        Service entered maintenance mode: service="web" reason="new disk"
        Service left maintenance mode: service="web"
        Node entered maintenance mode:
        Node left maintenance mode:
    "#]]);
    agent.register_check(ttl_check("n", 10)).await.unwrap();
    advance_time(Duration::from_secs(11)).await;
    agent.deregister_check(&check_id("n")).await.unwrap();
    let mut other = web();
    other.port = 81;
    let files = FileDefinitions { services: vec![other], ..FileDefinitions::default() };
    agent.reload(files).await.unwrap();
    agent.reload(FileDefinitions::default()).await.unwrap();
    capture.check(&expect![[r#"
        Registered check: check="n" by="api"
        Check missed TTL, is now critical: check="n" output="TTL expired"
        Removed check: check="n" by="api"
        Changed service: service="web" changed="port" by="file"
        Synced service: service="web"
        Removed service: service="web" by="file"
        Deregistered service: service="web"
    "#]]);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn initial_failure_is_logged_once() {
    let (capture, _guard) = LogCapture::start();
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.prober.set_result("bad", HealthStatus::Critical, "");
    harness.agent.register_check(interval_check("bad", 10)).await.unwrap();
    advance_time(Duration::from_secs(60)).await;
    capture.check(&expect![[r#"
        Synced node info:
        Registered check: check="bad" by="api"
        Check is now critical: check="bad" status="critical"
    "#]]);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn frequent_changes_are_summarized() {
    let (capture, _guard) = LogCapture::start();
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.agent.register_check(ttl_check("flaps", 10)).await.unwrap();
    for second in 0..3_600 {
        let status = if second % 2 == 0 { HealthStatus::Passing } else { HealthStatus::Critical };
        let port = 1_000 + second;
        harness.agent.update_ttl(&check_id("flaps"), status, String::new()).await.unwrap();
        let mut service = service("loops", Vec::new());
        service.port = port;
        harness.agent.register_service(service, false).await.unwrap();
        advance_time(Duration::from_secs(1)).await;
    }
    capture.check(&expect![[r#"
        Synced node info:
        Registered check: check="flaps" by="api"
        Check is now passing: check="flaps" status="passing" was="critical"
        Registered service: service="loops" name="loops" port=1000 checks=0 by="api"
        Synced service: service="loops"
        Check is now critical: check="flaps" status="critical" was="passing"
        Changed service: service="loops" changed="port" by="api"
        Synced service: service="loops"
        Check is now passing: check="flaps" status="passing" was="critical"
        Changed service: service="loops" changed="port" by="api"
        Synced service: service="loops"
        Check is now critical: check="flaps" status="critical" was="passing"
        Changed service: service="loops" changed="port" by="api"
        Synced service: service="loops"
        Check is now passing: check="flaps" status="passing" was="critical"
        Changed service: service="loops" changed="port" by="api"
        Synced service: service="loops"
        Check is now critical: check="flaps" status="critical" changes=601 during="10m0s"
        Registrations change repeatedly: service="loops" changes=600 during=10m0s registered=true
        Registrations change repeatedly: service="loops" changes=600 during=10m0s registered=true
        Check is now passing: check="flaps" status="passing" changes=601 during="10m0s"
        Registrations change repeatedly: service="loops" changes=600 during=10m0s registered=true
        Check is now critical: check="flaps" status="critical" changes=601 during="10m0s"
        Registrations change repeatedly: service="loops" changes=600 during=10m0s registered=true
        Check is now passing: check="flaps" status="passing" changes=601 during="10m0s"
        Registrations change repeatedly: service="loops" changes=600 during=10m0s registered=true
        Check is now critical: check="flaps" status="critical" changes=601 during="10m0s"
    "#]]);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_host_name_is_logged_at_registration_and_restart() {
    let (capture, _guard) = LogCapture::start();
    let count_warnings = || {
        let log = std::mem::take(&mut *capture.0.lock());
        log.matches("service `web ` is not a valid host name").count()
    };
    let dir = tempfile::tempdir().unwrap();
    let options = || HarnessOptions { data_dir: Some(dir.path()), ..HarnessOptions::default() };
    let harness = AgentHarness::start(options());
    let added = service("web ", vec![]);
    let renamed = ServiceDefinition { id: service_id("web"), ..added.clone() };
    let moved = ServiceDefinition { port: 81, ..added.clone() };
    for (definition, warnings) in
        [(added, 1), (moved, 0), (service("web", vec![]), 0), (renamed, 1)]
    {
        harness.agent.register_service(definition, false).await.unwrap();
        assert_eq!(count_warnings(), warnings);
    }
    harness.shutdown().await;
    AgentHarness::start(options()).shutdown().await;
    assert_eq!(count_warnings(), 2);
}

#[tokio::test(start_paused = true)]
async fn hung_checks_are_reported_and_do_not_block_another_source() {
    let (capture, _guard) = LogCapture::start();
    let count_lines = |text: &str| capture.0.lock().matches(text).count();
    let checks = (0..1_100).map(|number| interval_check(&format!("hang{number}"), 1)).collect();
    let files = FileDefinitions { checks, ..FileDefinitions::default() };
    let harness = AgentHarness::start(HarnessOptions { files, ..HarnessOptions::default() });
    advance_time(Duration::from_secs(10)).await;
    harness.agent.register_check(interval_check("db", 1)).await.unwrap();
    advance_time(Duration::from_secs(80)).await;
    assert!(79 <= harness.prober.run_count("db"));
    let late: Vec<_> = harness.agent.late_checks().iter().map(ToString::to_string).collect();
    expect!["Network checks from configuration files run up to 1m29s late (332 waiting), because slow checks hold all 768 slots available to them; `hang0` has been running for 1m29s"].assert_eq(&late.join("\n"));
    assert_eq!(count_lines("because slow checks"), 2, "one warning per minute");

    harness.agent.reload(FileDefinitions::default()).await.unwrap();
    harness.wait_until("no check is late", |it| it.agent.late_checks().is_empty()).await;
    assert_eq!(count_lines("the agent was suspended"), 0);
    tokio::time::advance(Duration::from_secs(30)).await;
    harness
        .wait_until("the stall is logged", |_| count_lines("the agent was suspended") == 1)
        .await;
    harness.shutdown().await;
}
