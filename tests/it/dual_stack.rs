//! Tests that every listener on a wildcard address accepts both IPv4 and IPv6.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use lictor_dns::responder::{QueryOptions, build_query, text};
use serde_json::Value;

use crate::harness::{AgentBuilder, TestAgent, http_request};
use crate::ports::free_address;

const IPV4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

const IPV6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

#[test]
fn wildcard_accepts_both_families_on_every_listener() {
    for wildcard in ["0.0.0.0", "[::]"] {
        let ports = "ports { dns_tls = 0 dns_quic = 0 }";
        let agent =
            agent_listening_on(wildcard).args(["-serf-wan-port", "0", "-hcl", ports]).start();
        let local = first_member(&agent, "");
        let wan = first_member(&agent, "?wan=1");
        let number = |value: &Value| value.to_string().trim_matches('"').parse::<u16>().unwrap();
        let rpc = number(&local["Tags"]["port"]);
        let lan = number(&local["Port"]);
        let wan = number(&wan["Port"]);
        let tls = logged_port(&agent, "network=tls");
        let quic = logged_port(&agent, "network=quic");
        for ip in loopback_addresses() {
            assert_eq!(
                http_request((ip, agent.http.port()).into(), "GET", "/v1/agent/self", b"").0,
                200
            );
            assert_eq!(
                udp_and_tcp_rcodes((ip, agent.dns.port()).into()),
                ["NOERROR"; 2],
                "{wildcard}, {ip}"
            );
            for port in [tls, rpc, lan, wan] {
                assert!(TcpStream::connect((ip, port)).is_ok(), "{wildcard}: TCP {ip} {port}");
            }
            for port in [quic, lan, wan] {
                assert!(UdpSocket::bind((ip, port)).is_err(), "{wildcard}: UDP {ip} {port}");
            }
            let any = if ip.is_ipv4() { "0.0.0.0" } else { "[::]" };
            let banner = agent.wait_for_line("Client Addr");
            assert!(banner.contains(&format!("{any}:{}", agent.dns.port())), "{banner}");
            let banner = agent.wait_for_line("Cluster Bind");
            assert!(banner.contains(&format!("{any}:{rpc}")), "{banner}");
        }
    }
}

#[test]
fn access_lists_match_client_in_its_address_family() {
    let lists = r#"dns_config { deny_clients = ["127.0.0.0/8"] }
        http_config { allow_write_http_from = ["127.0.0.0/8"] }"#;
    let agent = agent_listening_on("[::]").args(["-hcl", lists]).start();
    for ip in loopback_addresses() {
        let (status, code) = if ip.is_ipv4() { ("REFUSED", 200) } else { ("NOERROR", 403) };
        assert_eq!(udp_and_tcp_rcodes((ip, agent.dns.port()).into()), [status; 2], "{ip}");
        assert_eq!(
            http_request((ip, agent.http.port()).into(), "PUT", "/v1/kv/a", b"b").0,
            code,
            "{ip}"
        );
    }
}

#[test]
#[ignore = "needs IPv6"]
fn agents_cluster_with_default_bind_address_on_ipv6_host() {
    let advertised = ["-bind", "0.0.0.0", "-advertise", "::1"];
    let server = TestAgent::dev().args(advertised).start();
    let seed = format!("[::1]:{}", first_member(&server, "")["Port"]);
    let client = TestAgent::dev().args(advertised);
    let client = client.args(["-server=false", "-node", "c1", "-retry-join", &seed]).start();
    client.http_ok("PUT", "/v1/kv/a", "b");
    assert_eq!(server.http_ok("GET", "/v1/kv/a?raw", ""), "b");
}

#[test]
fn dual_stack_off_binds_only_the_configured_family() {
    let agent = agent_listening_on("0.0.0.0").args(["-hcl", "dual_stack = false"]).start();
    for line in ["==> ready:", "Cluster Bind"].map(|text| agent.wait_for_line(text)) {
        assert!(line.contains("0.0.0.0:") && !line.contains("[::]"), "{line}");
    }
}

#[test]
#[ignore = "needs IPv6"]
fn agent_starts_if_port_is_in_use_in_implied_family_on_ipv6_host() {
    let port = free_address().port();
    let _taken = TcpListener::bind((IPV6, port)).unwrap();
    let agent = agent_listening_on("0.0.0.0").args(["-dns-port", &port.to_string()]).start();
    agent.wait_for_line(&format!("; listening only on 0.0.0.0:{port}"));
    assert_eq!(udp_and_tcp_rcodes((IPV4, port).into()), ["NOERROR"; 2]);
}

fn agent_listening_on(wildcard: &str) -> AgentBuilder {
    TestAgent::dev().args(["-client", wildcard, "-bind", wildcard, "-advertise", "127.0.0.1"])
}

/// Returns the loopback addresses that are available on this host.
fn loopback_addresses() -> Vec<IpAddr> {
    [IPV4, IPV6].into_iter().filter(|ip| UdpSocket::bind((*ip, 0)).is_ok()).collect()
}

fn first_member(agent: &TestAgent, query: &str) -> Value {
    let (_, body) = http_request(
        (IPV4, agent.http.port()).into(),
        "GET",
        &format!("/v1/agent/members{query}"),
        b"",
    );
    serde_json::from_slice::<Value>(&body).unwrap()[0].take()
}

fn logged_port(agent: &TestAgent, text: &str) -> u16 {
    let line = agent.wait_for_line(text);
    let address = line.split_whitespace().find_map(|word| word.strip_prefix("address="));
    address.unwrap().parse::<SocketAddr>().unwrap().port()
}

/// Sends one query over UDP and one over TCP, and returns their response codes.
fn udp_and_tcp_rcodes(server: SocketAddr) -> [String; 2] {
    let query = build_query("consul", "SOA", &QueryOptions::default(), 1).unwrap();
    let socket = UdpSocket::bind((server.ip(), 0)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.connect(server).unwrap();
    socket.send(&query).unwrap();
    let mut over_udp = vec![0; 4_096];
    let length = socket.recv(&mut over_udp).unwrap();
    over_udp.truncate(length);

    let mut stream = TcpStream::connect(server).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut length = u16::try_from(query.len()).unwrap().to_be_bytes();
    stream.write_all(&[&length[..], &query].concat()).unwrap();
    stream.read_exact(&mut length).unwrap();
    let mut over_tcp = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut over_tcp).unwrap();
    [over_udp, over_tcp]
        .map(|it| text::format_message(&it).split([' ', ',']).nth(1).unwrap().to_owned())
}

const TIMEOUT: Duration = Duration::from_secs(30);
