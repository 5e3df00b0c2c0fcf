//! Property test: whatever a token requests, at a server or at a client agent, everything that it
//! does not own stays byte-identical.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use fastrand::Rng;
use lictor_base::fixture::scaled;
use serde_json::{Value, json};

use crate::acl::{EndpointRequest, EndpointRow, EndpointTable, MANAGEMENT_TOKEN};
use crate::harness::{TestAgent, http_request, wait_until};

/// A token's only rule, and a predicate for the rows that the rule covers.
struct Owner {
    rule: &'static str,
    owns: fn(&Value) -> bool,
}

#[test]
fn service_token_changes_only_its_service() {
    check(&Owner {
        rule: r#"service "web" { policy = "write" }"#,
        owns: |row| {
            let maintenance = format!("_service_maintenance:{}", field(row, "ServiceID"));
            let check = field(row, "CheckID");
            let is_reserved = ["serfhealth", "_node_maintenance"].contains(&check.as_str())
                || (check.starts_with("_service_maintenance:") && check != maintenance);
            (field(row, "Service") == "web" && field(row, "ID") != "consul")
                || (field(row, "ServiceName") == "web" && !is_reserved)
        },
    });
}

#[test]
fn key_token_changes_only_its_keys() {
    check(&Owner {
        rule: r#"key_prefix "web/" { policy = "write" }"#,
        owns: |row| row["Key"].as_str().is_some_and(|key| key.starts_with("web/")),
    });
}

#[test]
fn node_token_changes_only_its_node() {
    check(&Owner {
        rule: r#"node "own" { policy = "write" }"#,
        owns: |row| field(row, "Node") == "own" && field(row, "ServiceName").is_empty(),
    });
}

fn check(owner: &Owner) {
    // The agents have all permissions, so a write that borrows their rights is not stopped.
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny"
        tokens {{ master = "{MANAGEMENT_TOKEN}" default = "{MANAGEMENT_TOKEN}" }} }}"#
    );
    let server = TestAgent::dev().args(["-hcl", &acl]).start();
    let table = EndpointTable::load_and_set_up(server.http);
    let client = server.client_agent("c1").args(["-hcl", &acl]).start();
    let agents = [server.http, client.http];
    let names = Names::create(agents, owner.rule);
    let rows = table.text.lines().filter_map(EndpointRow::parse).map(|row| row.request);
    // A login needs no token.
    let routes = rows.filter(|it| !it.starts_with("GET") && !it.contains("/v1/acl/login"));
    let routes: Vec<_> = routes.map(|request| table.build_request(request)).collect();

    let partition = || {
        read_rows(agents)
            .into_iter()
            .partition::<BTreeSet<_>, _>(|row| (owner.owns)(&serde_json::from_str(row).unwrap()))
    };
    let mut rng = Rng::with_seed(52);
    let foreign = partition().1;
    let mut owned = BTreeSet::new();
    let random = (0..scaled(400, 1_500)).map(|_| names.generate_request(&mut rng));
    let requests: Vec<_> = routes.into_iter().chain(random).collect();
    for batch in requests.chunks(10) {
        let mut log = Vec::new();
        for request in batch {
            let (agent, name) = [(agents[0], "server"), (agents[1], "client")][rng.usize(..2)];
            let (status, _) = request.send(agent, &format!("X-Consul-Token: {OWNER_TOKEN}\r\n"));
            log.push(format!("{status} at the {name}: {request:?}"));
        }
        let (own, others) = partition();
        let changed: Vec<_> = foreign.symmetric_difference(&others).collect();
        assert!(changed.is_empty(), "{log:#?} changed {changed:#?}");
        owned.extend(own);
    }
    assert!(1 < owned.len(), "too few requests succeeded to prove anything: {owned:#?}");
}

/// The identifiers of other owners' objects that the test generates at run time.
struct Names {
    /// Each node with its ID and address.
    nodes: Vec<[String; 3]>,
    sessions: Vec<String>,
    queries: Vec<String>,
}

impl Names {
    /// Creates the owner's token and, on each node, a service with checks and a session with a lock.
    fn create(agents: [SocketAddr; 2], rule: &str) -> Self {
        let put = |agent, path: &str, body| manage(agent, "PUT", path, &body);
        let server = agents[0];
        put(server, "acl/policy", json!({"Name": "owner", "Rules": rule}));
        put(server, "acl/token", json!({"SecretID": OWNER_TOKEN, "Policies": [{"Name": "owner"}]}));
        wait_until("the client agent has joined", || {
            http_request(agents[1], "GET", &format!("/v1/agent/self?token={MANAGEMENT_TOKEN}"), b"")
                .0
                == 200
        });
        let passing = |id| json!({"CheckID": id, "Name": id, "TTL": "1h", "Status": "passing"});
        for agent in agents {
            put(
                agent,
                "agent/service/register",
                json!({"Name": "db", "Check": passing("db-check")}),
            );
            put(agent, "agent/service/register", json!({"Name": "drained"}));
            put(agent, "agent/service/maintenance/drained?enable=true", Value::Null);
            put(agent, "agent/check/register", json!({"ID": "disk", "Name": "disk", "TTL": "1h"}));
        }
        let checks = json!([
            {"CheckID": "db-check", "ServiceID": "db", "Status": "passing"}, {"CheckID": "disk"},
        ]);
        put(
            server,
            "catalog/register",
            json!({
                "Node": "ext", "ID": "e0000000-0000-4000-8000-000000000000", "Address": "192.0.2.1",
                "Service": {"Service": "db"}, "Checks": checks,
            }),
        );
        create_stored_maintenance(server);
        wait_until("both agents are in the catalog with their checks", || {
            let checks = manage(server, "GET", "health/state/any", &Value::Null).to_string();
            let count = |id| checks.matches(&format!(r#""CheckID":"{id}""#)).count();
            [count("serfHealth"), count("disk"), count("_service_maintenance:drained")] == [2, 3, 2]
        });
        let list = |path, fields: &[&str]| -> Vec<Vec<String>> {
            let rows = manage(server, "GET", path, &Value::Null);
            let text = |row: &Value, name| row[name].as_str().unwrap().to_owned();
            let rows = rows.as_array().unwrap().iter();
            rows.map(|row| fields.iter().map(|name| text(row, *name)).collect()).collect()
        };
        let nodes = list("catalog/nodes", &["Node", "ID", "Address"]);
        for node in nodes.iter().map(|node| &node[0]).filter(|node| *node != "secret-db1") {
            let checks =
                if node == "ext" { vec!["db-check"] } else { vec!["db-check", "serfHealth"] };
            let session = put(
                server,
                "session/create",
                json!({"Node": node, "Checks": checks, "NodeChecks": []}),
            );
            let id = session["ID"].as_str().unwrap();
            assert_eq!(put(server, &format!("kv/db/{node}?acquire={id}"), Value::Null), true);
        }
        let own = ["own", "", "192.0.2.2"].map(str::to_owned);
        Self {
            nodes: nodes
                .into_iter()
                .map(|node| node.try_into().unwrap())
                .chain([own.clone(), own])
                .collect(),
            sessions: list("session/list", &["ID"]).concat(),
            queries: list("query", &["ID"]).concat(),
        }
    }

    fn generate_request(&self, rng: &mut Rng) -> EndpointRequest {
        let service = pick(rng, SERVICE_IDS);
        let check = pick(rng, CHECK_IDS);
        let key = pick(rng, KEYS);
        let session = pick(rng, &self.sessions);
        let query = pick(rng, &self.queries);
        let status = pick(rng, &["pass", "warn", "fail"]);
        let node = self.generate_node(rng);
        let is_enabled = rng.bool();
        let (method, path, body) = match rng.u8(..28) {
            0..5 => ("PUT", "catalog/register".to_owned(), self.generate_registration(rng)),
            5 => ("PUT", "catalog/deregister".into(), json!({"Node": node["Node"]})),
            6 => (
                "PUT",
                "catalog/deregister".into(),
                json!({"Node": node["Node"], "ServiceID": service}),
            ),
            7 => (
                "PUT",
                "catalog/deregister".into(),
                json!({"Node": node["Node"], "CheckID": check}),
            ),
            8..11 => {
                let operations = (0..rng.u8(1..3)).map(|_| self.generate_operation(rng));
                ("PUT", "txn".into(), operations.collect())
            }
            11..14 => {
                let checks: Vec<_> =
                    (0..rng.u8(..2)).map(|_| json!({"CheckID": check, "TTL": "1h"})).collect();
                let body =
                    json!({"ID": service, "Name": pick(rng, SERVICE_NAMES), "Checks": checks});
                (
                    "PUT",
                    format!("agent/service/register?replace-existing-checks={is_enabled}"),
                    body,
                )
            }
            14 => {
                let body = json!({"ID": check, "Name": "c", "TTL": "1h", "ServiceID": service});
                ("PUT", "agent/check/register".into(), body)
            }
            15 => ("PUT", format!("agent/service/deregister/{service}"), Value::Null),
            16 => (
                "PUT",
                format!("agent/service/maintenance/{service}?enable={is_enabled}"),
                Value::Null,
            ),
            17 => ("PUT", format!("agent/check/deregister/{check}"), Value::Null),
            18 => ("PUT", format!("agent/check/{status}/{check}"), Value::Null),
            19 | 20 => {
                let parameter = pick(rng, &["x", "flags=1&x", "acquire", "release"]);
                ("PUT", format!("kv/{key}?{parameter}={session}"), json!(rng.u8(..)))
            }
            21 => ("DELETE", format!("kv/{key}?{}", pick(rng, &["x", "recurse"])), Value::Null),
            22 => (
                "PUT",
                format!("session/{}/{session}", pick(rng, &["destroy", "renew"])),
                Value::Null,
            ),
            23..26 => {
                let node = field(&node, "Node");
                let name = pick(rng, SERVICE_NAMES);
                let targets = [
                    format!("node={node}"),
                    format!("node={node}&service={service}"),
                    format!("name={name}"),
                ];
                let path = format!("catalog/maintenance?{}&for=1h", pick(rng, &targets));
                (if is_enabled { "PUT" } else { "DELETE" }, path, Value::Null)
            }
            26 => ("PUT", "catalog/failover/confirm?name=pg".into(), Value::Null),
            _ => {
                let body = json!({"Name": pick(rng, &["", "web"]), "Service": {"Service": "web"}});
                (if is_enabled { "PUT" } else { "DELETE" }, format!("query/{query}"), body)
            }
        };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        EndpointRequest { method: method.to_owned(), path: format!("/v1/{path}"), body }
    }

    /// Returns a node's attributes, sometimes in upper case or with the ID of another node.
    fn generate_node(&self, rng: &mut Rng) -> Value {
        let [[name, id, address], [_, other_id, _]] =
            [(); 2].map(|()| rng.choice(&self.nodes).unwrap());
        let name = if rng.u8(..4) == 0 { name.to_uppercase() } else { name.clone() };
        json!({"Node": name, "ID": if rng.u8(..4) == 0 { other_id } else { id }, "Address": address})
    }

    fn generate_registration(&self, rng: &mut Rng) -> Value {
        let mut body = self.generate_node(rng);
        let service = generate_service(rng);
        body["SkipNodeUpdate"] = rng.bool().into();
        if rng.bool() {
            body["Check"] = generate_check(rng, &body["Node"], &service["ID"]);
        }
        if 0 < rng.u8(..4) {
            body["Service"] = service;
        }
        body
    }

    fn generate_operation(&self, rng: &mut Rng) -> Value {
        let node = self.generate_node(rng);
        let service = generate_service(rng);
        let verb = pick(rng, &["set", "set", "cas", "delete"]);
        match rng.u8(..6) {
            0 => json!({"Node": {"Verb": verb, "Node": node}}),
            1 | 2 => json!({"Service": {"Verb": verb, "Node": node["Node"], "Service": service}}),
            3 => {
                json!({"Check": {"Verb": verb, "Check": generate_check(rng, &node["Node"], &service["ID"])}})
            }
            4 => {
                json!({"Session": {"Verb": "delete", "Session": {"ID": pick(rng, &self.sessions)}}})
            }
            _ => {
                json!({"KV": {"Verb": pick(rng, &["set", "delete", "delete-tree"]), "Key": pick(rng, KEYS)}})
            }
        }
    }
}

/// Leaves a hold and a maintenance record of the service `pg` under IDs that `web` can reuse.
fn create_stored_maintenance(server: SocketAddr) {
    let put = |path: &str, body| manage(server, "PUT", &format!("catalog/{path}"), &body);
    for (id, priority) in [("drained", 1), ("standby", 2), ("web", 3)] {
        let service = json!({"ID": id, "Service": "pg", "Priority": priority, "Failback": false});
        put("register", json!({"Node": "ext", "SkipNodeUpdate": true, "Service": service}));
    }
    put("maintenance?node=ext&service=web", Value::Null);
    for id in ["drained", "web"] {
        put("deregister", json!({"Node": "ext", "ServiceID": id}));
    }
}

fn generate_service(rng: &mut Rng) -> Value {
    json!({"ID": pick(rng, SERVICE_IDS), "Service": pick(rng, SERVICE_NAMES), "Port": rng.u8(1..)})
}

fn generate_check(rng: &mut Rng, node: &Value, service: &Value) -> Value {
    let service = if rng.u8(..4) == 0 { &json!("") } else { service };
    let id = pick(rng, CHECK_IDS);
    let status = pick(rng, &["passing", "critical"]);
    json!({"Node": node, "CheckID": id, "Name": "c", "ServiceID": service, "Status": status})
}

/// Reads every row of the cluster and of both agents, with its indexes.
fn read_rows(agents: [SocketAddr; 2]) -> BTreeSet<String> {
    let get = |agent, path: &str| match manage(agent, "GET", path, &Value::Null) {
        Value::Array(rows) => rows,
        Value::Object(rows) if path.starts_with("agent/") => rows.into_values().collect(),
        row => vec![row],
    };
    let mut rows: Vec<Value> = TABLES.iter().flat_map(|path| get(agents[0], path)).collect();
    for node in get(agents[0], "catalog/nodes") {
        let node = &field(&node, "Node");
        for mut service in get(agents[0], &format!("catalog/node-services/{node}"))[0]["Services"]
            .as_array()
            .cloned()
            .unwrap_or_default()
        {
            service["OnNode"] = json!(node);
            rows.push(service);
        }
    }
    for agent in agents {
        let local =
            ["agent/services", "agent/checks"].into_iter().flat_map(|path| get(agent, path));
        rows.extend(local.map(|mut row| {
            row["OnAgent"] = json!(agent);
            row
        }));
    }
    rows.iter().map(Value::to_string).collect()
}

/// Sends a request with the management token, which must succeed.
fn manage(agent: SocketAddr, method: &str, path: &str, body: &Value) -> Value {
    let separator = if path.contains('?') { '&' } else { '?' };
    let path = format!("/v1/{path}{separator}token={MANAGEMENT_TOKEN}");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (status, response) = http_request(agent, method, &path, body.as_bytes());
    assert_eq!(status, 200, "{path}: {}", String::from_utf8_lossy(&response));
    serde_json::from_slice(&response).unwrap_or_default()
}

/// Returns a string field in lower case, or an empty string.
fn field(row: &Value, name: &str) -> String {
    row[name].as_str().unwrap_or_default().to_lowercase()
}

fn pick<'a>(rng: &mut Rng, choices: &'a [impl AsRef<str>]) -> &'a str {
    choices[rng.usize(..choices.len())].as_ref()
}

const OWNER_TOKEN: &str = "55555555-5555-5555-5555-555555555555";

const SERVICE_NAMES: &[&str] = &["web", "web", "web", "WEB", "db", "consul"];

const SERVICE_IDS: &[&str] = &["web", "web", "web", "db", "DB", "drained", "consul", "Consul"];

const CHECK_IDS: &[&str] = &[
    "own-check",
    "own-check",
    "db-check",
    "DB-CHECK",
    "disk",
    "serfHealth",
    "SERFHEALTH",
    "_node_maintenance",
    "_service_maintenance:db",
    "_service_maintenance:drained",
    "_service_maintenance:web",
];

const KEYS: &[&str] =
    &["web/a", "web/b", "web/", "web", "we", "Web/a", "db/ext", "db/", "secret-a"];

const TABLES: &[&str] = &[
    "catalog/nodes",
    "catalog/maintenance",
    "catalog/failover",
    "health/state/any",
    "coordinate/node/secret-db1",
    "kv/?recurse",
    "session/list",
    "query",
    "acl/tokens",
    "acl/policies",
    "acl/roles",
    "acl/auth-methods",
    "acl/binding-rules",
    "operator/autopilot/configuration",
];
