//! Tests check scheduling with many checks and with targets that hang.

use std::net::TcpListener;

use serde_json::{Value, json};

use super::target::HttpTarget;
use super::{dig, register_service, wait_for_check};
use crate::harness::{TestAgent, wait_until};

#[test]
fn check_runs_are_spread_over_their_interval() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let beat = HttpTarget::plain();
    let mut services: Vec<Value> = (0..1_000)
        .map(|id| {
            let check = json!({ "tcp": address, "interval": "5s" });
            json!({ "name": format!("s{id}"), "port": 1, "check": check })
        })
        .collect();
    let check = json!({ "http": format!("http://{}/", beat.address), "interval": "1s" });
    services.push(json!({ "name": "beat", "port": 1, "check": check }));
    let path = dir.path().join("services.json");
    fs_err::write(path, json!({ "services": services }).to_string()).unwrap();
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    // Only the runs after the first are spread.
    listener.incoming().take(1_000).for_each(drop);
    // After a slow startup, a whole round of connections can be waiting already.
    listener.set_nonblocking(true).unwrap();
    while listener.accept().is_ok() {}
    listener.set_nonblocking(false).unwrap();
    // Checks keep their phase, so all 1000 connect once before any connects twice.
    let count_beats_in_a_round = || {
        listener.accept().unwrap();
        beat.requests.try_iter().for_each(drop);
        listener.incoming().take(999).for_each(drop);
        beat.requests.try_iter().count()
    };
    // The connections are spread over five seconds, so the one-second check runs several times
    // meanwhile. A busy machine can stall either process, which turns one round into a burst.
    assert!((0..6).any(|_| 2 <= count_beats_in_a_round()), "every round was a burst");
    // A run may have failed while the listener's backlog was full.
    listener.set_nonblocking(true).unwrap();
    wait_until("a check passes", || {
        while listener.accept().is_ok() {}
        dig(&agent, "s7.service.consul") == super::DNS_PASSING
    });
}

#[test]
fn hanging_targets_do_not_delay_other_checks() {
    let agent = TestAgent::dev().start();
    // The kernel accepts connections on this socket, but requests are never answered.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let hanging = format!("http://{}/", silent.local_addr().unwrap());
    let target = HttpTarget::plain();
    for id in 0..100 {
        let check = json!({ "HTTP": hanging, "Interval": "1s", "Timeout": "10m" });
        register_service(
            &agent,
            &json!({ "Name": format!("hang{id}"), "Port": 1, "Check": check }),
        );
    }
    let open: Vec<_> = (0..100).map(|_| silent.accept().unwrap()).collect();
    let check = json!({ "HTTP": format!("http://{}/", target.address), "Interval": "1s" });
    register_service(&agent, &json!({ "Name": "good", "Port": 1, "Check": check }));
    for _ in 0..3 {
        target.requests.recv().unwrap();
    }
    wait_for_check(&agent, "good", "passing");
    // The 100 hanging checks are still waiting: none has been cancelled or started again.
    silent.set_nonblocking(true).unwrap();
    assert!(silent.accept().is_err(), "a running check is not started again");
    for (stream, _) in &open {
        stream.set_nonblocking(true).unwrap();
        let mut request = [0; 4_096];
        let length = stream.peek(&mut request).unwrap();
        assert!(request[..length].starts_with(b"GET / "), "the request is still pending");
    }
}

#[test]
fn checks_without_a_slot_appear_in_notices_and_metrics() {
    // With 256 open files there are seven slots, of which the API may use five.
    let agent =
        TestAgent::dev().with_wrapper(["sh", "-c", "ulimit -n 256; exec \"$@\"", "sh"]).start();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", silent.local_addr().unwrap());
    let checks = vec![json!({ "HTTP": url, "Interval": "1s", "Timeout": "24h" }); 8];
    let service = json!({ "Name": "web", "Checks": checks });
    agent.http_ok("PUT", "/v1/agent/service/register", &service.to_string());
    wait_until("three checks are late", || {
        let metrics = agent.http_ok("GET", "/v1/agent/metrics?format=prometheus", "");
        metrics.contains("\nlictor_checks_late{source=\"api\"} 3\n")
    });
    agent.wait_for_line("waiting), because slow checks hold all 5 slots");
    let notice =
        "Network checks from the API run late, because slow checks hold all of their slots";
    assert!(agent.http_ok("GET", "/v1/agent/self", "").contains(notice));
}
