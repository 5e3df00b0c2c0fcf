//! Sends what a real agent sends on a day without changes: reports of its DNS lookups, its network
//! coordinate, and new output for a tenth of its checks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_cluster::remote::encode_message;
use lictor_state::cluster::RpcMethod;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::fleet::LightAgent;

impl LightAgent {
    /// Runs until the machine loses power.
    pub(crate) async fn send_daily_traffic(&self) {
        // The whole pool writes at most 64 coordinates a second, and each agent adds up to 100 %.
        let pool_interval = Duration::from_millis(1_000 / 64) * self.fleet.options.agents.into();
        let coordinate_interval = pool_interval.max(Duration::from_secs(15)).mul_f64(1.5);
        tokio::join!(
            self.repeat(LOOKUP_REPORT_INTERVAL, || self.report_lookups()),
            self.repeat(coordinate_interval, || self.write_coordinate()),
            self.repeat(CHECK_UPDATE_INTERVAL, || self.write_output()),
        );
    }

    async fn repeat<F: Future<Output = ()>>(&self, interval: Duration, send: impl Fn() -> F) {
        sleep(interval.mul_f64(fastrand::f64())).await;
        while self.fleet.pool.is_live(self.machine) {
            if self.fleet.has_daily_traffic.load(Ordering::Relaxed) {
                send().await;
            }
            sleep(interval).await;
        }
    }

    async fn report_lookups(&self) {
        let consumer = json!({"origin": {"Node": self.machine.name()}, "via": "DNS"});
        let record = |name| json!({"name": {"name": name, "is_query": false}, "consumer": consumer, "age": Duration::ZERO});
        let records: Value = self.list_queried_services().map(record).collect();
        let body = encode_message(&json!({"lookups": records}));
        let response = self.call(RpcMethod::Diagnostics, body, Duration::from_secs(5)).await;
        self.fleet.tally.lock().lookup_reports += usize::from(response.is_some());
    }

    async fn write_coordinate(&self) {
        let mut values = Coordinate::origin().values();
        values.height += fastrand::f64() / 1e3;
        let coordinate = Coordinate::new(&values).ok();
        let command = json!({"op": "update_coordinate", "node": self.machine.name(), "coordinate": coordinate});
        let is_written = self.write(command).await.is_some();
        self.fleet.tally.lock().coordinates += usize::from(is_written);
    }

    async fn write_output(&self) {
        let slots = (0..self.fleet.options.instances).filter(|it| it % 10 == self.machine.0 % 10);
        for service in slots.map(|it| self.machine.service(it, self.fleet.options.agents)) {
            let output = format!("HTTP GET /health: 200 OK Output: {:?}", Instant::now());
            let checks = [crate::machine::passing_check(&service, &output)];
            let command = json!({"op": "register", "node": self.machine.name(), "checks": checks});
            let is_written = self.write(command).await.is_some();
            self.fleet.tally.lock().outputs += usize::from(is_written);
        }
    }
}

const LOOKUP_REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The default of `check_update_interval`.
const CHECK_UPDATE_INTERVAL: Duration = Duration::from_secs(300);
