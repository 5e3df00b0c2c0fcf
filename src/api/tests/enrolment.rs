//! Tests the endpoints for join tokens, machines and the cluster CA.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use lictor_base::model::cluster::enrolment::Digest;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use lictor_base::tls::authority::create_authority;
use lictor_state::acl::stored::AclToken;
use lictor_state::acl::{Authorizer, TokenError, TokenResolver};
use lictor_state::catalog::Command;
use lictor_state::catalog::command::Enrolment;
use serde_json::{Value, json};

use crate::fixture::{TestApi, render_response, test_api_with_acls};

/// Enables ACLs and allows every request.
struct AllowAll;

impl TokenResolver for AllowAll {
    fn authorizer(&self, _: &Principal) -> Result<Authorizer, TokenError> {
        Ok(Authorizer::allow_all())
    }
}

/// Builds a cluster with a CA, whose only machine and Raft peer is `n1`.
async fn enrolled_cluster() -> TestApi {
    let server = test_api_with_acls(false, Some(1), Arc::new(AllowAll), &["n1", "n2"]);
    apply(&server, Command::AuthoritySet(Box::new(create_authority(Now(0)).unwrap()))).await;
    apply(&server, enrol(1, None)).await;
    server
}

async fn apply(server: &TestApi, command: Command) {
    let reply = server.proposer.propose(&Principal::Agent, command).await.unwrap();
    assert!(reply.into_result().unwrap());
}

/// Enrols the node `nNUMBER`: as the first server if there is no join token, else as a client.
fn enrol(number: u8, secret_hash: Option<Digest>) -> Command {
    let uuid = |kind: u8| format!("0000000{kind}-0000-0000-0000-00000000000{number}");
    Command::Enrol(Box::new(Enrolment {
        secret_hash,
        node: NodeName::new(&format!("n{number}")).unwrap(),
        node_id: uuid(1),
        key: Digest([number; 32]),
        is_server: secret_hash.is_none(),
        agent_token: AclToken {
            accessor: UuidText::new(&uuid(2)).unwrap(),
            secret: TokenSecret::new(&uuid(3)),
            ..AclToken::clone(&AclToken::anonymous())
        },
    }))
}

/// Returns the request that creates a join token for `HASH`, with additional JSON `fields`.
fn create(fields: &str) -> String {
    format!(r#"PUT /v1/operator/join-token {{"SecretHash": "{HASH}"{fields}}}"#)
}

async fn fetch(server: &TestApi, line: &str) -> Value {
    let text = render_response(server.request(line).await).await;
    assert!(text.starts_with("200\n") && !text.contains("PRIVATE KEY"), "{line}: {text}");
    serde_json::from_str(text.lines().last().unwrap()).unwrap()
}

async fn assert_refused(server: &TestApi, line: &str, status: &str, message: &str) {
    let text = render_response(server.request(line).await).await;
    assert!(text.starts_with(status) && text.contains(message), "{line}: {text}");
}

#[tokio::test]
async fn join_token_defaults_to_one_use_and_one_hour() {
    let server = enrolled_cluster().await;
    let created = fetch(&server, &create("")).await;
    assert_eq!(created["Servers"], json!(["127.0.0.1:8300"]));
    assert_eq!(created["CAHash"], fetch(&server, "GET /v1/operator/ca").await["CAHash"]);
    let expected = json!([{
        "ID": "abababababab", "Status": "valid", "Server": false, "Uses": 1, "Used": 0,
        "Services": [], "CreateTime": "1970-01-01T00:00:00Z",
        "ExpirationTime": "1970-01-01T01:00:00Z",
    }]);
    assert_eq!(fetch(&server, LIST).await, expected);
    assert_refused(&server, &create(""), "400", "exists").await;
}

#[tokio::test]
async fn join_token_is_used_up_then_revoked() {
    let server = enrolled_cluster().await;
    fetch(&server, &create(r#", "Services": ["Web", "api*"]"#)).await;
    apply(&server, enrol(2, Some(HASH))).await;
    assert_eq!(fetch(&server, LIST).await[0]["Status"], "used-up");
    let machines = fetch(&server, "GET /v1/operator/machines").await;
    assert_eq!(machines[1]["JoinTokenID"], "abababababab");
    assert_eq!(machines[1]["Services"], json!(["web", "api*"]));
    assert_refused(&server, "DELETE /v1/operator/join-token/ab", "404", "No join token").await;
    fetch(&server, "DELETE /v1/operator/join-token/ABABABABABAB").await;
    assert_eq!(fetch(&server, LIST).await[0]["Status"], "revoked");
}

#[tokio::test]
async fn invalid_join_tokens_are_refused() {
    let server = enrolled_cluster().await;
    assert_refused(&server, "PUT /v1/operator/join-token {}", "400", "SecretHash").await;
    for (fields, message) in [
        (r#", "Uses": 0"#, "Uses must be"),
        (r#", "Uses": 4294967296"#, "Uses must be"),
        (r#", "TTL": "0s""#, "TTL must be"),
        (r#", "Service": ["web"]"#, "unknown field"),
        (r#", "Services": [""]"#, "neither"),
        (r#", "Services": ["a*b"]"#, "neither"),
        (r#", "Services": ["web"], "Server": true"#, "cannot restrict a server"),
    ] {
        assert_refused(&server, &create(fields), "400", message).await;
    }
    assert_eq!(fetch(&server, LIST).await, json!([]));
}

#[tokio::test]
async fn cluster_without_join_tokens_restores_no_machines() {
    let request = |method, body| Request::builder().method(method).uri("/v1/snapshot").body(body);
    let source = enrolled_cluster().await;
    let snapshot = source.send(request("GET", Body::empty()).unwrap()).await.into_body();
    let snapshot = Body::from(axum::body::to_bytes(snapshot, usize::MAX).await.unwrap());
    let server = test_api_with_acls(false, Some(1), Arc::new(AllowAll), &["n1"]);
    let response = render_response(server.send(request("PUT", snapshot).unwrap()).await).await;
    assert!(response.contains("Left out: machines, with their tokens and CA (1)"), "{response}");
    assert_eq!(fetch(&server, "GET /v1/operator/machines").await, json!([]));
}

#[tokio::test]
async fn only_machine_removal_deletes_an_agent_token() {
    let server = enrolled_cluster().await;
    fetch(&server, &create("")).await;
    apply(&server, enrol(2, Some(HASH))).await;
    for line in [
        "DELETE /v1/acl/token/00000002-0000-0000-0000-000000000002",
        "PUT /v1/acl/destroy/00000003-0000-0000-0000-000000000002",
    ] {
        assert_refused(&server, line, "400", "`lictor operator machine remove n2`").await;
    }
    assert_refused(&server, "DELETE /v1/operator/machine/N1", "400", "still a Raft peer").await;
    fetch(&server, "DELETE /v1/operator/machine/n2").await;
    assert_refused(&server, "DELETE /v1/operator/machine/n2", "404", "No machine").await;
}

#[tokio::test]
async fn replacement_frees_the_name_of_a_machine_that_is_down() {
    let server = enrolled_cluster().await;
    let first =
        format!(r#"{{"SecretHash": "{}", "Uses": 2, "Services": ["web"]}}"#, Digest([1; 32]));
    fetch(&server, &format!("PUT /v1/operator/join-token {first}")).await;
    for number in [2, 3] {
        apply(&server, enrol(number, Some(Digest([1; 32])))).await;
    }
    for (fields, status, message) in [
        (r#", "Replace": "n2""#, "400", "still alive"),
        (r#", "Replace": "n1""#, "400", "is a server"),
        (r#", "Replace": "n3", "Server": true"#, "400", "is a client agent"),
        (r#", "Replace": "n3", "Uses": 2"#, "400", "Uses must be 1"),
        (r#", "Replace": """#, "400", "not a node name"),
        (r#", "Replace": "n4""#, "404", "No machine"),
    ] {
        assert_refused(&server, &create(fields), status, message).await;
    }
    assert_eq!(fetch(&server, &create(r#", "Replace": "N3""#)).await["Services"], json!(["web"]));
    let machines = fetch(&server, "GET /v1/operator/machines").await;
    assert_eq!(machines.as_array().unwrap().len(), 2, "{machines}");
}

#[tokio::test]
async fn rotation_trusts_the_old_ca_for_one_certificate_ttl_unless_immediate() {
    let server = enrolled_cluster().await;
    let first = fetch(&server, "GET /v1/operator/ca").await;
    let second = fetch(&server, "PUT /v1/operator/ca/rotate").await;
    assert_ne!(first["CAHash"], second["CAHash"]);
    assert_eq!(second["PreviousTrustedUntil"], "1970-01-04T00:00:00Z");
    assert_eq!(second["TrustedCertificates"], json!([second["Certificate"], first["Certificate"]]));
    let third = fetch(&server, "PUT /v1/operator/ca/rotate?now").await;
    assert_eq!(third["TrustedCertificates"], json!([third["Certificate"]]));
    assert_eq!(third["Generation"], 3);
    assert_eq!(third["PreviousTrustedUntil"], Value::Null);
    assert_eq!(fetch(&server, "GET /v1/operator/ca").await, third);
}

#[tokio::test]
async fn connect_endpoints_list_the_trusted_roots() {
    let server = enrolled_cluster().await;
    let first = fetch(&server, "GET /v1/connect/ca/roots").await;
    let ca = fetch(&server, "PUT /v1/operator/ca/rotate").await;
    let listed = fetch(&server, "GET /v1/agent/connect/ca/roots?index=1").await;
    let [new, old] = [&listed["Roots"][0], &listed["Roots"][1]];
    assert_eq!(json!([new["RootCert"], old["RootCert"]]), ca["TrustedCertificates"]);
    assert_eq!([&new["ID"], &old["ID"]], [&listed["ActiveRootID"], &first["ActiveRootID"]]);
    assert_eq!(json!([new["Active"], old["Active"]]), json!([true, false]));
    assert_eq!(json!([first["Roots"][0]["ModifyIndex"], new["ModifyIndex"]]), json!([1, 2]));
    assert_eq!(new["NotBefore"], "1970-01-01T00:00:00Z");
    assert_ne!(new["SigningKeyID"], "");
    let pem = render_response(server.request("GET /v1/connect/ca/roots?pem=true").await).await;
    assert!(pem.contains("application/pem-certificate-chain"), "{pem}");
    assert_eq!(pem.matches("BEGIN CERTIFICATE").count(), 2, "{pem}");
}

const HASH: Digest = Digest([0xab; 32]);

const LIST: &str = "GET /v1/operator/join-tokens";
