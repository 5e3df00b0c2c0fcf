//! Tests the requests that an HTTP check sends while following redirects.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use expect_test::expect;
use lictor_base::model::definition::Probe;
use tokio::io::AsyncWriteExt as _;

use super::{LONG_TIMEOUT, run_probe, spawn_server, timing};

/// Spawns a server that answers `/CODE/LOCATION` with that redirect, and echoes any other request.
async fn spawn_redirect_server() -> SocketAddr {
    spawn_server(|mut stream, request| async move {
        let path = request.split(' ').nth(1).unwrap();
        let response = if let Some((code, location)) = path[1..].split_once('/') {
            format!("HTTP/1.1 {code} X\r\nLocation: {location}\r\n\r\n")
        } else {
            let constant = ["Accept", "Connection", "User-Agent"];
            let mut lines: Vec<_> = request.lines().filter(|line| !line.is_empty()).collect();
            lines.retain(|line| !constant.iter().any(|name| line.starts_with(name)));
            lines[1..].sort_unstable();
            format!("HTTP/1.1 200 OK\r\n\r\n{}", lines.join(" | "))
        };
        let _ = stream.write_all(response.as_bytes()).await;
    })
    .await
}

#[tokio::test]
async fn redirects_rewrite_method_and_confine_credentials() {
    let first = spawn_redirect_server().await.port().to_string();
    let second = spawn_redirect_server().await.port().to_string();
    let header = BTreeMap::from(
        [("Host", "web"), ("COOKIE", "c")].map(|(name, value)| (name.into(), vec![value.into()])),
    );
    let mut transcript = Vec::new();
    for (method, path) in [
        ("GET", "end?a=b#c"),
        ("POST", "301//end"),
        ("POST", "307//end"),
        ("PUT", "302//end"),
        ("PUT", "303//end"),
        ("PUT", "308//end"),
        ("GET", "302/http://127.0.0.1:SECOND/end"),
        ("GET", "302/http://localhost:SECOND/end"),
        ("GET", "302/ftp://localhost/"),
        ("GET", "302/http://["),
        ("GET", "300//end"),
    ] {
        let url = format!("http://me:p%40ss@127.0.0.1:{first}/{}", path.replace("SECOND", &second));
        let probe = Probe::Http {
            url: url.clone(),
            method: method.to_owned(),
            header: header.clone(),
            body: if method == "PUT" { "hello" } else { "" }.to_owned(),
            tls_skip_verify: false,
            tls_server_name: None,
            disable_redirects: false,
            stays_at_origin: false,
            timing: timing(LONG_TIMEOUT),
        };
        let output = run_probe(probe, 4096).await.output;
        let prefix = format!("HTTP {method} {}: ", url.replace("me:p%40ss", "<hidden>"));
        let output = output.strip_prefix(&prefix).expect("the output hides the password");
        let output = output.replace(&first, "FIRST").replace(&second, "SECOND");
        transcript.push(format!("{method} /{path}\n  {}\n", output.trim_end()));
    }
    expect![[r#"
        GET /end?a=b#c
          200 OK Output: GET /end?a=b HTTP/1.1 | Authorization: Basic bWU6cEBzcw== | COOKIE: c | Host: web
        POST /301//end
          200 OK Output: GET /end HTTP/1.1 | Authorization: Basic bWU6cEBzcw== | COOKIE: c | Host: web | Referer: http://127.0.0.1:FIRST/301//end
        POST /307//end
          200 OK Output: POST /end HTTP/1.1 | Authorization: Basic bWU6cEBzcw== | COOKIE: c | Content-Length: 0 | Host: web | Referer: http://127.0.0.1:FIRST/307//end
        PUT /302//end
          200 OK Output: GET /end HTTP/1.1 | Authorization: Basic bWU6cEBzcw== | COOKIE: c | Host: web | Referer: http://127.0.0.1:FIRST/302//end
        PUT /303//end
          200 OK Output: GET /end HTTP/1.1 | Authorization: Basic bWU6cEBzcw== | COOKIE: c | Host: web | Referer: http://127.0.0.1:FIRST/303//end
        PUT /308//end
          200 OK Output: PUT /end HTTP/1.1 | Authorization: Basic bWU6cEBzcw== | COOKIE: c | Content-Length: 5 | Host: web | Referer: http://127.0.0.1:FIRST/308//end | hello
        GET /302/http://127.0.0.1:SECOND/end
          200 OK Output: GET /end HTTP/1.1 | Authorization: Basic bWU6cEBzcw== | COOKIE: c | Host: web | Referer: http://127.0.0.1:FIRST/302/http://127.0.0.1:SECOND/end
        GET /302/http://localhost:SECOND/end
          200 OK Output: GET /end HTTP/1.1 | Host: localhost:SECOND | Referer: http://127.0.0.1:FIRST/302/http://localhost:SECOND/end
        GET /302/ftp://localhost/
          unsupported URL scheme `ftp`
        GET /302/http://[
          302 Found Output:
        GET /300//end
          300 Multiple Choices Output:
    "#]].assert_eq(&transcript.concat());
}

#[tokio::test]
async fn container_check_follows_redirects_only_to_its_own_port() {
    let own = spawn_redirect_server().await;
    let other = spawn_redirect_server().await;
    for (target, expected) in [(own, "200 OK"), (other, "302 Found")] {
        let probe = Probe::Http {
            url: format!("http://{own}/302/http://{target}/end"),
            method: String::new(),
            header: BTreeMap::new(),
            body: String::new(),
            tls_skip_verify: false,
            tls_server_name: None,
            disable_redirects: false,
            stays_at_origin: true,
            timing: timing(LONG_TIMEOUT),
        };
        let output = run_probe(probe, 4096).await.output;
        assert!(output.contains(expected), "{output}");
    }
}
