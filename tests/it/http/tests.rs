//! Tests that the `.http` file runner accepts matching responses and reports all others.

use std::io::{Read, Write};

use super::run_steps;

/// Runs the steps in `text` against a stub server that answers every request with `response`.
fn run_against_stub(text: &str, response: &'static str) -> (String, Vec<String>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut head = [0; 1024];
            let _ = stream.read(&mut head);
            let _ = stream.write_all(response.as_bytes());
        }
    });
    run_steps(text, address, None, super::NewFields::Rejected)
}

const RESPONSE: &str = "HTTP/1.1 200 OK\r\nX-Consul-Index: 7\r\nContent-Length: 5\r\n\r\ntrue\n";

#[test]
fn matching_file_has_no_errors() {
    let text = "# why\nGET /a\n----\n200\nx-consul-index: $i\nNewline: yes\n!Other\n\ntr*\n====\nGET /b?index=$i\n----\n200\nX-Consul-Index: $i\n\n*\n";
    let (rewritten, errors) = run_against_stub(text, RESPONSE);
    assert_eq!(errors, Vec::<String>::new());
    assert_eq!(rewritten, text);
}

#[test]
fn every_kind_of_mismatch_is_an_error() {
    for expected in [
        "201\n\ntrue",
        "200\n\nfalse",
        "200\n\ntrue\nmore",
        "200",
        "200\nX-Consul-Index: 8\n\ntrue",
        "200\n!X-Consul-Index\n\ntrue",
        "200\nMissing: 1\n\ntrue",
        "200\nNewline: no\n\ntrue",
        "200\nX-Consul-Index: $i\nX-Consul-Index: >$i\n\ntrue",
    ] {
        let (_, errors) = run_against_stub(&format!("GET /a\n----\n{expected}"), RESPONSE);
        assert_eq!(errors.len(), 1, "{expected}");
    }
}

#[test]
fn malformed_steps_are_errors() {
    for text in ["GET /a", "wait\n----\n200", "raw\n\\q\n----\n200"] {
        let (_, errors) = run_against_stub(text, RESPONSE);
        assert_eq!(errors.len(), 1, "{text}");
    }
    let (_, errors) = run_against_stub("GET /a\n----\n200", "no http");
    assert_eq!(errors.len(), 1);
}

#[test]
fn mismatch_is_rewritten_and_placeholders_remain() {
    let text = "# why\nGET /a\n----\n404\nX-Consul-Index: *\n\nfalse";
    let (rewritten, _) = run_against_stub(text, RESPONSE);
    assert_eq!(rewritten, "# why\nGET /a\n----\n200\nX-Consul-Index: *\n\ntrue");
    let (_, errors) = run_against_stub(&rewritten, RESPONSE);
    assert_eq!(errors, Vec::<String>::new());
}

#[test]
fn chunked_body_is_decoded() {
    let response =
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\ntru\r\n1\r\ne\r\n0\r\n\r\n";
    let (_, errors) = run_against_stub("& GET /b\n====\nwait\n----\n200\n\ntrue", response);
    assert_eq!(errors, Vec::<String>::new());
}
