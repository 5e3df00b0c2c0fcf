//! Tests the limits on multiplexed connections, using HTTP/2 and a virtual clock.

use std::time::Duration;

use axum::http::{Request, StatusCode};
use bytes::Bytes;
use h2::client::{Builder, ResponseFuture, SendRequest};
use lictor_base::model::limits::{
    DNS_TCP_BUFFERED_BYTES_MAX, DNS_TCP_IDLE_TIMEOUT, DNS_TCP_MESSAGE_TIMEOUT,
    DNS_TCP_WRITE_TIMEOUT, TLS_HANDSHAKE_TIMEOUT,
};
use lictor_dns::responder::{QueryOptions, build_query};
use lictor_state::publish::view_channel;
use tokio::io::{DuplexStream, duplex};
use tokio::time::{Instant, sleep};

use super::*;
use crate::dns::DnsCatalog;
use crate::dns::servers::tests::{dns_config, new_handler};

const CLIENT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

/// Runs `client`, leaves its connection idle, and returns the connection's lifetime in whole
/// seconds.
async fn connection_lifetime<T>(
    client: impl AsyncFnOnce(DuplexStream, &DnsStreamService) -> T,
) -> Duration {
    let handler = new_handler(DnsCatalog::from(&view_channel().1), dns_config("dc1", "n1"));
    let service = DnsStreamService::new(&handler, ConnectionSlots::new(4, 2));
    let (near, far) = duplex(1 << 20);
    let started = Instant::now();
    let (_client, ended) = tokio::join!(client(near, &service), async {
        service.serve_http2(far, CLIENT, || false).await;
        started.elapsed()
    });
    Duration::from_secs(ended.as_secs())
}

/// Connects an HTTP/2 client whose flow-control window is `window` bytes per stream.
async fn connect(stream: DuplexStream, window: u32) -> (SendRequest<Bytes>, JoinSet<()>) {
    let (sender, connection) =
        Builder::new().initial_window_size(window).handshake(stream).await.unwrap();
    (sender, [async { drop(connection.await) }].into_iter().collect())
}

fn post(
    sender: &mut SendRequest<Bytes>,
    body: Vec<u8>,
    is_complete: bool,
) -> (ResponseFuture, h2::SendStream<Bytes>) {
    let request =
        Request::post("https://a/dns-query").header("content-type", "application/dns-message");
    let (response, mut stream) = sender.send_request(request.body(()).unwrap(), false).unwrap();
    stream.send_data(body.into(), is_complete).unwrap();
    (response, stream)
}

fn soa_query() -> Vec<u8> {
    build_query("consul", "SOA", &QueryOptions::default(), 0).unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_client_wait_times_out() {
    assert_eq!(connection_lifetime(async |silent, _| silent).await, TLS_HANDSHAKE_TIMEOUT);
    for (window, is_complete, expected) in [
        (65_535, true, DNS_TCP_IDLE_TIMEOUT),
        (65_535, false, DNS_TCP_MESSAGE_TIMEOUT),
        (1, true, DNS_TCP_WRITE_TIMEOUT),
    ] {
        let pause = Duration::from_secs(3);
        let client = async |stream, _: &_| {
            let mut client = connect(stream, window).await;
            sleep(pause).await;
            (post(&mut client.0, soa_query(), is_complete), client)
        };
        assert_eq!(connection_lifetime(client).await, pause + expected, "{window} {is_complete}");
    }
}

#[tokio::test(start_paused = true)]
async fn bad_requests_do_not_close_the_connection() {
    let client = async |stream, _: &_| {
        let (mut sender, driver) = connect(stream, 65_535).await;
        let api = Request::get("https://a/v1/status/leader").body(()).unwrap();
        assert_eq!(
            sender.send_request(api, true).unwrap().0.await.unwrap().status(),
            StatusCode::NOT_FOUND
        );
        for (body, expected) in [
            (vec![0; 70_000], StatusCode::PAYLOAD_TOO_LARGE),
            (vec![0], StatusCode::BAD_REQUEST),
            (soa_query(), StatusCode::OK),
        ] {
            assert_eq!(post(&mut sender, body, true).0.await.unwrap().status(), expected);
        }
        (sender, driver)
    };
    assert_eq!(connection_lifetime(client).await, DNS_TCP_IDLE_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn idle_http2_connection_is_evicted_for_tcp() {
    let client = async |stream, service: &DnsStreamService| {
        let mut client = connect(stream, 65_535).await;
        assert_eq!(
            post(&mut client.0, soa_query(), true).0.await.unwrap().status(),
            StatusCode::OK
        );
        sleep(Duration::from_secs(1)).await;
        ([(); 2].map(|()| service.try_admit_connection(CLIENT).unwrap()), client)
    };
    assert_eq!(connection_lifetime(client).await, Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn partial_queries_count_as_buffered_bytes() {
    let client = async |stream, service: &DnsStreamService| {
        let other = service.try_admit_connection(([192, 0, 2, 1], 1).into()).unwrap();
        assert!(other.try_set_buffered_bytes(DNS_TCP_BUFFERED_BYTES_MAX - 5_000));
        let mut client = connect(stream, 65_535).await;
        let first = post(&mut client.0, vec![0; 3_000], false);
        sleep(Duration::from_secs(1)).await;
        (other, first, post(&mut client.0, vec![0; 3_000], false), client)
    };
    assert_eq!(connection_lifetime(client).await, Duration::from_secs(1));
}
