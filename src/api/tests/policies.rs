//! Tests that a policy with a few rules allows the same reads and writes as in Consul.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use expect_test::{Expect, expect};
use lictor_base::model::principal::Principal;
use lictor_state::acl::{
    AccessLevel, Authorizer, ClusterResource, DefaultPolicy, NamedResource, RuleSet, TokenError,
    TokenResolver,
};

use crate::fixture::{render_response, test_api_with_acls};

const SETUP: &[&str] = &[
    r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Service":{"Service":"web","Port":80},"Checks":[{"Name":"c-node"},{"Name":"c-web","ServiceID":"web"}]}"#,
    r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Service":{"Service":"db","Port":80},"Check":{"Name":"c-db","ServiceID":"db"}}"#,
    r#"PUT /v1/catalog/register {"Node":"n2","Address":"10.0.0.2","Service":{"Service":"web","Port":80},"Check":{"Name":"c-far","ServiceID":"web"}}"#,
    "PUT /v1/kv/app/a 1",
    "PUT /v1/kv/app/b 1",
    "PUT /v1/kv/other 1",
    r#"PUT /v1/agent/service/register {"Name":"web","Check":{"CheckID":"l-web","TTL":"10m"}}"#,
    r#"PUT /v1/agent/service/register {"Name":"db","Check":{"CheckID":"l-db","TTL":"10m"}}"#,
    r#"PUT /v1/agent/check/register {"Name":"l-node","TTL":"10m"}"#,
    r#"POST /v1/query {"Name":"q-own","Token":"secret","Service":{"Service":"db"}}"#,
    r#"POST /v1/query {"Name":"q-db","Service":{"Service":"db"}}"#,
    r#"POST /v1/query {"Name":"q-","Template":{"Type":"name_prefix_match"},"Service":{"Service":"${name.suffix}"}}"#,
];

/// The test reports which of these names appear in each JSON response, to show what the ACL policy
/// lets the caller see.
const NAMES: &[&str] = &[
    "n1", "n2", "web", "db", "c-node", "c-web", "c-db", "c-far", "app/a", "app/b", "other",
    "l-web", "l-db", "l-node", "q-own", "q-db", "q-", "secret", "<hidden>",
];

/// A token resolver that applies the policy under test to the token `user` and to anonymous
/// callers. All other tokens have full access.
struct PolicyForUser(Authorizer);

impl TokenResolver for PolicyForUser {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        let is_user = principal.secret().is_none_or(|secret| secret == "user");
        Ok(if is_user { self.0.clone() } else { Authorizer::allow_all() })
    }
}

/// Sends each request under `policy`. Checks the status, plus the `NAMES` in a JSON body or the
/// text of any other body.
async fn check(policy: RuleSet, lines: &[&str], expected: Expect) {
    let server = test_api_with_acls(
        false,
        Some(1),
        Arc::new(PolicyForUser(Authorizer::from_rules(policy))),
        &[],
    );
    let send = async |line: &str, query: &str| {
        let mut parts = line.splitn(3, ' ');
        let request =
            Request::builder().method(parts.next().unwrap()).header("X-Consul-Token", "user");
        let uri = format!("{}{query}", parts.next().unwrap());
        let body = Body::from(parts.next().unwrap_or_default().to_owned());
        render_response(server.send(request.uri(uri).body(body).unwrap()).await).await
    };
    for line in SETUP {
        let output = send(line, "?token=master").await;
        assert!(output.starts_with("200\n"), "{line}: {output}");
    }
    let mut text = String::new();
    for line in lines {
        let output = send(line, "").await;
        let status = output.lines().next().unwrap();
        let body = output.lines().last().unwrap();
        let is_list = body.starts_with(['[', '{']);
        let is_listed = |name: &&&str| body.contains(&format!("\"{name}\""));
        let names: Vec<&str> = NAMES.iter().filter(is_listed).copied().collect();
        // In a response without headers or body, the last line is the status.
        let body = if body == status { "" } else { body };
        let body = if is_list { names.join(" ") } else { body.to_owned() };
        let is_filtered = output.contains("x-consul-results-filtered-by-acls: true");
        let filtered = if is_filtered { " (filtered)" } else { "" };
        writeln!(text, "{line}\n  {status}{filtered} {body}").unwrap();
    }
    expected.assert_eq(&text);
}

fn policy() -> RuleSet {
    RuleSet::new(DefaultPolicy::Deny)
        .with_exact_rule(NamedResource::Service, "web", AccessLevel::Write)
        .with_exact_rule(NamedResource::Node, "n1", AccessLevel::Read)
        .with_prefix_rule(NamedResource::Key, "app/", AccessLevel::Write)
        .with_exact_rule(NamedResource::Key, "app/b", AccessLevel::Read)
}

#[tokio::test]
async fn lists_are_filtered_by_policy() {
    let lines = [
        "GET /v1/catalog/nodes",
        "GET /v1/catalog/services",
        "GET /v1/catalog/service/web",
        "GET /v1/catalog/service/db",
        "GET /v1/catalog/node/n1",
        "GET /v1/catalog/node-services/n1",
        "GET /v1/catalog/node/n2",
        "GET /v1/health/node/n1",
        "GET /v1/health/checks/web",
        "GET /v1/health/service/web",
        "GET /v1/health/state/any",
        "GET /v1/internal/ui/nodes",
        "GET /v1/internal/ui/node/n1",
        "GET /v1/internal/ui/services",
        "GET /v1/kv/app/a",
        "GET /v1/kv/other",
        "GET /v1/kv/?recurse",
        "GET /v1/kv/?keys",
        "GET /v1/agent/services",
        "GET /v1/agent/checks",
        "GET /v1/agent/service/web",
        "GET /v1/agent/service/db",
        "GET /v1/agent/health/service/name/web",
        "GET /v1/agent/health/service/id/db",
        "GET /v1/agent/self",
    ];
    check(
        policy(),
        &lines,
        expect![[r#"
            GET /v1/catalog/nodes
              200 (filtered) n1
            GET /v1/catalog/services
              200 (filtered) web
            GET /v1/catalog/service/web
              200 (filtered) n1 web
            GET /v1/catalog/service/db
              200 (filtered) 
            GET /v1/catalog/node/n1
              200 (filtered) n1 web
            GET /v1/catalog/node-services/n1
              200 (filtered) n1 web
            GET /v1/catalog/node/n2
              200 (filtered) null
            GET /v1/health/node/n1
              200 (filtered) n1 web c-node c-web
            GET /v1/health/checks/web
              200 (filtered) n1 web c-web
            GET /v1/health/service/web
              200 (filtered) n1 web c-node c-web
            GET /v1/health/state/any
              200 (filtered) n1 web c-node c-web
            GET /v1/internal/ui/nodes
              200 (filtered) n1 web c-node c-web
            GET /v1/internal/ui/node/n1
              200 (filtered) n1 web c-node c-web
            GET /v1/internal/ui/services
              200 (filtered) n1 web
            GET /v1/kv/app/a
              200 app/a
            GET /v1/kv/other
              403 Permission denied: token lacks permission 'key:read' on "other"
            GET /v1/kv/?recurse
              200 (filtered) app/a app/b
            GET /v1/kv/?keys
              200 (filtered) app/a app/b
            GET /v1/agent/services
              200 (filtered) web
            GET /v1/agent/checks
              200 (filtered) n1 web l-web l-node
            GET /v1/agent/service/web
              200 web
            GET /v1/agent/service/db
              403 Permission denied
            GET /v1/agent/health/service/name/web
              503 n1 web l-web l-node
            GET /v1/agent/health/service/id/db
              403 Permission denied
            GET /v1/agent/self
              403 Permission denied: token lacks permission 'agent:read' on "n1"
        "#]],
    )
    .await;
}

#[tokio::test]
async fn service_write_suffices_if_node_is_unchanged() {
    let lines = [
        r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Service":{"Service":"web","Port":81}}"#,
        r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.99","Service":{"Service":"web","Port":81}}"#,
        r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.99","SkipNodeUpdate":true,"Service":{"Service":"web","Port":82}}"#,
        r#"PUT /v1/catalog/register {"Node":"n3","SkipNodeUpdate":true,"Address":"10.0.0.3","Service":{"Service":"web"}}"#,
        r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Service":{"Service":"db"}}"#,
        r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Service":{"Service":"web","ID":"db"}}"#,
        r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Check":{"Name":"x","ServiceID":"web"}}"#,
        r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Check":{"Name":"x","ServiceID":"db"}}"#,
        r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Check":{"Name":"y","ServiceID":"nope"}}"#,
        r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Check":{"Name":"z"}}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1","CheckID":"x"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1","CheckID":"c-db"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1","CheckID":"c-node"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1","CheckID":"nope"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1","ServiceID":"db"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1","ServiceID":"nope"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1","ServiceID":"web"}"#,
    ];
    check(policy(), &lines, expect![[r#"
        PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Service":{"Service":"web","Port":81}}
          200 true
        PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.99","Service":{"Service":"web","Port":81}}
          403 Permission denied: token lacks permission 'node:write' on "n1"
        PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.99","SkipNodeUpdate":true,"Service":{"Service":"web","Port":82}}
          200 true
        PUT /v1/catalog/register {"Node":"n3","SkipNodeUpdate":true,"Address":"10.0.0.3","Service":{"Service":"web"}}
          403 Permission denied: token lacks permission 'node:write' on "n3"
        PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Service":{"Service":"db"}}
          403 Permission denied: token lacks permission 'service:write' on "db"
        PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Service":{"Service":"web","ID":"db"}}
          403 Permission denied
        PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Check":{"Name":"x","ServiceID":"web"}}
          200 true
        PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Check":{"Name":"x","ServiceID":"db"}}
          403 Permission denied
        PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Check":{"Name":"y","ServiceID":"nope"}}
          500 Unknown service 'nope' for check 'y'
        PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","Check":{"Name":"z"}}
          403 Permission denied: token lacks permission 'node:write' on "n1"
        PUT /v1/catalog/deregister {"Node":"n1","CheckID":"x"}
          200 true
        PUT /v1/catalog/deregister {"Node":"n1","CheckID":"c-db"}
          403 Permission denied
        PUT /v1/catalog/deregister {"Node":"n1","CheckID":"c-node"}
          403 Permission denied
        PUT /v1/catalog/deregister {"Node":"n1","CheckID":"nope"}
          500 Unknown check 'nope'
        PUT /v1/catalog/deregister {"Node":"n1","ServiceID":"db"}
          403 Permission denied
        PUT /v1/catalog/deregister {"Node":"n1","ServiceID":"nope"}
          500 Unknown service 'nope'
        PUT /v1/catalog/deregister {"Node":"n1"}
          403 Permission denied
        PUT /v1/catalog/deregister {"Node":"n1","ServiceID":"web"}
          200 true
    "#]]).await;
}

#[tokio::test]
async fn node_write_allows_any_deregistration() {
    let rules = RuleSet::new(DefaultPolicy::Deny).with_exact_rule(
        NamedResource::Node,
        "n1",
        AccessLevel::Write,
    );
    let lines = [
        r#"PUT /v1/catalog/deregister {"Node":"n1","ServiceID":"db"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1","CheckID":"nope"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n2"}"#,
        r#"PUT /v1/catalog/deregister {"Node":"n1"}"#,
    ];
    check(
        rules,
        &lines,
        expect![[r#"
        PUT /v1/catalog/deregister {"Node":"n1","ServiceID":"db"}
          200 true
        PUT /v1/catalog/deregister {"Node":"n1","CheckID":"nope"}
          200 true
        PUT /v1/catalog/deregister {"Node":"n2"}
          403 Permission denied
        PUT /v1/catalog/deregister {"Node":"n1"}
          200 true
    "#]],
    )
    .await;
}

#[tokio::test]
async fn agent_services_and_checks_need_service_write() {
    let lines = [
        r#"PUT /v1/agent/service/register {"Name":"web","Port":81}"#,
        r#"PUT /v1/agent/service/register {"Name":"web","ID":"db"}"#,
        r#"PUT /v1/agent/service/register {"Name":"db"}"#,
        r#"PUT /v1/agent/check/register {"Name":"x","TTL":"10m","ServiceID":"web"}"#,
        r#"PUT /v1/agent/check/register {"Name":"x","TTL":"10m","ServiceID":"db"}"#,
        r#"PUT /v1/agent/check/register {"Name":"l-db","TTL":"10m","ServiceID":"web"}"#,
        r#"PUT /v1/agent/check/register {"Name":"y","TTL":"10m"}"#,
        "PUT /v1/agent/check/pass/l-web",
        "PUT /v1/agent/check/pass/l-db",
        "PUT /v1/agent/check/pass/l-node",
        "PUT /v1/agent/check/pass/nope",
        "PUT /v1/agent/check/deregister/x",
        "PUT /v1/agent/check/deregister/l-node",
        "PUT /v1/agent/service/maintenance/db?enable=true",
        "PUT /v1/agent/service/maintenance/web?enable=true",
        "PUT /v1/agent/service/deregister/db",
        "PUT /v1/agent/service/deregister/nope",
        "PUT /v1/agent/service/deregister/web",
        "PUT /v1/agent/maintenance?enable=true",
    ];
    check(
        policy(),
        &lines,
        expect![[r#"
            PUT /v1/agent/service/register {"Name":"web","Port":81}
              200 
            PUT /v1/agent/service/register {"Name":"web","ID":"db"}
              403 Permission denied
            PUT /v1/agent/service/register {"Name":"db"}
              403 Permission denied: token lacks permission 'service:write' on "db"
            PUT /v1/agent/check/register {"Name":"x","TTL":"10m","ServiceID":"web"}
              200 
            PUT /v1/agent/check/register {"Name":"x","TTL":"10m","ServiceID":"db"}
              403 Permission denied: token lacks permission 'service:write' on "db"
            PUT /v1/agent/check/register {"Name":"l-db","TTL":"10m","ServiceID":"web"}
              403 Permission denied
            PUT /v1/agent/check/register {"Name":"y","TTL":"10m"}
              403 Permission denied: token lacks permission 'node:write' on "n1"
            PUT /v1/agent/check/pass/l-web
              200 
            PUT /v1/agent/check/pass/l-db
              403 Permission denied
            PUT /v1/agent/check/pass/l-node
              403 Permission denied
            PUT /v1/agent/check/pass/nope
              500 Unknown check "nope"
            PUT /v1/agent/check/deregister/x
              200 
            PUT /v1/agent/check/deregister/l-node
              403 Permission denied
            PUT /v1/agent/service/maintenance/db?enable=true
              403 Permission denied
            PUT /v1/agent/service/maintenance/web?enable=true
              200 
            PUT /v1/agent/service/deregister/db
              403 Permission denied
            PUT /v1/agent/service/deregister/nope
              500 Unknown service "nope"
            PUT /v1/agent/service/deregister/web
              200 
            PUT /v1/agent/maintenance?enable=true
              403 Permission denied: token lacks permission 'node:write' on "n1"
        "#]],
    )
    .await;
}

#[tokio::test]
async fn tree_delete_needs_write_on_every_key() {
    let lines = [
        "PUT /v1/kv/app/a 2",
        "PUT /v1/kv/app/b 2",
        "PUT /v1/kv/other 2",
        "DELETE /v1/kv/app/b",
        "DELETE /v1/kv/app/?recurse",
        "DELETE /v1/kv/app/a?recurse",
        "DELETE /v1/kv/?recurse",
    ];
    check(
        policy(),
        &lines,
        expect![[r#"
            PUT /v1/kv/app/a 2
              200 true
            PUT /v1/kv/app/b 2
              403 Permission denied: token lacks permission 'key:write' on "app/b"
            PUT /v1/kv/other 2
              403 Permission denied: token lacks permission 'key:write' on "other"
            DELETE /v1/kv/app/b
              403 Permission denied: token lacks permission 'key:write' on "app/b"
            DELETE /v1/kv/app/?recurse
              403 Permission denied: token lacks permission 'key:write' on "app/"
            DELETE /v1/kv/app/a?recurse
              200 true
            DELETE /v1/kv/?recurse
              403 Permission denied: token lacks permission 'key:write'
        "#]],
    )
    .await;
    check(
        policy().with_key_list_policy(),
        &["GET /v1/kv/?keys", "GET /v1/kv/app/?recurse"],
        expect![[r#"
            GET /v1/kv/?keys
              403 Permission denied: token lacks permission 'key:list'
            GET /v1/kv/app/?recurse
              200 app/a app/b
        "#]],
    )
    .await;
}

#[tokio::test]
async fn prepared_query_uses_and_hides_its_token() {
    let lines = [
        "GET /v1/query",
        "GET /v1/query/q-own/explain",
        "GET /v1/query/q-db/explain",
        "GET /v1/query/q-web/explain",
        "GET /v1/query/q-own/execute",
        "GET /v1/query/q-db/execute",
        "GET /v1/query/q-web/execute",
        r#"POST /v1/query {"Name":"q-new","Service":{"Service":"web"}}"#,
        r#"POST /v1/query {"Name":"mine","Service":{"Service":"db"}}"#,
    ];
    let policy =
        || {
            policy()
                .with_exact_rule(NamedResource::Query, "q-own", AccessLevel::Read)
                .with_exact_rule(NamedResource::Query, "mine", AccessLevel::Write)
        };
    check(
        policy(),
        &lines,
        expect![[r#"
            GET /v1/query
              200 (filtered) db q-own <hidden>
            GET /v1/query/q-own/explain
              200 db q-own <hidden>
            GET /v1/query/q-db/explain
              403 Permission denied
            GET /v1/query/q-web/explain
              403 Permission denied
            GET /v1/query/q-own/execute
              200 db
            GET /v1/query/q-db/execute
              200 (filtered) 
            GET /v1/query/q-web/execute
              200 (filtered) web
            POST /v1/query {"Name":"q-new","Service":{"Service":"web"}}
              403 Permission denied
            POST /v1/query {"Name":"mine","Service":{"Service":"db"}}
              200 
        "#]],
    )
    .await;
    check(
        policy().with_cluster_rule(ClusterResource::Acl, AccessLevel::Write),
        &lines,
        expect![[r#"
            GET /v1/query
              200 db q-own q-db q- secret
            GET /v1/query/q-own/explain
              200 db q-own secret
            GET /v1/query/q-db/explain
              200 db q-db
            GET /v1/query/q-web/explain
              200 web q-
            GET /v1/query/q-own/execute
              200 db
            GET /v1/query/q-db/execute
              200 (filtered) 
            GET /v1/query/q-web/execute
              200 (filtered) web
            POST /v1/query {"Name":"q-new","Service":{"Service":"web"}}
              403 Permission denied
            POST /v1/query {"Name":"mine","Service":{"Service":"db"}}
              200 
        "#]],
    )
    .await;
}
