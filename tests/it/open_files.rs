//! Tests that a flood of client connections leaves the databases enough file descriptors to accept
//! writes.

use std::net::TcpStream;

use crate::harness::{HttpConnection, TestAgent};

#[test]
fn writes_continue_during_connection_flood() {
    let dir = tempfile::tempdir().unwrap();
    for count in ["256", "1024"] {
        let agent = TestAgent::server(&dir.path().join(count))
            .with_wrapper(["sh", "-c", &format!("ulimit -n {count}; exec \"$@\""), "sh"])
            .args(["-hcl", "limits { http_max_conns_per_client = 0 }"])
            .start();
        let mut writer = HttpConnection::open(agent.http).unwrap();
        let flood = |address, count| (0..count).map(move |_| TcpStream::connect(address).unwrap());
        let _flood: Vec<TcpStream> = flood(agent.http, 450).chain(flood(agent.dns, 200)).collect();
        // Write enough data that the databases have to open new files many times.
        let value = "x".repeat(500_000);
        for number in 0..100 {
            let response = writer.exchange("PUT", &format!("/v1/kv/k{number}"), &value).unwrap();
            assert_eq!(response.status, 200, "{count} files, write {number}: {:?}", response.body);
        }
    }
}
