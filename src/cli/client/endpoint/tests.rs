//! Tests how flags and environment variables resolve to an address and credentials.

use std::fmt::Write;

use expect_test::{Expect, expect};

use crate::client::ClientFlags;
use crate::client::endpoint::{AgentEndpoint, resolve_endpoint};

#[test]
fn default_is_the_local_agent() {
    check("", "", &expect!["http://127.0.0.1:8500"]);
}

#[test]
fn address_flag_overrides_environment() {
    check("", "CONSUL_HTTP_ADDR=10.0.0.1:80", &expect!["http://10.0.0.1:80"]);
    check("addr=a:1", "CONSUL_HTTP_ADDR=b:2", &expect!["http://a:1"]);
    check("", "CONSUL_HTTP_ADDR=", &expect!["http://127.0.0.1:8500"]);
}

#[test]
fn port_defaults_only_without_scheme() {
    check("addr=consul.example.com", "", &expect!["http://consul.example.com:8500"]);
    check("addr=[::1]", "", &expect!["http://[::1]:8500"]);
    check("addr=:8600", "", &expect!["http://127.0.0.1:8600"]);
    check("addr=http://proxy/consul/", "", &expect!["http://proxy/consul"]);
}

#[test]
fn unix_socket_address_is_accepted() {
    check("addr=unix:///run/l.sock", "", &expect!["http://localhost socket=/run/l.sock"]);
}

#[test]
fn https_comes_from_the_scheme_or_the_environment() {
    check("addr=https://a:1", "", &expect!["https://a:1 tls verify=true"]);
    check("addr=a", "CONSUL_HTTP_SSL=1", &expect!["https://a:8501 tls verify=true"]);
    check(
        "addr=https://a:1",
        "CONSUL_HTTP_SSL_VERIFY=false CONSUL_CACERT=ca.pem",
        &expect!["https://a:1 tls verify=false ca=ca.pem"],
    );
}

#[test]
fn tls_server_name_replaces_host_in_url() {
    check(
        "addr=https://10.0.0.1:8501",
        "CONSUL_TLS_SERVER_NAME=server.dc1.consul",
        &expect!["https://server.dc1.consul:8501 tls verify=true at=10.0.0.1:8501"],
    );
}

#[test]
fn token_flag_overrides_environment() {
    check("", "CONSUL_HTTP_TOKEN=e", &expect!["http://127.0.0.1:8500 token=e"]);
    check("token=f", "CONSUL_HTTP_TOKEN=e", &expect!["http://127.0.0.1:8500 token=f"]);
}

#[test]
fn a_password_may_be_missing() {
    check("", "CONSUL_HTTP_AUTH=u:p:q", &expect!["http://127.0.0.1:8500 auth=u/p:q"]);
    check("", "CONSUL_HTTP_AUTH=u", &expect!["http://127.0.0.1:8500 auth=u/"]);
}

#[test]
fn invalid_address_or_boolean_is_rejected() {
    check("addr=ftp://a", "", &expect!["unknown scheme ftp:// in the agent's address ftp://a"]);
    check("addr=http:///x", "", &expect!["the agent's address http:///x has no host"]);
    check("", "CONSUL_HTTP_SSL=yes", &expect!["CONSUL_HTTP_SSL is `yes`: expected true or false"]);
}

#[test]
fn token_file_is_trimmed() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs_err::write(file.path(), "secret\n").expect("the file is writable");
    let env = format!("CONSUL_HTTP_TOKEN_FILE={}", file.path().display());
    check("", &env, &expect!["http://127.0.0.1:8500 token=secret"]);
}

/// Resolves an endpoint and compares it with `expected`. `flags` (keys `addr` and `token`) and
/// `env` are lists of `key=value` pairs.
fn check(flags: &str, env: &str, expected: &Expect) {
    let value = |text: &str, name: &str| {
        let mut pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.find(|(key, _)| *key == name).map(|(_, value)| value.to_owned())
    };
    let flags = ClientFlags {
        http_addr: value(flags, "addr"),
        token: value(flags, "token"),
        ..ClientFlags::default()
    };
    expected.assert_eq(&match resolve_endpoint(&flags, &|name| value(env, name)) {
        Ok(endpoint) => format_endpoint(&endpoint),
        Err(error) => error.to_string(),
    });
}

fn format_endpoint(endpoint: &AgentEndpoint) -> String {
    let mut text = endpoint.base_url.clone();
    let mut add = |word: String| write!(text, " {word}").expect("writing to a String cannot fail");
    if let Some(socket) = &endpoint.socket {
        add(format!("socket={}", socket.display()));
    }
    if let Some(token) = &endpoint.token {
        add(format!("token={token}"));
    }
    if let Some((user, password)) = &endpoint.auth {
        add(format!("auth={user}/{password}"));
    }
    if let Some(tls) = &endpoint.tls {
        add(format!("tls verify={}", tls.verify));
        if let Some(file) = &tls.ca_file {
            add(format!("ca={file}"));
        }
        if let Some((_, at)) = &tls.server_name_override {
            add(format!("at={at}"));
        }
    }
    text
}
