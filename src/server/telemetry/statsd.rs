//! Sends each interval's metrics to statsd or DogStatsD. Recording a metric never waits for the
//! network.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use lictor_api::{MetricSample, MetricsSnapshot, MetricsWindow};
use lictor_base::model::address::wildcard_bind_address;
use lictor_base::supervise::{TaskGroup, block_in_place};
use lictor_base::util::terminal::is_terminal_control;
use lictor_config::StatsdSettings;
use tokio::net::{UdpSocket, UnixDatagram, lookup_host};
use tokio::time::{sleep, timeout};

use crate::api_backend::RunningAgentHandle;
use crate::telemetry::gauges::collect_metrics;

/// Spawns a task for each configured statsd or DogStatsD server.
pub(crate) fn spawn_statsd_senders(
    settings: &StatsdSettings,
    handle: &Arc<RunningAgentHandle>,
    tasks: &mut TaskGroup<'_>,
) {
    let StatsdSettings { address, dogstatsd_address: dog_address, dogstatsd_tags: dog_tags } =
        settings.clone();
    let sinks = [
        StatsdSink { address, tags: None },
        StatsdSink { address: dog_address, tags: Some(dog_tags) },
    ];
    for sink in sinks.into_iter().filter(|sink| !sink.address.is_empty()) {
        let handle = Arc::clone(handle);
        tasks.spawn("statsd", || sink.run(handle));
    }
}

#[derive(Clone)]
struct StatsdSink {
    address: String,
    /// DogStatsD tags added to every metric. `None` for plain statsd, where label values are
    /// appended to the name.
    tags: Option<Vec<String>>,
}

impl StatsdSink {
    async fn run(self, handle: Arc<RunningAgentHandle>) {
        let mut interval_ended = handle.metrics.interval_ended.subscribe();
        let mut is_failing = false;
        // DogStatsD tags each metric with the host itself, so the names omit it.
        let recorder = match self.tags {
            Some(_) => handle.metrics.without_hostname(),
            None => handle.metrics.clone(),
        };
        while interval_ended.changed().await.is_ok() {
            let snapshot =
                block_in_place(|| collect_metrics(&handle, &recorder, MetricsWindow::Interval));
            let datagrams = pack_lines_into_datagrams(&self.format_lines(&snapshot));
            let sent = timeout(SEND_TIMEOUT, self.send(&datagrams)).await;
            let sent = sent.unwrap_or_else(|elapsed| Err(elapsed.into()));
            let address = &self.address;
            match (std::mem::replace(&mut is_failing, sent.is_err()), sent) {
                (false, Err(error)) => {
                    tracing::warn!(address, %error, "failed to send metrics to statsd");
                }
                (true, Ok(())) => tracing::info!(address, "sending metrics to statsd has resumed"),
                (false, Ok(())) | (true, Err(_)) => {}
            }
        }
    }

    /// Sends the datagrams. The address is resolved on every call, because the server may have
    /// moved.
    async fn send(&self, datagrams: &[String]) -> io::Result<()> {
        if let Some(path) = self.address.strip_prefix("unix://") {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            for datagram in datagrams {
                socket.send(datagram.as_bytes()).await?;
            }
            return Ok(());
        }
        // As in Go, `:8125` means localhost. IPv4 is preferred, because statsd rarely listens on
        // `::1`.
        let host = if self.address.starts_with(':') { "127.0.0.1" } else { "" };
        let resolved = lookup_host(format!("{host}{}", self.address)).await?.min();
        let server = resolved.ok_or_else(|| io::Error::other("the name has no address"))?;
        let socket = UdpSocket::bind(wildcard_bind_address(server)).await?;
        socket.connect(server).await?;
        for datagram in datagrams {
            socket.send(datagram.as_bytes()).await?;
        }
        sleep(ICMP_ERROR_WAIT).await;
        socket.take_error()?.map_or(Ok(()), Err)
    }

    fn format_lines(&self, snapshot: &MetricsSnapshot) -> Vec<String> {
        let mut lines = Vec::new();
        for (metrics, kind) in [(&snapshot.counters, "c"), (&snapshot.gauges, "g")] {
            lines.extend(
                metrics.iter().map(|it| {
                    self.format_line(&it.name, &it.labels, &format!("{}|{kind}", it.value))
                }),
            );
        }
        for sample in &snapshot.samples {
            lines.extend(
                synthesize_timer_values(sample)
                    .iter()
                    .map(|value| self.format_line(&sample.name, &sample.labels, value)),
            );
        }
        lines
    }

    fn format_line(&self, name: &str, labels: &[(String, String)], value: &str) -> String {
        // Some labels come from clients, so sanitize them to prevent metric injection.
        let is_special =
            |it: char| it.is_whitespace() || is_terminal_control(it) || ":|,#@".contains(it);
        let sanitize = |text: &str| text.replace(is_special, "_");
        let Some(tags) = &self.tags else {
            let parts =
                [sanitize(name)].into_iter().chain(labels.iter().map(|(_, value)| sanitize(value)));
            return format!("{}:{value}", parts.collect::<Vec<_>>().join("."));
        };
        let label_tags = labels.iter().map(|(key, value)| format!("{key}:{}", sanitize(value)));
        let configured =
            tags.iter().map(|tag| tag.replace(|it| is_terminal_control(it) || it == '|', "_"));
        let tags = configured.chain(label_tags).collect::<Vec<_>>().join(",");
        format!("{}:{value}{}{tags}", sanitize(name), if tags.is_empty() { "" } else { "|#" })
    }
}

/// Makes up timer values that have the same count, sum, minimum and maximum as a histogram sample.
/// statsd expects individual values, but the recorder stores only aggregates.
#[expect(clippy::cast_precision_loss, reason = "statistics")]
fn synthesize_timer_values(
    MetricSample { count, sum, min, max, .. }: &MetricSample,
) -> Vec<String> {
    let mut values = vec![format!("{min}|ms")];
    values.extend((1 < *count).then(|| format!("{max}|ms")));
    let others = count.saturating_sub(2) as f64;
    values.extend(
        (2 < *count).then(|| format!("{}|ms|@{}", (sum - min - max) / others, 1.0 / others)),
    );
    values
}

fn pack_lines_into_datagrams(lines: &[String]) -> Vec<String> {
    let mut datagrams: Vec<String> = Vec::new();
    for line in lines {
        match datagrams.last_mut().filter(|last| last.len() + line.len() < DATAGRAM_BYTES_MAX) {
            Some(last) => last.extend([line, "\n"]),
            None => datagrams.push(format!("{line}\n")),
        }
    }
    datagrams
}

/// Maximum size of a statsd datagram, small enough to fit into one Ethernet frame.
const DATAGRAM_BYTES_MAX: usize = 1_400;

const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for an ICMP error that shows that the statsd port is closed.
const ICMP_ERROR_WAIT: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_become_parts_of_names_or_tags() {
        let labels = vec![("service".to_owned(), "a:1|c\n\u{1b}b".to_owned())];
        let sample = MetricSample {
            name: "t".to_owned(),
            labels,
            count: 6,
            sum: 22.0,
            min: 1.0,
            max: 9.0,
            mean: 0.0,
            stddev: 0.0,
            quantiles: Vec::new(),
        };
        let snapshot = MetricsSnapshot { samples: vec![sample], ..Default::default() };
        let lines = |tags| StatsdSink { address: String::new(), tags }.format_lines(&snapshot);
        assert_eq!(lines(None), ["t.a_1_c__b:1|ms", "t.a_1_c__b:9|ms", "t.a_1_c__b:3|ms|@0.25"]);
        assert_eq!(
            lines(Some(vec!["env:x|\ny".to_owned()]))[0],
            "t:1|ms|#env:x__y,service:a_1_c__b"
        );
    }
}
