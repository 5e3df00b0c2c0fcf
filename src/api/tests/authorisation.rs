//! Complements `tests/fixtures/acl/endpoints.txt`, the table of expected HTTP statuses per endpoint and
//! token. Tests that the table lists every route, and that a caller without permissions can neither
//! read nor change any data.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use lictor_base::model::principal::Principal;
use lictor_state::acl::{Authorizer, TokenError, TokenResolver};

use crate::fixture::{TestApi, render_response, test_api_with_acls};

const TABLE: &str = include_str!("../../../tests/fixtures/acl/endpoints.txt");

/// Splits each line of `tests/fixtures/acl/endpoints.txt` into its leading columns (the expected statuses,
/// or `first` for a setup request) and its request (`METHOD PATH < BODY`).
fn table_requests() -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let method = line[..line.find(" /v1/")?].rfind(' ')?;
        Some(line.split_at(method + 1))
    })
}

/// Returns the test rows of `tests/fixtures/acl/endpoints.txt`, skipping the setup requests.
fn table_rows() -> impl Iterator<Item = (&'static str, &'static str)> {
    table_requests().filter(|(prefix, _)| !prefix.starts_with("first"))
}

/// A resolver that allows everything for the secret `master`, and nothing otherwise.
struct MasterTokenOnly;

impl TokenResolver for MasterTokenOnly {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        match principal.secret() {
            Some("master") => Ok(Authorizer::allow_all()),
            Some("powerless" | "anonymous") | None => Ok(Authorizer::deny_all()),
            Some(_) => Err(TokenError::Unknown),
        }
    }
}

/// Builds a server whose data and cluster members contain the word `secret`.
async fn server_with_secrets() -> TestApi {
    let server = test_api_with_acls(false, Some(1), Arc::new(MasterTokenOnly), &["secret-node"]);
    let first =
        table_requests().filter(|(prefix, _)| prefix.starts_with("first")).map(|(_, line)| line);
    for line in std::iter::once("PUT /v1/acl/bootstrap").chain(first) {
        let output = send_and_render(&server, line, Some("master")).await;
        assert!(output.starts_with("200\n"), "{line}: {output}");
    }
    // The server proposes the bootstrap on its own authority.
    server.principals.lock().clear();
    server
}

/// Sends a request with an optional token. `$session` and `$query` are replaced by the IDs of the
/// existing session and prepared query.
async fn send(server: &TestApi, line: &str, token: Option<&str>) -> Response<Body> {
    let view = server.reader.load_full();
    let session = view.sessions().next().map(|session| session.id.to_string());
    let query = view.prepared_queries().next().map(|query| query.id.to_string());
    let line = line.replace("$session", &session.unwrap_or_default());
    let line = line.replace("$query", &query.unwrap_or_default());
    let (head, body) = line.split_once(" < ").unwrap_or((&line, ""));
    let (method, uri) = head.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(uri);
    if let Some(token) = token {
        request = request.header("X-Consul-Token", token);
    }
    server.send(request.body(Body::from(body.to_owned())).unwrap()).await
}

/// Calls [`send`] and renders the response as text.
async fn send_and_render(server: &TestApi, line: &str, token: Option<&str>) -> String {
    render_response(send(server, line, token).await).await
}

/// Returns whether `text` contains `secret`, either literally or base64-encoded (`c2VjcmV0`).
fn leaks_secret(text: &str) -> bool {
    text.contains("secret") || text.contains("c2VjcmV0")
}

/// Sends a request as an unprivileged caller, and returns an error if it leaks or changes anything.
async fn check_no_leak_or_write(line: &str, token: Option<&str>) -> Result<(), String> {
    let server = server_with_secrets().await;
    let prefix = server.reader.load().revision();
    let output = send_and_render(&server, line, token).await;
    if server.reader.load().revision() != prefix {
        return Err(format!("{line}: changed the catalog"));
    }
    let is_answered = output.starts_with("200\n") || output.starts_with("404\n");
    // A permission error may repeat a name from the request, which is not a leak.
    let echoed =
        line.split(|character: char| !character.is_ascii_alphanumeric() && character != '-');
    let echoed = echoed.filter(|word| output.contains("lacks permission") && leaks_secret(word));
    if leaks_secret(&echoed.fold(output.clone(), |text, word| text.replace(word, ""))) {
        return Err(format!("{line}: leaks a secret\n{output}"));
    }
    let unfiltered = send(&server, line, Some("master")).await;
    let master = Principal::from_secret(Some("master"));
    if server.principals.lock().iter().any(|principal| *principal != master) {
        return Err(format!("{line}: was not proposed on behalf of the caller"));
    }
    if !is_answered {
        return Ok(());
    }
    let unfiltered = render_response(unfiltered).await;
    let is_marked = |output: &str| output.contains("x-consul-results-filtered-by-acls: true\n");
    let is_expected = token == Some("powerless") && leaks_secret(&unfiltered);
    if is_marked(&unfiltered) || is_marked(&output) != is_expected {
        return Err(format!(
            "{line}: the header about filtered results is wrong\n{output}\n{unfiltered}"
        ));
    }
    Ok(())
}

#[tokio::test]
async fn unauthorized_caller_reads_and_writes_nothing() {
    // Login and bootstrap are meant to work without a token, since their purpose is to create one.
    let is_open = |line: &str| line.contains("/v1/acl/login") || line.contains("/v1/acl/bootstrap");
    let mut failures = Vec::new();
    for (_, line) in table_rows().filter(|(_, line)| !is_open(line)) {
        for token in [None, Some("powerless")] {
            failures.extend(check_no_leak_or_write(line, token).await.err());
        }
    }
    assert!(failures.is_empty(), "\n{}\n", failures.join("\n"));
}

#[tokio::test]
async fn anonymous_token_gets_no_filtered_header() {
    assert_eq!(check_no_leak_or_write("GET /v1/catalog/nodes", Some("anonymous")).await, Ok(()));
}

#[tokio::test]
async fn drain_does_not_reveal_whether_an_instance_exists() {
    let server = server_with_secrets().await;
    let register = r#"PUT /v1/agent/service/register < {"Name": "here"}"#;
    assert_eq!(send(&server, register, Some("master")).await.status(), StatusCode::OK);
    let drain = async |id: &str, token: Option<&str>| {
        send_and_render(&server, &format!("GET /v1/dns/drain?service={id}"), token).await
    };
    assert!(drain("absent", Some("master")).await.starts_with("200\n"));
    assert!(drain("absent", None).await.starts_with("403\n"));
    assert_eq!(drain("here", None).await, drain("absent", None).await);
}

#[tokio::test]
async fn leak_and_write_are_detected() {
    for (line, error) in [("GET /v1/catalog/nodes", "leaks a secret"), ("PUT /v1/kv/b", "changed")]
    {
        assert!(
            check_no_leak_or_write(line, Some("master")).await.unwrap_err().contains(error),
            "{line}"
        );
    }
}

#[tokio::test]
async fn in_process_only_rows_require_permissions() {
    let server = server_with_secrets().await;
    for (_, line) in table_rows().filter(|(cells, _)| cells.starts_with('.')) {
        assert_eq!(send(&server, line, None).await.status(), StatusCode::FORBIDDEN, "{line}");
        assert_ne!(send(&server, line, Some("master")).await.status(), StatusCode::FORBIDDEN);
    }
}

#[tokio::test]
async fn every_method_of_every_route_is_in_the_table() {
    let router = server_with_secrets().await.router;
    let mut missing = router.endpoints();
    assert!(100 < missing.len(), "{missing:?}");
    for (_, line) in table_rows() {
        let mut words = line.split([' ', '?']);
        let method = words.next().unwrap();
        let path = words.next().unwrap();
        missing.remove(&(router.route_path(path).expect(line), method));
    }
    missing.retain(|(path, _)| path.starts_with("/v1/"));
    assert!(missing.is_empty(), "{missing:?}");
}

#[tokio::test]
async fn token_precedence_is_param_header_bearer() {
    let server = server_with_secrets().await;
    let status = async |uri: &str, headers: &[(&str, &str)]| {
        let mut request = Request::builder().uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = server.send(request.body(Body::empty()).unwrap()).await;
        render_response(response).await.lines().next().unwrap().to_owned()
    };
    let path = "/v1/agent/self";
    let token_header = "X-Consul-Token";
    assert_eq!(status(path, &[]).await, "403");
    assert_eq!(status("/v1/agent/self?token=master", &[]).await, "200");
    assert_eq!(status("/v1/agent/self?token=master", &[(token_header, "nobody")]).await, "200");
    assert_eq!(status("/v1/agent/self?token=", &[(token_header, "master")]).await, "200");
    assert_eq!(
        status(path, &[(token_header, "master"), ("Authorization", "Bearer x")]).await,
        "200"
    );
    assert_eq!(
        status(path, &[(token_header, ""), ("Authorization", "bearer  master ")]).await,
        "200"
    );
    assert_eq!(status(path, &[("Authorization", "Basic master")]).await, "403");
    // `/v1/status/leader` must accept an unknown token, because liveness checks call it with
    // whatever token they have.
    let unknown = send_and_render(&server, "GET /v1/status/leader", Some("nobody")).await;
    assert!(unknown.starts_with("200\n"), "{unknown}");
    let unknown = send_and_render(&server, "GET /v1/catalog/nodes", Some("nobody")).await;
    assert!(unknown.starts_with("403\n") && unknown.ends_with("\nACL not found"), "{unknown}");
}
