use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use expect_test::expect;
use lictor_base::model::definition::Probe;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::network::Network;
use lictor_base::tls::AgentTls;
use parking_lot::{Condvar, Mutex};
use tokio::task::JoinSet;

use super::super::resolver::{BlockingResolver, ProbeResolver, split_host_port};
use super::{
    LONG_TIMEOUT, SHORT_TIMEOUT, check, http_probe, run_probe_with, spawn_fixed_server, timing,
    unused_address,
};
use crate::probe::connect::ProbeConnector;
use crate::probe::{NetworkProber, ProbeResult};

const LOOKUPS_RUNNING_MAX: usize = 4;

/// A resolver whose lookups block until `release` is called.
#[derive(Clone, Default)]
struct StalledResolver(Arc<(Mutex<ResolverState>, Condvar)>);

#[derive(Default)]
struct ResolverState {
    is_released: bool,
    /// The number of lookups that are currently blocked.
    waiting: usize,
    waiting_peak: usize,
    queried_hosts: Vec<String>,
}

impl StalledResolver {
    fn release(&self) {
        self.0.0.lock().is_released = true;
        self.0.1.notify_all();
    }
}

impl BlockingResolver for StalledResolver {
    fn lookup(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        let mut state = self.0.0.lock();
        state.queried_hosts.push(host.to_owned());
        state.waiting += 1;
        state.waiting_peak = state.waiting_peak.max(state.waiting);
        self.0.1.wait_while(&mut state, |state| !state.is_released);
        state.waiting -= 1;
        match host {
            "homeless.example" => Ok(Vec::new()),
            _ => Ok(vec![([127, 0, 0, 1], 0).into()]),
        }
    }
}

fn tcp_probe(address: String, timeout: std::time::Duration) -> Probe {
    Probe::Tcp { address, tls: None, timing: timing(timeout) }
}

fn http_probe_at(host: &str, port: u16, timeout: std::time::Duration) -> Probe {
    let Probe::Http { method, header, body, tls_skip_verify, timing, .. } =
        http_probe(([127, 0, 0, 1], port).into(), timeout)
    else {
        panic!("expected an HTTP probe");
    };
    let url = format!("http://{host}:{port}/");
    Probe::Http {
        url,
        method,
        header,
        body,
        tls_skip_verify,
        tls_server_name: None,
        disable_redirects: false,
        stays_at_origin: false,
        timing,
    }
}

fn probes_by_hostname(host: &str, port: u16) -> [Probe; 5] {
    let address = format!("{host}:{port}");
    let timing = timing(SHORT_TIMEOUT);
    [
        tcp_probe(address.clone(), SHORT_TIMEOUT),
        Probe::Udp { address: address.clone(), timing },
        Probe::H2Ping { address: address.clone(), tls: None, timing },
        Probe::Grpc { address, service: String::new(), tls: None, timing },
        http_probe_at(host, port, SHORT_TIMEOUT),
    ]
}

#[test]
fn stalled_resolver_delays_only_hostname_checks() {
    // Use a single blocking thread, so that a lookup on Tokio's blocking pool would stall all other
    // blocking work.
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().max_blocking_threads(1).build().unwrap();
    let stalled = StalledResolver::default();
    let prober = NetworkProber::with_connector(
        "",
        "systemctl",
        ProbeConnector {
            resolver: ProbeResolver::new(stalled.clone(), LOOKUPS_RUNNING_MAX),
            ..ProbeConnector::default()
        },
    );
    runtime.block_on(async {
        let target = spawn_fixed_server(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
        let port = target.port();
        let mut by_name = JoinSet::new();
        for number in 0..LOOKUPS_RUNNING_MAX {
            for probe in probes_by_hostname(&format!("h{number}.example"), port) {
                let prober = prober.clone();
                by_name.spawn(async move { run_probe_with(&prober, probe, 4096).await });
            }
        }
        let full = tokio::time::timeout(LONG_TIMEOUT, async {
            while stalled.0.0.lock().waiting < LOOKUPS_RUNNING_MAX {
                tokio::task::yield_now().await;
            }
        });
        full.await.expect("all lookup threads must be blocked");
        for probe in probes_by_hostname("late.example", port) {
            assert_eq!(prober.shared.run(&CheckId::new("late").unwrap(), &probe, 4096).await, None);
        }
        for probe in [
            tcp_probe(target.to_string(), LONG_TIMEOUT),
            tcp_probe(format!("localhost:{port}"), LONG_TIMEOUT),
            tcp_probe(format!("me.Localhost.:{port}"), LONG_TIMEOUT),
            Probe::Udp { address: target.to_string(), timing: timing(SHORT_TIMEOUT) },
            http_probe(target, LONG_TIMEOUT),
            http_probe_at("localhost", port, LONG_TIMEOUT),
        ] {
            let rendered = format!("{probe:?}");
            let result = run_probe_with(&prober, probe, 4096).await;
            // The UDP port may have no listener, so that probe only needs to complete.
            if !rendered.starts_with("Udp") {
                assert_eq!(result.status, HealthStatus::Passing, "{rendered}: {result:?}");
            }
        }
        tokio::task::spawn_blocking(|| ()).await.unwrap();
        let results: Vec<ProbeResult> = by_name.join_all().await;
        for result in results {
            assert_eq!(result.status, HealthStatus::Critical, "{result:?}");
            let markers = ["300ms", "DeadlineExceeded"];
            assert!(markers.iter().any(|marker| result.output.contains(marker)), "{result:?}");
        }
        assert_eq!(stalled.0.0.lock().waiting_peak, LOOKUPS_RUNNING_MAX);
        // The five probes of each name have shared one lookup.
        assert_eq!(stalled.0.0.lock().queried_hosts.len(), LOOKUPS_RUNNING_MAX);
        stalled.release();
        // The limit applies until one of the released lookups has ended.
        prober.shared.connector.resolver.resolve_address("h0.example:1").await.unwrap();
        for probe in [
            tcp_probe(format!("back.example:{port}"), LONG_TIMEOUT),
            http_probe_at("back.example", port, LONG_TIMEOUT),
        ] {
            let result = run_probe_with(&prober, probe, 4096).await;
            assert_eq!(result.status, HealthStatus::Passing, "{result:?}");
        }
        check(
            &run_probe_with(
                &prober,
                tcp_probe("homeless.example:1".to_owned(), LONG_TIMEOUT),
                4096,
            )
            .await,
            None,
            &expect![[r#"critical "dial tcp homeless.example:1: the host has no address""#]],
        );
    });
}

#[tokio::test]
async fn empty_host_means_localhost() {
    let port = spawn_fixed_server(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.port();
    let prober = NetworkProber::new("", AgentTls::default(), Network::System);
    for probe in
        [tcp_probe(format!(":{port}"), LONG_TIMEOUT), http_probe_at("", port, LONG_TIMEOUT)]
    {
        let result = run_probe_with(&prober, probe, 4096).await;
        assert_eq!(result.status, HealthStatus::Passing, "{result:?}");
    }
}

#[tokio::test]
async fn refused_ip_or_hostname_is_critical() {
    let port = unused_address().port();
    let prober = NetworkProber::new("", AgentTls::default(), Network::System);
    for address in [format!("127.0.0.1:{port}"), format!("localhost:{port}")] {
        let result = run_probe_with(&prober, tcp_probe(address, LONG_TIMEOUT), 4096).await;
        assert_eq!(result.status, HealthStatus::Critical);
    }
}

#[test]
fn address_is_split_at_last_colon() {
    let split = |address| match split_host_port(address) {
        Ok((host, port)) => format!("{host} {port}"),
        Err(error) => error.to_string(),
    };
    assert_eq!(split("web.example:80"), "web.example 80");
    assert_eq!(split("[::1]:80"), "::1 80");
    assert_eq!(split("::1:80"), "::1 80");
    assert_eq!(split("[fe80::1%eth0]:80"), "fe80::1%eth0 80");
    assert_eq!(split("web"), "missing port in address, write `host:port`");
    assert_eq!(split("web:http"), "the port must be a number from 0 to 65535");
    assert_eq!(split("web:65536"), "the port must be a number from 0 to 65535");
    assert_eq!(split(":80"), "localhost 80");
    assert_eq!(split("[]:80"), "localhost 80");
    assert_eq!(split(""), "missing port in address, write `host:port`");
}
