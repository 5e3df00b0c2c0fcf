//! Tests that each agent applies its own DNS token and access lists, even if a server produces the
//! answer.

mod transports;

mod updates;

use std::io::Write as _;
use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use hickory_proto::op::{Message, OpCode, Query};
use hickory_proto::rr::rdata::{CNAME, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_base::model::config::primary::{TSIG_ALGORITHMS, TsigKeyConfig, TsigSecret};
use lictor_base::model::time::Now;
use lictor_dns::responder::primary::sign_request;
use lictor_dns::responder::{QueryOptions, build_query, text};
use lictor_state::acl::{AclsDisabled, DnsPermissions};
use serde_json::{Value, json};

use self::transports::TestTransport;
use crate::harness::{AgentBuilder, TestAgent, wait_until};

/// One query for each kind of name that exposes catalog data: the name, the type, and a substring
/// of the answer that shows the data.
const CATALOG_QUERIES: [(&str, &str, &str); 10] = [
    ("db.service.consul", "A", "A 192.0.2.7"),
    ("_db._tcp.service.consul", "SRV", "5432 vault.node"),
    ("vault.node.consul", "A", "A 192.0.2.7"),
    ("q.query.consul", "A", "A 192.0.2.7"),
    ("7.2.0.192.in-addr.arpa", "PTR", "PTR vault.node"),
    ("_services._dns-sd._udp.service.consul", "PTR", "PTR _db._tcp"),
    ("_db._tcp.service.consul", "PTR", "vault._db._tcp"),
    ("cname.dyn.test", "A", "A 192.0.2.7"),
    ("srv.dyn.test", "SRV", "A 192.0.2.7"),
    // This name is in a dynamic reverse zone.
    ("8.0.0.10.in-addr.arpa", "PTR", "PTR cache.service"),
];

#[tokio::test]
async fn queried_agent_enforces_acls_on_every_transport() {
    let [server_denies, client_denies]: [IpAddr; 2] =
        [[127, 0, 0, 2], [127, 0, 0, 3]].map(Into::into);
    let server = with_all_transports(TestAgent::dev(), server_denies)
        .args(["-hcl", TSIG_KEY_CONFIG])
        .start();
    let client =
        with_all_transports(as_client_agent(&server, "c1", TestAgent::dev()), client_denies)
            .start();
    register_service(&server, "db", "");
    register_service(&server, "cache", "10.0.0.8");
    call_api(&server, "POST", "/v1/query", &json!({"Name": "q", "Service": {"Service": "db"}}));
    fill_dynamic_zone(&server).await;
    let token = create_token(&server, "", false);
    // Each agent allows the address that the other denies. Only one of them has a DNS token at a
    // time.
    let agents = [
        ("server", &server, client_denies, server_denies),
        ("client", &client, server_denies, client_denies),
    ];
    for holder in ["server", "client"] {
        for (role, agent, ..) in agents {
            set_dns_token(agent, if role == holder { &token } else { "" });
        }
        for (role, agent, allowed, denied) in agents {
            for (name, qtype, revealing) in CATALOG_QUERIES {
                let message = build_query(name, qtype, &QueryOptions::default(), 0).unwrap();
                for transport in TestTransport::ALL {
                    let case = format!(
                        "{name} {qtype} at the {role} over {transport:?}, token at the {holder}"
                    );
                    let answer =
                        text::format_message(&transport.exchange(agent, allowed, &message).await);
                    assert_eq!(answer.contains(revealing), role == holder, "{case}:\n{answer}");
                    assert!(is_noerror_or_nxdomain(&answer), "{case}:\n{answer}");
                    let answer =
                        text::format_message(&transport.exchange(agent, denied, &message).await);
                    assert!(answer.starts_with("status REFUSED"), "{case}:\n{answer}");
                }
            }
            let path = format!("/v1/dns/explain?name=q.query.consul&client={allowed}");
            let rcode = &call_api(agent, "GET", &path, &Value::Null)["answer"]["rcode"];
            assert_eq!(rcode, if role == holder { "NOERROR" } else { "NXDOMAIN" }, "{role}");
        }
    }
}

#[test]
fn explanation_needs_agent_read_for_the_queried_agent() {
    let acls = ["-hcl", &acl_config("deny")];
    let server = TestAgent::dev().args(["-node", "s1"]).args(acls).start();
    let client = as_client_agent(&server, "c1", TestAgent::dev()).args(acls).start();
    register_service(&server, "db", "");
    call_api(&server, "POST", "/v1/query", &json!({"Name": "q", "Service": {"Service": "db"}}));
    let explain = |agent: &TestAgent, question: &str, secret: &str, claimed: &str| {
        // Only agents may send this header, so the HTTP port must ignore it.
        let relayed_by = json!({"node": claimed, "dns_rights": DnsPermissions::from_token_resolver(&AclsDisabled)});
        let mut stream = std::net::TcpStream::connect(agent.http).unwrap();
        write!(
            stream,
            "GET /v1/dns/explain?{question}&token={secret} HTTP/1.0\r\n\
             X-Lictor-Relayed-By: {relayed_by}\r\n\r\n"
        )
        .unwrap();
        std::io::read_to_string(stream).unwrap()
    };
    wait_until("the client has a server", || {
        explain(&client, "name=q.query.consul", ROOT_TOKEN, "c1").contains("NXDOMAIN")
    });
    for readable in ["s1", "c1"] {
        let rules = format!(r#"agent "{readable}" {{ policy = "read" }}"#);
        call_api(&server, "PUT", "/v1/acl/policy", &json!({"Name": readable, "Rules": rules}));
        let token = json!({"Policies": [{"Name": readable}]});
        let token = call_api(&server, "PUT", "/v1/acl/token", &token);
        for (node, agent) in [("s1", &server), ("c1", &client)] {
            for question in ["name=q.query.consul", "name=7.2.0.192.in-addr.arpa&type=PTR"] {
                let response =
                    explain(agent, question, token["SecretID"].as_str().unwrap(), readable);
                let denial = format!("lacks permission 'agent:read' on \"{node}\"");
                let expected = if node == readable { "\"question\"" } else { &denial };
                assert!(response.contains(expected), "{question} at {node}:\n{response}");
                assert!(!response.contains("vault"), "the DNS token applies:\n{response}");
                let is_forwarded = response.contains("`c1` forwards each query to a server");
                assert_eq!(is_forwarded, (node, readable) == ("c1", "c1"), "{response}");
            }
        }
    }
}

#[tokio::test]
async fn client_acls_apply_and_token_change_drops_cache() {
    let server = TestAgent::dev().args(["-hcl", &acl_config("allow")]).start();
    let denying = as_client_agent(&server, "c1", TestAgent::dev())
        .args(["-hcl", &acl_config("deny")])
        .start();
    let reads_all = ["-hcl", &acl_config("deny"), "-hcl", "acl { dns_reads_all = true }"];
    let reading = as_client_agent(&server, "c2", TestAgent::dev()).args(reads_all).start();
    register_service(&server, "db", "");
    call_api(&server, "POST", "/v1/query", &json!({"Name": "q", "Service": {"Service": "db"}}));
    assert!(can_resolve(&reading, "q.query.consul").await);
    assert!(!can_resolve(&denying, "q.query.consul").await, "the server's default does not apply");
    set_dns_token(&denying, &create_token(&server, "", false));
    assert!(can_resolve(&denying, "q.query.consul").await);
    server.kill();
    assert!(can_resolve(&denying, "q.query.consul").await);
    set_dns_token(&denying, "");
    assert!(!can_resolve(&denying, "q.query.consul").await);
}

#[tokio::test]
async fn remote_datacenter_applies_querying_agents_token() {
    let pool = [
        "-hcl",
        &acl_config("deny"),
        "-hcl",
        r#"primary_datacenter = "dc1""#,
        "-serf-wan-port",
        "0",
    ];
    let first = TestAgent::dev().args(pool).start();
    let port = &call_api(&first, "GET", "/v1/agent/members?wan=1", &Value::Null)[0]["Port"];
    let join = ["-datacenter", "dc2", "-retry-join-wan", &format!("127.0.0.1:{port}")];
    let second = TestAgent::dev().args(pool).args(join).start();
    let client =
        as_client_agent(&first, "c1", TestAgent::dev()).args(["-hcl", &acl_config("deny")]).start();
    for agent in [&first, &second] {
        let datacenters = || call_api(agent, "GET", "/v1/catalog/datacenters", &Value::Null);
        wait_until("both datacenters are known", || datacenters()[1].is_string());
    }
    register_service(&second, "db", "");
    register_service(&second, "web", "");
    let failover = json!({"Name": "q", "Service": {"Service": "db", "Failover": {"NearestN": 1}}});
    call_api(&first, "POST", "/v1/query", &failover);
    let global = create_token(&first, "db", false);
    let local = create_token(&first, "db", true);
    for (dc1_token, dc2_token, sees_db) in [
        ("", ROOT_TOKEN, false),
        (&*global, "", true),
        (&*global, ROOT_TOKEN, true),
        // dc2 does not know this local token, so its own DNS token must also allow the name.
        (&*local, ROOT_TOKEN, true),
        (&*local, "", false),
    ] {
        set_dns_token(&second, dc2_token);
        for (agent, other) in [(&first, &client), (&client, &first)] {
            set_dns_token(agent, dc1_token);
            set_dns_token(other, ROOT_TOKEN);
            for name in ["db.service.dc2.consul", "q.query.consul"] {
                assert_eq!(
                    can_resolve(agent, name).await,
                    sees_db,
                    "{name} with tokens `{dc1_token}` and `{dc2_token}`"
                );
            }
            assert!(
                !can_resolve(agent, "web.service.dc2.consul").await,
                "with tokens `{dc1_token}` and `{dc2_token}`"
            );
        }
    }
}

#[tokio::test]
async fn restarted_client_serves_prefetched_visible_services() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestAgent::dev().args(["-hcl", &acl_config("deny")]).start();
    register_service(&server, "db", "");
    register_service(&server, "hidden", "");
    let token = format!(r#"acl {{ tokens {{ dns = "{}" }} }}"#, create_token(&server, "db", false));
    let client = || {
        as_client_agent(&server, "c1", TestAgent::server(dir.path())).args([
            "-bootstrap-expect=0",
            "-hcl",
            &acl_config("deny"),
            "-hcl",
            &token,
        ])
    };
    let first = client().start();
    let second = client();
    let stored = || {
        let files = ["held", "held.log"]
            .map(|name| fs_err::read(dir.path().join(name)).unwrap_or_default());
        String::from_utf8_lossy(&files.concat()).into_owned()
    };
    wait_until("the client has stored the service", || stored().contains("packed"));
    assert!(!stored().contains("hidden"));
    server.kill();
    first.kill();
    let client = second.start();
    assert!(can_resolve(&client, "db.service.consul").await);
    assert!(can_resolve(&client, "vault.node.consul").await);
    assert!(!can_resolve(&client, "hidden.service.consul").await);
    let answer = dig(&client, "db.service.consul").await;
    assert!(answer.contains("ede 3 Stale Answer"), "{answer}");
}

#[test]
fn status_reports_a_catalog_above_the_prefetch_limit() {
    let server = TestAgent::dev().start();
    let client = as_client_agent(&server, "c1", TestAgent::dev())
        .args(["-hcl", "dns_config { prefetch_limit = 2 }"])
        .start();
    let state = || {
        call_api(&client, "GET", "/v1/agent/self", &Value::Null)["Stats"]["catalog"]["prefetch"]
            .take()
    };
    let status = || {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_lictor"));
        let output = command.args(["status", &format!("-http-addr={}", client.http)]).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    register_service(&server, "db", "");
    wait_until("the client has all services", || state() == "complete");
    assert!(!status().contains("prefetch"));
    register_service(&server, "web", "");
    client.wait_for_line("Services are not prefetched");
    assert_eq!(state(), "too_many_instances");
    assert!(status().contains("more instances than `dns_config.prefetch_limit`"), "{}", status());
}

fn acl_config(default_policy: &str) -> String {
    let tokens =
        format!(r#"tokens {{ initial_management = "{ROOT_TOKEN}" agent = "{ROOT_TOKEN}" }}"#);
    format!(r#"acl {{ enabled = true default_policy = "{default_policy}" {tokens} }}"#)
}

/// Configures `agent` as a client agent of `server`. Unlike `TestAgent::client_agent`, this works
/// with ACLs enabled.
fn as_client_agent(server: &TestAgent, node: &str, agent: AgentBuilder) -> AgentBuilder {
    let port = &call_api(server, "GET", "/v1/agent/members", &Value::Null)[0]["Port"];
    agent.args(["-server=false", "-node", node, "-retry-join", &format!("127.0.0.1:{port}")])
}

/// Enables ACLs, all DNS transports and two dynamic zones, and denies queries from `denied`.
fn with_all_transports(agent: AgentBuilder, denied: IpAddr) -> AgentBuilder {
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls/probe.example");
    let config = format!(
        r#"cert_file = "{files}.pem"
           key_file = "{files}.key"
           ports {{ dns_tls = 0 dns_quic = 0 https = 0 }}
           dns_config {{ https = true deny_clients = ["{denied}"] }}
           dns_zones "dyn.test" {{}}
           dns_zones "10.in-addr.arpa" {{}}"#
    );
    agent.args(["-hcl", &acl_config("deny"), "-hcl", &config])
}

fn call_api(agent: &TestAgent, method: &str, path: &str, body: &Value) -> Value {
    let path = format!("{path}{}token={ROOT_TOKEN}", if path.contains('?') { '&' } else { '?' });
    let body = if body.is_null() { String::new() } else { body.to_string() };
    serde_json::from_str(&agent.http_ok(method, &path, &body)).unwrap_or_default()
}

fn register_service(server: &TestAgent, name: &str, address: &str) {
    let service = json!({"Service": name, "Address": address, "Port": 5432});
    let node = json!({"Node": "vault", "Address": "192.0.2.7", "Service": service});
    call_api(server, "PUT", "/v1/catalog/register", &node);
}

/// Creates a token that may read all nodes and the services that start with `prefix`. Returns its
/// secret.
fn create_token(server: &TestAgent, prefix: &str, is_local: bool) -> String {
    let rules = format!(
        r#"node_prefix "" {{ policy = "read" }} service_prefix "{prefix}" {{ policy = "read" }}"#
    );
    let name = format!("dns-{prefix}-{is_local}");
    call_api(server, "PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules}));
    let token = json!({"Local": is_local, "Policies": [{"Name": name}]});
    call_api(server, "PUT", "/v1/acl/token", &token)["SecretID"].as_str().unwrap().to_owned()
}

fn set_dns_token(agent: &TestAgent, secret: &str) {
    call_api(agent, "PUT", "/v1/agent/token/dns", &json!({"Token": secret}));
}

async fn fill_dynamic_zone(server: &TestAgent) {
    let name = |text: &str| Name::from_ascii(text).unwrap();
    let update = signed_update(
        [
            ("cname.dyn.test.", RData::CNAME(CNAME(name("db.service.consul.")))),
            ("srv.dyn.test.", RData::SRV(SRV::new(0, 0, 1, name("vault.node.consul.")))),
        ]
        .map(|(owner, data)| Record::from_rdata(name(owner), 60, data)),
    );
    let reply =
        text::format_message(&TestTransport::Tcp.exchange(server, LOCALHOST, &update).await);
    assert!(reply.starts_with("status NOERROR"), "{reply}");
}

/// Builds a dynamic update of `dyn.test` with message ID 0, signed with the key in
/// [`TSIG_KEY_CONFIG`].
#[expect(
    clippy::disallowed_methods,
    reason = "the server compares the time of a signature with its clock"
)]
fn signed_update(records: impl IntoIterator<Item = Record>) -> Vec<u8> {
    let mut message = Message::query();
    message.metadata.id = 0;
    message.metadata.op_code = OpCode::Update;
    message.add_query(Query::query(Name::from_ascii("dyn.test.").unwrap(), RecordType::SOA));
    for record in records {
        message.add_authority(record);
    }
    let key = TsigKeyConfig {
        algorithm: TSIG_ALGORITHMS[1],
        secret: TsigSecret(vec![7; 32]),
        transfer: [].into(),
        notify: Vec::new(),
        update: [].into(),
    };
    let now = Now::default().after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap());
    sign_request(message.to_vec().unwrap(), "key.", &key, now).unwrap()
}

async fn dig(agent: &TestAgent, name: &str) -> String {
    let message = build_query(name, "A", &QueryOptions::default(), 0).unwrap();
    text::format_message(&TestTransport::Tcp.exchange(agent, LOCALHOST, &message).await)
}

async fn can_resolve(agent: &TestAgent, name: &str) -> bool {
    dig(agent, name).await.contains("A 192.0.2.7")
}

fn is_noerror_or_nxdomain(reply: &str) -> bool {
    reply.starts_with("status NOERROR") || reply.starts_with("status NXDOMAIN")
}

const TSIG_KEY_CONFIG: &str = r#"dns_keys "key" { secret = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=" update "dyn.test" {} }"#;

const ROOT_TOKEN: &str = "11111111-2222-3333-4444-555555555555";

const LOCALHOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
