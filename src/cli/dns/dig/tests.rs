//! Tests the UDP and TCP exchanges of `lictor dig` against a fake DNS server.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::thread::JoinHandle;

use crate::dns::dig::{is_reply_to_query, is_truncated, query_tcp, query_udp};

#[test]
fn udp_replies_to_other_queries_are_ignored() {
    let (server, thread) = serve_udp(|query| {
        let stray = [&[!query[0], query[1], 0x80][..], &query[3..]].concat();
        vec![stray, query.to_vec(), reply(query, 0x80)]
    });
    let answer = query_udp(server, QUERY).expect("the server responds");
    assert_eq!(answer, reply(QUERY, 0x80));
    thread.join().expect("the server thread does not panic");
}

#[test]
fn truncated_reply_is_detected() {
    let (server, thread) = serve_udp(|query| vec![reply(query, 0x82)]);
    let answer = query_udp(server, QUERY).expect("the server responds");
    assert!(is_truncated(&answer));
    assert!(!is_truncated(&reply(QUERY, 0x80)));
    thread.join().expect("the server thread does not panic");
}

#[test]
fn tcp_messages_are_length_prefixed() {
    let (server, thread) = serve_tcp(|query| framed(&reply(query, 0x80)));
    assert_eq!(query_tcp(server, QUERY).expect("the server responds"), reply(QUERY, 0x80));
    thread.join().expect("the server thread does not panic");
}

#[test]
fn short_tcp_reply_is_an_error() {
    let (server, thread) = serve_tcp(|query| {
        let mut bytes = framed(&reply(query, 0x80));
        bytes.pop();
        bytes
    });
    let error = query_tcp(server, QUERY).expect_err("the response is incomplete");
    assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
    thread.join().expect("the server thread does not panic");
}

#[test]
fn tcp_reply_to_another_query_is_an_error() {
    let (server, thread) = serve_tcp(framed);
    let error = query_tcp(server, QUERY).expect_err("the response only echoes the query");
    assert_eq!(error.kind(), ErrorKind::InvalidData);
    thread.join().expect("the server thread does not panic");
}

#[test]
fn partial_header_is_not_a_reply() {
    assert!(!is_reply_to_query(b"", QUERY));
    assert!(!is_reply_to_query(&QUERY[..2], QUERY));
}

/// A DNS query that consists of only a header.
const QUERY: &[u8] = &[0x12, 0x34, 0x01, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// Returns a copy of the query with its first flags byte replaced by `flags`.
fn reply(query: &[u8], flags: u8) -> Vec<u8> {
    [&query[..2], &[flags], &query[3..]].concat()
}

fn framed(message: &[u8]) -> Vec<u8> {
    let length = u16::try_from(message.len()).expect("the message is short");
    [&length.to_be_bytes(), message].concat()
}

/// Starts a server that receives one datagram and replies with the datagrams that `answers`
/// returns.
fn serve_udp(answers: fn(&[u8]) -> Vec<Vec<u8>>) -> (SocketAddr, JoinHandle<()>) {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let address = socket.local_addr().expect("the socket is bound");
    let thread = std::thread::spawn(move || {
        let mut buffer = [0; 512];
        let (count, client) = socket.recv_from(&mut buffer).expect("a query");
        for answer in answers(&buffer[..count]) {
            socket.send_to(&answer, client).expect("the client listens");
        }
    });
    (address, thread)
}

/// Starts a server that reads one TCP message and replies with the bytes that `answer` returns.
fn serve_tcp(answer: fn(&[u8]) -> Vec<u8>) -> (SocketAddr, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("the socket is bound");
    let thread = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        let mut length = [0; 2];
        stream.read_exact(&mut length).expect("a length");
        let mut query = vec![0; usize::from(u16::from_be_bytes(length))];
        stream.read_exact(&mut query).expect("a query");
        stream.write_all(&answer(&query)).expect("the client listens");
    });
    (address, thread)
}
