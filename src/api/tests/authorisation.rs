//! What the statuses of `tests/acl/endpoints.txt` do not show: the table has every route, and a caller without rights
//! learns nothing and changes nothing.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use lictor_base::model::principal::Principal;
use lictor_state::acl::{Authorizer, TokenError, TokenResolver};

use crate::fixture::{Server, server_with, show};

const TABLE: &str = include_str!("../../../tests/acl/endpoints.txt");

/// The requests of the table, as `METHOD PATH < BODY`, each with what stands before it in its line.
fn requests() -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let method = line[..line.find(" /v1/")?].rfind(' ')?;
        Some(line.split_at(method + 1))
    })
}

/// The requests that have cells.
fn rows() -> impl Iterator<Item = (&'static str, &'static str)> {
    requests().filter(|(before, _)| !before.starts_with("first"))
}

/// Knows one secret, which opens everything; without it, nothing is allowed.
struct OneToken;

impl TokenResolver for OneToken {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        match principal.secret() {
            Some("master") => Ok(Authorizer::allow_all()),
            Some("powerless" | "anonymous") | None => Ok(Authorizer::deny_all()),
            Some(_) => Err(TokenError::Unknown),
        }
    }
}

/// A server that holds secrets, and the members of its cluster.
async fn holder() -> Server {
    let server = server_with(false, Some(1), Arc::new(OneToken), &["secret-node"]);
    let first = requests().filter(|(before, _)| before.starts_with("first")).map(|(_, line)| line);
    for line in std::iter::once("PUT /v1/acl/bootstrap").chain(first) {
        let shown = ask(&server, line, Some("master")).await;
        assert!(shown.starts_with("200\n"), "{line}: {shown}");
    }
    server
}

/// Asks with a token, or without one. `$session` stands for the session that is held, `$query` for the prepared query.
async fn send(server: &Server, line: &str, token: Option<&str>) -> Response<Body> {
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

/// As [`send`]; the whole answer as text.
async fn ask(server: &Server, line: &str, token: Option<&str>) -> String {
    show(send(server, line, token).await).await
}

/// Whether a text shows what is called `secret`; `c2VjcmV0` is how JSON shows a value that begins so.
fn tells_secret(text: &str) -> bool {
    text.contains("secret") || text.contains("c2VjcmV0")
}

/// What is wrong with the answer to a caller that is to have no rights, if anything.
async fn judge(line: &str, token: Option<&str>) -> Result<(), String> {
    let server = holder().await;
    let before = server.reader.load().revision();
    let shown = ask(&server, line, token).await;
    if server.reader.load().revision() != before {
        return Err(format!("{line}: changed the catalog"));
    }
    let is_answered = shown.starts_with("200\n") || shown.starts_with("404\n");
    // A refusal may repeat what the client stated.
    let stated = line.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
    let stated = stated.filter(|word| shown.contains("lacks permission") && tells_secret(word));
    if tells_secret(&stated.fold(shown.clone(), |text, word| text.replace(word, ""))) {
        return Err(format!("{line}: tells a secret\n{shown}"));
    }
    let whole = send(&server, line, Some("master")).await;
    let master = Principal::from_secret(Some("master"));
    if server.principals.lock().unwrap().iter().any(|principal| *principal != master) {
        return Err(format!("{line}: is not proposed for the client that asks"));
    }
    if !is_answered {
        return Ok(());
    }
    let whole = show(whole).await;
    let is_marked = |shown: &str| shown.contains("x-consul-results-filtered-by-acls: true\n");
    let is_due = token == Some("powerless") && tells_secret(&whole);
    if is_marked(&whole) || is_marked(&shown) != is_due {
        return Err(format!(
            "{line}: the header about filtered results is wrong\n{shown}\n{whole}"
        ));
    }
    Ok(())
}

#[tokio::test]
async fn caller_without_rights_learns_nothing_and_changes_nothing() {
    // These two create a token for a caller that has none.
    let is_open = |line: &str| line.contains("/v1/acl/login") || line.contains("/v1/acl/bootstrap");
    let mut wrong = Vec::new();
    for (_, line) in rows().filter(|(_, line)| !is_open(line)) {
        for token in [None, Some("powerless")] {
            wrong.extend(judge(line, token).await.err());
        }
    }
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

#[tokio::test]
async fn anonymous_token_is_not_told_that_results_are_filtered() {
    assert_eq!(judge("GET /v1/catalog/nodes", Some("anonymous")).await, Ok(()));
}

#[tokio::test]
async fn drain_does_not_reveal_whether_an_instance_exists() {
    let server = holder().await;
    let register = r#"PUT /v1/agent/service/register < {"Name": "here"}"#;
    assert_eq!(send(&server, register, Some("master")).await.status(), StatusCode::OK);
    let drain = async |id: &str, token: Option<&str>| {
        ask(&server, &format!("GET /v1/dns/drain?service={id}"), token).await
    };
    assert!(drain("absent", Some("master")).await.starts_with("200\n"));
    assert!(drain("absent", None).await.starts_with("403\n"));
    assert_eq!(drain("here", None).await, drain("absent", None).await);
}

#[tokio::test]
async fn leak_and_change_are_found() {
    for (line, fault) in [("GET /v1/catalog/nodes", "tells a secret"), ("PUT /v1/kv/b", "changed")]
    {
        assert!(judge(line, Some("master")).await.unwrap_err().contains(fault), "{line}");
    }
}

#[tokio::test]
async fn requests_that_no_real_agent_is_asked_need_rights() {
    let server = holder().await;
    for (_, line) in rows().filter(|(cells, _)| cells.starts_with('.')) {
        assert_eq!(send(&server, line, None).await.status(), StatusCode::FORBIDDEN, "{line}");
        assert_ne!(send(&server, line, Some("master")).await.status(), StatusCode::FORBIDDEN);
    }
}

#[tokio::test]
async fn every_method_of_every_route_is_in_the_table() {
    let router = holder().await.router;
    let mut missing = router.endpoints();
    assert!(100 < missing.len(), "{missing:?}");
    for (_, line) in rows() {
        let mut words = line.split([' ', '?']);
        let (method, path) = (words.next().unwrap(), words.next().unwrap());
        missing.remove(&(router.route_of(path).expect(line), method));
    }
    missing.retain(|(path, _)| path.starts_with("/v1/"));
    assert!(missing.is_empty(), "{missing:?}");
}

#[tokio::test]
async fn a_secret_is_read_from_the_parameter_then_the_header_then_the_bearers() {
    let server = holder().await;
    let status = async |uri: &str, headers: &[(&str, &str)]| {
        let mut request = Request::builder().uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = server.send(request.body(Body::empty()).unwrap()).await;
        show(response).await.lines().next().unwrap().to_owned()
    };
    let (path, ours) = ("/v1/agent/self", "X-Consul-Token");
    assert_eq!(status(path, &[]).await, "403");
    assert_eq!(status("/v1/agent/self?token=master", &[]).await, "200");
    assert_eq!(status("/v1/agent/self?token=master", &[(ours, "nobody")]).await, "200");
    assert_eq!(status("/v1/agent/self?token=", &[(ours, "master")]).await, "200");
    assert_eq!(status(path, &[(ours, "master"), ("Authorization", "Bearer x")]).await, "200");
    assert_eq!(status(path, &[(ours, ""), ("Authorization", "bearer  master ")]).await, "200");
    assert_eq!(status(path, &[("Authorization", "Basic master")]).await, "403");
    // Programs ask whether an agent works, with whatever token they have.
    let unknown = ask(&server, "GET /v1/status/leader", Some("nobody")).await;
    assert!(unknown.starts_with("200\n"), "{unknown}");
    let unknown = ask(&server, "GET /v1/catalog/nodes", Some("nobody")).await;
    assert!(unknown.starts_with("403\n") && unknown.ends_with("\nACL not found"), "{unknown}");
}
