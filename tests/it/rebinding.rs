//! Tests which host names the HTTP API accepts on loopback.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::harness::TestAgent;

#[test]
fn only_a_strangers_name_with_the_listeners_port_is_refused() {
    let config = r#"alt_domain = "sd.example"
        http_config { allowed_hosts = ["API.example.", "*.corp.example"] }"#;
    let agent = TestAgent::dev().args(["-node", "n1.lan.example", "-hcl", config]).start();
    let port = agent.http.port();
    let machine = nix::unistd::gethostname().unwrap().into_string().unwrap();
    let accepted = [
        "127.0.0.1",
        "10.1.2.3",
        "[::1]",
        "localhost",
        "LOCALHOST.",
        "consul",
        &machine,
        "n1.lan.example",
        "consul.service.consul",
        "n1.node.sd.example",
        "a.localhost",
        "localhost.localdomain",
        "laptop.local",
        "host.docker.internal",
        "nas.home.arpa",
        "api.example",
        "a.b.corp.example",
    ];
    for name in accepted {
        assert_eq!(get(&agent, &format!("{name}:{port}"), "/v1/kv/k"), 404, "{name}");
    }
    let refused = [
        "pages.example",
        "pages.example.",
        "127.0.0.1.pages.example",
        "localhost.pages.example",
        "a.notlocal",
        "sub.api.example",
        "evilcorp.example",
    ];
    for name in refused {
        for path in ["/v1/kv/k", "/ui/", "/ui/v1/kv/k"] {
            assert_eq!(get(&agent, &format!("{name}:{port}"), path), 403, "{name}{path}");
        }
    }
    for proxy in ["pages.example", "pages.example:443"] {
        assert_eq!(get(&agent, proxy, "/v1/kv/k"), 404, "{proxy}");
    }
}

#[test]
fn only_acls_that_deny_by_default_lift_the_restriction() {
    for (policy, expected) in [("allow", 403), ("deny", 200)] {
        let acl = format!(r#"acl {{ enabled = true default_policy = "{policy}" }}"#);
        let agent = TestAgent::dev().args(["-hcl", &acl]).start();
        let host = format!("pages.example:{}", agent.http.port());
        assert_eq!(get(&agent, &host, "/v1/status/leader"), expected, "{policy}");
    }
}

fn get(agent: &TestAgent, host: &str, path: &str) -> u16 {
    let mut stream = TcpStream::connect(agent.http).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    String::from_utf8_lossy(&response).split(' ').nth(1).unwrap().parse().unwrap()
}
