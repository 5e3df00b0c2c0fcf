use std::fmt::{self, Write as _};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use expect_test::{Expect, expect};
use lictor_base::model::health::HealthStatus;
use tracing::field::{Field, Visit};
use tracing::subscriber::{DefaultGuard, set_default};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};

use crate::FileDefinitions;
use crate::fixture::{Bench, Setup, check_id, pass, service, service_id, timed, ttl};

/// What this thread says in the log from `info` on, without times.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<String>>);

impl Lines {
    fn begin() -> (Self, DefaultGuard) {
        let lines = Self::default();
        let guard = set_default(tracing_subscriber::registry().with(lines.clone()));
        (lines, guard)
    }

    /// What came since the last look.
    fn check(&self, expected: &Expect) {
        expected.assert_eq(&std::mem::take(&mut *self.0.lock().unwrap()));
    }
}

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let is_ours = event.metadata().target().starts_with("lictor_agent");
        if !is_ours || Level::INFO < *event.metadata().level() {
            return;
        }
        let mut words = Words::default();
        event.record(&mut words);
        writeln!(self.0.lock().unwrap(), "{}:{}", words.message, words.others).unwrap();
    }
}

#[derive(Default)]
struct Words {
    message: String,
    others: String,
}

impl Visit for Words {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            name => write!(self.others, " {name}={value:?}").unwrap(),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_change_is_told_with_who_made_it() {
    let (lines, _guard) = Lines::begin();
    let bench = Bench::start(Setup::default());
    let agent = &bench.agent;
    let web = || service("web", vec![ttl("w", 3_600)]);
    agent.register_service(web(), false).await.unwrap();
    agent.register_service(web(), false).await.unwrap();
    lines.check(&expect![[r#"
        Synced node info:
        Registered service: service="web" name="web" port=80 checks=1 by="api"
        Synced service: service="web"
    "#]]);
    let word = async |status, output: &str| {
        agent.update_ttl(&check_id("w"), status, output.to_owned()).await.unwrap();
    };
    word(HealthStatus::Passing, "").await;
    word(HealthStatus::Passing, "still").await;
    word(HealthStatus::Critical, "\n disk full\nmore").await;
    word(HealthStatus::Critical, "disk full").await;
    lines.check(&expect![[r#"
        Check is now passing: check="w" service="web" status="passing" was="critical"
        Check is now critical: check="w" service="web" status="critical" was="passing" output="disk full"
    "#]]);
    let reason = Some("new disk".to_owned());
    agent.set_service_maintenance(&service_id("web"), reason).await.unwrap();
    agent.set_service_maintenance(&service_id("web"), None).await.unwrap();
    agent.set_node_maintenance(Some(String::new())).await.unwrap();
    agent.set_node_maintenance(None).await.unwrap();
    lines.check(&expect![[r#"
        Service entered maintenance mode: service="web" reason="new disk"
        Service left maintenance mode: service="web"
        Node entered maintenance mode:
        Node left maintenance mode:
    "#]]);
    agent.register_check(ttl("n", 10)).await.unwrap();
    pass(Duration::from_secs(11)).await;
    agent.deregister_check(&check_id("n")).await.unwrap();
    let mut other = web();
    other.port = 81;
    let files = FileDefinitions { services: vec![other], checks: Vec::new() };
    agent.reload(files).await.unwrap();
    agent.reload(FileDefinitions::default()).await.unwrap();
    lines.check(&expect![[r#"
        Registered check: check="n" by="api"
        Check missed TTL, is now critical: check="n" output="TTL expired"
        Removed check: check="n" by="api"
        Changed service: service="web" changed="port" by="file"
        Synced service: service="web"
        Removed service: service="web" by="file"
        Deregistered service: service="web"
    "#]]);
    bench.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_check_that_fails_from_the_start_is_told_once() {
    let (lines, _guard) = Lines::begin();
    let bench = Bench::start(Setup::default());
    bench.prober.find("bad", HealthStatus::Critical, "");
    bench.agent.register_check(timed("bad", 10)).await.unwrap();
    pass(Duration::from_secs(60)).await;
    lines.check(&expect![[r#"
        Synced node info:
        Registered check: check="bad" by="api"
        Check is now critical: check="bad" status="critical"
    "#]]);
    bench.end().await;
}

#[tokio::test(start_paused = true)]
async fn what_changes_every_second_for_an_hour_takes_few_lines() {
    let (lines, _guard) = Lines::begin();
    let bench = Bench::start(Setup::default());
    bench.agent.register_check(ttl("flaps", 10)).await.unwrap();
    for second in 0..3_600 {
        let status = if second % 2 == 0 { HealthStatus::Passing } else { HealthStatus::Critical };
        let port = 1_000 + second;
        bench.agent.update_ttl(&check_id("flaps"), status, String::new()).await.unwrap();
        let mut service = service("loops", Vec::new());
        service.port = port;
        bench.agent.register_service(service, false).await.unwrap();
        pass(Duration::from_secs(1)).await;
    }
    lines.check(&expect![[r#"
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
        Registrations change again and again: service="loops" changes=600 during=10m0s registered=true
        Registrations change again and again: service="loops" changes=600 during=10m0s registered=true
        Check is now passing: check="flaps" status="passing" changes=601 during="10m0s"
        Registrations change again and again: service="loops" changes=600 during=10m0s registered=true
        Check is now critical: check="flaps" status="critical" changes=601 during="10m0s"
        Registrations change again and again: service="loops" changes=600 during=10m0s registered=true
        Check is now passing: check="flaps" status="passing" changes=601 during="10m0s"
        Registrations change again and again: service="loops" changes=600 during=10m0s registered=true
        Check is now critical: check="flaps" status="critical" changes=601 during="10m0s"
    "#]]);
    bench.end().await;
}
